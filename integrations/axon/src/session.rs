//! The caller of a call, and the context that it names.

use std::sync::Arc;

use evener::{ContextId, codes, engine::Role, error::ApiError, protocol::Caller};
use tonic::{Request, Status};

use crate::{error::status, overruns::Overruns};

pub(crate) const CONTEXT_HEADER: &str = "axoniq-context";
pub(crate) const TOKEN_HEADER: &str = "axoniq-access-token";
pub(crate) const DEFAULT_CONTEXT: &str = "default";

/// An authenticated caller in one context.
#[derive(Clone)]
pub(crate) struct Session {
    pub overruns: Overruns,
    caller: Caller,
    context: ContextId,
    context_name: Arc<str>,
}

impl Session {
    /// Returns the session of a call, if its context exists and the caller has some role there.
    pub(crate) fn of<T>(request: &Request<T>) -> impl Future<Output = Result<Self, Status>> + Send + use<T> {
        let session = Self::unchecked(request);
        async move {
            session.caller.find_context(session.context).await.map_err(|error| session.status(error))?;
            Ok(session)
        }
    }

    /// Returns the session of a call that only makes requests to the node, which checks each of them.
    pub(crate) fn unchecked<T>(request: &Request<T>) -> Self {
        let caller = request.extensions().get().cloned().expect("the gate has admitted the request");
        let name = request.metadata().get(CONTEXT_HEADER).filter(|name| !name.is_empty());
        let name = name.map_or(DEFAULT_CONTEXT.into(), |name| String::from_utf8_lossy(name.as_bytes()));
        let overruns = request.extensions().get::<Overruns>().cloned().unwrap_or_default();
        Self { overruns, caller, context: evener_core::context::of(&name), context_name: name.into() }
    }

    pub(crate) fn caller(&self) -> &Caller {
        &self.caller
    }

    pub(crate) fn context(&self) -> ContextId {
        self.context
    }

    pub(crate) fn context_name(&self) -> &str {
        &self.context_name
    }

    /// Checks that the token is still valid, and has a role in the context.
    pub(crate) fn check(&self, role: Role) -> Result<(), Status> {
        self.caller.require(role, self.context).map_err(|error| status(&error))
    }

    /// Waits until the token is no longer accepted, or the node stops.
    pub(crate) async fn ended(&self) -> Status {
        status(&self.caller.ended().await)
    }

    /// Converts an error of the node, which knows only the number of a missing context.
    pub(crate) fn status(&self, mut error: ApiError) -> Status {
        if error.is(&codes::UNKNOWN_CONTEXT) {
            error.message = format!("there is no context {:?}", self.context_name);
        }
        status(&error)
    }
}
