//! The requests that a node answers: the enums [`Request`] and [`Reply`], and the table of verbs. Programs use the
//! types in the replies, such as [`Page`], [`Processor`], [`DeadLetter`] and [`Operation`].

mod borrowed_event;
mod reply;
mod request;
mod verbs;

mod engine_cell;
mod lag_counter;
mod local;

mod answers;
mod appends;
mod backup;
mod busiest;

mod change;
mod health;
mod lag;
mod leader;
mod letters;
mod node_status;
mod operations;
mod pace;
pub(crate) mod peers;
mod read;
mod replay;
mod snapshots;
mod system_events;
mod versions;
mod votes;

#[cfg(test)]
pub(crate) mod tests;

use evener_core::{
    append::{self, Appended},
    id::{ContextId, Position},
    limits::Limits,
};
use futures::future::BoxFuture;

use crate::{codes, error::ApiError, event::PackedEvents};

pub use crate::snapshot::SaveSnapshot;
pub(crate) use appends::given_ids;
#[doc(hidden)]
pub use borrowed_event::BorrowedEvent;
#[doc(hidden)]
pub use change::watch_unowned;
#[doc(hidden)]
pub use engine_cell::EngineCell;
pub(crate) use lag::measure_paces;
#[doc(hidden)]
pub use leader::clock_words;
#[cfg(feature = "postgres")]
pub(crate) use letters::of_processor as dead_letters_of;
#[doc(hidden)]
pub use local::{Engine, Permissions};
pub(crate) use node_status::segments_wanted;
pub(crate) use operations::HISTORY_OPERATIONS_MAX;
#[doc(hidden)]
pub use operations::kinds;
pub use operations::{OPERATIONS_PAGE, OPERATIONS_PAGE_MAX};
#[doc(hidden)]
pub use read::PageSize;
pub use reply::{
    Attempt, BackupPart, BusySequence, Cluster, ClusterReport, ComponentName, Context, Cut, DeadLetter, Disk,
    EditedPayload, Letter, Member, Note, Operation, OperationState, Page, Processor, Replay, Reply, Room,
    SavedSnapshot, Segment, SetAside, StateHash, Status, Subject, Tracked, Unowned, Used, VerifiedChunk, VerifiedFiles,
    WantedBy,
};
pub use request::{BackupRequest, Change, Consistency, OperationFilter, Read, Request};
pub(crate) use system_events::report as report_system_events;
pub use verbs::What;
pub(crate) use verbs::verbs;
#[doc(hidden)]
pub use verbs::{Effect, TABLE, Verb, VerbEntry};

/// Answers requests: the node itself, or a client of a remote node.
pub trait Answers: Send + Sync + 'static {
    /// Answers one request.
    fn call(&self, request: Request) -> BoxFuture<'_, Result<Reply, ApiError>>;

    /// Answers an append that the caller keeps. Requests and replies of all kinds are large, and moving them would slow
    /// down a short append.
    #[doc(hidden)]
    fn append<'r>(&'r self, request: &'r append::Request) -> BoxFuture<'r, Result<Appended, ApiError>> {
        Box::pin(async move {
            match self.call(Request::Append(request.clone())).await? {
                Reply::Appended(appended) => Ok(appended),
                _ => Err(ApiError::new(&codes::BUG, "the request is not answered with positions")),
            }
        })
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

    /// Answers a read or a tail without decoding the events.
    #[doc(hidden)]
    fn packed_page<'r>(
        &'r self,
        request: &'r Request,
        _: PageSize,
    ) -> BoxFuture<'r, Result<Page<PackedEvents>, ApiError>> {
        Box::pin(async move {
            match self.call_ref(request).await? {
                Reply::Page(page) => Ok(page.pack()),
                _ => Err(no_read()),
            }
        })
    }

    /// Answers [`Request::ClusterStatus`] with the versions of the members.
    #[doc(hidden)]
    fn cluster_report(&self) -> BoxFuture<'_, Result<ClusterReport, ApiError>> {
        Box::pin(async move {
            match self.call(Request::ClusterStatus).await? {
                Reply::Cluster(status) => Ok(ClusterReport { status: *status, versions: [].into() }),
                _ => Err(ApiError::new(&codes::BUG, "the request is not answered with the status of the cluster")),
            }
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

fn no_read() -> ApiError {
    ApiError::new(&codes::BUG, "the request is not answered with a page")
}
