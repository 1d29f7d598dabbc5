use std::{collections::BTreeMap, fmt::Write, vec::Vec};

use super::{
    samples::{changes, outcomes},
    *,
};
use crate::{
    command::Change,
    common::Term,
    processor::{DefinitionEdit, Kept, scale::Scale},
};

fn bytes(value: &impl Canonical) -> Vec<u8> {
    let mut out = Vec::new();
    value.write(&mut out);
    out
}

/// Every number and every order of fields, for all time. Two builds that differ here have different state hashes; two
/// builds that differ in wording only do not.
#[test]
fn golden_bytes_of_every_outcome_and_change() {
    let mut found = String::new();
    let all = outcomes().iter().map(bytes).chain(changes().iter().map(bytes)).collect::<Vec<_>>();
    for bytes in &all {
        // Numbers are mostly zeros: it is shorter to show the other bytes and where they are.
        let shown = bytes.chunks(8).map(|chunk| {
            let hex = chunk.iter().rev().fold(String::new(), |hex, byte| hex + &std::format!("{byte:02x}"));
            std::format!("{:0>1}", hex.trim_start_matches('0'))
        });
        writeln!(found, "{}", shown.collect::<Vec<_>>().join(" ")).unwrap();
    }
    if found != include_str!("golden.txt") {
        panic!("the canonical bytes of an outcome or a change have changed; now they are:\n{found}");
    }
}

/// They are not among the samples, because the golden checkpoint that is converted has exactly those.
#[test]
fn golden_numbers_of_later_refusals() {
    assert_eq!(bytes(&Invalid::NeedsStubs("c".into()))[0], 35);
    assert_eq!(bytes(&Invalid::LastNode { member: "m".into(), processor: "p".into() })[0], 37);
    assert_eq!(bytes(&Invalid::SourceOfManager { name: "c".into(), processor: "p".into() })[0], 38);
}

#[test]
fn golden_numbers_of_later_changes() {
    let edit = Change::EditKeeping("p".into(), DefinitionEdit::default(), Kept::default());
    assert_eq!([edit, Change::SetLimit(1, 2)].map(|change| bytes(&change)[0]), [27, 28]);
}

/// It is not among the samples either.
#[test]
fn the_automatic_scale_has_the_bytes_of_bounds_that_are_zero() {
    let scale = |scale| bytes(&Change::Scale("p".into(), scale));
    assert_eq!(scale(Some(Scale::AUTOMATIC)), scale(Some(Scale { min: 0, max: 0 })));
    assert_ne!(scale(Some(Scale::AUTOMATIC)), scale(None));
}

#[test]
fn values_that_differ_have_different_bytes() {
    let mut seen = BTreeMap::new();
    for outcome in outcomes() {
        assert_eq!(seen.insert(bytes(&outcome), outcome.clone()), None, "{outcome:?}");
    }
    let mut seen = BTreeMap::new();
    for change in changes() {
        assert_eq!(seen.insert(bytes(&change), change.clone()), None, "{change:?}");
    }
    let (sooner, later) = (Change::Lead(NodeId(1), Term(2)), Change::Lead(NodeId(1), Term(3)));
    assert_eq!(sooner.canonical_digest(), later.canonical_digest(), "the term is not part of the request");
}
