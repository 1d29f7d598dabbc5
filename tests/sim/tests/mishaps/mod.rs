//! No good event dies: two or three failures at once, with restarts, drains, moves and changes of leader in between.
//!
//! The oracle knows which events are bad. No other one may be dead or skipped at any time, and every bad one must be
//! once the failures are over. `EVENER_SEEDS=1-2000` chooses the seeds.

mod service;
mod world;

use std::{collections::BTreeSet, time::Duration};

use evener_core::{backoff::Backoff, processor::OnError};
use evener_sim::sim_rng::SimRng;
use service::{Outage, Refusal, Service};
use tokio::time::{Instant, sleep};
use world::{Disturbance, Setup, World};

use crate::{pairs::seeds, scaling::bench::simulate};

const QUICK: Backoff = Backoff { first_ms: 200, max_ms: 1_000, attempts: 3 };
const MODERATE: Backoff = Backoff { first_ms: 500, max_ms: 2_000, attempts: 5 };
const SLOW: Backoff = Backoff { first_ms: 60_000, max_ms: 60_000, attempts: 10 };
/// The time within which a broken place is ejected, from its second failed call.
const EJECTION_TIME: Duration = Duration::from_secs(30);

const fn seconds(count: u64) -> Duration {
    Duration::from_secs(count)
}

#[test]
fn p6_no_good_event_dies_of_several_failures_and_every_bad_one_does() {
    let failed = seeds("1-6").filter_map(|seed| Some(format!("{seed}: {}", simulate(|| run(seed)).err()?)));
    let failed = Vec::from_iter(failed.inspect(|what| println!("{what}")));
    assert!(failed.is_empty(), "these seeds failed; repeat one with EVENER_SEEDS:\n{}", failed.join("\n"));
}

async fn run(seed: u64) -> Result<(), String> {
    let rng = &mut SimRng::new(seed).derive("mishaps");
    let mut setup = Setup {
        seed,
        workers: rng.pick(&[0, 0, 3]),
        on_error: rng.pick(&[OnError::SetAside, OnError::Skip]),
        backoff: rng.pick(&[QUICK, MODERATE]),
        keys: rng.pick(&[40, u64::MAX]),
        events_per_second: 20,
        ..Setup::default()
    };
    let mut kinds = vec!["outage", "broken places", "bad events", "overload"];
    (0..rng.between(1, 2)).for_each(|_| _ = kinds.remove(rng.between(0, kinds.len() as u64 - 1) as usize));
    if kinds.contains(&"overload") {
        // Its first victims look like bad events until others recover, which takes longer than quick retries.
        setup.backoff = MODERATE;
    }
    let mut world = World::start(setup).await;
    let mut service = Service::default();
    if kinds.contains(&"outage") {
        let from = Instant::now() + rng.time(seconds(1), seconds(6));
        let blips = Vec::from_iter((0..rng.between(0, 2)).map(|_| from + rng.time(seconds(2), seconds(12))));
        service.outage = Some(Outage { during: from..from + seconds(14), blips, spares_a_key: rng.once_in(2) });
    }
    if kinds.contains(&"broken places") {
        service.broken = world.places().into_iter().take(rng.between(1, 2) as usize).collect();
    }
    if kinds.contains(&"overload") {
        service.limit = Some((12, rng.pick(&[Refusal::Error, Refusal::RetryAfter, Refusal::Unavailable])));
    }
    world.bad_events = if kinds.contains(&"bad events") { rng.between(1, 8) } else { 0 };
    let disturbances = Vec::from_iter((0..rng.between(1, 3)).map(|_| rng.pick(&Disturbance::ALL)));
    let case = format!("{kinds:?} with {disturbances:?}, {setup:?}, {service:?}");
    world.set_service(service);
    let (helper, mut times) = (world.helper(), rng.derive("disturbances"));
    let disturbing = async {
        for disturbance in disturbances {
            sleep(times.time(seconds(1), seconds(6))).await;
            helper.disturb(disturbance, &mut times).await;
        }
    };
    tokio::join!(world.traffic(seconds(22)), disturbing);
    world.set_service(Service::default());
    world.settle().await.map_err(|what| format!("{what}; {case}"))
}

#[test]
fn p6_an_outage_kills_nothing_although_one_key_works_or_the_service_recovers_for_a_moment() {
    for (spares_a_key, blips) in [(true, vec![]), (false, vec![6, 12])] {
        simulate(|| async {
            let mut world = World::start(Setup { backoff: QUICK, keys: 40, ..Setup::default() }).await;
            let (from, blips) = (Instant::now(), blips.iter().map(|at| Instant::now() + seconds(*at)).collect());
            let outage = Some(Outage { during: from..from + seconds(30), blips, spares_a_key });
            world.set_service(Service { outage, ..Service::default() });
            world.traffic(seconds(30)).await;
            world.settle().await.unwrap();
        });
    }
}

#[test]
fn p6_a_restart_during_an_outage_skips_nothing() {
    for nodes in [1, 3] {
        simulate(|| async {
            let setup = Setup { nodes, backoff: QUICK, on_error: OnError::Skip, ..Setup::default() };
            let (mut world, from) = (World::start(setup).await, Instant::now());
            let outage = Some(Outage { during: from..from + seconds(60), blips: vec![], spares_a_key: false });
            world.set_service(Service { outage, ..Service::default() });
            world.append(12).await;
            for _ in 0..3 {
                sleep(seconds(10)).await;
                world
                    .helper()
                    .disturb(Disturbance::Restart, &mut SimRng::new(Instant::now().duration_since(from).as_secs()))
                    .await;
            }
            world.set_service(Service::default());
            world.settle().await.unwrap();
        });
    }
}

#[test]
fn p7_broken_places_are_ejected_at_any_rate_and_with_any_keys() {
    let usual = Backoff::default();
    for (nodes, workers, broken, backoff, keys, events_per_second) in [
        (5, 0, 2, usual, 40, 4),
        (3, 3, 2, usual, 40, 4),
        (1, 3, 2, SLOW, 40, 4),
        (3, 0, 1, SLOW, u64::MAX, 60),
        (3, 0, 2, SLOW, 40, 60),
        (3, 0, 1, usual, 1, 2),
        (3, 0, 1, QUICK, 1, 2),
        (3, 3, 1, SLOW, 1, 2),
    ] {
        let setup = Setup { nodes, workers, backoff, keys, events_per_second, ..Setup::default() };
        simulate(|| async {
            let mut world = World::start(setup).await;
            world.traffic(seconds(2)).await;
            // With one key, only its place gets calls.
            let places = if keys == 1 { world.places_with_calls() } else { world.places() };
            let broken = BTreeSet::from_iter(places.into_iter().take(broken));
            world.set_service(Service { broken: broken.clone(), ..Service::default() });
            let mut ejected = BTreeSet::new();
            while ejected != broken {
                world.traffic(seconds(1)).await;
                ejected.extend(world.ejected());
                assert!(ejected.is_subset(&broken), "{setup:?}: {ejected:?} are ejected, and {broken:?} broken");
                for place in broken.difference(&ejected) {
                    let time = world.second_failure(*place).map(|failed| failed.elapsed());
                    assert!(time < Some(EJECTION_TIME), "{setup:?}: place {place} is not ejected after {time:?}");
                }
            }
            assert_eq!(world.wrongly_dead(), BTreeSet::new(), "{setup:?}");
        });
    }
}

#[test]
fn p6_a_limited_service_is_used_in_full_and_not_overrun() {
    for (nodes, workers, refusal) in
        [(3, 0, Refusal::Unavailable), (1, 2, Refusal::Unavailable), (3, 8, Refusal::Unavailable)]
    {
        simulate(|| async {
            let mut world = World::start(Setup { nodes, workers, ..Setup::default() }).await;
            world.set_service(Service { limit: Some((60, refusal)), ..Service::default() });
            world.append(3_200).await;
            sleep(seconds(15)).await;
            let (before, mut findings) = (world.counts(), BTreeSet::new());
            for _ in 0..30 {
                sleep(seconds(1)).await;
                findings.extend(world.findings().await);
            }
            let [handled, refused] = [0, 1].map(|nth| (world.counts()[nth] - before[nth]) as f64 / 30.0);
            println!("{nodes} nodes, {workers} workers: {handled:.1} calls a second succeed, and {refused:.1} fail");
            assert!(handled >= 0.85 * 60.0 && refused <= (handled + refused) / 5.0);
            // Any processor that is far behind has this warning.
            findings.remove("segments-lagging");
            assert_eq!(findings, BTreeSet::new(), "a processor that slows down is no incident");
            let advice = world.advice().await;
            assert!(advice.contains("the handler's service, which is overloaded"), "{advice}");
            world.settle().await.unwrap();
        });
    }
}

#[test]
fn p6_no_key_dies_of_a_limited_service_whose_refusals_are_plain_errors() {
    for (refusal, backoff) in [(Refusal::RetryAfter, Backoff::default()), (Refusal::Error, QUICK)] {
        simulate(|| async {
            let mut world = World::start(Setup { backoff, ..Setup::default() }).await;
            world.set_service(Service { limit: Some((60, refusal)), ..Service::default() });
            world.append(2_400).await;
            sleep(seconds(15)).await;
            let before = world.counts();
            sleep(seconds(20)).await;
            let [handled, refused] = [0, 1].map(|nth| (world.counts()[nth] - before[nth]) as f64 / 20.0);
            println!("{refusal:?}: {handled:.1} calls a second succeed, and {refused:.1} fail");
            world.settle().await.unwrap();
            assert!(refused < handled, "the calls are not paced");
        });
    }
}

#[test]
fn p6_keys_that_always_fail_do_not_slow_the_others() {
    let time = |bad_percent| {
        simulate(move || async move {
            let mut world = World::start(Setup { backoff: QUICK, bad_percent, ..Setup::default() }).await;
            let began = Instant::now();
            world.append(2_000).await;
            while world.unhandled() > 0 {
                sleep(Duration::from_millis(20)).await;
            }
            let time = began.elapsed();
            world.settle().await.unwrap();
            time
        })
    };
    let [usual, with_bad] = [0, 30].map(time);
    assert!(with_bad < usual.mul_f64(1.25), "{with_bad:?} instead of {usual:?}");
}
