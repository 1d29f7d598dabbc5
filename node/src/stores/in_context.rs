//! A store whose requests are all about one context of another store.

use evener_core::{
    common::{ContextId, Position},
    events::append::{self, Appended},
};
use futures::future::BoxFuture;

use super::{ClusterContext, EventStore};
use crate::{
    RawEvent,
    api::{Page, Read, SaveSnapshot, SavedSnapshot},
    error::ApiError,
};

/// One context of a store: every request goes to this context, whichever context it names. Use it to copy events into a
/// different context.
#[derive(Clone, Debug)]
pub struct InContext<S> {
    store: S,
    context: ContextId,
}

impl<S: EventStore> InContext<S> {
    /// Returns the context with this name. It must exist.
    pub fn new(store: S, context: &str) -> Self {
        Self { store, context: evener_core::events::context::of(context) }
    }
}

impl<S: EventStore> EventStore for InContext<S> {
    fn append(&self, request: append::Request) -> BoxFuture<'_, Result<Appended, ApiError>> {
        self.store.append(append::Request { context: self.context, ..request })
    }

    fn read(&self, read: Read) -> BoxFuture<'_, Result<Page, ApiError>> {
        self.store.read(Read { context: self.context, ..read })
    }

    fn tail(&self, read: Read) -> BoxFuture<'_, Result<Page, ApiError>> {
        self.store.tail(Read { context: self.context, ..read })
    }

    fn read_with_stubs(&self, read: Read) -> BoxFuture<'_, Result<Page, ApiError>> {
        self.store.read_with_stubs(Read { context: self.context, ..read })
    }

    fn tail_with_stubs(&self, read: Read) -> BoxFuture<'_, Result<Page, ApiError>> {
        self.store.tail_with_stubs(Read { context: self.context, ..read })
    }

    fn head(&self, _: ContextId) -> BoxFuture<'_, Result<Position, ApiError>> {
        self.store.head(self.context)
    }

    fn tracked(&self, _: ContextId, source: String) -> BoxFuture<'_, Result<Option<u64>, ApiError>> {
        self.store.tracked(self.context, source)
    }

    fn save_snapshot(&self, snapshot: SaveSnapshot) -> BoxFuture<'_, Result<SavedSnapshot, ApiError>> {
        self.store.save_snapshot(SaveSnapshot { context: self.context, ..snapshot })
    }

    fn cluster(&self, _: ContextId) -> Option<ClusterContext> {
        self.store.cluster(self.context)
    }

    fn accepts(&self, event: &RawEvent) -> bool {
        self.store.accepts(event)
    }
}
