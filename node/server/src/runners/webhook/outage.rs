//! Decides whether a failure is the event's or the endpoint's, if its status can mean either: a proxy answers 404
//! during a deployment, and so does a service that does not know one order.
//!
//! The other events are the evidence. If several fail in a row, the endpoint is down and segments wait. If another
//! event was accepted between two failures of an event, that event is at fault. Until either is known, it is retried.
//!
//! A run of bad events looks like an outage too. So during one, a waiting event is set aside for retries now and then,
//! which lets its segment try the next.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use evener_core::id::Position;
use tokio::time::Instant;

use super::answer::{Answer, Failure};
use crate::handler::{Delivery, Verdict};

/// The number of events that fail in a row before the endpoint counts as down.
const OUTAGE_EVENTS_MIN: usize = 5;
/// The most failed events that are remembered. One that is forgotten gets another attempt.
const REMEMBERED_MAX: usize = 4_096;
/// The attempts after which a 404 is the event's fault even without evidence.
const NOT_FOUND_ATTEMPTS_MAX: u32 = 10;
/// How much the wait grows from one probe to the next, and the longest wait.
const PROBE_WAIT_STEP: Duration = Duration::from_secs(1);
const PROBE_WAIT_MAX: Duration = Duration::from_secs(60);

/// What one node has seen of an endpoint.
#[derive(Default)]
pub(super) struct OutageDetector {
    /// When the latest request was sent that the receiver decided on.
    accepted: Option<Instant>,
    /// When each event first failed.
    failed: BTreeMap<Position, Instant>,
    /// The events that have failed since a request was accepted.
    in_a_row: BTreeSet<Position>,
    /// During an outage, when it began or was last probed, and the wait until the next probe.
    outage: Option<(Instant, Duration)>,
}

impl OutageDetector {
    /// Returns the verdict on the deliveries of a request that was sent at `sent`.
    pub(super) fn verdict(&mut self, sent: Instant, now: Instant, deliveries: &[Delivery], answer: Answer) -> Verdict {
        match answer {
            Answer::Decided(verdict) => {
                (self.accepted, self.outage) = (self.accepted.max(Some(sent)), None);
                self.in_a_row.clear();
                for delivery in deliveries {
                    self.failed.remove(&delivery.stored.position);
                }
                verdict
            }
            Answer::Unavailable { cause, after } => {
                Verdict::Unable { cause: evener_api::internal::cause(cause), after }
            }
            Answer::Failed { failure, cause, after } => {
                let is_final = match deliveries {
                    [delivery] => self.record(now, delivery, failure),
                    // The batch is halved.
                    _ => failure != Failure::Other,
                };
                if self.waits(now, deliveries) {
                    Verdict::Unable {
                        cause: evener_api::internal::cause(format!("every event is refused: {cause}")),
                        after,
                    }
                } else if is_final && self.outage.is_none() {
                    Verdict::SetAside { cause: evener_api::internal::cause(cause) }
                } else {
                    Verdict::Retry { cause: evener_api::internal::cause(cause), after: after.filter(|_| !is_final) }
                }
            }
        }
    }

    /// Records a failure. Returns whether further attempts are useless, unless the endpoint is down.
    fn record(&mut self, now: Instant, delivery: &Delivery, failure: Failure) -> bool {
        let position = delivery.stored.position;
        let first = self.failed.get(&position).copied();
        if first.is_none() {
            if self.failed.len() == REMEMBERED_MAX {
                self.failed.pop_first();
            }
            self.failed.insert(position, now);
        }
        let is_at_fault = first.is_some() && self.accepted > first;
        // Only failing events are lent, so they say nothing about the others.
        if !is_at_fault && !delivery.lent && self.outage.is_none() {
            self.in_a_row.insert(position);
            self.outage = (self.in_a_row.len() >= OUTAGE_EVENTS_MIN).then_some((now, PROBE_WAIT_STEP));
        }
        match failure {
            Failure::Invalid => first.is_some(),
            Failure::NotFound => is_at_fault || delivery.attempt >= NOT_FOUND_ATTEMPTS_MAX,
            Failure::Other => false,
        }
    }

    /// Returns whether failed deliveries wait for the end of an outage.
    fn waits(&mut self, now: Instant, deliveries: &[Delivery]) -> bool {
        let Some((since, wait)) = self.outage else { return false };
        if now < since + wait || deliveries.iter().any(|delivery| delivery.is_set_aside) {
            return true;
        }
        if deliveries.len() == 1 {
            self.outage = Some((now, PROBE_WAIT_MAX.min(wait + PROBE_WAIT_STEP)));
        }
        false
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use evener_api::internal::sample::delivery;

    /// An endpoint that takes a millisecond for each request.
    struct Endpoint(OutageDetector, Instant);

    impl Endpoint {
        fn new() -> Self {
            Self(OutageDetector::default(), Instant::now())
        }

        fn answer(&mut self, deliveries: &[Delivery], answer: Answer) -> &'static str {
            self.1 += Duration::from_millis(1);
            match self.0.verdict(self.1, self.1, deliveries, answer) {
                Verdict::Unable { .. } => "wait",
                Verdict::Retry { .. } => "retry",
                Verdict::SetAside { .. } => "dead",
                _ => "done",
            }
        }

        fn accept(&mut self) {
            self.answer(&[delivery(0, 99)], Answer::Decided(Verdict::Handled));
        }

        fn fail(&mut self, position: u64, attempt: u32, failure: Failure) -> &'static str {
            self.answer(&[Delivery { attempt, is_set_aside: attempt > 1, ..delivery(0, position) }], failed(failure))
        }
    }

    fn failed(failure: Failure) -> Answer {
        Answer::Failed { failure, cause: "no".into(), after: None }
    }

    #[test]
    fn p6_events_that_fail_among_accepted_ones_are_at_fault() {
        for (failure, expected) in [(Failure::NotFound, "dead"), (Failure::Invalid, "dead"), (Failure::Other, "retry")]
        {
            let mut endpoint = Endpoint::new();
            for position in 0..20 {
                assert_eq!(endpoint.fail(position, 1, failure), "retry");
                endpoint.accept();
            }
            (0..20).for_each(|position| assert_eq!(endpoint.fail(position, 2, failure), expected));
        }
    }

    #[test]
    fn without_other_events_only_a_404_gets_all_its_attempts() {
        let attempts = |failure| {
            let mut endpoint = Endpoint::new();
            endpoint.accept();
            (1..20).find(|attempt| endpoint.fail(0, *attempt, failure) == "dead")
        };
        assert_eq!([attempts(Failure::Invalid), attempts(Failure::NotFound)], [Some(2), Some(NOT_FOUND_ATTEMPTS_MAX)]);
    }

    #[test]
    fn a_request_that_was_under_way_is_no_evidence() {
        let mut endpoint = Endpoint::new();
        let sent = endpoint.1;
        endpoint.fail(0, 1, Failure::NotFound);
        endpoint.0.verdict(sent, endpoint.1 + PROBE_WAIT_STEP, &[], Answer::Decided(Verdict::Handled));
        assert_eq!(endpoint.fail(0, 2, Failure::NotFound), "retry");
    }

    #[test]
    fn no_event_dies_in_an_outage_and_probes_are_rare() {
        for failure in [Failure::NotFound, Failure::Invalid, Failure::Other] {
            let mut endpoint = Endpoint::new();
            let first = [0, 1, 2, 3, 4].map(|position| endpoint.fail(position, 1, failure));
            assert_eq!(first, ["retry", "retry", "retry", "retry", "wait"]);
            let batch = [delivery(0, 4), delivery(0, 5)];
            for position in 4..100 {
                assert_eq!(
                    [endpoint.answer(&batch, failed(failure)), endpoint.fail(position, 1, failure)],
                    ["wait"; 2]
                );
                endpoint.1 += PROBE_WAIT_MAX;
                assert_eq!(endpoint.fail(0, 2, failure), "wait");
                let probe = [endpoint.answer(&batch, failed(failure)), endpoint.fail(position, 1, failure)];
                assert_eq!(probe, ["retry"; 2]);
            }
            endpoint.accept();
            assert_eq!(endpoint.fail(200, 1, failure), "retry");
        }
    }

    #[test]
    fn p10_few_failures_are_remembered() {
        let mut endpoint = Endpoint::new();
        for position in 0..5_000 {
            endpoint.fail(position, 1, Failure::Other);
        }
        assert_eq!((endpoint.0.failed.len(), endpoint.0.in_a_row.len()), (REMEMBERED_MAX, OUTAGE_EVENTS_MIN));
    }
}
