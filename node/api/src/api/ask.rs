//! Requests that know the type of their reply: `node.get(ask::Contexts)` returns the contexts.

use evener_core::{common::ContextId, events::append};
use uuid::Uuid;

use super::Service;
use crate::{api, error::ApiError};

/// A request with a typed reply.
pub trait Ask: Send {
    /// The reply.
    type Reply;

    /// Sends the request.
    #[doc(hidden)]
    fn send(self, to: &(impl Service + ?Sized)) -> impl Future<Output = Result<Self::Reply, ApiError>> + Send;
}

/// A request to append events atomically.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Append(pub append::Request);

/// A request to run many appends.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AppendMany(pub Vec<append::Request>);

/// A request to read events.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Read(pub api::Read);

/// A request to follow new events.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Tail(pub api::Read);

/// A request to save a snapshot of a stream.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SaveSnapshot(pub api::SaveSnapshot);

/// A request to show how far a source has been processed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Tracked(pub ContextId, pub String);

/// A request to list processors.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Processors;

/// A request to show a processor and its segments.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Processor(pub String);

/// A request to list a processor's busiest sequences.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Busiest(pub String);

/// A request to list what a processor has set aside, or one sequence of that.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DeadLetters(pub String, pub Option<String>);

/// A request to list contexts.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Contexts;

/// A request to show the status of this node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Status;

/// A request to show the status of the cluster, with the versions, zones and workers of its members.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClusterStatus;

/// A request to list recent changes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Operations(pub api::OperationFilter);

/// A request to show the outcome of a change.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Operation(pub Uuid);

/// A request to copy the next part of the log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Backup(pub api::BackupRequest);

/// Implements [`Ask`] for requests that are short for another one, or for a part of its reply.
macro_rules! shorthands {
    ($($type:ty => $reply:ty: |$it:pat_param| $request:expr, |$answer:ident| $part:expr;)*) => {$(
        impl Ask for $type {
            type Reply = $reply;

            async fn send(self, to: &(impl Service + ?Sized)) -> Result<$reply, ApiError> {
                let $it = self;
                let $answer = $request.send(to).await?;
                $part
            }
        }
    )*};
}

shorthands! {
    Read => api::Page: |it| api::ReadEvents::read(it.0), |page| page.unpack();
    Tail => api::Page: |it| api::ReadEvents::tail(it.0), |page| page.unpack();
}
