//! The one form in which requests travel through handles, clients, the gate and the engine.

use evener_core::{
    common::Limits,
    events::append::{self, Appended},
};
use futures::future::BoxFuture;

use super::{Ask, BackupPart, Change, ChangeReport, Page, ReadEvents, Verb, verbs};
use crate::{
    api::{self, ask},
    codes,
    error::ApiError,
    event::PackedEvents,
};

/// The reply to a request, once it is there.
pub type Pending<'r, T> = BoxFuture<'r, Result<T, ApiError>>;

/// Answers requests: a node, its gate, a client, or another event store. The caller keeps a request, to repeat it.
pub trait Service: Send + Sync {
    /// Answers any request.
    fn serve<'r>(&'r self, request: &'r AnyRequest) -> Pending<'r, AnyReply>;

    /// Answers an append. Requests and replies of all kinds are large, and moving them would slow down a short append.
    fn append<'r>(&'r self, request: &'r append::Request) -> Pending<'r, Appended> {
        Box::pin(ask::Append(request.clone()).send(self))
    }

    /// Checks that new events would arrive here.
    ///
    /// # Errors
    /// If this node has been without a leader or a majority for several seconds, so others may have newer events.
    fn check_current(&self) -> Result<(), ApiError> {
        Ok(())
    }

    /// Returns the limits in force, as far as they are known here.
    fn limits_in_force(&self) -> Limits {
        Limits::SMALL
    }
}

/// Answers one type of request. The engine implements it for each.
pub trait Answer<R: Ask>: Sync {
    /// Answers a request.
    fn answer(&self, request: &R) -> impl Future<Output = Result<R::Reply, ApiError>> + Send;
}

macro_rules! requests {
    ($($variant:ident($request:ty) -> $reply:ty;)*) => {
        /// The request of any verb.
        #[derive(Clone, Debug, PartialEq, Eq)]
        #[allow(missing_docs, reason = "the types of the variants have them")]
        pub enum AnyRequest {
            $($variant($request),)*
        }

        /// The reply to the request of the same name.
        #[derive(Debug)]
        #[allow(missing_docs, reason = "the types of the variants have them")]
        pub enum AnyReply {
            $($variant($reply),)*
        }

        $(impl Ask for $request {
            type Reply = $reply;

            async fn send(self, to: &(impl Service + ?Sized)) -> Result<$reply, ApiError> {
                let reply = to.serve(&AnyRequest::$variant(self)).await?;
                if let AnyReply::$variant(reply) = reply { Ok(reply) } else { Err(mismatch()) }
            }
        })*

        impl AnyRequest {
            /// Passes the request to the function that answers its type.
            pub fn answer<'r, A: $(Answer<$request> +)*>(&'r self, by: &'r A) -> Pending<'r, AnyReply> {
                match self {
                    $(Self::$variant(request) => {
                        Box::pin(async move { by.answer(request).await.map(AnyReply::$variant) })
                    })*
                }
            }
        }
    };
}

macro_rules! requests_of_verbs {
    ($($verb:ident: $effect:ident($role:ident) $method:ident $path:literal, $words:literal, $about:literal
        $(, $request:ty => $reply:ty)?;)*) => {
        requests! {
            Append(ask::Append) -> Appended;
            AppendMany(ask::AppendMany) -> Vec<Result<Appended, ApiError>>;
            Read(ReadEvents) -> Page<PackedEvents>;
            Backup(ask::Backup) -> BackupPart;
            Change(Change) -> ChangeReport;
            $($($verb($request) -> $reply;)?)*
        }

        impl AnyRequest {
            /// Returns its verb.
            #[must_use]
            pub const fn verb(&self) -> Verb {
                match self {
                    Self::Append(_) => Verb::Append,
                    Self::AppendMany(_) => Verb::AppendMany,
                    Self::Read(read) if read.is_tail => Verb::Tail,
                    Self::Read(_) => Verb::ReadBy,
                    Self::Backup(_) => Verb::Backup,
                    Self::Change(request) => request.what.verb(),
                    $($(Self::$verb(request) => {
                        let _: &$request = request;
                        Verb::$verb
                    })?)*
                }
            }
        }
    };
}

verbs!(requests_of_verbs);

impl Ask for AnyRequest {
    type Reply = AnyReply;

    async fn send(self, to: &(impl Service + ?Sized)) -> Result<AnyReply, ApiError> {
        to.serve(&self).await
    }
}

/// Returns the error for a reply of another kind than was asked for.
#[must_use]
pub fn mismatch() -> ApiError {
    ApiError::new(&codes::BUG, "the answer does not match the request")
}
