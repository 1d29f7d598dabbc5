//! Answers requests while a node is still starting: its addresses are bound and its health can be queried before it is
//! a member that can serve anything else.

use std::sync::{Arc, OnceLock};

use evener_core::{
    append::{self, Appended},
    id::{ContextId, Position},
    limits::Limits,
};
use futures::future::BoxFuture;

use super::Engine;
use crate::{
    api::{Answers, BorrowedEvent, ClusterReport, JsonRequest, Page, PageSize, Reply, Request, StatusReport},
    codes,
    error::ApiError,
    event::PackedEvents,
    process::health::{Check, Health},
};

/// A cell for the engine of a node that is starting. Clones share it.
#[derive(Clone, Debug, Default)]
pub struct EngineCell(Arc<OnceLock<Engine>>);

impl EngineCell {
    /// Sets the engine that answers from now on. A second call has no effect.
    pub fn set(&self, engine: Engine) {
        let _ = self.0.set(engine);
    }

    /// Returns the engine once it is set.
    #[must_use]
    pub fn engine(&self) -> Option<&Engine> {
        self.0.get()
    }

    /// Returns the health of the node, which may still be starting.
    #[must_use]
    pub fn health(&self) -> Health {
        let cell = self.clone();
        Arc::new(move || match cell.engine() {
            Some(engine) => engine.health(),
            None => vec![Check { name: "node", vital: false, trouble: Some("it is starting".to_owned()), note: None }],
        })
    }
}

impl Answers for EngineCell {
    fn call(&self, request: Request) -> BoxFuture<'_, Result<Reply, ApiError>> {
        self.engine().map_or_else(starting, |engine| Answers::call(engine, request))
    }

    fn call_json<'r>(&'r self, request: &'r JsonRequest) -> BoxFuture<'r, Result<serde_json::Value, ApiError>> {
        if let (None, JsonRequest::Health(_)) = (self.engine(), request) {
            return Box::pin(async { Ok(serde_json::json!(super::overview::while_starting())) });
        }
        self.engine().map_or_else(starting, |engine| engine.call_json(request))
    }

    fn append<'r>(&'r self, request: &'r append::Request) -> BoxFuture<'r, Result<Appended, ApiError>> {
        self.engine().map_or_else(starting, |engine| Answers::append(engine, request))
    }

    fn track<'r>(&'r self, request: &'r append::Request) -> BoxFuture<'r, Result<Appended, ApiError>> {
        self.engine().map_or_else(starting, |engine| engine.track(request))
    }

    fn applied_head(&self, context: ContextId) -> Option<Position> {
        self.engine()?.applied_head(context)
    }

    fn append_borrowed<'r>(
        &'r self,
        requests: &'r [append::Request<BorrowedEvent<'r>>],
    ) -> BoxFuture<'r, Result<Reply, ApiError>> {
        self.engine().map_or_else(starting, |engine| engine.append_borrowed(requests))
    }

    fn call_ref<'r>(&'r self, request: &'r Request) -> BoxFuture<'r, Result<Reply, ApiError>> {
        self.engine().map_or_else(starting, |engine| engine.call_ref(request))
    }

    fn packed_page<'r>(
        &'r self,
        request: &'r Request,
        size: PageSize,
    ) -> BoxFuture<'r, Result<Page<PackedEvents>, ApiError>> {
        self.engine().map_or_else(starting, |engine| engine.packed_page(request, size))
    }

    fn status_report(&self) -> BoxFuture<'_, Result<StatusReport, ApiError>> {
        self.engine().map_or_else(starting, Answers::status_report)
    }

    fn cluster_report(&self) -> BoxFuture<'_, Result<ClusterReport, ApiError>> {
        self.engine().map_or_else(starting, Answers::cluster_report)
    }

    fn check_follows_log(&self) -> Result<(), ApiError> {
        self.engine().map_or(Ok(()), Answers::check_follows_log)
    }

    fn has_histories(&self) -> bool {
        self.engine().is_some_and(Answers::has_histories)
    }

    fn limits(&self) -> Limits {
        self.engine().map_or(Limits::DEFAULT, Answers::limits)
    }
}

fn starting<'r, T>() -> BoxFuture<'r, Result<T, ApiError>> {
    let wait = std::time::Duration::from_millis(200);
    Box::pin(async move { Err(ApiError::new(&codes::NOT_READY, "this node is starting").retry_after(wait)) })
}
