//! Turns a generated service into routes.

use std::convert::Infallible;

use axum::{Router, extract::Request, response::IntoResponse};
use tonic::{codegen::Service, server::NamedService};

/// Returns the routes of all methods of a service.
pub(crate) fn routes<S>(service: S) -> Router
where
    S: Service<Request, Error = Infallible, Response: IntoResponse, Future: Send + 'static>,
    S: NamedService + Clone + Send + Sync + 'static,
{
    Router::new().route_service(&format!("/{}/{{method}}", S::NAME), service)
}
