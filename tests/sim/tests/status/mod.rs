//! The status names what limits a processor, and the lag falls once its advice is followed.

mod timeline;

use std::time::Duration;

use evener::engine::{Ask, Explain, LimitKind, ListActors, Processor, ProcessorLimit, ask};
use evener_core::{command::Change, common::NodeId, processor::capacity::SLOTS};
use tokio::time::sleep;

use crate::scaling::bench::{Bench, Handler, NAME, simulate};

/// The time of a call. One process handles 16 events a second.
const CALL_MILLIS: u64 = 1_000;

async fn status(bench: &Bench) -> Processor {
    *ask::Processor(NAME.into()).send(&bench.cluster.members()[0].1.engine).await.unwrap()
}

fn lag(processor: &Processor) -> u64 {
    processor.segments.iter().map(|segment| segment.lag_events).sum()
}

/// Appends so many events with new keys in each second of a time, and returns the status at its end.
async fn load(bench: &mut Bench, seconds: std::ops::Range<u32>, rate: u32) -> Processor {
    let keys = |tick: u32| (tick * rate / 10..(tick + 1) * rate / 10).map(|nth| format!("key-{nth}")).collect();
    bench.append_steadily(seconds.start * 10..seconds.end * 10, keys).await;
    status(bench).await
}

/// Takes the work from all nodes but one, or gives it back.
async fn set_drained(bench: &mut Bench, is_drained: bool) {
    for node in [2, 3] {
        bench.operate(Change::Drain(NodeId(node), is_drained), false).await;
    }
}

fn limit(processor: &Processor) -> &ProcessorLimit {
    processor.limit.as_ref().unwrap_or_else(|| panic!("no limit is named: {processor:?}"))
}

#[test]
fn busy_slots_ask_for_the_workers_with_which_the_processor_catches_up() {
    simulate(|| async {
        let mut bench = Bench::with_workers(3, vec![Handler::waiting(CALL_MILLIS)]).await;
        assert_eq!(status(&bench).await.workers_wanted, Some(0));
        let behind = load(&mut bench, 0..20, 40).await;
        let found = limit(&behind);
        assert_eq!((found.kind, found.add.as_deref(), found.present), (LimitKind::Slots, Some("worker"), Some(1)));
        assert!(matches!(found.wanted, Some(3..=5)) && behind.workers_wanted == found.wanted, "{found:?}");

        let engine = bench.cluster.members()[1].1.engine.clone();
        let mut why = Explain::default();
        why.name = NAME.into();
        let why = why.send(&engine).await.unwrap();
        assert!(why[0].waits_for.contains("all busy") && why[0].remedy.is_some(), "{why:?}");
        let nodes = ListActors::default().send(&engine).await.unwrap();
        let [worker] = &Vec::from_iter(nodes.iter().flat_map(|node| &node.remote_workers))[..] else {
            panic!("{nodes:?}")
        };
        assert_eq!((worker.slots, worker.nodes.len(), &*worker.circuit_breaker), (Some(SLOTS), 3, "closed"));
        assert!(worker.slots_used >= SLOTS - 1 && (12.0..=20.0).contains(&worker.rates.handled), "{worker:?}");
        // Most calls have waited for a slot for many seconds.
        let mut calls = nodes.iter().flat_map(|node| &node.coordinators).map(|it| it.rates).chain([worker.rates]);
        assert!(calls.all(|it| it.duration_ms.is_some_and(|ms| (990.0..1_100.0).contains(&ms))), "{nodes:?}");

        (2..=found.wanted.unwrap()).for_each(|worker| drop(bench.add_worker(worker, Handler::waiting(CALL_MILLIS))));
        let after = load(&mut bench, 20..85, 40).await;
        assert!(
            lag(&after) < 100 && after.limit.is_none(),
            "{} of {} events are left: {:?}",
            lag(&after),
            lag(&behind),
            after.limit
        );
        assert!(matches!(after.workers_wanted, Some(3 | 4)), "{:?}", after.workers_wanted);
    });
}

#[test]
fn a_burst_is_no_arrival_rate() {
    simulate(|| async {
        let mut bench = Bench::with_workers(1, vec![Handler::waiting(CALL_MILLIS)]).await;
        bench.append((0..2_000).map(|nth| format!("key-{nth}"))).await;
        for _ in 0..10 {
            sleep(Duration::from_secs(1)).await;
            assert!(status(&bench).await.workers_wanted < Some(10));
        }
        assert!(matches!(status(&bench).await.workers_wanted, Some(2 | 3)));
    });
}

#[test]
fn busy_slots_of_an_embedded_handler_ask_for_nodes() {
    simulate(|| async {
        let mut bench = Bench::embedded(3, Handler::waiting(CALL_MILLIS), None).await;
        set_drained(&mut bench, true).await;
        let behind = load(&mut bench, 0..20, 30).await;
        let found = limit(&behind).clone();
        assert_eq!((found.kind, found.add.as_deref(), found.wanted), (LimitKind::Slots, Some("node"), Some(3)));
        set_drained(&mut bench, false).await;
        let after = load(&mut bench, 20..85, 30).await;
        assert!(lag(&after) < 100, "{} of {} events are left: {:?}", lag(&after), lag(&behind), after.limit);
    });
}

#[test]
fn a_busy_key_is_named_and_another_worker_does_not_help() {
    simulate(|| async {
        for millis in [20, CALL_MILLIS] {
            let mut bench = Bench::with_workers(3, vec![Handler::waiting(millis); 2]).await;
            bench.append((0..1_000).map(|_| "busy".to_owned())).await;
            let behind = load(&mut bench, 0..10, 10).await;
            let found = limit(&behind);
            assert_eq!((found.kind, found.key.as_deref(), &found.add), (LimitKind::Key, Some("busy"), &None));
            assert!(behind.workers_wanted <= Some(2) && !found.text.contains("busy\""), "{behind:?}");
        }
    });
}

#[test]
fn a_slow_worker_is_named_and_the_lag_falls_without_it() {
    simulate(|| async {
        let mut bench = Bench::with_workers(1, vec![Handler::waiting(100)]).await;
        let slow = bench.add_worker(2, Handler::waiting(4_000));
        sleep(Duration::from_secs(3)).await;
        // Later, the balancer has moved the segments away from it.
        let mut found = None;
        for second in 0..10 {
            found = found
                .or(load(&mut bench, second..second + 1, 60).await.limit.filter(|it| it.kind == LimitKind::SlowWorker));
        }
        assert_eq!(found.and_then(|it| it.place).as_deref(), Some("worker-2"));
        slow.cancel();
        let after = load(&mut bench, 10..25, 60).await;
        assert!(lag(&after) < 60 && after.limit.is_none(), "{after:?}");
    });
}

#[test]
fn fixed_segments_and_a_throttle_are_named_with_the_commands_that_lift_them() {
    simulate(|| async {
        let mut bench = Bench::embedded(3, Handler::waiting(CALL_MILLIS), Some(8)).await;
        let behind = load(&mut bench, 0..15, 20).await;
        let found = limit(&behind);
        assert_eq!((found.kind, &found.add), (LimitKind::Segments, &None));
        assert_eq!(found.remedy, format!("evener processor scale {NAME} --min 8 --max 32"));
        let scale = evener_core::processor::scale::Scale { min: 8, max: 32 };
        bench.operate(Change::Scale(NAME.into(), Some(scale)), false).await;
        let (split, later) = (load(&mut bench, 15..120, 20).await, load(&mut bench, 120..150, 20).await);
        assert!(lag(&later) < lag(&split).max(100), "{} events, then {}", lag(&split), lag(&later));
    });
    simulate(|| async {
        let mut bench = Bench::embedded(3, Handler::waiting(10), None).await;
        bench.operate(Change::Throttle(NAME.into(), Some(20)), false).await;
        assert_eq!(limit(&load(&mut bench, 0..15, 60).await).kind, LimitKind::Throttle);
        bench.operate(Change::Throttle(NAME.into(), None), false).await;
        assert!(lag(&load(&mut bench, 15..20, 60).await) < 60);
    });
}
