//! Waiting events that share a transaction, although their handler takes one at a time.

use std::{
    sync::{Arc, atomic::Ordering::Relaxed},
    time::Duration,
};

use evener_core::{
    effects::checkpoint::{SHARED_EVENTS_MAX, next_shared},
    segment_worker::{Fault, FaultKind, Work},
};
use tokio::time::Instant;

use super::{Emitted, Host, Ran, Run};
use crate::{
    event::LogEvent,
    handler::{Delivery, HandlerTimer, SequenceGuard, Verdict, cause},
};

impl<H: Host, D: Fn(Arc<LogEvent>, u32, bool, SequenceGuard) -> Delivery> Run<H, D> {
    pub(super) async fn handle_shared(
        &self,
        timer: &HandlerTimer,
        works: &[Work<Arc<LogEvent>>],
        mut attempt: u32,
        emitted: &mut Emitted,
    ) -> Ran {
        let (begun, mut handled) = (Instant::now(), 0);
        while handled < works.len() && !self.is_over() && (handled == 0 || self.continues(begun.elapsed())) {
            let (events, started) = (self.shared(&works[handled..], attempt), Instant::now());
            let (count, verdict) = match events {
                [only] => (1, self.handle_one(timer, 0, only, attempt).await.1),
                several => self.handle_batch(timer, several, attempt).await,
            };
            if self.backs_off(&verdict).await {
                break;
            }
            let (first, others) = (&events[0], &events[1..count]);
            let is_unclear = !others.is_empty() && verdict != Verdict::Handled;
            if is_unclear {
                self.checkpoint.suspect(&events[..count]);
                if !self.timing.is_abandoned() && !matches!(verdict, Verdict::Unable { .. }) {
                    continue;
                }
            }
            if let Some(fault) = self.host.accept(&first.event, first.replaying, verdict, emitted) {
                return Ran::until(
                    handled,
                    Some(if is_unclear { of_one_among(&events[..count], fault) } else { fault }),
                );
            }
            others.iter().for_each(|it| drop(self.host.accept(&it.event, it.replaying, Verdict::Handled, emitted)));
            self.row_length
                .store(next_shared(count, started.elapsed(), self.host.deadline().or(self.runner.deadline())), Relaxed);
            (handled, attempt) = (handled + count, 1);
        }
        Ran::until(handled, None)
    }

    /// Returns the events of the next transaction.
    fn shared<'w>(&self, works: &'w [Work<Arc<LogEvent>>], attempt: u32) -> &'w [Work<Arc<LogEvent>>] {
        let first = &works[0];
        let shares = attempt == 1
            && self.runner.shares_transactions()
            && self.checkpoint.allows_sharing()
            && !self.checkpoint.is_suspect(first.position);
        let size = if shares { self.row_length.load(Relaxed).min(SHARED_EVENTS_MAX) } else { 1 };
        let fits = |work: &&Work<Arc<LogEvent>>| work.replaying == first.replaying && self.runner.knows(&work.event);
        &works[..works.iter().take(size).take_while(fits).count().max(1)]
    }
}

/// Returns a fault that any of these events may have caused. It uses no attempt, and they are repeated at once.
pub(super) fn of_one_among(events: &[Work<Arc<LogEvent>>], fault: Fault) -> Fault {
    if fault.kind.is_unable() {
        return fault;
    }
    let cause = cause(format!("one of {} events has failed, so each is repeated alone: {}", events.len(), fault.cause));
    Fault { kind: FaultKind::Unable, after: Some(Duration::ZERO), cause, ..fault }
}
