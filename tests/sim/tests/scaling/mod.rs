//! More nodes and workers make a processor faster, with no option set, and a slow key or worker delays little else.
//!
//! Whole nodes run in virtual time. Calls are slow, so that some thousands of events are a backlog of a minute.

pub(crate) mod bench;

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use bench::{Bench, Call, Handler, NAME, simulate};
use evener_core::{
    command::Change,
    processor::capacity::{Capacity, SLOTS},
};
use evener_sim::{oracle::slots::peak, sim_cluster::until};
use tokio::time::sleep;

/// The time of a call, and the events per second of a process whose slots are full of such calls.
const CALL_MILLIS: u64 = 1_000;
const PROCESS_RATE: f64 = SLOTS as f64;
/// The events per second of a worker with limited capacity.
const LIMITED_RATE: u64 = 10;
const SLOW: &str = "slow-";

fn unique(nth: usize) -> String {
    format!("key-{nth}")
}

/// Returns five keys that no other tick has.
fn quick_keys(tick: u32) -> Vec<String> {
    (0..5).map(|nth| format!("key-{tick}-{nth}")).collect()
}

/// Returns a handler whose calls take 3 s for the slow keys, and 5 ms for the others.
fn with_slow_keys() -> Handler {
    Handler::new(|delivery| {
        let is_slow = delivery.stored.event.key.as_ref().is_some_and(|key| key.starts_with(SLOW));
        Duration::from_millis(if is_slow { 3_000 } else { 5 })
    })
}

fn p99(times: impl Iterator<Item = Duration>) -> Duration {
    let mut times: Vec<_> = times.collect();
    times.sort_unstable();
    times[times.len() * 99 / 100]
}

fn rate_of_workers(nodes: usize, workers: u32) -> f64 {
    simulate(move || async move {
        let handlers = (0..workers).map(|_| Handler::waiting(CALL_MILLIS)).collect();
        let mut bench = Bench::with_workers(nodes, handlers).await;
        let rate = bench.rate(PROCESS_RATE * f64::from(workers), unique).await;
        // If segments move between nodes, one of them may use its new slots before the other's calls have ended.
        if nodes == 1 {
            for worker in 1..=workers {
                let calls = bench.calls().into_iter().filter(|call| call.worker == worker);
                assert_eq!(peak(calls.map(|call| call.during)), SLOTS as usize, "the calls of worker {worker}");
            }
        }
        rate
    })
}

fn rate_of_nodes(nodes: usize) -> f64 {
    simulate(move || async move {
        let mut bench = Bench::embedded(nodes, Handler::waiting(CALL_MILLIS), None).await;
        bench.rate(PROCESS_RATE * nodes as f64, unique).await
    })
}

/// Returns the part of their summed capacity that workers with these rates reach.
fn share_of_capacity(rates: &[u64], key: fn(usize) -> String) -> f64 {
    simulate(move || async move {
        let ideal = rates.iter().sum::<u64>() as f64;
        let mut bench = Bench::with_workers(1, rates.iter().copied().map(Handler::limited).collect()).await;
        bench.rate(ideal, key).await / ideal
    })
}

#[test]
fn four_workers_are_four_times_as_fast_as_one() {
    let one = rate_of_workers(1, 1);
    assert!(one >= 0.85 * PROCESS_RATE, "one worker reaches {:.2} of its slots", one / PROCESS_RATE);
    for nodes in [1, 3] {
        let ratio = rate_of_workers(nodes, 4) / (4.0 * one);
        assert!(ratio >= 0.85, "{ratio:.2} of linear on {nodes} nodes");
    }
}

#[test]
fn five_nodes_are_five_times_as_fast_as_one() {
    let one = rate_of_nodes(1);
    assert!(one >= 0.85 * PROCESS_RATE, "one node reaches {:.2} of its slots", one / PROCESS_RATE);
    let ratio = rate_of_nodes(5) / (5.0 * one);
    assert!(ratio >= 0.85, "{ratio:.2} of linear");
}

#[test]
fn twelve_limited_workers_reach_their_summed_capacity() {
    let ratio = share_of_capacity(&[LIMITED_RATE; 12], unique);
    assert!(ratio >= 0.85, "{ratio:.2} of linear");
}

#[test]
fn eight_limited_workers_share_sixteen_busy_keys() {
    // Five and sixteen are coprime, so each busy key has the same number of events.
    let key = |nth: usize| if nth.is_multiple_of(5) { unique(nth) } else { format!("busy-{}", nth % 16) };
    let ratio = share_of_capacity(&[LIMITED_RATE; 8], key);
    assert!(ratio >= 0.8, "{ratio:.2} of linear");
}

#[test]
fn a_worker_that_is_twenty_times_slower_loses_its_share() {
    let ratio = share_of_capacity(&[40, 40, 2], unique);
    assert!(ratio >= 0.8, "{ratio:.2} of the summed capacity");
}

#[test]
fn a_slow_key_delays_neither_the_calls_of_other_keys_nor_their_emits() {
    simulate(|| async {
        let mut handler = with_slow_keys();
        handler.emits = true;
        let mut bench = Bench::embedded(3, handler, None).await;
        let emits = bench.watch_emits();
        let keys = |tick: u32| tick.is_multiple_of(30).then(|| SLOW.to_owned()).into_iter().chain(quick_keys(tick));
        let mut appended = bench.append_steadily(0..200, |tick| keys(tick).collect()).await;
        bench.drain().await;

        appended.remove(SLOW);
        let calls = p99(bench.calls().iter().filter_map(|call| Some(call.during.end - *appended.get(&call.key)?)));
        assert!(calls < Duration::from_millis(500), "the p99 of the other keys' calls is {calls:?}");
        let emits = p99(appended.iter().map(|(key, at)| emits.lock()[key] - *at));
        assert!(emits < Duration::from_secs(1), "the p99 of the other keys' emits is {emits:?}");
    });
}

#[test]
fn a_crash_beside_slow_keys_repeats_about_a_second_of_work_at_most() {
    simulate(|| async {
        let mut bench = Bench::embedded(3, with_slow_keys(), None).await;
        bench.append((0..16).map(|nth| format!("{SLOW}{nth}"))).await;
        bench.append_steadily(0..28, quick_keys).await;
        let (before, killed) = (bench.calls(), bench.now());
        assert!(bench.cluster.machines[2].kill());
        sleep(2 * bench.cluster.config.lease).await;
        bench.drain().await;

        let after: BTreeSet<_> = bench.calls()[before.len()..].iter().map(|call| call.position).collect();
        let repeated = before.iter().filter(|call| after.contains(&call.position));
        let oldest = repeated.map(|call| killed - call.during.end).max().unwrap_or_default();
        assert!(oldest <= Duration::from_secs(1), "a call was repeated that had ended {oldest:?} before the crash");
    });
}

#[test]
fn with_a_concurrency_other_keys_overtake_a_backlog_on_one_node() {
    simulate(|| async {
        let mut handler = Handler::waiting(100);
        handler.capacity = Capacity { concurrency: Some(8), ..Capacity::default() };
        let mut bench = Bench::embedded(1, handler, Some(1)).await;
        bench.append((0..60).map(|_| "busy".to_owned()).chain((0..14).map(unique))).await;
        bench.drain().await;

        let calls = bench.calls();
        let last = calls.iter().rposition(|call| call.key != "busy").unwrap();
        let awaited = calls[..last].iter().filter(|call| call.key == "busy").count();
        assert!(awaited <= 4, "the other keys have waited for {awaited} of 60 calls");
        assert_eq!(peak(calls.into_iter().map(|call| call.during)), 8);
    });
}

#[test]
fn a_pause_stops_a_fast_worker_that_has_turned_slow() {
    const FAST_EVENTS: u64 = 2_500;
    const EVENTS: usize = 4_000;
    simulate(|| async {
        let time = |position: u64| Duration::from_millis(if position < FAST_EVENTS { 0 } else { 200 });
        let mut bench = Bench::with_workers(1, vec![Handler::new(move |it| time(it.stored.position.0))]).await;
        bench.append((0..EVENTS).map(unique)).await;
        until(|| bench.calls().iter().any(|call| call.position.0 >= FAST_EVENTS)).await;
        bench.operate(Change::Pause(NAME.into(), true), false).await;
        let paused = bench.now();
        sleep(Duration::from_secs(20)).await;

        let calls = bench.calls();
        let late = calls.iter().map(|call| call.during.start.saturating_sub(paused)).max().unwrap();
        assert!(late <= Duration::from_millis(500), "a call began {late:?} after the pause");
        assert!(calls.len() < EVENTS, "no event was left to begin");
    });
}

#[test]
fn a_steady_load_moves_and_splits_nothing() {
    simulate(|| async {
        let mut bench = Bench::with_workers(3, vec![Handler::waiting(400); 3]).await;
        let epochs = bench.epochs();
        // Fifty events per second, of the 120 that the workers can take.
        bench.append_steadily(0..600, quick_keys).await;
        bench.drain().await;

        assert_eq!(bench.epochs(), epochs);
        let mut workers = BTreeMap::new();
        for Call { segment, worker, .. } in bench.calls() {
            assert_eq!(*workers.entry(segment).or_insert(worker), worker, "the worker of segment {segment}");
        }
    });
}
