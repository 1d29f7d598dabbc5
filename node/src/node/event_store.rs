//! The interface of event stores, and the conversions between a store and a handle.

mod handle;
mod node;

use std::sync::Arc;

use evener_core::{
    common::{ContextId, Position},
    events::append::{self, Appended},
};
use futures::future::BoxFuture;

use crate::{
    RawEvent,
    api::{Erased, Page, Read, SaveSnapshot, SavedSnapshot},
    codes,
    error::ApiError,
    node::Node,
};

/// A store of events in one order, without gaps. Each context is a separate event store.
///
/// An error whose [`class`](ApiError::class) is `Unknown` or `Overloaded` may be temporary: the same request can be
/// repeated. [`Node::on`](crate::Node::on) returns a handle that does so.
pub trait EventStore: Send + Sync {
    /// Appends events atomically, at consecutive positions.
    ///
    /// If all of them are already stored, the original answer is returned again, whether or not the conditions still
    /// hold. Otherwise each condition is compared with the events from its own marker on, and the error of a conflict
    /// names the event.
    fn append(&self, request: append::Request) -> BoxFuture<'_, Result<Appended, ApiError>>;

    /// Returns a page of events. [`Page::next`] is where the next page begins, unless [`Page::end`] is set; a read to
    /// [`Page::to`] makes all pages one consistent view. A store without snapshots returns all events. It fails
    /// at an erased event.
    fn read(&self, read: Read) -> BoxFuture<'_, Result<Page, ApiError>>;

    /// Returns a page of events as soon as there are any. It may be empty, after a while or if [`Page::next`] has moved
    /// over other events: continue from there. Erased events are left out.
    fn tail(&self, read: Read) -> BoxFuture<'_, Result<Page, ApiError>>;

    /// Does what [`read`](Self::read) does, but returns the stubs of erased events. A store that wraps another one
    /// should forward this and [`tail_with_stubs`](Self::tail_with_stubs).
    fn read_with_stubs(&self, read: Read) -> BoxFuture<'_, Result<Page, ApiError>> {
        self.read(read)
    }

    /// Does what [`tail`](Self::tail) does, but returns the stubs of erased events.
    fn tail_with_stubs(&self, read: Read) -> BoxFuture<'_, Result<Page, ApiError>> {
        self.tail(read)
    }

    /// Returns the position that the next event will get, which is the number of events.
    fn head(&self, context: ContextId) -> BoxFuture<'_, Result<Position, ApiError>>;

    /// Returns the position of a source that was recorded last with an append, if any was.
    fn tracked(&self, context: ContextId, source: String) -> BoxFuture<'_, Result<Option<u64>, ApiError>>;

    /// Saves a snapshot of a stream, with which a read can begin. By default, a store refuses snapshots.
    fn save_snapshot(&self, _snapshot: SaveSnapshot) -> BoxFuture<'_, Result<SavedSnapshot, ApiError>> {
        let error = ApiError::new(&codes::INVALID_CHANGE, "this event store has no snapshots");
        Box::pin(async { Err(error.hint("use a node of a cluster, or a store in MongoDB")) })
    }

    /// Returns the cluster that stores a context, if one does. A copy asks it for timers and erasures, so a store that
    /// wraps another one should forward this.
    fn cluster(&self, _context: ContextId) -> Option<ClusterContext> {
        None
    }

    /// Returns whether an append would store this event, and not filter it out.
    fn accepts(&self, _event: &RawEvent) -> bool {
        true
    }
}

/// The cluster behind a store, and the context that has the store's events there.
#[derive(Clone)]
#[non_exhaustive]
pub struct ClusterContext {
    /// A handle on the cluster.
    pub node: Node,
    /// The context.
    pub context: ContextId,
}

impl ClusterContext {
    /// Returns the context as requests name it.
    #[doc(hidden)]
    #[must_use]
    pub fn name(&self) -> Option<String> {
        Some(self.context.0.to_string())
    }
}

impl<S: EventStore + ?Sized> EventStore for Arc<S> {
    fn append(&self, request: append::Request) -> BoxFuture<'_, Result<Appended, ApiError>> {
        (**self).append(request)
    }

    fn read(&self, read: Read) -> BoxFuture<'_, Result<Page, ApiError>> {
        (**self).read(read)
    }

    fn tail(&self, read: Read) -> BoxFuture<'_, Result<Page, ApiError>> {
        (**self).tail(read)
    }

    fn read_with_stubs(&self, read: Read) -> BoxFuture<'_, Result<Page, ApiError>> {
        (**self).read_with_stubs(read)
    }

    fn tail_with_stubs(&self, read: Read) -> BoxFuture<'_, Result<Page, ApiError>> {
        (**self).tail_with_stubs(read)
    }

    fn head(&self, context: ContextId) -> BoxFuture<'_, Result<Position, ApiError>> {
        (**self).head(context)
    }

    fn tracked(&self, context: ContextId, source: String) -> BoxFuture<'_, Result<Option<u64>, ApiError>> {
        (**self).tracked(context, source)
    }

    fn save_snapshot(&self, snapshot: SaveSnapshot) -> BoxFuture<'_, Result<SavedSnapshot, ApiError>> {
        (**self).save_snapshot(snapshot)
    }

    fn cluster(&self, context: ContextId) -> Option<ClusterContext> {
        (**self).cluster(context)
    }

    fn accepts(&self, event: &RawEvent) -> bool {
        (**self).accepts(event)
    }
}

/// Returns a page for a reader that has not asked for stubs.
pub(crate) fn without_stubs(
    page: BoxFuture<'_, Result<Page, ApiError>>,
    erased: Erased,
) -> BoxFuture<'_, Result<Page, ApiError>> {
    Box::pin(async move { erased.apply(page.await?) })
}
