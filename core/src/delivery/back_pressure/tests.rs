//! Nodes with a backlog call a service, in steps of a millisecond.

use std::{vec, vec::Vec};

use super::*;

#[derive(Clone, Copy, Debug)]
enum Service {
    /// It has tokens for so many calls a second, and keeps up to so many.
    Bucket(f64, f64),
    /// It takes so many calls in each second of the clock.
    Seconds(u32),
    /// It takes so many calls at a time.
    Concurrent(usize),
    /// So many of a hundred calls fail, however many there are.
    Flaky(u64),
}

#[derive(Clone, Copy, Debug)]
struct Case {
    service: Service,
    nodes: usize,
    call_ms: u64,
    /// How long a segment waits after a refusal; `None` for plain errors, which are retried after a second.
    wait_ms: Option<u64>,
}

#[derive(Clone, Default)]
struct Node {
    pressure: BackPressure,
    /// When each of its segments can make a call.
    segments: Vec<u64>,
    /// The end of each call, with its segment, whether it succeeds, and whether it is a retry.
    calls: Vec<(u64, usize, bool, bool)>,
    retries: Vec<u64>,
    has_failed: bool,
}

impl Node {
    fn end_calls(&mut self, now: u64, case: Case) {
        for (_, segment, succeeds, is_retry) in Vec::from_iter(self.calls.extract_if(.., |call| call.0 <= now)) {
            if succeeds {
                self.pressure.succeeded(Moment(now), 1, Some(Duration::from_millis(case.call_ms)));
                is_retry.then(|| self.pressure.recovered(Moment(now)));
            } else {
                let refusal = case.wait_ms.map(Duration::from_millis);
                self.pressure
                    .failed(Moment(now), Setback { refusal, is_postponed: false, is_relapse: !self.has_failed });
                self.segments[segment] = now + case.wait_ms.unwrap_or(0);
                self.retries.extend(case.wait_ms.is_none().then_some(now + 1_000));
            }
            self.has_failed = !succeeds;
        }
    }
}

/// Returns the successes per second of each node, and the share of calls that fail, after 30 s for the nodes to adapt.
fn run(case: Case, declared: Option<f64>) -> (Vec<f64>, f64) {
    let pressure = BackPressure { declared, ..BackPressure::default() };
    let segments = vec![0; if case.nodes > 3 { 8 } else { 16 / case.nodes }];
    let mut nodes = vec![Node { pressure, segments, ..Node::default() }; case.nodes];
    let (mut tokens, mut random, mut successes, mut failures) = (0.0_f64, 1_u64, vec![0.0; case.nodes], 0.0);
    for now in 1_000..91_000 {
        match case.service {
            Service::Bucket(rate, most) => tokens = if now == 1_000 { most } else { most.min(tokens + rate / 1e3) },
            Service::Seconds(calls) if now % 1_000 == 0 => tokens = calls.into(),
            _ => {}
        }
        nodes.iter_mut().for_each(|node| node.end_calls(now, case));
        random = random.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        for nth in (0..case.nodes).map(|nth| (nth + (random >> 40) as usize) % case.nodes) {
            let running = nodes.iter().flat_map(|node| &node.calls).filter(|call| call.2).count();
            let node = &mut nodes[nth];
            let ready = Vec::from_iter((0..node.segments.len()).filter(|it| node.segments[*it] <= now));
            if ready.is_empty() || node.calls.len() >= 16 || node.pressure.admit(Moment(now), 1).is_err() {
                continue;
            }
            let succeeds = match case.service {
                Service::Concurrent(calls) => running < calls,
                Service::Flaky(percent) => (random >> (20 + nth)) % 100 >= percent,
                _ => tokens >= 1.0,
            };
            tokens -= f64::from(u8::from(succeeds));
            let is_retry = node.retries.first().is_some_and(|due| *due <= now);
            is_retry.then(|| node.retries.remove(0));
            let took = if succeeds { case.call_ms } else { case.call_ms.min(20) };
            node.calls.push((now + took, ready[(random >> 50) as usize % ready.len()], succeeds, is_retry));
            *if succeeds { &mut successes[nth] } else { &mut failures } += f64::from(u8::from(now >= 31_000));
        }
    }
    let share = failures / (failures + successes.iter().sum::<f64>());
    (successes.into_iter().map(|count| count / 60.0).collect(), share)
}

#[test]
fn nodes_find_the_limit_of_a_service_that_refuses_calls() {
    let services = [
        (Service::Bucket(60.0, 60.0), 20, 60.0),
        (Service::Bucket(60.0, 6.0), 5, 60.0),
        (Service::Bucket(60.0, 600.0), 200, 60.0),
        (Service::Seconds(60), 20, 60.0),
        (Service::Seconds(5), 20, 5.0),
        (Service::Seconds(500), 5, 500.0),
        (Service::Concurrent(10), 2_000, 5.0),
    ];
    for (service, call_ms, allowed) in services {
        for (nodes, wait_ms) in [(1, 1_000), (3, 100), (3, 1_000), (5, 1_000), (3, 5_000)] {
            let case = Case { service, nodes, call_ms, wait_ms: Some(wait_ms) };
            let (rates, refused) = run(case, None);
            let used = rates.iter().sum::<f64>() / allowed;
            let least = if matches!(service, Service::Concurrent(_)) { 0.8 } else { 0.85 };
            assert!(used >= least && refused <= 0.2, "{case:?}: {used} of the limit, and {refused} are refused");
        }
    }
}

#[test]
fn plain_errors_lower_the_rate_if_that_makes_them_rarer() {
    let case = |service| Case { service, nodes: 3, call_ms: 200, wait_ms: None };
    let (rates, failed) = run(case(Service::Bucket(60.0, 60.0)), None);
    // Without a limit, 97 of 100 calls fail.
    assert!(rates.iter().sum::<f64>() >= 51.0 && failed < 0.5, "{rates:?} succeed, and {failed} fail");
    for percent in [5, 20, 30, 50] {
        let (rates, _) = run(case(Service::Flaky(percent)), None);
        let unpaced = 48.0 / (0.2 + 0.02 * percent as f64 / (100 - percent) as f64);
        assert!(rates.iter().sum::<f64>() >= 0.85 * unpaced, "{rates:?} if {percent} of 100 fail at any rate");
    }
}

#[test]
fn a_declared_limit_covers_retries() {
    let (rates, failed) = run(Case { service: Service::Flaky(20), nodes: 3, call_ms: 20, wait_ms: None }, Some(10.0));
    let calls = rates.iter().sum::<f64>() / (1.0 - failed);
    assert!((27.0..30.1).contains(&calls), "{calls} calls a second");
}

#[test]
fn an_outage_or_a_rare_refusal_sets_no_limit_and_a_limit_ends() {
    let refusal = |is_relapse| Setback { refusal: Some(PERIOD_MIN), is_postponed: false, is_relapse };
    let burst_after = |successes, relapses: [bool; 3]| {
        let mut pressure = BackPressure::default();
        for (second, is_relapse) in (1..).zip(relapses) {
            pressure.succeeded(Moment(second * 1_000), if is_relapse { successes } else { 0 }, None);
            pressure.failed(Moment(second * 1_000), refusal(is_relapse));
        }
        [3_000, 10_000].map(|now| pressure.burst(Moment(now)))
    };
    assert_eq!(burst_after(10, [true, false, false]), [None; 2]);
    assert_eq!(burst_after(100, [true; 3]), [None; 2]);
    assert_eq!(burst_after(10, [true; 3]), [Some(1), None]);
}
