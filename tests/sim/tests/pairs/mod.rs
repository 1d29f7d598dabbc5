//! A differential test: one application has the same business results when it runs undisturbed, with each of eleven
//! disturbances, and with each pair of them. [`differences`] lists the exceptions that the manual states.

mod script;
mod shop;

mod disturbance;
mod run;
mod site;

mod differences;
mod leftovers;

use std::{env, ops::RangeInclusive};

use disturbance::Disturbance;
use script::Script;

type Fallible<T = ()> = Result<T, Box<dyn std::error::Error>>;

#[test]
fn no_pair_of_features_changes_a_result_silently() {
    if let Ok(filter) = env::var("EVENER_LOG") {
        tracing_subscriber::fmt().with_env_filter(filter).with_test_writer().without_time().init();
    }
    let mut failed = Vec::new();
    for seed in seeds() {
        let script = Script::new(seed);
        let undisturbed = run::run(&script, &[]);
        let results = Vec::from_iter(undisturbed.results.iter().map(|(fact, times)| (fact, times.len())));
        assert_eq!(undisturbed.problems, [""; 0], "undisturbed, seed {seed}");
        assert_eq!(results, Vec::from_iter(script.expected.iter().map(|fact| (fact, 1))), "undisturbed, seed {seed}");
        for case in cases() {
            let disturbed = run::run(&script, &case);
            let problems = [differences::unexplained(&undisturbed, &disturbed), disturbed.problems].concat();
            if !problems.is_empty() {
                let name = name(&case);
                println!("{name}, seed {seed}: {:?}\n  {}", script.operations_of(&case), problems.join("\n  "));
                failed.push(format!("EVENER_SEEDS={seed} EVENER_PAIR={name} cargo test-more --test sim pairs::"));
            }
        }
    }
    assert!(failed.is_empty(), "{} runs failed; repeat them with:\n{}", failed.len(), failed.join("\n"));
}

fn seeds() -> RangeInclusive<u64> {
    let text = env::var("EVENER_SEEDS").unwrap_or_else(|_| "1".into());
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
