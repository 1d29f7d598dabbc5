//! The port for Axon's clients.

use std::time::Duration;

use axum::{Extension, http::Uri, middleware::map_response, response::Response};
use evener::{node::NodeBuilder, protocol::Protocol};
use tonic::{Code, Status};

use crate::{error, overruns::Overruns, routing, session::TOKEN_HEADER, store};

/// An application has one connection, on which each pending command and each subscription query is a call. If they
/// used up all calls, their handlers could not load aggregates, so the buses refuse overload well below this.
const CALLS_MAX: u32 = 1 << 17;
/// The connector never repeats a request, and by default waits 10 s for its answer.
const RETRY_TIME: Duration = Duration::from_secs(9);
/// A frozen client holds commands, so it is disconnected after these two times.
const PING_INTERVAL: Duration = Duration::from_secs(2);
const PING_WAIT: Duration = Duration::from_secs(8);

/// Makes a node serve Axon's protocol if the builder has the setting `axon.listen`.
///
/// ```no_run
/// # async fn example() -> evener::Result {
/// evener_axon::enable(evener::Node::from_env()?).start().await?.run().await
/// # }
/// ```
pub fn enable(builder: NodeBuilder) -> NodeBuilder {
    let mut addresses = (None, None);
    let builder = builder.operating(|own| addresses = (own.axon_listen.clone(), own.axon_advertise.clone()));
    let (Some(listen), advertise) = addresses else { return builder };
    let mut protocol = Protocol::new("axon", listen, TOKEN_HEADER);
    protocol.advertise = advertise;
    protocol.calls_max = CALLS_MAX;
    (protocol.ping_interval, protocol.ping_wait) = (PING_INTERVAL, PING_WAIT);
    protocol.retry_time = RETRY_TIME;
    protocol.status = error::status;
    builder.protocol(protocol, |node, advertised| {
        let routes = store::routes().merge(routing::routes(node, advertised));
        routes.layer(Extension(Overruns::default())).layer(map_response(explained)).fallback(unimplemented)
    })
}

/// Adds the message that a generated service omits for an unknown method.
async fn explained(uri: Uri, response: Response) -> Response {
    match Status::from_header_map(response.headers()) {
        Some(status) if status.code() == Code::Unimplemented && status.message().is_empty() => unimplemented(uri).await,
        _ => response,
    }
}

async fn unimplemented(uri: Uri) -> Response {
    let method = uri.path().rsplit('.').next().unwrap_or_default();
    let message = format!("Evener does not implement {method}; docs/axon.md in its manual lists the alternatives");
    error::coded(Code::Unimplemented, "AXONIQ-1002", message).into_http()
}
