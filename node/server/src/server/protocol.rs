//! The port of another gRPC protocol, behind the same gate as the client port.

mod caller;
mod worker;

use std::{sync::Arc, time::Duration};

use axum::{
    Router,
    extract::{Request, State},
    http::Version,
    middleware::{Next, from_fn_with_state},
    response::Response,
};
use tonic::Status;

use super::{Gate, Http2, answer::failed, connections::RequestOrigin, grpc::messages, metrics};
use crate::{
    api::SecretText,
    codes,
    error::ApiError,
    settings::Address,
    wire::protobuf::{error, is_grpc},
};
pub use caller::{Caller, Pages, Reserved};
pub use worker::{Task, Worker};

/// The largest message that gRPC libraries accept by default.
const MESSAGE_BYTES_MAX: usize = 4 << 20;

/// The settings of a protocol's port.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Protocol {
    /// Its key in the ready line. Errors refer to the flags `--NAME-listen` and `--NAME-advertise`.
    pub name: &'static str,
    /// The address to bind.
    pub listen: Address,
    /// The address that clients use, if it is another one.
    pub advertise: Option<Address>,
    /// The header whose value is the access token.
    pub token_header: &'static str,
    /// The most concurrent calls on a connection; 256 by default.
    pub calls_max: u32,
    /// The interval at which a silent client is sent a ping; 20 s by default.
    pub ping_interval: Duration,
    /// The time after which an unanswered ping closes the connection; 20 s by default.
    pub ping_wait: Duration,
    /// How long a [`Caller`] repeats requests, for clients that do not; zero by default.
    pub retry_time: Duration,
    /// Converts the gate's refusals.
    pub status: fn(&ApiError) -> Status,
}

impl Protocol {
    /// Returns the default settings.
    #[must_use]
    pub fn new(name: &'static str, listen: Address, token_header: &'static str) -> Self {
        let Http2 { requests_max: calls_max, ping_interval, ping_wait } = Http2::DEFAULT;
        let (advertise, retry_time, status) = (None, Duration::ZERO, error::status);
        Self { name, listen, advertise, token_header, calls_max, ping_interval, ping_wait, retry_time, status }
    }

    pub(crate) fn http2(&self) -> Http2 {
        Http2 { requests_max: self.calls_max, ping_interval: self.ping_interval, ping_wait: self.ping_wait }
    }
}

/// Puts routes behind the gate.
pub(crate) fn router(gate: Arc<Gate>, protocol: Protocol, routes: Router) -> Router {
    routes.layer(from_fn_with_state((gate, Arc::new(protocol)), admit))
}

async fn admit(State((gate, protocol)): State<(Arc<Gate>, Arc<Protocol>)>, request: Request, next: Next) -> Response {
    // Browsers use HTTP/2 only with TLS, where they lack the token, so this also keeps other sites' pages out.
    if request.version() != Version::HTTP_2 || !is_grpc(request.headers()) {
        let message = format!("the port of --{}-listen takes only gRPC requests", protocol.name);
        return failed(&ApiError::new(&codes::MEDIA_TYPE, message).hint("use the address of --listen"));
    }
    let count = metrics::count(&gate.metrics, &request);
    let (mut parts, body) = request.into_parts();
    let origin = parts.extensions.get::<RequestOrigin>().copied().unwrap_or_default();
    let secret = parts.headers.remove(protocol.token_header);
    let secret = secret.map(|secret| SecretText(String::from_utf8_lossy(secret.as_bytes()).trim().to_owned()));
    let response = match gate.admit(origin, secret, false).await {
        Ok(caller) => {
            parts.extensions.insert(Caller::new(caller, origin.connection, protocol.retry_time));
            let body = messages::checked_in_transit(body, MESSAGE_BYTES_MAX, gate.budget.clone());
            next.run(Request::from_parts(parts, body)).await
        }
        Err(error) => (protocol.status)(&error).into_http(),
    };
    count(&response);
    response
}
