//! The caller of a call, and the context that it names.

use std::{sync::Arc, time::Duration};

use evener::{
    ContextId, codes,
    engine::{Change, Operation, OperationState, Role},
    error::ApiError,
    integration::ask,
    protocol::Caller,
};
use tokio::time::{Instant, sleep};
use tonic::{Request, Status};

use crate::{error::status, overruns::Overruns, refusals::Refusals};

pub(crate) const CONTEXT_HEADER: &str = "axoniq-context";
pub(crate) const TOKEN_HEADER: &str = "axoniq-access-token";
pub(crate) const DEFAULT_CONTEXT: &str = "default";
/// What clients name instead of a context if they connect only for administration.
const ADMIN_CONTEXT: &str = "_admin";
/// How long a change is waited for. It continues afterwards.
const CHANGE_WAIT: Duration = Duration::from_secs(8);
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// An authenticated caller in one context.
#[derive(Clone)]
pub(crate) struct Session {
    pub overruns: Overruns,
    pub refusals: Refusals,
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

    /// Returns the session of a control call, which needs no context if it is for administration.
    pub(crate) fn of_control<T>(request: &Request<T>) -> impl Future<Output = Result<Self, Status>> + Send + use<T> {
        let (session, checked) = (Self::unchecked(request), Self::of(request));
        async move { if session.context_name() == ADMIN_CONTEXT { Ok(session) } else { checked.await } }
    }

    /// Returns the session of a call that only makes requests to the node, which checks each of them.
    pub(crate) fn unchecked<T>(request: &Request<T>) -> Self {
        let caller = request.extensions().get().cloned().expect("the gate has admitted the request");
        let name = request.metadata().get(CONTEXT_HEADER).filter(|name| !name.is_empty());
        let name = name.map_or(DEFAULT_CONTEXT.into(), |name| String::from_utf8_lossy(name.as_bytes()));
        let overruns = request.extensions().get::<Overruns>().cloned().unwrap_or_default();
        let refusals = request.extensions().get::<Refusals>().cloned().unwrap_or_default();
        Self { overruns, refusals, caller, context: evener_core::events::context::of(&name), context_name: name.into() }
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

    /// Makes a change, and waits for its effect.
    pub(crate) async fn change(&self, change: Change) -> Result<Operation, ApiError> {
        let (mut operation, until) = (self.caller.get(change).await?.outcome, Instant::now() + CHANGE_WAIT);
        while operation.state == OperationState::Waiting && Instant::now() < until {
            sleep(POLL_INTERVAL).await;
            let Ok(latest) = self.caller.get(ask::Operation(operation.operation)).await else { break };
            operation = latest;
        }
        Ok(operation)
    }

    pub(crate) fn record_refusal(&self, call: &str, why: &str) {
        self.refusals.record(self.caller.connection(), call, why);
    }

    /// Waits until the token is no longer accepted, or the node stops.
    pub(crate) async fn ended(&self) -> Status {
        status(&self.caller.ended().await)
    }

    /// Converts an error of the node, which knows only the number of a missing context.
    pub(crate) fn status(&self, mut error: ApiError) -> Status {
        if error.is(&codes::UNKNOWN_CONTEXT) {
            error.message = format!("Unknown Context: {}", self.context_name);
        }
        status(&error)
    }
}
