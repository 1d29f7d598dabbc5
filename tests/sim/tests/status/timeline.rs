//! The timeline's account of crashes, partitions and workers.

use std::time::Duration;

use evener::engine::{Ask, ListActors, ShowTimeline, TimelineEntry, WorkerState};
use tokio::time::sleep;

use crate::scaling::bench::{Bench, Handler, simulate};

const OUTAGE: Duration = Duration::from_secs(40);
const RECOVERY: Duration = Duration::from_secs(15);

/// Returns the entries of these kinds, the oldest first.
async fn entries(bench: &Bench, kinds: &[&str]) -> Vec<TimelineEntry> {
    let all = ShowTimeline::default().send(&bench.cluster.members()[0].1.engine).await.unwrap();
    all.into_iter().rev().filter(|entry| kinds.contains(&entry.kind.as_str())).collect()
}

fn nodes(entries: &[TimelineEntry]) -> Vec<&str> {
    let mut nodes: Vec<_> = entries.iter().filter_map(|entry| entry.node.as_deref()).collect();
    nodes.sort_unstable();
    nodes
}

#[test]
fn two_crashes_and_the_time_without_a_majority_are_told_from_the_survivor() {
    // The first machine is the leader.
    for survivor in [0, 2] {
        simulate(|| async {
            let bench = Bench::embedded(3, Handler::waiting(10), None).await;
            let mut machines = bench.cluster.machines[..3].to_vec();
            let engine = machines.remove(survivor).process().unwrap().engine;
            machines.iter().for_each(|machine| assert!(machine.kill()));
            sleep(OUTAGE).await;
            let seen = ListActors::default().send(&engine).await.unwrap().remove(survivor);
            assert_eq!(seen.state, "leaderless");
            assert!(!seen.workers.is_empty() && seen.workers.iter().all(|it| it.state == WorkerState::Leaderless));
            machines.iter().for_each(|machine| bench.cluster.start(machine));
            sleep(RECOVERY).await;

            let (crashes, lost) =
                (entries(&bench, &["crash", "cut-off"]).await, entries(&bench, &["no-majority"]).await);
            assert_eq!(nodes(&crashes), [&machines[0].name, &machines[1].name], "{crashes:#?}");
            let [lost] = &lost[..] else { panic!("{lost:#?}") };
            assert!((39..=45).any(|seconds| lost.text.contains(&format!("for {seconds} s"))), "{lost:?}");
            assert!(crashes.iter().all(|it| it.kind == "crash" && it.time == lost.time), "{crashes:#?} {lost:#?}");
            let moves = entries(&bench, &["move"]).await;
            assert!(moves.iter().all(|it| it.from != Some(seen.node.clone()) || it.cause.as_deref() != Some("lost")));
        });
    }
}

#[test]
fn a_partitioned_node_has_not_crashed_and_the_majority_was_never_lost() {
    for isolated in [0, 2] {
        simulate(|| async {
            let bench = Bench::embedded(3, Handler::waiting(10), None).await;
            let one = &bench.cluster.machines[isolated..=isolated];
            bench.cluster.partition(one, &bench.cluster.except(one));
            sleep(OUTAGE).await;
            bench.cluster.heal(one, &bench.cluster.except(one));
            sleep(RECOVERY).await;
            let all = entries(&bench, &["crash", "cut-off", "no-majority"]).await;
            assert!(matches!(&all[..], [only] if only.kind == "cut-off" && nodes(&all) == [&one[0].name]), "{all:#?}");
        });
    }
}

#[test]
fn a_crash_soon_after_all_nodes_were_cut_off_keeps_its_time() {
    simulate(|| async {
        let bench = Bench::embedded(3, Handler::waiting(10), None).await;
        let alone = || bench.cluster.machines[..3].chunks(1);
        alone().for_each(|one| bench.cluster.partition(one, &bench.cluster.except(one)));
        sleep(OUTAGE).await;
        alone().for_each(|one| bench.cluster.heal(one, &bench.cluster.except(one)));
        sleep(RECOVERY).await;
        bench.cluster.machines[2].kill();
        sleep(RECOVERY).await;
        let all = entries(&bench, &["crash", "no-majority"]).await;
        assert!(matches!(&all[..], [lost, crash] if lost.kind == "no-majority" && lost.time < crash.time), "{all:#?}");
    });
}

#[test]
fn a_worker_has_one_entry_for_all_its_connections() {
    simulate(|| async {
        let bench = Bench::with_workers(3, vec![Handler::waiting(10)]).await;
        let second = bench.add_worker(2, Handler::waiting(10));
        sleep(Duration::from_secs(2)).await;
        second.cancel();
        sleep(Duration::from_secs(2)).await;
        let all = entries(&bench, &["worker-start", "worker-stop", "worker-crash"]).await;
        let all = Vec::from_iter(all.iter().map(|it| (it.kind.as_str(), it.worker.unwrap())));
        assert_eq!(all, [("worker-start", 1), ("worker-start", 2), ("worker-crash", 2)]);
    });
}
