//! How long an attempt may take, and what the node remembers of one that it has stopped waiting for.

use std::{
    collections::BTreeMap,
    fmt,
    sync::{
        Arc,
        atomic::{
            AtomicBool, AtomicU64,
            Ordering::{Relaxed, SeqCst},
        },
    },
    time::Duration,
};

use evener_core::{
    command::DEADLINES,
    common::Position,
    processor::blame::{Attempted, PlaceId, Sign},
};
use futures::future::BoxFuture;
use parking_lot::Mutex;
use tokio::{
    sync::Notify,
    time::{Instant, sleep_until},
};

use super::{Delivery, FromDelivery, Result};

/// The deadline of a program that declares none.
pub(super) const UNLIMITED: Duration = Duration::MAX;

/// The time that a handler has for this attempt: see [`Processor::deadline`](crate::Processor::deadline).
///
/// When the deadline passes, the attempt has failed and the handler is cancelled: an `async fn` is dropped at its next
/// `.await`. A blocking handler, or a task that the handler has started, has to ask. In a worker, a handler is also
/// cancelled if its node loses the segment or the connection.
///
/// ```
/// use evener::{Deadline, prelude::*};
///
/// fn render(_: Raw, deadline: Deadline) -> Result {
///     for page in 0..1_000 {
///         if deadline.is_cancelled() {
///             return Err(Error::retry("cancelled"));
///         }
///         deadline.extend(10.secs());
///         println!("rendering page {page}");
///     }
///     Ok(())
/// }
/// ```
#[derive(Clone, Default)]
pub struct Deadline(Option<Arc<Timer>>);

/// A worker has one for each event, so this avoids a `CancellationToken`, which locks for every clone and every poll.
struct Timer {
    state: Mutex<State>,
    is_cancelled: AtomicBool,
    cancellation: Notify,
}

struct State {
    /// `None` if the node has not said it.
    until: Option<Instant>,
    /// `None` once the attempt has ended.
    on_extend: Option<Box<dyn FnMut(Duration) + Send>>,
}

impl Deadline {
    /// Returns the time that is left; `None` if there is no deadline.
    #[must_use]
    pub fn remaining(&self) -> Option<Duration> {
        Some(self.until()?.saturating_duration_since(Instant::now()))
    }

    /// Moves the deadline to this time from now, at most 24 hours, unless it is later already or has passed.
    pub fn extend(&self, time: Duration) {
        let Some(timer) = self.0.as_ref().filter(|_| !self.is_cancelled()) else { return };
        let time = time.min(*DEADLINES.end());
        let wanted = Instant::now() + time;
        let State { until, on_extend } = &mut *timer.state.lock();
        if let Some(until) = until.as_mut().filter(|until| **until < wanted) {
            *until = wanted;
            on_extend.iter_mut().for_each(|on_extend| on_extend(time));
        }
    }

    /// Returns whether the attempt was cancelled, so that its result is ignored.
    #[must_use]
    pub fn is_cancelled(&self) -> bool {
        self.0.as_ref().is_some_and(|timer| timer.is_cancelled.load(SeqCst))
    }

    /// Waits until the attempt is cancelled.
    pub async fn cancelled(&self) {
        let Some(timer) = &self.0 else { return std::future::pending().await };
        // Created before the check, so that it misses no later cancellation.
        let cancellation = timer.cancellation.notified();
        if !self.is_cancelled() {
            cancellation.await;
        }
    }

    /// Returns the deadline of an attempt that has not begun.
    pub(crate) fn new(on_extend: impl FnMut(Duration) + Send + 'static) -> Self {
        let state = Mutex::new(State { until: None, on_extend: Some(Box::new(on_extend)) });
        Self(Some(Arc::new(Timer { state, is_cancelled: AtomicBool::new(false), cancellation: Notify::new() })))
    }

    /// Gives the attempt this time from now.
    pub(crate) fn begin(&self, allowed: Duration) {
        self.0.iter().for_each(|timer| timer.state.lock().until = Some(Instant::now() + allowed));
    }

    /// Ends the attempt, so that it is neither extended nor cancelled any more.
    pub(crate) fn end(&self) {
        self.0.iter().for_each(|timer| timer.state.lock().on_extend = None);
    }

    pub(crate) fn has_ended(&self) -> bool {
        self.0.as_ref().is_none_or(|timer| timer.state.lock().on_extend.is_none())
    }

    /// Cancels the attempt, unless it has ended. Returns whether it did.
    pub(crate) fn cancel(&self) -> bool {
        let Some(timer) = self.0.as_ref().filter(|_| !self.has_ended()) else { return false };
        timer.is_cancelled.store(true, SeqCst);
        timer.cancellation.notify_waiters();
        true
    }

    /// Runs a future until it ends or the attempt is cancelled.
    pub(crate) async fn unless_cancelled<F: Future>(&self, future: F) -> Option<F::Output> {
        if self.is_cancelled() {
            return None;
        }
        tokio::select! {
            biased;
            output = future => Some(output),
            () = self.cancelled() => None,
        }
    }

    /// Cancels the attempt once the deadline has passed, for a handler that no node watches.
    pub(super) async fn enforce(&self) {
        while let Some(until) = self.until().filter(|until| Instant::now() < *until) {
            sleep_until(until).await;
        }
        self.cancel();
    }

    fn until(&self) -> Option<Instant> {
        self.0.as_ref()?.state.lock().until
    }
}

impl<S> FromDelivery<S> for Deadline {
    fn from_delivery(delivery: &Delivery, _: &S) -> Result<Self> {
        Ok(delivery.timing.deadline.clone())
    }
}

impl fmt::Debug for Deadline {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Deadline").field(&self.remaining()).finish()
    }
}

/// The time limit of the deliveries of one run, or of one try of dead letters. Clones share what the runner has
/// observed.
#[derive(Clone, Debug, Default)]
pub struct Timing {
    /// The processor's own deadline.
    pub allowed: Option<Duration>,
    /// What the handler gets.
    pub deadline: Deadline,
    observed: Option<Arc<Observed>>,
}

/// What a verdict does not say about a call.
#[derive(Debug, Default)]
struct Observed {
    is_abandoned: AtomicBool,
    is_lost: AtomicBool,
    takes_rows: AtomicBool,
    /// The node by default, or [`NOWHERE`].
    place: AtomicU64,
    signs: Mutex<BTreeMap<Position, Sign>>,
    avoided: Vec<PlaceId>,
    pacer: Mutex<Option<Pacer>>,
}

/// Waits until a call may begin under this rate limit.
struct Pacer(Box<dyn FnOnce(u32) -> BoxFuture<'static, ()> + Send>);

impl fmt::Debug for Pacer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Pacer")
    }
}

/// The place of events that no worker has taken.
const NOWHERE: u64 = u64::MAX;

impl Timing {
    /// Creates the limit from the processor's own deadline.
    #[must_use]
    pub fn new(allowed: Option<Duration>) -> Self {
        Self::avoiding(allowed, Vec::new())
    }

    /// Does the same for events that should go to another worker than these, if there is one.
    #[must_use]
    pub fn avoiding(allowed: Option<Duration>, avoided: Vec<PlaceId>) -> Self {
        let observed = Some(Arc::new(Observed { avoided, ..Observed::default() }));
        Self { allowed, deadline: Deadline::default(), observed }
    }

    /// Returns the worker that should not get the events.
    #[must_use]
    pub fn avoided(&self) -> &[PlaceId] {
        self.observed.as_ref().map_or(&[], |observed| &observed.avoided)
    }

    /// Sets how a call is paced that begins before a worker has stated its rate limit.
    pub fn set_pacer(&self, pacer: impl FnOnce(u32) -> BoxFuture<'static, ()> + Send + 'static) {
        if let Some(observed) = &self.observed {
            *observed.pacer.lock() = Some(Pacer(Box::new(pacer)));
        }
    }

    /// Waits until such a call may begin under the rate limit of the worker that has connected.
    pub async fn pace(&self, rate_limit: u32) {
        let pacer = self.observed.as_ref().and_then(|observed| observed.pacer.lock().take());
        if let Some(Pacer(pacer)) = pacer {
            pacer(rate_limit).await;
        }
    }

    /// Notes that the node no longer waits for a handler that may still run.
    pub fn abandon(&self) {
        self.observed.iter().for_each(|it| it.is_abandoned.store(true, Relaxed));
    }

    /// Returns whether a delivery was abandoned.
    #[must_use]
    pub fn is_abandoned(&self) -> bool {
        self.observed.as_ref().is_some_and(|it| it.is_abandoned.load(Relaxed))
    }

    /// Notes that a program has ended, perhaps because of another event than the one that fails.
    pub fn lose(&self) {
        self.observed.iter().for_each(|it| it.is_lost.store(true, Relaxed));
    }

    /// Notes whether the program that has ended takes rows.
    pub fn set_takes_rows(&self, takes_rows: bool) {
        self.observed.iter().for_each(|it| it.takes_rows.store(takes_rows, Relaxed));
    }

    /// Notes which worker has the events, or that none does. The place of an abandoned delivery stays.
    pub fn set_place(&self, place: Option<PlaceId>) {
        let observed = self.observed.iter().filter(|_| !self.is_abandoned());
        observed.for_each(|it| it.place.store(place.map_or(NOWHERE, |place| place.0), Relaxed));
    }

    /// Notes how an endpoint has answered the event at a position.
    pub fn set_sign(&self, position: Position, sign: Sign) {
        self.observed.iter().for_each(|it| _ = it.signs.lock().insert(position, sign));
    }

    /// Adds what was observed to the circumstances of a call that has ended.
    pub fn describe(&self, call: &mut Attempted) {
        let Some(observed) = &self.observed else { return };
        call.place = Some(PlaceId(observed.place.load(Relaxed))).filter(|place| place.0 != NOWHERE);
        call.takes_rows = observed.takes_rows.load(Relaxed);
        (call.is_lost, call.signs) = (observed.is_lost.load(Relaxed), std::mem::take(&mut *observed.signs.lock()));
    }
}

/// Returns the cause of an attempt that has missed its deadline.
#[must_use]
pub fn missed(who: &str, allowed: Duration) -> String {
    format!("{who} did not answer within its deadline ({allowed:?}); raise the processor's deadline, or extend it")
}
