//! Each kind of limit, and the number of processes that is wanted.

use alloc::{format, vec};

use super::*;

/// Returns a place whose 16 slots are busy with calls of 100 ms, and whose backlog has many keys.
fn busy(name: &str) -> Usage {
    let busiest = Busiest { segment: 3, backlog: 700, queued: 1, key: Some("k".into()), ..Busiest::default() };
    Usage {
        name: name.into(),
        slots: Some(16),
        running: 16.0,
        handled: 160.0,
        call_ms: Some(100.0),
        backlog: 9_600,
        sequences: 4_000,
        parallel: 256,
        busiest: Some(busiest),
        ..Usage::default()
    }
}

fn behind(places: Vec<Usage>) -> Facts {
    let (lag, lag_events) = (Duration::from_secs(10), places.iter().map(|it| it.backlog).sum());
    let facts = Facts { name: "p".into(), is_remote: true, is_automatic: true, has_work: true, ..Facts::default() };
    Facts { segments: 16, nodes: 1, lag, lag_events, places, ..facts }
}

fn kind(facts: &Facts) -> Option<Kind> {
    facts.bottleneck().map(|it| it.kind)
}

#[test]
fn busy_slots_want_the_workers_that_keep_up_and_clear_the_backlog() {
    let facts = Facts { arriving: 400.0, ..behind(vec![busy("w")]) };
    let found = facts.bottleneck().unwrap();
    assert_eq!((found.kind, found.growth), (Kind::Slots, Some(Growth { of_workers: true, present: 1, wanted: 4 })));
    assert!(found.text.contains("Add 3 workers"), "{}", found.text);
    assert_eq!(facts.workers_wanted(), 4);
    let few_keys = Facts { arriving: 4_000.0, ..behind(vec![Usage { sequences: 40, ..busy("w") }]) };
    assert_eq!(few_keys.workers_wanted(), 3, "a fourth worker would get no key");
}

#[test]
fn one_key_is_named_and_wants_no_more_workers() {
    let busiest = Busiest { has_busy_sequence: true, queued: 256, backlog: 9_600, ..busy("w").busiest.unwrap() };
    let place = Usage { running: 1.0, handled: 10.0, sequences: 1, parallel: 1, busiest: Some(busiest), ..busy("w") };
    let facts = Facts { arriving: 400.0, ..behind(vec![place, Usage::default()]) };
    let found = facts.bottleneck().unwrap();
    assert_eq!((found.kind, found.key.as_deref(), found.growth), (Kind::Key, Some("k"), None));
    assert_eq!(facts.workers_wanted(), 1);
    let even = behind(vec![facts.places[0].clone(); 3]).bottleneck().unwrap();
    assert!(even.key.is_none() && even.text.starts_with("3 busy keys"), "{even:?}");
}

#[test]
fn no_process_is_wanted_that_would_get_no_segment_or_hang_too() {
    let fixed = |segments| Facts { is_automatic: false, segments, arriving: 4_000.0, ..behind(vec![busy("w")]) };
    assert_eq!((kind(&fixed(1)), fixed(1).workers_wanted(), fixed(2).workers_wanted()), (Some(Kind::Segments), 1, 2));
    let hung = behind(vec![Usage { handled: 0.0, ..busy("w") }]);
    assert_eq!((hung.bottleneck().unwrap().growth, hung.workers_wanted()), (None, 1));
}

#[test]
fn a_slow_place_is_the_limit_only_while_it_has_most_of_the_backlog() {
    let slow = |backlog| Usage { call_ms: Some(2_000.0), handled: 8.0, backlog, ..busy("slow") };
    let found = behind(vec![busy("quick"), slow(20_000)]).bottleneck().unwrap();
    assert_eq!((found.kind, found.place.as_deref()), (Kind::SlowWorker, Some("slow")));
    assert_eq!(kind(&behind(vec![busy("quick"), slow(700)])), Some(Kind::Slots));
    let of_nodes = Facts { is_remote: false, ..behind(vec![busy("quick"), slow(20_000)]) };
    assert_eq!(of_nodes.bottleneck().unwrap().remedy, "evener cluster drain slow");
}

#[test]
fn fixed_segments_and_transactions_are_not_helped_by_processes() {
    let serial = |slots| Usage { slots, parallel: 16, ..busy("w") };
    let fixed = Facts { is_automatic: false, ..behind(vec![serial(None)]) }.bottleneck().unwrap();
    assert_eq!((fixed.kind, fixed.growth), (Kind::Segments, None));
    assert_eq!(fixed.remedy, "evener processor scale p --min 16 --max 64");
    let hot = Usage { backlog: 1_000, parallel: 4, ..serial(None) };
    let hot = Facts { is_automatic: false, ..behind(vec![hot]) }.bottleneck().unwrap();
    assert_eq!((hot.kind, hot.remedy.as_str()), (Kind::Segment, "evener processor split p --segment 3"));

    let exact = |places| Facts { has_all_transactions: true, arriving: 4_000.0, segments: 32, ..behind(places) };
    assert_eq!(exact(vec![Usage { parallel: 32, ..busy("w") }]).workers_wanted(), 2);
    let found = exact(vec![serial(Some(16)); 2]).bottleneck().unwrap();
    assert_eq!((found.kind, found.growth), (Kind::Database, None));
    assert!(found.text.contains("32 transactions") && found.text.contains("`slots`"), "{}", found.text);
}

#[test]
fn short_calls_and_a_full_cpu_want_nodes() {
    for place in [Usage { cpu: 0.9, ..busy("w") }, Usage { running: 0.5, handled: 90_000.0, ..busy("w") }] {
        let found = behind(vec![place]).bottleneck().unwrap();
        assert_eq!((found.kind, found.growth.map(|it| it.of_workers)), (Kind::Cpu, Some(false)));
    }
}

#[test]
fn a_throttle_is_the_limit_only_if_the_processor_reaches_it() {
    let throttled = |rate| Facts { throttle: Some(rate), ..behind(vec![busy("w")]) };
    assert_eq!([170, 300].map(|rate| kind(&throttled(rate))), [Some(Kind::Throttle), Some(Kind::Slots)]);
    let paced = Facts { limiter: Some(Limiter::Service), arriving: 4_000.0, ..behind(vec![busy("w")]) };
    assert_eq!((kind(&paced), paced.workers_wanted()), (Some(Kind::Service), 1));
}

#[test]
fn a_processor_that_keeps_up_has_no_limit_and_wants_what_its_load_needs() {
    let places = (0..5).map(|nth| Usage { running: 4.0, backlog: 4, ..busy(&format!("w{nth}")) });
    let steady = behind(places.collect());
    assert_eq!((kind(&steady), steady.workers_wanted()), (None, 2));
    assert_eq!(kind(&Facts { lag: LAG_MIN / 2, ..behind(vec![busy("w")]) }), None);
    let without_workers = |has_work| Facts { has_work, ..behind(Vec::new()) }.workers_wanted();
    assert_eq!([true, false].map(without_workers), [1, 0], "a retry that waits needs a worker too");
}
