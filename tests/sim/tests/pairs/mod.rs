//! A differential test: one application has the same business results when it runs undisturbed, with each of eleven
//! disturbances, with each pair of them, and in drawn histories. [`differences`] lists the exceptions that the manual states.

mod office;
mod script;
mod shop;

mod disturbance;
mod history;
mod run;
mod site;
mod steps;

mod differences;
mod leftovers;

use std::{env, ops::RangeInclusive};

use disturbance::{Disturbance, Operation};
use history::History;
use run::Outcome;
use script::Script;

type Fallible<T = ()> = Result<T, Box<dyn std::error::Error>>;

/// A copy has put an ended process and a live one into one entry; an erasure has waited for an expiry, or missed a
/// record whose cause was dropped.
const ONCE_FAILED: [u64; 4] = [286, 857, 843, 158];

#[test]
fn no_pair_of_features_changes_a_result_silently() {
    let mut failed = Vec::new();
    for seed in seeds("1") {
        let script = Script::new(seed);
        let undisturbed = undisturbed(&script);
        for case in cases() {
            if !agrees(&script, &undisturbed, &case, &script.operations_of(&case)) {
                failed.push(format!(
                    "EVENER_SEEDS={seed} EVENER_PAIR={} cargo test-more --test sim no_pair",
                    name(&case)
                ));
            }
        }
    }
    assert!(failed.is_empty(), "{} runs failed; repeat them with:\n{}", failed.len(), failed.join("\n"));
}

#[test]
fn no_history_of_operations_changes_a_result_silently() {
    let mut failed = Vec::new();
    let recorded = ONCE_FAILED.into_iter().filter(|_| env::var("EVENER_SEEDS").is_err());
    for seed in seeds("1-30").chain(recorded) {
        let script = Script::new(seed);
        let History { case, operations } = History::new(&script);
        if !agrees(&script, &undisturbed(&script), &case, &operations) {
            failed.push(format!("EVENER_SEEDS={seed} cargo test-more --test sim no_history"));
        }
    }
    assert!(failed.is_empty(), "{} runs failed; repeat them with:\n{}", failed.len(), failed.join("\n"));
}

#[test]
fn an_erasure_finds_a_live_process_whose_first_event_has_expired_long_ago() {
    let script = Script::new(1);
    let operations = [(1, Operation::AdmitGuest), (script::END - 10, Operation::EraseGuest)];
    assert!(agrees(&script, &undisturbed(&script), &[Disturbance::Stubs, Disturbance::Erasure], &operations));
}

/// Returns the outcome without a disturbance, which must be the one that the script expects.
fn undisturbed(script: &Script) -> Outcome {
    if let Ok(filter) = env::var("EVENER_LOG") {
        drop(tracing_subscriber::fmt().with_env_filter(filter).with_test_writer().without_time().try_init());
    }
    let (outcome, seed) = (run::run(script, &[], &[]), script.seed);
    let results = Vec::from_iter(outcome.results.iter().map(|(fact, times)| (fact, times.len())));
    assert_eq!(outcome.problems, [""; 0], "undisturbed, seed {seed}");
    assert_eq!(results, Vec::from_iter(script.expected.iter().map(|fact| (fact, 1))), "undisturbed, seed {seed}");
    outcome
}

/// Returns whether a disturbed run has the same results, and otherwise prints how it differs.
fn agrees(script: &Script, undisturbed: &Outcome, case: &[Disturbance], operations: &[(u64, Operation)]) -> bool {
    let disturbed = run::run(script, case, operations);
    let problems = [differences::unexplained(undisturbed, &disturbed), disturbed.problems].concat();
    if !problems.is_empty() {
        println!("{}, seed {}: {operations:?}\n  {}", name(case), script.seed, problems.join("\n  "));
    }
    problems.is_empty()
}

pub(crate) fn seeds(default: &str) -> RangeInclusive<u64> {
    let text = env::var("EVENER_SEEDS").unwrap_or_else(|_| default.into());
    let (first, last) = text.split_once('-').unwrap_or((&text, &text));
    let seeds = first.parse().ok().zip(last.parse().ok()).map(|(first, last)| first..=last);
    seeds.filter(|seeds| !seeds.is_empty()).expect("EVENER_SEEDS is a number, or a range such as 1-20")
}

/// Returns each disturbance alone and each pair, or those that `EVENER_PAIR` lists.
fn cases() -> Vec<Vec<Disturbance>> {
    let mut cases = Vec::from_iter(Disturbance::ALL.map(|alone| vec![alone]));
    for (nth, first) in Disturbance::ALL.into_iter().enumerate() {
        cases.extend(Disturbance::ALL[nth + 1..].iter().map(|second| vec![first, *second]));
    }
    let Ok(wanted) = env::var("EVENER_PAIR") else { return cases };
    let find = |wanted| cases.iter().find(|case| name(case) == wanted).cloned();
    let found: Option<_> = wanted.split(',').map(find).collect();
    found.unwrap_or_else(|| panic!("EVENER_PAIR takes one or two of {}, in this order", name(&Disturbance::ALL)))
}

fn name(case: &[Disturbance]) -> String {
    Vec::from_iter(case.iter().map(|it| format!("{it:?}").to_lowercase())).join("+")
}
