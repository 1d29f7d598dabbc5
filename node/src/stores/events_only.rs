//! A store that has only the events of another one.

use std::sync::Arc;

use evener_core::{
    common::{ContextId, Position},
    events::append::{self, Appended},
};
use futures::future::BoxFuture;

use super::EventStore;
use crate::{
    api::{Page, Read},
    error::ApiError,
};

/// The events of a store, without its timers, erasures and snapshots. A copy from it sets no timer, and erases nothing
/// that the destination already has.
#[derive(Clone)]
pub struct EventsOnly(Arc<dyn EventStore>);

impl EventsOnly {
    /// Returns the events of this store.
    pub fn new(store: impl EventStore + 'static) -> Self {
        Self(Arc::new(store))
    }
}

impl EventStore for EventsOnly {
    fn append(&self, request: append::Request) -> BoxFuture<'_, Result<Appended, ApiError>> {
        self.0.append(request)
    }

    fn read(&self, read: Read) -> BoxFuture<'_, Result<Page, ApiError>> {
        self.0.read(read)
    }

    fn tail(&self, read: Read) -> BoxFuture<'_, Result<Page, ApiError>> {
        self.0.tail(read)
    }

    fn read_with_stubs(&self, read: Read) -> BoxFuture<'_, Result<Page, ApiError>> {
        self.0.read_with_stubs(read)
    }

    fn tail_with_stubs(&self, read: Read) -> BoxFuture<'_, Result<Page, ApiError>> {
        self.0.tail_with_stubs(read)
    }

    fn head(&self, context: ContextId) -> BoxFuture<'_, Result<Position, ApiError>> {
        self.0.head(context)
    }

    fn tracked(&self, context: ContextId, source: String) -> BoxFuture<'_, Result<Option<u64>, ApiError>> {
        self.0.tracked(context, source)
    }
}

impl std::fmt::Debug for EventsOnly {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("EventsOnly").finish_non_exhaustive()
    }
}
