//! The interface that an embedded node and a client have in common.

use evener_core::{
    append::{self, Appended},
    id::{ContextId, Position},
    limits::Limits,
};
use futures::future::BoxFuture;

use super::{
    Ask, BorrowedEvent, ClusterReport, JsonRequest, Page, PageSize, Reply, Request, StatusReport, ask, mismatch,
};
use crate::{codes, error::ApiError, event::PackedEvents};

/// Answers requests: the node itself, or a client of a remote node.
#[doc(hidden)]
pub trait Answers: Send + Sync + 'static {
    /// Answers one request.
    fn call(&self, request: Request) -> BoxFuture<'_, Result<Reply, ApiError>>;

    /// Answers the request of a `json` verb.
    fn call_json<'r>(&'r self, request: &'r JsonRequest) -> BoxFuture<'r, Result<serde_json::Value, ApiError>> {
        let message = format!("`{}` needs a cluster", request.parts().0.entry().words);
        Box::pin(async { Err(ApiError::new(&codes::NO_SUCH_ROUTE, message)) })
    }

    /// Answers an append that the caller keeps. Requests and replies of all kinds are large, and moving them would slow
    /// down a short append.
    #[doc(hidden)]
    fn append<'r>(&'r self, request: &'r append::Request) -> BoxFuture<'r, Result<Appended, ApiError>> {
        Box::pin(ask::Append(request.clone()).send(self))
    }

    /// Records the position of a source under conditions, without events. Only UmaDB's protocol allows that.
    #[doc(hidden)]
    fn track<'r>(&'r self, request: &'r append::Request) -> BoxFuture<'r, Result<Appended, ApiError>> {
        self.append(request)
    }

    /// Returns the head of a context as far as this node has applied the log, if that is known without a request.
    #[doc(hidden)]
    fn applied_head(&self, _: ContextId) -> Option<Position> {
        None
    }

    /// Answers [`Request::AppendMany`] without copying the events.
    #[doc(hidden)]
    fn append_borrowed<'r>(
        &'r self,
        requests: &'r [append::Request<BorrowedEvent<'r>>],
    ) -> BoxFuture<'r, Result<Reply, ApiError>> {
        self.call(Request::AppendMany(requests.iter().map(append::Request::owned).collect()))
    }

    /// Answers a request that the caller keeps, to repeat it.
    #[doc(hidden)]
    fn call_ref<'r>(&'r self, request: &'r Request) -> BoxFuture<'r, Result<Reply, ApiError>> {
        self.call(request.clone())
    }

    /// Answers a read or a tail without decoding the events. Unlike [`call`](Self::call), it returns stubs.
    #[doc(hidden)]
    fn packed_page<'r>(
        &'r self,
        request: &'r Request,
        _: PageSize,
    ) -> BoxFuture<'r, Result<Page<PackedEvents>, ApiError>> {
        Box::pin(async move {
            match self.call_ref(request).await? {
                Reply::Page(page) => Ok(page.pack()),
                _ => Err(mismatch()),
            }
        })
    }

    /// Answers [`Request::Status`] with the node's security.
    #[doc(hidden)]
    fn status_report(&self) -> BoxFuture<'_, Result<StatusReport, ApiError>> {
        Box::pin(async move { Ok(StatusReport { status: *ask::Status.send(self).await?, security: None }) })
    }

    /// Answers [`Request::ClusterStatus`] with the versions of the members.
    #[doc(hidden)]
    fn cluster_report(&self) -> BoxFuture<'_, Result<ClusterReport, ApiError>> {
        Box::pin(async move {
            let (versions, zones, workers) = Default::default();
            Ok(ClusterReport { status: *ask::ClusterStatus.send(self).await?, versions, zones, workers })
        })
    }

    /// Checks that new events of the cluster would arrive here.
    ///
    /// # Errors
    ///
    /// This node has been without a leader or a majority for several seconds, so others may have newer events.
    fn check_follows_log(&self) -> Result<(), ApiError> {
        Ok(())
    }

    /// Returns whether readers are given a [`History`](crate::History). During an upgrade they are not, because the
    /// node on which they resume might refuse it.
    #[doc(hidden)]
    fn has_histories(&self) -> bool {
        false
    }

    /// Returns the limits in force, as far as this node knows them.
    fn limits(&self) -> Limits {
        Limits::DEFAULT
    }
}
