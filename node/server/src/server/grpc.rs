//! gRPC, on the same port and over the same requests as HTTP.
//!
//! tonic encodes and calls. What a request may hold and how long it may take is decided before it ([`messages`]), and
//! what is sent counts against the budget of all answers ([`Pages`](super::pages::Pages)).

mod dcb;
mod declaration;
mod erase;
mod events;
mod health;
pub(super) mod messages;
mod oversized;
mod own_states;
mod read_pages;
mod reflection;
mod work;

#[cfg(test)]
mod tests;

use axum::{
    Extension, Router,
    extract::Request,
    middleware::{Next, from_fn},
    response::Response,
};

use super::{Caller, body::OTHER_BYTES_MAX};
use crate::{
    codes,
    error::ApiError,
    wire::{
        ANSWER_BYTES_MAX, APPEND_BYTES_MAX,
        protobuf::{error, generated, is_grpc},
    },
};
use messages::Received;

/// Maximum size of the metadata of a request, which gRPC libraries expect at most.
pub(super) const METADATA_BYTES_MAX: usize = 16 << 10;

/// Methods whose messages may be as large as an append.
const APPENDING: [&str; 4] = ["/Append", "/AppendStream", "/SaveSnapshot", "/Work"];

/// Methods whose requests are streams of messages.
const STREAMING: [&str; 4] = ["/AppendStream", "/ReadPages", "/Work", "/ServerReflectionInfo"];

/// Returns the routes of all services.
pub(super) fn routes() -> Router {
    use generated::{
        evener::{events_server::EventsServer, processing_server::ProcessingServer},
        health::health_server::HealthServer,
        umadb::dcb_server::DcbServer,
    };
    // The size of a message is checked before it is passed on.
    let events = EventsServer::new(events::Service).max_decoding_message_size(usize::MAX);
    let dcb = DcbServer::new(dcb::Service).max_decoding_message_size(usize::MAX);
    let processing = ProcessingServer::new(work::Service).max_decoding_message_size(usize::MAX);
    let health = HealthServer::new(health::Service);
    reflection::routes()
        .route_service("/evener.v1.Events/{method}", events)
        .route_service("/umadb.v1.DCB/{method}", dcb)
        .route_service("/evener.v1.Processing/{method}", processing)
        .route_service("/grpc.health.v1.Health/{method}", health)
        .layer(from_fn(checked))
}

/// Returns the caller of a request.
fn caller<T>(request: &tonic::Request<T>) -> Caller {
    request.extensions().get().cloned().expect("the gate has admitted the request")
}

/// Returns the response with an error.
pub(super) fn failed(error: &ApiError) -> Response {
    error::status(error).into_http()
}

/// Checks a request before its service gets it, and its messages as they arrive.
async fn checked(Extension(caller): Extension<Caller>, request: Request, next: Next) -> Response {
    if !is_grpc(request.headers()) {
        let message = format!("{} takes gRPC requests, with the content type application/grpc", request.uri().path());
        return super::answer::failed(&ApiError::new(&codes::MEDIA_TYPE, message));
    }
    let metadata: usize = request.headers().iter().map(|(name, value)| name.as_str().len() + value.len()).sum();
    if metadata > METADATA_BYTES_MAX {
        let message = format!("the metadata of the request has {metadata} bytes, and at most {METADATA_BYTES_MAX}");
        return failed(&ApiError::new(&codes::LIMIT, message + " are accepted"));
    }
    let (appends, streams) = {
        let is_of = |methods: &[&str]| methods.iter().any(|method| request.uri().path().ends_with(method));
        (is_of(&APPENDING), is_of(&STREAMING))
    };
    let bytes_max = if appends { APPEND_BYTES_MAX } else { OTHER_BYTES_MAX };
    let received = Received::default();
    let (mut parts, body) = request.into_parts();
    parts.extensions.insert(received.clone());
    let body = if parts.uri.path().ends_with("/Work") { oversized::replaced(body, ANSWER_BYTES_MAX) } else { body };
    let body = messages::checked(body, bytes_max, !streams, caller.budget().clone(), received.clone());
    let response = next.run(Request::from_parts(parts, body)).await;
    // A request with one message counts until it is answered.
    drop(received.take());
    // An answer with one page counts until the client has taken it.
    let Some(share) = response.extensions().get::<std::sync::Arc<super::body::Share>>().cloned() else {
        return response;
    };
    response.map(|body| {
        axum::body::Body::new(http_body_util::BodyExt::map_frame(body, move |frame| {
            let _held = &share;
            frame
        }))
    })
}
