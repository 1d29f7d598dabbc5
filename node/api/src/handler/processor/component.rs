//! The builder of a component.

use std::fmt;

use evener_core::processor::Sequencing;

use super::Processor;
use crate::{
    event::LogEvent,
    handler::{Batch, BlockingHandler, Event, FromDelivery, FromState, Handler, Handling, Outcome, Raw},
};

/// Some of the handlers of a [`Processor`], with a sequencing policy of their own.
///
/// Each component handles every event of its types once, whatever the others do: if it fails, only its own sequence is
/// set aside, and the others continue. The components of a processor are created, paused, reset and promoted together.
///
/// ```
/// use evener::prelude::*;
///
/// #[derive(Event, Serialize, Deserialize)]
/// #[event(name = "order.paid.v1", key = order)]
/// struct Paid { order: u64, customer: u64 }
///
/// async fn invoice(event: Paid) -> Result {
///     println!("an invoice for order {}", event.order);
///     Ok(())
/// }
///
/// async fn write_mail(event: Paid) -> Result {
///     println!("a mail to customer {}", event.customer);
///     Ok(())
/// }
///
/// // Invoices are written in the order of each order's events, and mails in that of each customer's.
/// let by_customer = Sequencing::first_of([SequencedBy::Payload("/customer".into())]);
/// let billing: Processor = Processor::new("billing")
///     .component(Component::new("invoices").on(invoice))
///     .component(Component::new("mails").on(write_mail).sequencing(by_customer));
/// ```
///
/// Each component has segments of its own: those of the processor are divided among them, so it needs at least as many
/// segments as components. A node refuses to start if their names or policies differ from those with which the
/// processor was created; a new [`version`](Processor::version) can have others.
///
/// A store in PostgreSQL does not run components, and commands and webhooks are one component. If the handlers of one
/// component take a `Checkpoint`, those of all must. An event counts once for each component, for example towards a
/// rate limit.
#[must_use = "a component does nothing until it is added to a processor"]
pub struct Component<S = ()>(pub(super) Processor<S>);

impl<S: Clone + Send + Sync + 'static> Component<S> {
    /// Creates a component without handlers. The name is its identity in the processor: its progress, and the ids of
    /// events that it emits, depend on it.
    pub fn new(name: impl Into<String>) -> Self {
        Self(Processor::new(name))
    }

    /// Adds an `async fn`: see [`Processor::on`].
    pub fn on<Shape, H>(self, handler: H) -> Self
    where
        H: Handler<Shape, On: Event, Args: FromDelivery<S> + 'static, Handling: Handling>,
    {
        Self(self.0.on(handler))
    }

    /// Adds a plain function that may block: see [`Processor::on_blocking`].
    pub fn on_blocking<Shape, H>(self, handler: H) -> Self
    where
        H: BlockingHandler<Shape, On: Event, Args: FromDelivery<S> + 'static, Returns: Outcome>,
    {
        Self(self.0.on_blocking(handler))
    }

    /// Adds an `async fn` that takes events of every type, undecoded: see [`Processor::on_any`].
    pub fn on_any<Shape, H>(self, handler: H) -> Self
    where
        H: Handler<Shape, On = Raw, Args: FromDelivery<S>, Handling: Handling>,
    {
        Self(self.0.on_any(handler))
    }

    /// Sets an `async fn` that takes many events at a time: see [`Processor::on_batch`].
    pub fn on_batch<Shape, E, H>(self, handler: H) -> Self
    where
        E: Event,
        H: Handler<Shape, On = Batch<E>, Args: FromState<S>, Handling: Handling>,
    {
        Self(self.0.on_batch(handler))
    }

    /// Excludes it from replays: after `evener processor reset`, none of its handlers is called for events that it had
    /// passed before.
    pub fn no_replay(mut self) -> Self {
        self.0.options.no_replay_of_all = true;
        self
    }

    /// Sets which events it handles one after the other: by default [`Sequencing::KeyElseStream`].
    pub fn sequencing(self, sequencing: Sequencing) -> Self {
        Self(self.0.sequencing(sequencing))
    }

    /// Sets a function that names the sequence of each event: see [`Processor::sequence_by`].
    pub fn sequence_by(
        self,
        name: &str,
        sequence: impl Fn(&LogEvent) -> Option<String> + Send + Sync + 'static,
    ) -> Self {
        Self(self.0.sequence_by(name, sequence))
    }
}

impl<S> fmt::Debug for Component<S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Component").field(&self.0.definition.name).finish_non_exhaustive()
    }
}
