//! The handler parameter that appends events exactly once.

use std::sync::{Arc, OnceLock};

use evener_core::event::Event as RawEvent;
use parking_lot::Mutex;
use uuid::Uuid;

use super::{Delivery, Event, FromDelivery, Result, Verdict, encode};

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
pub struct Emit(Arc<Mutex<Vec<RawEvent>>>);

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
        self.0.lock().extend(events);
    }
}

impl<S> FromDelivery<S> for Emit {
    fn from_delivery(delivery: &Delivery, _: &S) -> Result<Self> {
        Ok(Self(delivery.emitted.events().clone()))
    }

    fn emits() -> bool {
        true
    }
}

/// The events that handlers have emitted for one delivery. It allocates nothing until a handler takes [`Emit`].
#[derive(Clone, Debug, Default)]
#[doc(hidden)]
pub struct EmittedEvents(OnceLock<Arc<Mutex<Vec<RawEvent>>>>);

impl EmittedEvents {
    fn events(&self) -> &Arc<Mutex<Vec<RawEvent>>> {
        self.0.get_or_init(Arc::default)
    }

    /// Returns the verdict of handlers that have handled the event.
    pub(super) fn verdict(&self) -> Verdict {
        match self.0.get().map(|events| std::mem::take(&mut *events.lock())) {
            Some(events) if !events.is_empty() => Verdict::Emitted { events },
            _ => Verdict::Handled,
        }
    }
}
