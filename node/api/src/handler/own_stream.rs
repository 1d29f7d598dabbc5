//! The streams in which process managers keep the state of each sequence.
//!
//! A node names the stream in each delivery, and delivers an event only once everything is stored that was emitted for
//! the earlier ones of its sequence. So a handler loads its state as any aggregate, and nothing is cached.

use std::{
    any::Any,
    fmt,
    sync::{Arc, OnceLock, Weak, atomic::AtomicBool},
};

use evener_core::{common::LogIndex, effects::process::AsOf, processor::Sequencing, segment_worker::EventNames};
use futures::future::BoxFuture;
use parking_lot::Mutex;
use tokio::sync::watch;

use super::{Error, Result};
use crate::{api::Service, event::LogEvent};

/// Reads the state from a stream.
pub type Loader = fn(Arc<dyn Service>, Arc<OwnStream>) -> BoxFuture<'static, Result<Box<dyn Any + Send>>>;

/// The stream of one delivery's sequence.
pub struct OwnStream {
    /// The name of its context.
    pub context: String,
    /// Its own name.
    pub name: String,
    /// The part that has the state.
    pub as_of: OnceLock<AsOf>,
    /// Set by the node: the event, which may be erased during the call.
    pub event: OnceLock<Arc<LogEvent>>,
    /// Set by the node: the last erasure that had ended its processes before the state was found.
    pub erased_through: OnceLock<LogIndex>,
    /// Set by the node if the event follows from the manager's own records.
    pub is_echo: AtomicBool,
    /// The state, between its load and the call of a handler.
    loaded: Mutex<Option<Box<dyn Any + Send>>>,
}

/// Names the streams of a processor's sequences.
#[derive(Clone, Debug)]
pub struct OwnStreams {
    /// The name of their context.
    pub context: String,
    /// What precedes the name of the sequence.
    pub prefix: String,
    /// What names the sequences.
    pub policy: Sequencing,
    /// The sequence of all events, if they are dead letters: an operator may have edited what the policy looks at.
    pub sequence: Option<String>,
}

/// Where a program reads, once it is known: a node starts its handlers before it answers requests.
#[derive(Clone, Default)]
pub(super) struct Reader(watch::Sender<Option<Weak<dyn Service>>>);

impl OwnStream {
    /// Creates one whose state is not loaded yet.
    #[must_use]
    pub fn new(context: String, name: String) -> Arc<Self> {
        let (as_of, event, erased_through, is_echo, loaded) = Default::default();
        Arc::new(Self { context, name, as_of, event, erased_through, is_echo, loaded })
    }

    /// Takes the state that was loaded, if it has this type.
    pub fn take<A: Any>(&self) -> Option<A> {
        self.loaded.lock().take()?.downcast().ok().map(|state| *state)
    }
}

impl fmt::Debug for OwnStream {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("OwnStream").field("context", &self.context).field("name", &self.name).finish_non_exhaustive()
    }
}

impl OwnStreams {
    /// Returns the stream of an event's sequence.
    #[must_use]
    pub fn of(&self, event: &LogEvent) -> Arc<OwnStream> {
        let sequence = self.sequence.clone().unwrap_or_else(|| EventNames::sequence(event, &self.policy));
        OwnStream::new(self.context.clone(), format!("{}{sequence}", self.prefix))
    }
}

impl Reader {
    pub(super) fn set(&self, service: &Arc<dyn Service>) {
        self.0.send_replace(Some(Arc::downgrade(service)));
    }

    /// Loads the state for the next call of a handler.
    pub(super) async fn load(&self, loader: Loader, stream: Option<&Arc<OwnStream>>) -> Result {
        let unavailable = |why| Error::unavailable(std::time::Duration::from_secs(1), why);
        let stream = stream.ok_or_else(|| {
            unavailable("a handler that runs inline, or on a store in PostgreSQL or MongoDB, cannot take a `Process`")
        })?;
        let service = self.0.subscribe().wait_for(Option::is_some).await.ok().and_then(|it| it.as_ref()?.upgrade());
        let state = loader(service.ok_or_else(|| unavailable("the node is stopping"))?, stream.clone()).await?;
        *stream.loaded.lock() = Some(state);
        Ok(())
    }
}
