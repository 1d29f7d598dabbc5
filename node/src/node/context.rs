//! The handle on a context.

use evener_core::{
    common::Position,
    events::{Criteria, append::Appended, context},
};

use super::{
    Append, Loaded, Node, Reading, StreamSnapshots, Tail,
    decide::{OfStream, OfTags, decide_on},
    operate::Manner,
};
use crate::{
    RawEvent,
    aggregate::{Aggregate, Decide, Decision, DecisionError},
    api::{Operation, What},
    error::ApiError,
    handler::Event,
};

/// A handle on a context: an event store with its own positions, streams and event ids.
///
/// ```
/// # use evener::prelude::*;
/// # #[derive(Event, Serialize, Deserialize)]
/// # #[event(name = "order.placed.v1")]
/// # struct Placed {}
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result {
/// # let node = Node::ephemeral().start().await?;
/// let orders = node.context("orders");
/// orders.create().await?;
/// orders.append("order-7", [Placed {}]).await?;
/// assert_eq!(orders.read(Criteria::ANY).await?.events.len(), 1);
/// # Ok(())
/// # }
/// ```
#[derive(Clone)]
#[must_use]
pub struct ContextHandle {
    pub(super) node: Node,
    pub(super) name: String,
    /// Whether the functions of its decisions may be called with a stale state.
    pub(super) is_pure: bool,
}

impl ContextHandle {
    pub(super) fn new(node: Node, name: String) -> Self {
        Self { node, name, is_pure: false }
    }

    /// Lets decisions save a round trip, as [`Node::pure`] does.
    pub fn pure(&self) -> Self {
        Self { is_pure: true, ..self.clone() }
    }

    /// Creates the context, unless it exists.
    ///
    /// # Errors
    /// If there are too many contexts, or the cluster cannot be reached.
    pub async fn create(&self) -> Result<Operation, ApiError> {
        self.node.change(What::CreateContext(self.name.clone()), &Manner::default()).await
    }

    /// Merges other contexts into this one: it contains their events in the order of the log, for processors that
    /// handle the events of several. To add to an existing merged context, pass the full list. The positions of earlier
    /// events stay as they are.
    ///
    /// # Errors
    /// If a context does not exist or is a merged one, this one has events of its own or would lose a context, or the
    /// cluster cannot be reached.
    pub async fn merge<T: Into<String>>(&self, contexts: impl IntoIterator<Item = T>) -> Result<Operation, ApiError> {
        self.merge_or_remove(contexts, false).await
    }

    /// Does the same as [`merge`](Self::merge), and removes the contexts that are not named: their later events will be
    /// permanently missing from this one.
    ///
    /// # Errors
    /// If a context does not exist or is a merged one, this one has events of its own, or the cluster cannot be
    /// reached.
    pub async fn merge_only<T: Into<String>>(
        &self,
        contexts: impl IntoIterator<Item = T>,
    ) -> Result<Operation, ApiError> {
        self.merge_or_remove(contexts, true).await
    }

    async fn merge_or_remove<T: Into<String>>(
        &self,
        contexts: impl IntoIterator<Item = T>,
        remove: bool,
    ) -> Result<Operation, ApiError> {
        let sources = contexts.into_iter().map(Into::into).collect();
        self.node.change(What::MergeContexts(self.name.clone(), sources, Some(remove)), &Manner::default()).await
    }

    /// Deletes the context.
    ///
    /// # Errors
    /// If it has events or a processor, or the cluster cannot be reached.
    pub async fn delete(&self) -> Result<Operation, ApiError> {
        self.node.change(What::DeleteContext(self.name.clone()), &Manner::default()).await
    }

    /// Appends events as [`Node::append`] does.
    pub fn append<E: Event>(&self, stream: impl Into<String>, events: impl IntoIterator<Item = E>) -> Append {
        self.node.append(stream, events).context(&self.name)
    }

    /// Appends events as [`Node::append_raw`] does.
    pub fn append_raw(&self, events: impl IntoIterator<Item = RawEvent>) -> Append {
        self.node.append_raw(events).context(&self.name)
    }

    /// Sets or cancels a timer as [`Node::timer`] does.
    pub fn timer(&self, timer: crate::handler::Timer) -> Append {
        self.node.timer(timer).context(&self.name)
    }

    /// Reads an aggregate as [`Node::load`] does.
    ///
    /// # Errors
    /// The same as [`Node::load`].
    pub async fn load<A: Aggregate>(&self, stream: impl Into<String>) -> Result<Loaded<A>, ApiError> {
        OfStream::new(context::of(&self.name), stream.into()).load(&self.node).await
    }

    /// Decides on an aggregate and appends as [`Node::decide`] does.
    ///
    /// # Errors
    /// The same as [`Node::decide`].
    pub async fn decide<A: Aggregate, D: Decision>(
        &self,
        stream: impl Into<String>,
        decide: impl Fn(&A) -> D,
    ) -> Result<Appended, DecisionError<D::Refusal>> {
        let model = OfStream::new(context::of(&self.name), stream.into());
        decide_on(self, model, None, |model| decide(model.state())).await
    }

    /// Decides on several aggregates and appends as [`Node::decide_by_tags`] does.
    ///
    /// # Errors
    /// The same as [`Node::decide_by_tags`].
    pub async fn decide_by_tags<F: Decide<Shape, N>, Shape, const N: usize>(
        &self,
        tags: [impl Into<String>; N],
        decide: F,
    ) -> Result<Appended, DecisionError<<F::Decision as Decision>::Refusal>> {
        let model = OfTags::<F::States, N>::new(context::of(&self.name), tags.map(Into::into));
        decide_on(self, model, None, |model| decide.decide(model.states())).await
    }

    /// Reads events as [`Node::read`] does.
    pub fn read(&self, criteria: Criteria) -> Reading {
        self.node.read(criteria).context(&self.name)
    }

    /// Returns a handle on the snapshots of a stream, as [`Node::snapshot`] does.
    pub fn snapshot(&self, stream: impl Into<String>) -> StreamSnapshots {
        self.node.snapshot(stream).context(&self.name)
    }

    /// Follows events as [`Node::tail`] does.
    pub fn tail(&self, from: Position) -> Tail {
        self.node.tail(from).context(&self.name)
    }
}
