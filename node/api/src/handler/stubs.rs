//! Events that are erased on their way to a handler, or while it runs. Every call is checked before and after: a
//! handler gets no erased payload, and its cause of failure, which may quote one, is not reported.
//! The host also prepares and completes the calls of process managers here.

use std::{sync::Arc, time::Duration};

use super::{Delivery, Host, OwnStream, Verdict};
use crate::event::LogEvent;

/// Calls a handler with one event, unless that is passed over.
pub(super) async fn one<F: Future<Output = Verdict>>(
    host: &impl Host,
    mut delivery: Delivery,
    call: impl FnOnce(Delivery) -> F,
) -> Verdict {
    if !refresh(host, &mut delivery) {
        return Verdict::Handled;
    }
    let event = delivery.stored.clone();
    let verdict = match delivery.emitted.own_stream.clone() {
        Some(own) => Box::pin(managed(host, own, delivery, call)).await,
        None => call(delivery).await,
    };
    let verdict = reviewed(host, &event, verdict).await;
    match verdict {
        verdict if !may_quote_erased(&verdict, &[event]) => verdict,
        _ if host.wants_stubs() => again(),
        _ => Verdict::Handled,
    }
}

/// Calls a handler with the leading events of a batch, or passes over them. Returns their number and their verdict.
pub(super) async fn batch<F: Future<Output = Verdict>>(
    host: &impl Host,
    mut deliveries: Vec<Delivery>,
    call: impl FnOnce(Vec<Delivery>) -> F,
) -> (usize, Verdict) {
    let Some(events) = keep_leading(host, &mut deliveries) else { return (deliveries.len(), Verdict::Handled) };
    let verdict = reviewed(host, &events[0], call(deliveries).await).await;
    (events.len(), if may_quote_erased(&verdict, &events) { again() } else { verdict })
}

/// An event that is sent ahead, with its own stream if it goes to a process manager.
pub(super) struct Prepared(Arc<LogEvent>, Option<Arc<OwnStream>>);

/// Keeps the leading events that can be sent ahead. Fails with their verdicts if no handler is to get the first.
pub(super) async fn prepare_ahead(
    host: &impl Host,
    deliveries: &mut Vec<Delivery>,
) -> Result<Vec<Prepared>, Vec<Verdict>> {
    let events = keep_leading(host, deliveries).ok_or_else(|| vec![Verdict::Handled; deliveries.len()])?;
    let mut prepared = Vec::with_capacity(events.len());
    for (delivery, event) in deliveries.iter_mut().zip(events) {
        let own = delivery.emitted.own_stream.clone();
        let verdict = if own.is_some() { Box::pin(host.before_process(delivery)).await } else { None };
        match verdict {
            Some(verdict) if prepared.is_empty() => {
                return Err(vec![Prepared(event, None).complete(host, verdict).await]);
            }
            Some(_) => break,
            None => prepared.push(Prepared(event, own)),
        }
    }
    deliveries.truncate(prepared.len());
    Ok(prepared)
}

impl Prepared {
    /// Returns the verdict that follows from that of the handler.
    pub(super) async fn complete(self, host: &impl Host, mut verdict: Verdict) -> Verdict {
        let Self(event, own) = self;
        if let Some(own) = own {
            verdict = Box::pin(host.after_process(own, event.position, verdict)).await;
        }
        let verdict = reviewed(host, &event, verdict).await;
        if may_quote_erased(&verdict, &[event]) { again() } else { verdict }
    }
}

/// Calls a process manager with one event, unless the host has a verdict on it.
async fn managed<F: Future<Output = Verdict>>(
    host: &impl Host,
    own: Arc<OwnStream>,
    mut delivery: Delivery,
    call: impl FnOnce(Delivery) -> F,
) -> Verdict {
    match host.before_process(&mut delivery).await {
        Some(verdict) => verdict,
        None => host.after_process(own, delivery.stored.position, call(delivery).await).await,
    }
}

/// Lets the host review what a handler has emitted.
async fn reviewed(host: &impl Host, event: &LogEvent, verdict: Verdict) -> Verdict {
    if matches!(verdict, Verdict::Emitted { .. }) { Box::pin(host.after_emit(event, verdict)).await } else { verdict }
}

/// Replaces an erased event with its stub. Returns whether the handler gets the delivery.
fn refresh(host: &impl Host, delivery: &mut Delivery) -> bool {
    let Some(stub) = delivery.stored.stub() else { return true };
    delivery.stored = Arc::new(stub);
    host.wants_stubs()
}

/// Keeps the leading deliveries of which the handler gets all or none. Returns their events if it gets them.
fn keep_leading(host: &impl Host, deliveries: &mut Vec<Delivery>) -> Option<Vec<Arc<LogEvent>>> {
    let mut wanted = deliveries.iter_mut().map(|delivery| refresh(host, delivery));
    let is_wanted = wanted.next()?;
    let count = 1 + wanted.take_while(|next| *next == is_wanted).count();
    deliveries.truncate(count);
    is_wanted.then(|| deliveries.iter().map(|delivery| delivery.stored.clone()).collect())
}

fn may_quote_erased(verdict: &Verdict, delivered: &[Arc<LogEvent>]) -> bool {
    !matches!(verdict, Verdict::Handled | Verdict::Emitted { .. } | Verdict::Left { .. })
        && delivered.iter().any(|event| !event.is_erased() && event.stub().is_some())
}

/// Returns whether an event was erased while its delivery waited for a worker.
pub fn is_outdated(delivery: &Delivery) -> bool {
    !delivery.stored.is_erased() && delivery.stored.stub().is_some()
}

/// Returns the verdict that repeats a delivery at once, and does not count as an attempt.
pub fn again() -> Verdict {
    Verdict::Unable { cause: "an event was erased while it was being handled".into(), after: Some(Duration::ZERO) }
}
