//! Answers requests while a node is still starting: its addresses are bound and its health can be queried before it is
//! a member that can serve anything else.

use std::sync::{Arc, OnceLock};

use evener_api::internal::{AnyReply, AnyRequest, Pending, Service};
use evener_core::{
    common::Limits,
    events::append::{self, Appended},
};

use super::Engine;
use crate::{
    codes,
    error::ApiError,
    process::health::{Check, Health},
};

/// A cell for the engine of a node that is starting. Clones share it.
#[derive(Clone, Debug, Default)]
pub(crate) struct EngineCell(Arc<OnceLock<Engine>>);

impl EngineCell {
    /// Sets the engine that answers from now on. A second call has no effect.
    pub(crate) fn set(&self, engine: Engine) {
        let _ = self.0.set(engine);
    }

    /// Returns the engine once it is set.
    #[must_use]
    pub(crate) fn engine(&self) -> Option<&Engine> {
        self.0.get()
    }

    /// Returns the health of the node, which may still be starting.
    #[must_use]
    pub(crate) fn health(&self) -> Health {
        let cell = self.clone();
        Arc::new(move || match cell.engine() {
            Some(engine) => engine.health(),
            None => vec![Check { name: "node", vital: false, trouble: Some("it is starting".to_owned()), note: None }],
        })
    }
}

impl Service for EngineCell {
    fn serve<'r>(&'r self, request: &'r AnyRequest) -> Pending<'r, AnyReply> {
        match (self.engine(), request) {
            (Some(engine), _) => engine.serve(request),
            (None, AnyRequest::Health(_)) => {
                Box::pin(async { Ok(AnyReply::Health(super::status::overview::while_starting())) })
            }
            (None, _) => starting(),
        }
    }

    fn append<'r>(&'r self, request: &'r append::Request) -> Pending<'r, Appended> {
        self.engine().map_or_else(starting, |engine| Service::append(engine, request))
    }

    fn check_current(&self) -> Result<(), ApiError> {
        self.engine().map_or(Ok(()), Service::check_current)
    }

    fn limits_in_force(&self) -> Limits {
        self.engine().map_or(Limits::DEFAULT, Service::limits_in_force)
    }
}

fn starting<'r, T>() -> Pending<'r, T> {
    let wait = std::time::Duration::from_millis(200);
    Box::pin(async move { Err(ApiError::new(&codes::NOT_READY, "this node is starting").retry_after(wait)) })
}
