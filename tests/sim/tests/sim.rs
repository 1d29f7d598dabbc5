//! Simulated runs: whole nodes under faults, a process per run. Sixteen seeds, and every seed that ever failed
//! (`tests/seeds/`), must keep every promise. Three seeds are run twice, and must give the same trace.
#![allow(clippy::unwrap_used, reason = "the panic of a test is its report")]

use std::{
    collections::BTreeSet,
    fs,
    path::Path,
    process::{Command, Output},
    sync::Mutex,
    thread,
};

/// The seeds that are always run.
const SEEDS: std::ops::RangeInclusive<u64> = 1..=16;
/// The seeds that are run a second time.
const REPEATED_SEEDS: std::ops::RangeInclusive<u64> = 1..=3;
/// The virtual time with faults.
const SECONDS: u64 = 20;

/// The arguments of a run.
type Case = String;

fn case(seed: u64, seconds: u64) -> Case {
    format!("--seed {seed} --seconds {seconds}")
}

fn is_repeated(given: &str) -> bool {
    REPEATED_SEEDS.into_iter().any(|seed| case(seed, SECONDS) == given)
}

fn run(case: &str) -> Output {
    Command::new(env!("CARGO_BIN_EXE_sim")).args(case.split(' ')).output().expect("the simulator starts")
}

/// Runs the cases on all cores; returns the failures.
fn run_all(cases: Vec<Case>) -> Vec<String> {
    let (pending, failures) = (Mutex::new(cases), Mutex::new(Vec::new()));
    thread::scope(|scope| {
        for _ in 0..thread::available_parallelism().map_or(2, std::num::NonZero::get) {
            scope.spawn(|| {
                while let Some(case) = { pending.lock().unwrap().pop() } {
                    let once = run(&case);
                    let stdout = String::from_utf8_lossy(&once.stdout);
                    print!("{stdout}");
                    if !once.status.success() {
                        let stderr = String::from_utf8_lossy(&once.stderr);
                        failures.lock().unwrap().push(format!("{case}: {}\n{stdout}{stderr}", once.status));
                    } else if is_repeated(&case)
                        && let again = run(&case)
                        && once.stdout != again.stdout
                    {
                        let other = String::from_utf8_lossy(&again.stdout);
                        failures.lock().unwrap().push(format!("{case} ran differently:\n{stdout}{other}"));
                    }
                }
            });
        }
    });
    failures.into_inner().unwrap()
}

#[track_caller]
fn check(cases: Vec<Case>) {
    let failures = run_all(cases);
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}

#[test]
fn p1_p2_p3_p4_p5_p7_p9_hold_for_sixteen_seeds_and_repeated_runs_are_identical() {
    check(SEEDS.map(|seed| case(seed, SECONDS)).collect());
}

/// The first line of a file has the arguments of the run, the rest describes the failure.
#[test]
fn p1_p2_p3_p4_p5_p7_p8_p9_hold_for_seeds_that_once_failed() {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("seeds");
    let texts = fs::read_dir(folder).unwrap().map(|entry| fs::read_to_string(entry.unwrap().path()).unwrap());
    let cases: BTreeSet<_> = texts.map(|text| text.lines().next().unwrap().to_owned()).collect();
    check(cases.into_iter().collect());
}

#[test]
fn a_run_of_no_time_needs_no_faults_and_different_seeds_give_different_runs() {
    let short = run(&case(1, 0));
    assert!(short.status.success(), "a run of 0 s is valid without faults: {}", String::from_utf8_lossy(&short.stdout));
    // The report and the trace name the seed, so only the figures between them show whether it has an effect.
    let figures = |seed| {
        let report = String::from_utf8(run(&case(seed, 1)).stdout).unwrap();
        report.split_once(": ").unwrap().1.split_once(" virtual s").unwrap().0.to_owned()
    };
    assert_ne!(figures(1), figures(2));
}
