//! The client side of another gRPC protocol.

use std::time::Duration;

use hyper::{Request, Response, body::Incoming, header::HeaderValue};
use hyper_util::{
    client::legacy::Client,
    rt::{TokioExecutor, TokioTimer},
};
use tonic::{Status, body::Body};

use crate::{
    client::Credentials,
    connector::{Connector, root_cause},
    error::ApiError,
};

const CONNECT_WAIT: Duration = Duration::from_secs(5);
/// Pings detect a server that has vanished during a stream.
const PING_INTERVAL: Duration = Duration::from_secs(20);

/// An HTTP/2 connection, which is opened on demand. Clones share it.
#[derive(Clone, Debug)]
pub struct Connection {
    client: Client<Connector, Body>,
    token: Option<(&'static str, HeaderValue)>,
}

impl Connection {
    /// Creates a connection that sends the token of `credentials` in this header, even without TLS.
    ///
    /// # Errors
    /// If the credentials cannot be read.
    pub fn new(credentials: &Credentials, token_header: &'static str) -> Result<Self, ApiError> {
        let token = credentials.bearer()?.and_then(|bearer| {
            let mut token = HeaderValue::from_bytes(bearer.as_bytes().strip_prefix(b"Bearer ")?).ok()?;
            token.set_sensitive(true);
            Some((token_header, token))
        });
        let client = Client::builder(TokioExecutor::new())
            .timer(TokioTimer::new())
            .http2_only(true)
            .http2_keep_alive_interval(PING_INTERVAL)
            .build(Connector::new(credentials.roots()?, CONNECT_WAIT).http2());
        Ok(Self { client, token })
    }

    /// Sends a request to its URL, which must be absolute.
    ///
    /// # Errors
    /// `UNAVAILABLE` if the connection fails.
    pub async fn send(&self, mut request: Request<Body>) -> Result<Response<Incoming>, Status> {
        if let Some((header, token)) = &self.token {
            request.headers_mut().insert(*header, token.clone());
        }
        self.client.request(request).await.map_err(|error| Status::unavailable(root_cause(&error)))
    }
}
