//! Batches: a handler that takes many events at a time, to write them in one transaction.

use std::{ops::Deref, sync::Arc};

use futures::future::BoxFuture;

use super::{Claim, Deadline, Delivery, Event, FromDelivery, Meta, Result, decode};
use crate::Position;

/// The maximum number of events in a batch.
pub const BATCH_EVENTS_MAX: usize = 256;

/// Consecutive events of one segment, in the order of the log: the first parameter of a handler passed to
/// [`Processor::on_batch`](super::Processor::on_batch). It dereferences to a slice of them.
#[derive(Clone, Debug)]
pub struct Batch<E> {
    events: Vec<Delivered<E>>,
    claim: Claim,
    deadline: Deadline,
}

/// An event of a batch.
#[derive(Clone, Debug)]
pub struct Delivered<E> {
    /// The event.
    pub event: E,
    /// Its position in the log.
    pub position: Position,
    /// Whether the processor had passed it before a reset.
    pub replaying: bool,
    /// Its metadata.
    pub meta: Meta,
}

/// A handler of batches, with its state. The deliveries are never empty.
pub(super) type BatchCall<S> = Arc<dyn Fn(&[Delivery], &S) -> BoxFuture<'static, Result> + Send + Sync>;

impl<E: Event> Batch<E> {
    /// Decodes the events of these deliveries, which are never empty.
    pub(super) fn of(deliveries: &[Delivery]) -> Result<Self> {
        let mut events = Vec::with_capacity(deliveries.len());
        for delivery in deliveries.iter().filter(|delivery| !delivery.stored.is_erased()) {
            events.extend(decode(&delivery.stored)?.map(|event| Delivered {
                event,
                position: delivery.stored.position,
                replaying: delivery.replaying,
                meta: Meta::of(delivery),
            }));
        }
        let first = deliveries.first().expect("a batch has an event");
        Ok(Self { events, claim: Claim::from_delivery(first, &())?, deadline: first.timing.deadline.clone() })
    }
}

impl<E> Batch<E> {
    /// Returns the claim under which all of them are handled.
    #[must_use]
    pub const fn claim(&self) -> &Claim {
        &self.claim
    }

    /// Returns the time that the handler has for all of them.
    #[must_use]
    pub const fn deadline(&self) -> &Deadline {
        &self.deadline
    }
}

impl<E> Deref for Batch<E> {
    type Target = [Delivered<E>];

    fn deref(&self) -> &[Delivered<E>] {
        &self.events
    }
}

impl<E> IntoIterator for Batch<E> {
    type Item = Delivered<E>;
    type IntoIter = std::vec::IntoIter<Delivered<E>>;

    fn into_iter(self) -> Self::IntoIter {
        self.events.into_iter()
    }
}
