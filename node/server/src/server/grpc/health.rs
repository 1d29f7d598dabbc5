//! The standard health service of gRPC. All services are those of the node: each is served while the node is ready.

use std::time::Duration;

use futures::{StreamExt, stream, stream::BoxStream};
use tokio::time::interval;
use tonic::{Request, Response, Status};

use super::caller;
use crate::{
    server::{Caller, body::StreamKind},
    wire::protobuf::{
        error::status,
        generated::health::{
            HealthCheckRequest, HealthCheckResponse, health_check_response::ServingStatus, health_server::Health,
        },
    },
};

/// The services by name; the empty one stands for the node.
const SERVICES: [&str; 4] = ["", "evener.v1.Events", "evener.v1.Processing", "umadb.v1.DCB"];
/// Interval at which a watched status is determined.
const WATCH_INTERVAL: Duration = Duration::from_secs(1);

/// The service.
pub(super) struct Service;

#[tonic::async_trait]
impl Health for Service {
    type WatchStream = BoxStream<'static, Result<HealthCheckResponse, Status>>;

    async fn check(&self, request: Request<HealthCheckRequest>) -> Result<Response<HealthCheckResponse>, Status> {
        let caller = caller(&request);
        match serving(&caller, &request.get_ref().service) {
            ServingStatus::ServiceUnknown => Err(Status::not_found("the node has no such service")),
            serving => Ok(Response::new(HealthCheckResponse { status: serving.into() })),
        }
    }

    async fn watch(&self, request: Request<HealthCheckRequest>) -> Result<Response<Self::WatchStream>, Status> {
        let caller = caller(&request);
        let place = caller.stream(StreamKind::Other).map_err(|error| status(&error))?;
        let (caller, service) = (caller.clone(), request.into_inner().service);
        let begin = (interval(WATCH_INTERVAL), None, place);
        let changes = stream::unfold(begin, move |(mut ticks, last, place)| {
            let (caller, service) = (caller.clone(), service.clone());
            async move {
                loop {
                    ticks.tick().await;
                    let now = serving(&caller, &service);
                    if last != Some(now) {
                        return Some((Ok(HealthCheckResponse { status: now.into() }), (ticks, Some(now), place)));
                    }
                }
            }
        });
        Ok(Response::new(changes.boxed()))
    }
}

fn serving(caller: &Caller, service: &str) -> ServingStatus {
    match SERVICES.contains(&service) {
        false => ServingStatus::ServiceUnknown,
        true if caller.health().iter().all(|check| check.trouble.is_none()) => ServingStatus::Serving,
        true => ServingStatus::NotServing,
    }
}
