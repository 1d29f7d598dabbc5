//! The handle on a node: append, read, follow, wait, and operate.
//!
//! A [`Node`] sends its requests to an implementation of `Service`: the node in this process, or a client of remote
//! servers. Both support the same requests.

mod append;
mod context;
mod decide;
pub(crate) mod event_store;
mod inline;
mod listing;
mod operate;
mod process;
mod read;
mod retrying;
mod snapshots;
mod tail;
mod wait;
mod work;

#[cfg_attr(not(feature = "server"), path = "node/not_embedded.rs")]
mod embedded;
#[cfg(feature = "server")]
mod lifecycle;
#[cfg(feature = "server")]
mod start;

use std::{sync::Arc, time::Duration};

use evener_api::internal::Service;
use evener_core::{
    common::{ContextId, Position},
    events::{Criteria, append::Appended},
};

use crate::{
    RawEvent,
    aggregate::{Aggregate, Decide, Decision, DecisionError},
    api::{Ask, Context, Operation, OperationFilter, ask},
    client::{Client, Credentials},
    error::ApiError,
    handler::Event,
};

pub use append::{Any, Append, Expecting, NoStream};
pub use context::ContextHandle;
pub use decide::{DECISION_ATTEMPTS_MAX, Idempotent, Loaded};
#[doc(hidden)]
#[cfg(feature = "server")]
pub use evener_server::internal::node::environment::Environment;
pub use operate::{DeadLetters, ProcessorHandle, caused_by, failed_before, of_type, sequence};
pub use process::Process;
pub use read::Reading;
pub use snapshots::StreamSnapshots;
#[cfg(feature = "server")]
pub use start::NodeBuilder;
pub use tail::Tail;

use decide::Turns;
use embedded::Embedded;
use event_store::EventStore;
use inline::InlineProcessors;

/// The name of the context that is used if none is named.
const DEFAULT: &str = "default";

/// A handle on a node of the cluster, in this process or remote. Clones refer to the same node.
#[derive(Clone)]
pub struct Node(Arc<Inner>);

struct Inner {
    service: Arc<dyn Service>,
    /// The `source` of appended events.
    source: String,
    /// How long requests are retried; zero for a client, which retries by itself.
    retry_time: Duration,
    /// The client, if this is not a node of the cluster.
    client: Option<Client>,
    /// The other store, if it is a handle on one.
    store: Option<Arc<dyn EventStore>>,
    /// The turns of decisions that have conflicted.
    turns: Turns,
    /// The processors for which its appends wait.
    inline: InlineProcessors,
    /// The node, if it runs in this process.
    running: Option<Embedded>,
    /// The workers that it runs.
    workers: parking_lot::Mutex<Vec<std::sync::Weak<crate::client::worker::Identity>>>,
}

impl Inner {
    fn new(service: Arc<dyn Service>, source: String, retry_time: Duration) -> Self {
        let (turns, inline) = (Turns::default(), InlineProcessors::default());
        Self {
            service,
            source,
            retry_time,
            client: None,
            store: None,
            turns,
            inline,
            running: None,
            workers: Vec::new().into(),
        }
    }
}

impl Node {
    /// Returns a handle on the cluster of these servers, `URL[,URL…]`, without joining it. If a server fails, the next
    /// one is tried, for up to about 15 s; if a failed request may have taken effect, its error has the class unknown
    /// ([`Class::Unknown`](crate::error::Class::Unknown)).
    ///
    /// For `https://` servers it takes the CA and the token [from the environment](Credentials::from_env).
    ///
    /// # Errors
    /// If a URL is not an `http://` or `https://` address, or the credentials cannot be read. Nothing is sent yet.
    pub fn connect(urls: &str) -> Result<Self, ApiError> {
        Self::connect_with(urls, Credentials::from_env())
    }

    /// Returns a handle as [`connect`](Self::connect) does, with these credentials instead of the environment's.
    ///
    /// # Errors
    /// Those of [`connect`](Self::connect).
    pub fn connect_with(urls: &str, credentials: Credentials) -> Result<Self, ApiError> {
        Client::connect_with(urls, credentials).map(Self::of_client)
    }

    /// Returns a handle that sends its requests with a client.
    #[doc(hidden)]
    #[must_use]
    pub fn of_client(client: Client) -> Self {
        let (service, source) = (Arc::new(client.clone()), "/evener/client".to_owned());
        Self(Arc::new(Inner { client: Some(client), ..Inner::new(service, source, Duration::ZERO) }))
    }

    pub(crate) fn over(service: Arc<dyn Service>, name: &str, retry_time: Duration) -> Self {
        Self(Arc::new(Inner::new(service, format!("/evener/{name}"), retry_time)))
    }

    /// Returns whether it sends its requests to remote servers.
    fn is_client(&self) -> bool {
        self.0.client.is_some()
    }

    /// Returns whether the node runs in this process.
    fn is_embedded(&self) -> bool {
        self.0.running.is_some()
    }

    /// Appends events to a stream: all or none. Nothing happens until it is awaited. It completes once the events are
    /// synced on a majority of the nodes; if the cluster is busy or has no leader, it is retried with the same ids for
    /// up to 15 s.
    ///
    /// On failure, the [`class`](crate::error::Class) of the [`ApiError`] says what to do: a condition that does not
    /// hold is a `Conflict`, and after `Unknown` the events may or may not be stored. [Name](Append::named) an append
    /// that must be retried across restarts.
    ///
    /// ```
    /// # use evener::prelude::*;
    /// # #[derive(Event, Serialize, Deserialize)]
    /// # #[event(name = "account.credited.v1", key = account)]
    /// # struct Credited { account: String, cents: i64 }
    /// # async fn example(node: Node) -> Result {
    /// let credited = Credited { account: "7".into(), cents: 100 };
    /// let appended = node
    ///     .append("account-7", [credited])
    ///     .expecting(Revision(3))
    ///     .tagged(["tenant=blue"])
    ///     .await?;
    /// println!("the next event will have position {}", appended.next);
    /// # Ok(())
    /// # }
    /// ```
    pub fn append<E: Event>(&self, stream: impl Into<String>, events: impl IntoIterator<Item = E>) -> Append {
        Append::of(self.clone(), stream.into(), events)
    }

    /// Appends raw events, each with its own id and stream: all or none, as [`Self::append`] does.
    pub fn append_raw(&self, events: impl IntoIterator<Item = RawEvent>) -> Append {
        Append::raw(self.clone(), events.into_iter().collect())
    }

    /// Sets or cancels a [`Timer`](crate::handler::Timer). [`Append::timer`] does that together with events.
    pub fn timer(&self, timer: crate::handler::Timer) -> Append {
        self.append_raw([]).timer(timer)
    }

    /// Reads an aggregate: its newest snapshot, and the events of its stream after it.
    ///
    /// # Errors
    /// If an event cannot be decoded, or the node cannot answer.
    pub async fn load<A: Aggregate>(&self, stream: impl Into<String>) -> Result<Loaded<A>, ApiError> {
        self.context(DEFAULT).load(stream).await
    }

    /// Reads an aggregate, decides on it, and appends the events of the decision to its stream, unless other events
    /// were appended there in the meantime. In that case it reads them and decides again, at most
    /// [`DECISION_ATTEMPTS_MAX`] times. So the function must have no side effects. [`Aggregate`] has an example.
    ///
    /// # Errors
    /// [`DecisionError::Refused`] with the function's own error, and [`DecisionError::Failed`] if an event cannot be
    /// decoded, another writer appended first on every attempt, or the node cannot answer.
    pub async fn decide<A: Aggregate, D: Decision>(
        &self,
        stream: impl Into<String>,
        decide: impl Fn(&A) -> D,
    ) -> Result<Appended, DecisionError<D::Refusal>> {
        self.context(DEFAULT).decide(stream, decide).await
    }

    /// Lets decisions in the default context save a round trip: `node.pure().decide(…)`.
    ///
    /// By default, the function of a decision sees every append that was acknowledged before the call. A pure one may
    /// first be called with the stale state of one node, and is called again unless its outcome is confirmed. So it
    /// must have no effect but its result. A cluster of one node gains nothing.
    pub fn pure(&self) -> ContextHandle {
        self.context(DEFAULT).pure()
    }

    /// Decides on one to four aggregates, each of which is derived from the events with one tag. The events of the
    /// decision are appended unless another event that one of the aggregates is derived from was appended in the
    /// meantime; then it decides again, as [`Self::decide`] does. So a limit on one aggregate holds whatever others do
    /// to it, and decisions on different aggregates never wait for each other.
    ///
    /// ```
    /// use evener::prelude::*;
    ///
    /// #[derive(Event, Serialize, Deserialize)]
    /// #[event(name = "student.subscribed.v1", key = course, tags(course, student))]
    /// struct Subscribed { course: String, student: String }
    ///
    /// #[derive(Default)]
    /// struct Subscriptions(usize); // of a course, or of a student
    ///
    /// impl Aggregate for Subscriptions {
    ///     type Event = Subscribed;
    ///     fn evolve(&mut self, _: Subscribed) {
    ///         self.0 += 1;
    ///     }
    /// }
    ///
    /// async fn subscribe(node: &Node, course: &str, student: &str) -> Result {
    ///     let tag = evener::tag_of::<Subscribed>();
    ///     let tags = [tag.course(course), tag.student(student)];
    ///     node.decide_by_tags(tags, |of_course: &Subscriptions, of_student: &Subscriptions| {
    ///         if of_course.0 >= 30 {
    ///             return Err("the course is full");
    ///         }
    ///         if of_student.0 >= 5 {
    ///             return Err("the student has five courses");
    ///         }
    ///         Ok([Subscribed { course: course.into(), student: student.into() }])
    ///     }).await?;
    ///     Ok(())
    /// }
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result {
    /// # let node = Node::ephemeral().start().await?;
    /// # for course in ["a", "b", "c", "d", "e"] {
    /// #     subscribe(&node, course, "ada").await?;
    /// # }
    /// # assert_eq!(subscribe(&node, "f", "ada").await.unwrap_err().to_string(), "the student has five courses");
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// The events have the tags that their type defines. They belong to no stream, so their type should define a `key`
    /// as well, which orders them when they are handled.
    ///
    /// # Errors
    /// The same as [`Self::decide`]. Also fails if an event of the decision has no tags.
    pub async fn decide_by_tags<F: Decide<Shape, N>, Shape, const N: usize>(
        &self,
        tags: [impl Into<String>; N],
        decide: F,
    ) -> Result<Appended, DecisionError<<F::Decision as Decision>::Refusal>> {
        self.context(DEFAULT).decide_by_tags(tags, decide).await
    }

    /// Reads all matching events from the beginning, unless [limited](Reading::limit). It sees every event that any
    /// node acknowledged before.
    ///
    /// ```
    /// # use evener::prelude::*;
    /// # async fn example(node: Node) -> Result {
    /// let seen = node.read(Criteria::ANY).stream("account-7").limit(100).await?;
    /// println!("{} events; nothing newer before {}", seen.events.len(), seen.marker);
    /// # Ok(())
    /// # }
    /// ```
    pub fn read(&self, criteria: Criteria) -> Reading {
        Reading::new(self.clone(), criteria)
    }

    /// Returns a handle on the snapshots of a stream: state that a program has derived from its events, so that a later
    /// read needs only the events after the snapshot.
    ///
    /// ```
    /// # use evener::prelude::*;
    /// # #[derive(Event, Serialize, Deserialize)]
    /// # #[event(name = "account.credited.v1")]
    /// # struct Credited { cents: i64 }
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result {
    /// # let node = Node::ephemeral().start().await?;
    /// node.append("account-7", [Credited { cents: 100 }, Credited { cents: 50 }]).await?;
    /// let account = node.snapshot("account-7");
    /// account.save("balance.v1", Position(1), &150).await?; // it includes the event at position 1
    ///
    /// node.append("account-7", [Credited { cents: 5 }]).await?;
    /// let read = account.read("balance.v1").await?;
    /// assert_eq!(read.snapshot.expect("it was saved").json::<i64>()?, 150);
    /// assert_eq!(read.events.len(), 1);
    /// # Ok(())
    /// # }
    /// ```
    pub fn snapshot(&self, stream: impl Into<String>) -> StreamSnapshots {
        StreamSnapshots::new(self.clone(), stream.into())
    }

    /// Follows events starting at a position; `Position(0)` is the first event.
    pub fn tail(&self, from: Position) -> Tail {
        Tail::new(self.clone(), from)
    }

    /// Returns a handle on a context: a separate event store, independent of all other contexts.
    pub fn context(&self, name: impl Into<String>) -> ContextHandle {
        ContextHandle::new(self.clone(), name.into())
    }

    /// Returns a handle on a processor of the cluster: its status and its operations.
    pub fn processor(&self, name: impl Into<String>) -> ProcessorHandle {
        ProcessorHandle::new(self.clone(), name.into())
    }

    /// Returns a handle on the sequences that a processor has set aside.
    pub fn dead_letters(&self, name: impl Into<String>) -> DeadLetters {
        DeadLetters::new(self.clone(), name.into())
    }

    /// Returns the latest position that appends to the default context have recorded for a source, or `None` if there
    /// is none. See [`Append::tracking`].
    ///
    /// # Errors
    /// If the cluster does not answer.
    pub async fn tracked(&self, source: impl Into<String>) -> Result<Option<u64>, ApiError> {
        Ok(self.get(ask::Tracked(ContextId::DEFAULT, source.into())).await?.position)
    }

    /// Lists the contexts, with the number of events in each.
    ///
    /// # Errors
    /// If the node cannot answer.
    pub async fn contexts(&self) -> Result<Vec<Context>, ApiError> {
        self.get(ask::Contexts).await
    }

    /// Lists the recorded operations, newest first, with outcomes and reasons. The cluster keeps the latest 1,024
    /// (`operations_max`); one call returns at most [`OPERATIONS_PAGE_MAX`](crate::api::OPERATIONS_PAGE_MAX) at
    /// once.
    ///
    /// # Errors
    /// If the filter is invalid, or the node cannot answer.
    pub async fn operations(&self, filter: OperationFilter) -> Result<Vec<Operation>, ApiError> {
        self.get(ask::Operations(filter)).await
    }

    /// Waits until a processor has handled or skipped every event that is in the log now, which includes retries. It
    /// waits indefinitely if events are left and the processor is paused, stalled or replaced by another version: wrap
    /// it in `tokio::time::timeout` if that can happen.
    ///
    /// # Errors
    /// `EV0608` if one of the events is in a dead sequence. Also if there is no such processor, or the cluster does not
    /// answer.
    pub async fn caught_up(&self, processor: &str) -> Result<(), ApiError> {
        wait::caught_up(self, processor, None).await
    }

    /// Waits like [`Self::caught_up`], but only for the events before `position`, such as the `next` of an append. To
    /// read one write in a request, use [`Self::handled`].
    ///
    /// # Errors
    /// The same as [`Self::caught_up`].
    pub async fn caught_up_to(&self, processor: &str, position: Position) -> Result<(), ApiError> {
        wait::caught_up(self, processor, Some(position)).await
    }

    /// Sends a request, such as [`CreateToken`](crate::api::CreateToken), and returns its typed reply.
    ///
    /// # Errors
    /// The errors of the request, after retries where those are safe.
    pub async fn get<A: Ask>(&self, request: A) -> Result<A::Reply, ApiError> {
        request.send(&retrying::Retrying(self)).await
    }
}

/// Waits for Ctrl-C or SIGTERM.
async fn stop_signal() -> std::io::Result<()> {
    let mut terminate = tokio::signal::unix::signal(tokio::signal::unix::SignalKind::terminate())?;
    tokio::select! {
        ctrl_c = tokio::signal::ctrl_c() => ctrl_c,
        _ = terminate.recv() => Ok(()),
    }
}

#[cfg(test)]
mod aggregate_tests;
#[cfg(test)]
mod tests;
