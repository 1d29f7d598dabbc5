//! The evidence of one processor on this node, which all its segment workers share.

use std::{collections::BTreeMap, sync::Arc};

use evener_core::{
    common::Moment,
    delivery::evidence::Evidence,
    processor::blame::{Attempted, PlaceId},
    segment_worker::{Input, Worker},
};
use parking_lot::{Mutex, MutexGuard};
use tokio::{
    sync::Notify,
    time::{Instant, sleep},
};

use crate::event::LogEvent;

/// See the [module](self).
#[derive(Default)]
pub struct SharedEvidence {
    evidence: Mutex<Evidence>,
    /// The latest error of each place, with the event that it may quote.
    errors: Mutex<BTreeMap<PlaceId, (String, LogEvent)>>,
    /// Held by the paced call that begins next. It is fair, so calls begin in the order of their arrival.
    pacing: tokio::sync::Mutex<()>,
    /// Notified when a result may have changed what was concluded.
    changed: Arc<Notify>,
}

impl SharedEvidence {
    pub(crate) fn new(changed: Arc<Notify>) -> Self {
        Self { changed, ..Self::default() }
    }

    pub(crate) fn lock(&self) -> MutexGuard<'_, Evidence> {
        self.evidence.lock()
    }

    /// Adds the result of a segment worker's run or try, and replaces the kinds of its faults with the verdicts.
    pub(crate) fn weigh(
        &self,
        now: Moment,
        worker: &Worker<Arc<LogEvent>>,
        call: &Attempted,
        result: &mut Input<Arc<LogEvent>>,
    ) {
        let mut evidence = self.lock();
        if let (Some(place), Some((work, fault))) = (call.place, Evidence::first_failure(worker, result)) {
            self.errors.lock().insert(place, (fault.cause.clone(), LogEvent::clone(&work.event)));
        }
        let was_clear = evidence.is_clear(now);
        evidence.weigh(now, worker, call, result);
        if !was_clear || !evidence.is_clear(now) {
            self.changed.notify_one();
        }
    }

    /// Waits until so many paced calls may begin. `origin` is a moment with its instant.
    pub(crate) async fn admit(&self, origin: (Moment, Instant), calls: usize) {
        let _next = self.pacing.lock().await;
        loop {
            let now = origin.0.after(origin.1.elapsed());
            let Err(due) = self.lock().pressure.admit(now, calls) else { return };
            sleep(due.since(now)).await;
        }
    }

    /// Returns the latest error of a place, or of any place, with the event that it may quote.
    pub(crate) fn error(&self, place: Option<PlaceId>) -> Option<(String, LogEvent)> {
        let errors = self.errors.lock();
        match place {
            Some(place) => errors.get(&place).cloned(),
            None => errors.values().max_by_key(|(_, event)| event.position).cloned(),
        }
    }

    /// Forgets the errors that no conclusion needs, and those of erased events.
    pub(crate) fn retain_errors(&self, is_needed: impl Fn(PlaceId) -> bool) {
        self.errors.lock().retain(|place, (_, event)| is_needed(*place) && event.stub().is_none());
    }
}
