//! The handler parameter that appends events exactly once.

use std::{
    collections::BTreeMap,
    sync::{Arc, OnceLock},
};

use evener_core::{
    command::Output,
    common::Position,
    events::{Event as RawEvent, timer::TimerChange},
};
use parking_lot::Mutex;
use uuid::Uuid;

use super::{Delivery, Error, Event, FromDelivery, Result, Timer, Verdict, encode};

/// Appends events exactly once for each event that is handled.
///
/// The events are stored when the handler has returned `Ok`, in the same entry of the log that marks the handled event
/// as done, and under the epoch of its claim. If the handler fails, if its node is killed, or if another node has taken
/// over its segment, none of them is stored, and the next attempt emits them again. So whatever reads the emitted
/// events sees the result of each event once, in the order of the events within their sequence.
///
/// ```
/// use evener::prelude::*;
///
/// #[derive(Event, Serialize, Deserialize)]
/// #[event(name = "order.placed.v1", key = order)]
/// struct Ordered { order: u64, cents: i64 }
///
/// #[derive(Event, Serialize, Deserialize)]
/// #[event(name = "invoice.issued.v1", key = order)]
/// struct Invoiced { order: u64, cents: i64 }
///
/// async fn bill(event: Ordered, emit: Emit) -> Result {
///     let Ordered { order, cents } = event;
///     emit.append(format!("invoice-{order}"), [Invoiced { order, cents }])
/// }
///
/// let billing: Processor = Processor::new("billing").on(bill);
/// ```
///
/// Their ids are derived from the processor, its component, the id of the handled event, and their number. Events
/// that are emitted in a replay are dropped, unless the processor was built with
/// [`emit_in_replay`](super::Processor::emit_in_replay). All events that are emitted for one event form one append, and
/// the limits of an append apply.
#[derive(Clone, Debug)]
pub struct Emit(Arc<Mutex<Output>>);

impl Emit {
    /// Emits events to a stream.
    ///
    /// # Errors
    /// If an event cannot be written as JSON, such as a map with keys that are not strings.
    pub fn append<E: Event>(&self, stream: impl AsRef<str>, events: impl IntoIterator<Item = E>) -> Result {
        let raw = |event: E| encode(&event, Uuid::nil(), "", Some(stream.as_ref()));
        self.append_raw(events.into_iter().map(raw).collect::<Result<Vec<_>, _>>()?);
        Ok(())
    }

    /// Emits events with attributes of their own, such as tags. Their ids are replaced, and an empty source becomes
    /// that of the processor.
    pub fn append_raw(&self, events: impl IntoIterator<Item = RawEvent>) {
        self.0.lock().events.extend(events);
    }

    /// Sets or cancels a timer, in the same entry of the log. The id of its event is replaced. In a replay, timers are
    /// left as they are.
    ///
    /// # Errors
    /// If its event cannot be written as JSON.
    pub fn timer(&self, timer: Timer) -> Result {
        self.0.lock().timers.push(timer.into_change().map_err(Error::retry)?);
        Ok(())
    }
}

impl<S> FromDelivery<S> for Emit {
    fn from_delivery(delivery: &Delivery, _: &S) -> Result<Self> {
        Ok(Self(delivery.emitted.output.get_or_init(Arc::default).clone()))
    }

    fn emits() -> bool {
        true
    }
}

/// What handlers have emitted for one delivery. It allocates nothing until a handler takes [`Emit`].
#[derive(Clone, Debug, Default)]
pub struct EmittedEvents {
    output: OnceLock<Arc<Mutex<Output>>>,
    /// Where their timers go.
    pub timers: TimerSink,
    /// The stream with the state of its sequence, if the processor has a process manager.
    pub own_stream: Option<Arc<super::OwnStream>>,
}

impl EmittedEvents {
    /// Creates one without events.
    #[must_use]
    pub fn new(timers: TimerSink, own_stream: Option<Arc<super::OwnStream>>) -> Self {
        Self { output: OnceLock::new(), timers, own_stream }
    }

    /// Returns the events that were emitted to a stream so far.
    #[must_use]
    pub fn in_stream(&self, stream: &str) -> Vec<RawEvent> {
        let Some(output) = self.output.get() else { return Vec::new() };
        output.lock().events.iter().filter(|event| event.stream.as_deref() == Some(stream)).cloned().collect()
    }

    /// Returns the verdict of handlers that have handled the event at this position.
    pub(super) fn verdict(&self, position: Position) -> Verdict {
        match self.output.get().map(|output| std::mem::take(&mut *output.lock())) {
            Some(output) if output != Output::default() => self.timers.verdict(position, output),
            _ => Verdict::Handled,
        }
    }
}

/// Carries the timers of handlers to whatever takes their verdicts. The default refuses them.
#[derive(Clone, Debug, Default)]
pub struct TimerSink(Option<Arc<Mutex<ByPosition>>>);

type ByPosition = BTreeMap<Position, Vec<TimerChange>>;

impl TimerSink {
    /// Creates one that takes timers.
    #[must_use]
    pub fn open() -> Self {
        Self(Some(Arc::default()))
    }

    /// Keeps the timers of the event at a position, in place of those of an earlier attempt, and returns its verdict.
    #[must_use]
    pub fn verdict(&self, position: Position, Output { events, timers }: Output) -> Verdict {
        match &self.0 {
            Some(all) => drop(all.lock().insert(position, timers)),
            None if timers.is_empty() => {}
            None => {
                return Verdict::retry(
                    "only a cluster has timers: handlers that run inline, or on a store in PostgreSQL or MongoDB, \
                     cannot set or cancel them",
                );
            }
        }
        Verdict::Emitted { events }
    }

    /// Returns whether the call for the event at a position has set or cancelled a timer.
    #[must_use]
    pub fn has_changes(&self, position: Position) -> bool {
        self.0.as_ref().is_some_and(|all| all.lock().get(&position).is_some_and(|timers| !timers.is_empty()))
    }

    /// Returns the timers that belong to a verdict with emitted events.
    #[must_use]
    pub fn take(&self, position: Position) -> Vec<TimerChange> {
        self.0.as_ref().and_then(|all| all.lock().remove(&position)).unwrap_or_default()
    }
}
