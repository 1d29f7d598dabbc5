//! Simulated runs: whole nodes under faults, a process per run. Sixteen seeds, and every seed that ever failed
//! (`seeds/`), must keep every promise. Three seeds are run twice, and must give the same trace.
#![allow(clippy::unwrap_used, reason = "the panic of a test is its report")]

mod mishaps;
mod pairs;
mod scaling;
mod status;

use std::{fs, process::Command};

const SEEDS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/seeds");

/// Returns the report of a run, which must be valid and keep every promise.
fn run(args: &str) -> String {
    let output = Command::new(env!("CARGO_BIN_EXE_sim")).args(args.split(' ')).output().expect("the simulator starts");
    let (stdout, stderr) = (String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
    assert!(output.status.success(), "{args}: {}\n{stdout}{stderr}", output.status);
    print!("{stdout}");
    stdout.into()
}

/// Defines a module with a test for each name, which it passes to a function.
macro_rules! cases {
    ($module:ident, $check:ident: $($name:ident)*) => {
        mod $module {
            $(#[test]
            fn $name() {
                super::$check(&stringify!($name).replace('_', "-"));
            })*
        }
    };
}

cases! { p1_p2_p3_p4_p5_p7_p9_hold_and_runs_are_identical, run_twice: seed_1 seed_2 seed_3 }

cases! { p1_p2_p3_p4_p5_p7_p9_hold, run_seed:
    seed_4 seed_5 seed_6 seed_7 seed_8 seed_9 seed_10 seed_11 seed_12 seed_13 seed_14 seed_15 seed_17
}

cases! { p4_p5_hold_in_scenario, run_scenario: short_freeze long_freeze stall upgrade hung_worker }

cases! { p5_p6_the_culprit_is_blamed_in_scenario, run_once: bad_place crashing_event outage }

cases! { p1_p4_p8_hold_in_scenario, run_once:
    failed_sync crash_points torn_footer lost_files shared_rot older_only_voter stale_owner copied_files
}

cases! { p1_p2_p3_p4_p5_p7_p8_p9_hold_for_seeds_that_once_failed, run_recorded:
    backup_from_damaged_node cloned_cluster damaged_object diverged_follower erasure_burst idle_with_a_cooldown
    last_copy_overwritten late_manifest loops_without_waiting lost_object slow_vote spliced_log torn_acknowledged_block
    unanswered_older_copy unknown_candidate wrong_year young_founder early_stand_in moved_after_renewal
    blocked_erasure restored_timer stale_load late_candidate kills_in_a_row reduced_share slow_heartbeat
    concealed_tag idle_with_an_ejection
}

fn run_seed(name: &str) -> String {
    run(&format!("--seed {} --seconds 20", name.trim_start_matches("seed-")))
}

fn run_twice(name: &str) {
    assert_eq!(run_seed(name), run_seed(name));
}

fn run_scenario(name: &str) {
    run(&format!("--seed 1 --seconds 8 --scenario {name}"));
}

fn run_once(name: &str) {
    run(&format!("--seed 1 --seconds 2 --scenario {name}"));
}

/// The first line of a file has the arguments of the run, the rest describes the failure.
fn run_recorded(name: &str) {
    run(fs::read_to_string(format!("{SEEDS}/{name}")).unwrap().lines().next().unwrap());
}

#[test]
fn an_import_of_timers_survives_power_cuts() {
    run("--seed 117 --seconds 6 --fixed-segments --expect imported-timers");
}

#[test]
fn p5_holds_while_a_slow_key_is_parked() {
    run("--seed 1 --seconds 8 --scenario slow-key --expect parked");
}

#[test]
fn p5_holds_while_the_segments_of_busy_keys_are_split() {
    run("--seed 3 --seconds 8 --scenario busy-key --expect split");
}

#[test]
fn p5_holds_while_calls_overlap_on_a_slow_node() {
    run("--seed 1 --seconds 8 --scenario slow-node --expect overlapped");
}

#[test]
fn every_recorded_seed_has_a_test() {
    for entry in fs::read_dir(SEEDS).unwrap() {
        let name = entry.unwrap().file_name().into_string().unwrap().replace('-', "_");
        assert!(include_str!("sim.rs").split_whitespace().any(|word| word == name), "add {name} to the cases");
    }
}

#[test]
fn a_run_of_no_time_needs_no_faults_and_different_seeds_give_different_runs() {
    run("--seed 1 --seconds 0");
    // The report and the trace name the seed, so only the figures between them show whether it has an effect.
    let figures = |seed| {
        let report = run(&format!("--seed {seed} --seconds 1"));
        report.split_once(": ").unwrap().1.split_once(" virtual s").unwrap().0.to_owned()
    };
    assert_ne!(figures(1), figures(2));
}

#[test]
fn a_soak_needs_an_optimized_build() {
    let (sim, folder) = (env!("CARGO_BIN_EXE_sim"), tempfile::tempdir().unwrap());
    let output = Command::new(sim).args(["--for", "0s", "--output", "a b"]).current_dir(&folder).output().unwrap();
    let is_optimized = env!("OPT_LEVEL") != "0";
    let advice = "cargo run --profile sim -p evener-sim -- --for 0s --output 'a b'\n";
    assert_eq!(output.status.success(), is_optimized, "{output:?}");
    assert_eq!(output.stderr.ends_with(advice.as_bytes()), !is_optimized, "{output:?}");
}
