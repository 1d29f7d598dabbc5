//! The types that all services return, and the routes of a generated service.

use std::convert::Infallible;

use axum::{Router, extract::Request, response::IntoResponse};
use futures::stream::BoxStream;
use tonic::{Response, Status, codegen::Service, server::NamedService};

/// The result of a call.
pub(crate) type Answer<T> = Result<Response<T>, Status>;
/// A stream that ends at its first error.
pub(crate) type Items<T> = BoxStream<'static, Result<T, Status>>;

/// Returns the routes of all methods of a service.
pub(crate) fn routes<S>(service: S) -> Router
where
    S: Service<Request, Error = Infallible, Response: IntoResponse, Future: Send + 'static>,
    S: NamedService + Clone + Send + Sync + 'static,
{
    Router::new().route_service(&format!("/{}/{{method}}", S::NAME), service)
}
