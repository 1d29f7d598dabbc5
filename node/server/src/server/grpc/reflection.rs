//! gRPC reflection, by which tools such as grpcurl learn the interface from the node.

use axum::{
    Extension, Router,
    body::Body,
    extract::Request,
    middleware::{Next, from_fn},
    response::Response,
};
use futures::StreamExt;
use tonic_reflection::server::Builder;

use super::{failed, messages::Received};
use crate::server::Caller;
use crate::server::body::StreamKind;

/// The interface, which is generated from `node/proto`.
const DESCRIPTORS: &[u8] = include_bytes!("descriptors.bin");
/// The longest request, which names a file or a symbol.
const REQUEST_BYTES_MAX: usize = 4 << 10;

/// Returns the routes of both versions of the protocol: many tools know only the earlier one.
pub(super) fn routes() -> Router {
    let builder = || Builder::configure().register_encoded_file_descriptor_set(DESCRIPTORS);
    let v1 = builder().build_v1().expect("the descriptors are valid");
    let v1alpha = builder().build_v1alpha().expect("the descriptors are valid");
    let (v1, v1alpha) =
        (v1.max_decoding_message_size(REQUEST_BYTES_MAX), v1alpha.max_decoding_message_size(REQUEST_BYTES_MAX));
    Router::new()
        .route_service("/grpc.reflection.v1.ServerReflection/{method}", v1)
        .route_service("/grpc.reflection.v1alpha.ServerReflection/{method}", v1alpha)
        .route_layer(from_fn(as_stream))
}

/// Counts a call as one of the node's streams instead of by its bytes, and ends it when the node stops.
async fn as_stream(
    Extension(caller): Extension<Caller>,
    Extension(received): Extension<Received>,
    request: Request,
    next: Next,
) -> Response {
    let place = match caller.stream(StreamKind::Other) {
        Ok(place) => place,
        Err(error) => return failed(&error),
    };
    let (parts, body) = request.into_parts();
    let chunks = body.into_data_stream().take_until(caller.stop().clone().cancelled_owned()).inspect(move |_| {
        let _ = &place;
        drop(received.take());
    });
    next.run(Request::from_parts(parts, Body::from_stream(chunks))).await
}
