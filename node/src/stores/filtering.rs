//! A store that gets only some of the events.

use std::{fmt, sync::Arc};

use evener_core::{
    common::{ContextId, Position},
    events::append::{self, Appended},
};
use futures::future::BoxFuture;

use super::{
    ClusterContext, EventStore,
    lookup::{self, refused},
};
use crate::{
    RawEvent,
    api::{Page, Read, SaveSnapshot, SavedSnapshot},
    cloudevent,
    error::ApiError,
};

/// Passes on only those events of an append that a filter accepts. The others are not stored anywhere, so processors
/// never see them. Reads return whatever the inner store has.
///
/// ```
/// use evener::{prelude::*, stores::{EventStore, FilteringStore}};
///
/// fn without_heartbeats(store: impl EventStore + 'static) -> Node {
///     Node::on(FilteringStore::new(store, |event| event.kind != "heartbeat"))
/// }
/// ```
///
/// If no event of an append is left, its conditions are still checked, and the answer is the head of the store. The
/// source position of such an append is not recorded.
#[derive(Clone)]
pub struct FilteringStore {
    inner: Arc<dyn EventStore>,
    accepts: Arc<dyn Fn(&RawEvent) -> bool + Send + Sync>,
}

impl FilteringStore {
    /// Returns a store that passes on the events that `accepts` returns `true` for.
    pub fn new(inner: impl EventStore + 'static, accepts: impl Fn(&RawEvent) -> bool + Send + Sync + 'static) -> Self {
        Self { inner: Arc::new(inner), accepts: Arc::new(accepts) }
    }
}

impl EventStore for FilteringStore {
    fn append(&self, request: append::Request) -> BoxFuture<'_, Result<Appended, ApiError>> {
        Box::pin(async move {
            let mut request = cloudevent::prepared(request)?;
            let had_events = !request.events.is_empty();
            request.events.retain(|event| (self.accepts)(event));
            if !request.events.is_empty() || !had_events {
                return self.inner.append(request).await;
            }
            if let Some(refusal) = lookup::first_refusal(&*self.inner, &request).await? {
                return Err(refused(refusal, &[]));
            }
            let head = self.inner.head(request.context).await?;
            Ok(Appended { first: head, next: head, repeated: false })
        })
    }

    fn read(&self, read: Read) -> BoxFuture<'_, Result<Page, ApiError>> {
        self.inner.read(read)
    }

    fn tail(&self, read: Read) -> BoxFuture<'_, Result<Page, ApiError>> {
        self.inner.tail(read)
    }

    fn read_with_stubs(&self, read: Read) -> BoxFuture<'_, Result<Page, ApiError>> {
        self.inner.read_with_stubs(read)
    }

    fn tail_with_stubs(&self, read: Read) -> BoxFuture<'_, Result<Page, ApiError>> {
        self.inner.tail_with_stubs(read)
    }

    fn head(&self, context: ContextId) -> BoxFuture<'_, Result<Position, ApiError>> {
        self.inner.head(context)
    }

    fn tracked(&self, context: ContextId, source: String) -> BoxFuture<'_, Result<Option<u64>, ApiError>> {
        self.inner.tracked(context, source)
    }

    fn save_snapshot(&self, snapshot: SaveSnapshot) -> BoxFuture<'_, Result<SavedSnapshot, ApiError>> {
        self.inner.save_snapshot(snapshot)
    }

    fn cluster(&self, context: ContextId) -> Option<ClusterContext> {
        self.inner.cluster(context)
    }

    fn accepts(&self, event: &RawEvent) -> bool {
        (self.accepts)(event) && self.inner.accepts(event)
    }
}

impl fmt::Debug for FilteringStore {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("FilteringStore").finish_non_exhaustive()
    }
}
