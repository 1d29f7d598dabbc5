//! Rolling upgrades: the events that a processor gets while nodes run different programs.

use std::{collections::BTreeSet, string::String, vec, vec::Vec};

use proptest::{collection::vec, prelude::*};

use super::{Log, OnError, begin};
use crate::{
    command::{Begin, Change, Command},
    common::NodeId,
    events::{Criteria, Criterion},
    processor::Definition,
};

const NODES: u64 = 3;
const KINDS: [&str; 4] = ["a", "b", "c", "d"];

/// Returns the definition of a program that handles these types; all events if it names none.
fn program(kinds: &BTreeSet<usize>) -> Definition {
    let types: Vec<String> = kinds.iter().map(|kind| KINDS[*kind].into()).collect();
    let criteria = if types.is_empty() { Criteria::ANY } else { Criteria(vec![Criterion { types, tags: vec![] }]) };
    Definition { criteria, ..super::definition(OnError::SetAside) }
}

/// Starts a node with a program, as a process does: its session may begin after it has created its processor, and then
/// it creates it again if that changes something.
fn start(log: &mut Log, node: u64, definition: &Definition, creates_first: bool) {
    let create = |log: &mut Log| log.change(Change::Create(definition.clone().into()));
    if creates_first {
        create(log);
    }
    let nonce = u128::from(log.index) << 64;
    let capabilities = [(String::from("p"), vec![1, definition.criteria.program()])].into();
    log.apply(Command::Begin(Begin { capabilities, ..begin(node, nonce) }));
    if !creates_first || log.state.criteria_with(definition) != log.processor().definition.criteria {
        create(log);
    }
}

proptest! {
    #[test]
    fn p4_an_event_that_some_running_program_handles_is_passed_by_no_other_program(
        programs in vec((1..=NODES, prop::collection::btree_set(0..KINDS.len(), 0..3), any::<bool>()), 1..12),
        last in prop::collection::btree_set(0..KINDS.len(), 0..3),
    ) {
        let mut log = Log::of(NODES);
        let mut running = std::collections::BTreeMap::new();
        for (node, kinds, creates_first) in programs {
            let definition = program(&kinds);
            start(&mut log, node, &definition, creates_first);
            running.insert(NodeId(node), definition);
            let present = &log.processor().definition.criteria;
            for kind in KINDS {
                let handled = running.values().any(|program| program.criteria.matches(kind, &[""; 0]));
                prop_assert!(!handled || present.matches(kind, &[""; 0]), "{kind} {present:?}");
            }
        }
        let definition = program(&last);
        (1..=NODES).for_each(|node| start(&mut log, node, &definition, false));
        prop_assert_eq!(&log.processor().definition, &definition, "no event waits for a handler that is gone");
    }
}

#[test]
fn criteria_with_different_tags_are_joined_item_by_item() {
    let item = |types: &[&str], tags: &[&str]| Criterion {
        types: types.iter().map(|kind| (*kind).into()).collect(),
        tags: tags.iter().map(|tag| (*tag).into()).collect(),
    };
    let of =
        |items: &[Criterion]| Definition { criteria: Criteria(items.to_vec()), ..super::definition(OnError::Skip) };
    let mut log = Log::of(2);
    start(&mut log, 1, &of(&[item(&["a"], &["x=1"])]), false);
    start(&mut log, 2, &of(&[item(&["b"], &["x=1"]), item(&["a"], &[])]), false);
    let joined = [item(&["a", "b"], &["x=1"]), item(&["a"], &[])];
    assert_eq!(log.processor().definition.criteria.0, joined);
}
