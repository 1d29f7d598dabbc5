//! Contexts are independent stores that share a bounded memory.

use std::{borrow::ToOwned, format, string::ToString};

use proptest::prelude::*;

use super::*;
use crate::{
    command::{Invalid, NotFound, RefusalReason},
    common::{LimitName, Position},
    events::{
        Event,
        append::{Append, Appended, Request, Stamp},
        context,
    },
    state::contexts::MERGED_RANGES_MAX,
};

const NAMES: [&str; 5] = ["default", "system", "orders", "mail", "audit"];

fn id(name: &str) -> ContextId {
    context::of(name)
}

fn create(name: &str) -> Change {
    Change::CreateContext(name.into())
}

fn delete(name: &str) -> Change {
    Change::DeleteContext(name.into())
}

/// Appends events of this many bytes to a context, checked against its current head.
fn append(log: &mut Log, name: &str, events: u64, bytes: usize) -> Outcome {
    let head = log.state.head(id(name));
    let event = |nth| Event { id: Uuid::from_u128(nth), kind: "k".repeat(bytes), ..Event::default() };
    let events = (head.0..head.0 + events).map(|nth| event(u128::from(nth) + 1)).collect();
    let stamp = Stamp { checked_to: head, heads: vec![] };
    log.index += 1;
    let append = Command::Append(Append::new(Request { events, ..Request::default() }, stamp));
    let entry = Entry { proposed: Timestamp(log.index), context: id(name), commands: vec![append] };
    log.state.apply(LogIndex(log.index), &entry).remove(0)
}

fn appended(first: u64, next: u64) -> Outcome {
    Outcome::Appended(Appended { first: Position(first), next: Position(next), repeated: false })
}

fn merge(name: &str, sources: &[&str]) -> Change {
    Change::MergeContexts(name.into(), sources.iter().map(ToString::to_string).collect())
}

#[test]
fn a_merged_context_keeps_its_positions_when_its_sources_change() {
    let mut log = Log::of(1);
    for name in ["orders", "mail"] {
        log.change(create(name));
    }
    append(&mut log, "orders", 3, 1);
    assert_eq!(log.change(merge("all", &["orders", "default"])), Outcome::Changed(1));
    assert_eq!(log.change(merge("all", &["default", "orders", "orders"])), Outcome::Changed(0));
    let head = |log: &Log| log.state.head(id("all")).0;
    assert_eq!(head(&log), 3, "it has the earlier events");
    append(&mut log, "mail", 5, 1);
    assert_eq!(log.change(merge("all", &["orders", "mail"])), Outcome::Changed(1));
    append(&mut log, "default", 7, 1);
    assert_eq!(head(&log), 3, "neither the earlier events of a new source, nor the later ones of a removed one");
    append(&mut log, "mail", 1, 1);
    append(&mut log, "orders", 1, 1);
    assert_eq!(head(&log), 5);
    assert_eq!(log.change(merge("all", &["default"])), Outcome::Changed(1));
    append(&mut log, "default", 2, 1);
    append(&mut log, "mail", 1, 1);
    assert_eq!(head(&log), 7, "a source that is added again continues with its next event");

    let refused = |why| Outcome::Refused(RefusalReason::Invalid(why));
    let merged = || Invalid::MergedContext("all".into());
    assert_eq!(append(&mut log, "all", 1, 1), refused(merged()));
    assert_eq!(log.change(merge("more", &["all"])), refused(merged()));
    assert_eq!(log.change(merge("more", &[])), refused(Invalid::NothingToMergeInto("more".into())));
    assert_eq!(
        log.change(merge("more", &["none"])),
        Outcome::Refused(RefusalReason::NotFound(NotFound::Context(id("none"))))
    );
    let same_number = "orders".to_owned();
    assert_eq!(
        log.change(merge("orders", &["mail"])),
        refused(Invalid::ContextName { name: "orders".into(), same_number })
    );
    log.change(create("empty"));
    log.change(merge("more", &["empty"]));
    let (name, merged) = ("empty".to_owned(), "more".to_owned());
    assert_eq!(log.change(delete("empty")), refused(Invalid::SourceContext { name, merged }));
    assert_eq!(log.change(delete("more")), Outcome::Changed(1));
    assert_eq!(log.change(delete("empty")), Outcome::Changed(1));
    assert_eq!(log.change(delete("all")), Outcome::Changed(1), "its events remain in their contexts");
}

#[test]
fn p10_the_ranges_of_a_merged_context_are_bounded() {
    let mut log = Log::of(1);
    log.change(create("orders"));
    log.change(merge("all", &["default", "orders"]));
    append(&mut log, "orders", 3, 1);
    let change = |log: &mut Log, sources: &[&str]| log.change(merge("all", sources));
    for _ in 0..2 * MERGED_RANGES_MAX {
        assert_eq!(change(&mut log, &["default"]), Outcome::Changed(1));
        assert_eq!(change(&mut log, &["orders", "default"]), Outcome::Changed(1));
    }
    assert_eq!(log.state.contexts[&id("all")].merges.len(), 2, "no event has come between");
    let refused = loop {
        assert_eq!(change(&mut log, &["default"]), Outcome::Changed(1));
        append(&mut log, "orders", 1, 1);
        match change(&mut log, &["default", "orders"]) {
            Outcome::Changed(1) => drop(append(&mut log, "orders", 1, 1)),
            refused => break refused,
        }
    };
    let why = Invalid::MergedTooOften { name: "all".into(), max: MERGED_RANGES_MAX as u32 };
    assert_eq!(refused, Outcome::Refused(RefusalReason::Invalid(why)));
    assert_eq!(log.state.head(id("all")).0, 3 + MERGED_RANGES_MAX as u64 - 2);
}

#[test]
fn a_merged_context_may_have_the_events_that_report_failures() {
    let mut log = Log::of(1);
    let has_them = |log: &Log| ["default", "system", "all"].map(|name| log.state.has_events_of_system(id(name)));
    log.change(merge("all", &["default", "system"]));
    assert_eq!(has_them(&log), [false, true, true]);
    log.change(merge("all", &["default"]));
    assert_eq!(has_them(&log), [false, true, false]);
}

#[test]
fn each_context_has_its_own_positions_and_ids() {
    let mut log = Log::of(1);
    assert_eq!(
        append(&mut log, "orders", 1, 1),
        Outcome::Refused(RefusalReason::NotFound(NotFound::Context(id("orders"))))
    );
    assert_eq!(
        (log.change(create("orders")), log.change(create("orders"))),
        (Outcome::Changed(1), Outcome::Changed(0))
    );
    assert_eq!(append(&mut log, "default", 3, 1), appended(0, 3));
    assert_eq!(append(&mut log, "orders", 2, 1), appended(0, 2), "the same ids are other events");
    assert_eq!((log.state.head(ContextId::DEFAULT), log.state.head(id("orders"))), (Position(3), Position(2)));
    assert_eq!(
        (log.state.context_name(id("orders")), log.state.context_name(ContextId(7))),
        ("orders".into(), "7".into())
    );
}

#[test]
fn only_a_context_that_nothing_is_in_is_deleted() {
    let mut log = Log::of(1);
    let invalid = |why| Outcome::Refused(RefusalReason::Invalid(why));
    assert!(matches!(log.change(delete("orders")), Outcome::Refused(RefusalReason::NotFound(_))));
    assert_eq!(log.change(delete("system")), invalid(Invalid::FixedContext("system".into())));
    log.change(create("orders"));
    let used = Definition { context: id("orders"), ..definition(OnError::Stop) };
    assert_eq!(log.change(Change::Create(used.into())), Outcome::Changed(1));
    let why = Invalid::ContextInUse { name: "orders".into(), processor: "p".into() };
    assert_eq!(log.change(delete("orders")), invalid(why));
    log.change(Change::Delete("p".into()));
    assert_eq!(log.change(delete("orders")), Outcome::Changed(1));
    assert!(!log.state.contexts.contains_key(&id("orders")));
    log.change(create("orders"));
    append(&mut log, "orders", 2, 1);
    let why = Invalid::ContextWithEvents { name: "orders".into(), events: 2 };
    assert_eq!(log.change(delete("orders")), invalid(why));
}

#[test]
fn p10_the_number_of_contexts_is_bounded() {
    let mut log = Log::of(1);
    log.state.limits.contexts_max = 3;
    assert_eq!(log.change(create("a")), Outcome::Changed(1));
    let Outcome::Refused(RefusalReason::Limit(reached)) = log.change(create("b")) else { panic!("it is refused") };
    assert_eq!((reached.limit, reached.max), (LimitName::Contexts, 3));
    assert_eq!(log.change(create("a")), Outcome::Changed(0), "it exists");
}

#[test]
fn names_with_the_same_number_cannot_both_exist() {
    let mut log = Log::of(1);
    log.change(create("a"));
    let known = log.state.contexts.get_mut(&id("a")).unwrap();
    known.name = "b".to_string();
    let why = Invalid::ContextName { name: "a".into(), same_number: "b".into() };
    assert_eq!(log.change(create("a")), Outcome::Refused(RefusalReason::Invalid(why)));
    assert!(matches!(log.change(delete("a")), Outcome::Refused(RefusalReason::NotFound(_))));
}

proptest! {
    #[test]
    fn p10_all_tails_together_stay_within_the_limits(
        appends in prop::collection::vec((0_usize..5, 1_u64..9, 0_usize..200), 1..60),
        events_max in 5_u32..40,
        bytes_max in 500_u32..6_000,
    ) {
        let mut log = Log::of(1);
        NAMES[2..].iter().for_each(|name| assert_eq!(log.change(create(name)), Outcome::Changed(1), "{name}"));
        (log.state.limits.tail_events, log.state.limits.tail_bytes) = (events_max, bytes_max);
        let mut heads = [0; 5];
        for (context, events, bytes) in appends {
            let outcome = append(&mut log, NAMES[context], events, bytes);
            prop_assert_eq!(outcome, appended(heads[context], heads[context] + events), "{}", format!("{context}"));
            heads[context] += events;
            let sizes: Vec<_> = NAMES.iter().map(|name| log.state.contexts[&id(name)].tail.size()).collect();
            prop_assert!(sizes.iter().map(|size| size.0).sum::<u64>() <= u64::from(events_max));
            prop_assert!(sizes.iter().map(|size| size.1).sum::<u64>() <= u64::from(bytes_max));
            // The context in use forgets only what it would forget if it were alone.
            let one = (events, events * (128 + 32 + bytes as u64));
            let fits = one.0 <= u64::from(events_max) && one.1 <= u64::from(bytes_max);
            prop_assert!(!fits || sizes[context].0 >= events, "{:?}", sizes);
        }
    }
}

#[test]
fn a_source_that_was_removed_can_be_deleted_and_its_name_used_again() {
    use crate::{
        access::{Grant, Role},
        erasure::{Erase, StorageChange, Target},
        state::Scope,
    };

    let erase = |log: &mut Log| {
        let (id, context, reason) = (Uuid::from_u128(log.index.into()), "acme".into(), "left".into());
        let request = Erase { id, context, target: Target::Context, events: 3, principal: None, reason };
        log.apply(Command::Storage(StorageChange::Erase(request)))
    };
    let why = Invalid::SourceContext { name: "acme".into(), merged: "all".into() };
    let (refused, mut log) = (Outcome::Refused(RefusalReason::Invalid(why)), Log::of(1));
    log.change(create("acme"));
    append(&mut log, "acme", 3, 1);
    log.change(merge("all", &["acme", "default"]));
    assert_eq!(erase(&mut log), refused);
    log.change(merge("all", &["default"]));
    log.state.level = FeatureLevel::RECEIPTS;
    assert_eq!(erase(&mut log), refused);
    log.state.level = FeatureLevel::PROCESSES;
    assert_eq!(erase(&mut log), Outcome::Done);

    let contexts = ["all", "default"].into_iter().map(Into::into).collect();
    let mut grant = Grant { roles: [Role::Read].into(), contexts, ..Grant::default() };
    assert!(!log.state.permits(&grant, Role::Read, Scope::Context(id("all"))), "it has the stubs of another tenant");
    grant.contexts.insert("acme".into());
    let seen =
        |log: &Log| (log.state.head(id("all")).0, log.state.permits(&grant, Role::Read, Scope::Context(id("all"))));
    assert_eq!(seen(&log), (3, true));
    assert!(log.state.may_have_erased(id("all")));
    assert_eq!(log.change(merge("acme", &["default"])), refused);
    log.change(create("acme"));
    assert_eq!((append(&mut log, "acme", 2, 1), seen(&log)), (appended(3, 5), (3, true)));
    log.change(merge("all", &["acme", "default"]));
    append(&mut log, "acme", 1, 1);
    assert_eq!(seen(&log), (4, true));
}
