//! Client connections, of HTTP/1.1 or HTTP/2: their maximum number, and the timeouts of request heads and of writes.
//! Answers as a whole have no deadline: a tail never ends.
//!
//! An HTTP/2 connection carries many requests at a time. Its client may leave an answer unread for as long as it wants,
//! which holds a page of it; whether the client is still there is found out by pings.
//!
//! Beyond their maximum, a few reserved connections are served, so that health checks work with any number of
//! clients: they answer `/livez`, `/readyz` and `/healthz`, and refuse everything else. The newest connection is always
//! served; if there are too many, the oldest is closed.

mod deadline;
mod requests;
mod tls;
mod unread;

use std::{collections::VecDeque, io, net::IpAddr, time::Duration};

use axum::{
    Router,
    extract::{Request, State},
    http::HeaderValue,
    middleware::Next,
    response::Response,
};
use evener_api::internal::Verb;
use futures::FutureExt;
use hyper_util::{
    rt::{TokioExecutor, TokioIo, TokioTimer},
    server::conn::auto,
};
use tokio::{
    io::{AsyncRead, AsyncWrite},
    net::{TcpListener, TcpStream},
    task::{AbortHandle, JoinSet},
    time::{sleep, timeout},
};
use tokio_util::sync::CancellationToken;

use super::{body::overloaded, event_source, refused};
use crate::metrics::Metrics;
use deadline::WriteDeadline;
use requests::Requests;
use tls::Addresses;
pub(crate) use tls::Tls;

/// Number of reserved connections beyond that, for health checks, and to refuse other requests with a reason.
const RESERVED_MAX: usize = 64;
/// Time for the request and the answer of a reserved connection.
const RESERVED_WAIT: Duration = Duration::from_secs(2);
/// Paths that reserved connections answer.
const HEALTH_PATHS: [&str; 3] = ["/livez", "/readyz", "/healthz"];
/// The connection to a client that reads nothing of its answer for this time is closed: the answer holds memory.
const WRITE_WAIT: Duration = Duration::from_secs(30);
/// The head of each request must arrive within this time: it fits a few packets. So an idle connection is closed after
/// it, too; the client then opens another one.
const HEAD_WAIT: Duration = Duration::from_secs(30);
/// Maximum size of the head of a request and of the read-ahead of its body: the memory of a connection.
const HEAD_BYTES_MAX: usize = 64 << 10;
/// Maximum number of requests that an HTTP/2 connection carries at a time; further ones wait in the client.
pub(super) const REQUESTS_MAX: u32 = 256;
/// Bytes of one request that an HTTP/2 client may send before they are read. Bodies are read as they arrive, except for
/// streams of appends while many of them are in progress.
const UNREAD_BYTES_MAX: u32 = 256 << 10;
/// The same for all requests of a connection. h2 derives from it how many small frames may wait to be read, and closes
/// the connection if there are more: a stream of small appends needs thousands.
const CONNECTION_UNREAD_BYTES_MAX: u32 = 16 << 20;
/// The interval at which the client of an HTTP/2 connection is sent a ping.
const PING_INTERVAL: Duration = Duration::from_secs(20);
/// The connection is closed if the client does not answer a ping within this time.
const PING_WAIT: Duration = Duration::from_secs(20);
/// Pause after accepting a connection failed (for example for lack of file descriptors), so that others can end.
const ACCEPT_REST: Duration = Duration::from_secs(1);

/// A timer that always runs, and is shorter than the deadline of an append: tokio makes a system call for each new
/// timer that ends before all that existed when its thread last waited.
const NEAREST_TIMER: Duration = Duration::from_secs(4);

/// The settings of HTTP/2 that differ between ports.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Http2 {
    pub requests_max: u32,
    pub ping_interval: Duration,
    pub ping_wait: Duration,
}

impl Http2 {
    pub(crate) const DEFAULT: Self =
        Self { requests_max: REQUESTS_MAX, ping_interval: PING_INTERVAL, ping_wait: PING_WAIT };
}

/// Where a request comes from.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct RequestOrigin {
    pub address: Option<IpAddr>,
    pub is_tls: bool,
    /// The number of the connection in this process.
    pub connection: u64,
}

/// Accepts and serves connections until `stop`, then completes the requests in progress.
pub(crate) async fn serve(
    listener: TcpListener,
    tls: Option<Tls>,
    router: Router,
    connections_max: usize,
    http2: Http2,
    metrics: Metrics,
    stop: CancellationToken,
) {
    // Otherwise axum builds the layers of a handler again for each request.
    let router = router.with_state(());
    let mut served = JoinSet::new();
    let mut reserved = Reserved::default();
    let per_address = tls.as_ref().map_or(usize::MAX, |tls| tls.connections_per_address);
    let addresses = Addresses::default();
    let full = refusing(&router, format!("{connections_max} connections are already open"));
    let why = format!("{per_address} connections from this address are already open (connections_per_address)");
    let crowded = refusing(&router, why);
    loop {
        metrics.connections.set(i64::try_from(served.len()).unwrap_or(i64::MAX));
        let accepted = tokio::select! {
            accepted = listener.accept() => accepted,
            Some(_) = served.join_next() => continue,
            Some(_) = reserved.tasks.join_next() => continue,
            () = sleep(NEAREST_TIMER) => continue,
            () = stop.cancelled() => break,
        };
        match accepted {
            Ok((stream, from)) => {
                // Answers are small and many: none must wait for the next one to fill a packet.
                let _ = stream.set_nodelay(true);
                let address = from.ip().to_canonical();
                let serve = |router: &Router| accept(stream, address, tls.clone(), router.clone(), http2, stop.clone());
                if served.len() >= connections_max {
                    reserved.take(serve(&full));
                } else if let Some(place) = addresses.enter(address, per_address) {
                    served.spawn(serve(&router).map(|()| drop(place)));
                } else {
                    reserved.take(serve(&crowded));
                }
            }
            Err(error) if is_of_one(&error) => {}
            Err(error) => {
                tracing::error!(%error, "failed to accept a connection");
                sleep(ACCEPT_REST).await;
            }
        }
    }
    drop(listener);
    while served.join_next().await.is_some() {}
}

/// Connections beyond the maximum.
#[derive(Default)]
struct Reserved {
    tasks: JoinSet<()>,
    /// Oldest first; some may have ended.
    order: VecDeque<AbortHandle>,
}

impl Reserved {
    /// Serves one more connection; closes the oldest if there are too many. So a request that is sent at once is
    /// answered, and idle connections block no other.
    fn take(&mut self, serving: impl Future<Output = ()> + Send + 'static) {
        self.order.retain(|task| !task.is_finished());
        if self.order.len() >= RESERVED_MAX
            && let Some(oldest) = self.order.pop_front()
        {
            oldest.abort();
        }
        self.order.push_back(self.tasks.spawn(async move { drop(timeout(RESERVED_WAIT, serving).await) }));
    }
}

/// Serves a connection after its TLS handshake. A client that begins none is served too: the gate tells it why not.
async fn accept(
    stream: TcpStream,
    address: IpAddr,
    tls: Option<Tls>,
    router: Router,
    http2: Http2,
    stop: CancellationToken,
) {
    static ACCEPTED: std::sync::atomic::AtomicU64 = std::sync::atomic::AtomicU64::new(0);
    let number = ACCEPTED.fetch_add(1, std::sync::atomic::Ordering::Relaxed);
    let origin = |is_tls| RequestOrigin { address: Some(address), is_tls, connection: number };
    let Some(tls) = tls else { return connection(stream, origin(false), router, http2, stop).await };
    match stop.run_until_cancelled(Box::pin(tls.handshake(stream))).await {
        Some(Ok(tls::Accepted::Tls(stream))) => connection(stream, origin(true), router, http2, stop).await,
        Some(Ok(tls::Accepted::Plain(stream))) => connection(stream, origin(false), router, http2, stop).await,
        Some(Err(error)) => tracing::debug!(%address, %error, "a TLS handshake failed"),
        None => {}
    }
}

/// Serves one connection, and accepts no more requests after `stop`.
async fn connection(
    stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
    origin: RequestOrigin,
    router: Router,
    http2: Http2,
    stop: CancellationToken,
) {
    let requests = Requests::default();
    let stream = WriteDeadline::new(stream, WRITE_WAIT, requests.written.clone());
    let server = server(http2);
    let serving = server.serve_connection(TokioIo::new(stream), requests.counted(router, origin));
    tokio::pin!(serving);
    let ended = tokio::select! {
        ended = &mut serving => ended,
        () = requests.idle(HEAD_WAIT) => {
            serving.as_mut().graceful_shutdown();
            // A client that does not agree to it is not waited for, unless it has made another request.
            tokio::select! {
                ended = serving => ended,
                () = requests.idle(HEAD_WAIT) => Ok(()),
            }
        }
        () = stop.cancelled() => {
            serving.as_mut().graceful_shutdown();
            serving.await
        }
    };
    if let Err(error) = ended {
        tracing::debug!(%error, "a connection ended");
    }
}

fn server(http2: Http2) -> auto::Builder<TokioExecutor> {
    let mut server = auto::Builder::new(TokioExecutor::new());
    server.http1().timer(TokioTimer::new()).header_read_timeout(HEAD_WAIT).max_buf_size(HEAD_BYTES_MAX);
    server
        .http2()
        .timer(TokioTimer::new())
        .keep_alive_interval(http2.ping_interval)
        .keep_alive_timeout(http2.ping_wait)
        .max_concurrent_streams(http2.requests_max)
        // A client that cancels more requests before they are accepted loses its connection.
        .max_pending_accept_reset_streams(http2.requests_max as usize / 12)
        // So does one that sends data after a cancellation more often, as Java's gRPC does for a quick rollback.
        .max_local_error_reset_streams(http2.requests_max as usize * 4)
        .max_header_list_size(HEAD_BYTES_MAX as u32)
        .max_send_buf_size(HEAD_BYTES_MAX)
        .max_frame_size(UNREAD_BYTES_MAX / 2)
        .initial_stream_window_size(UNREAD_BYTES_MAX)
        .initial_connection_window_size(CONNECTION_UNREAD_BYTES_MAX);
    server
}

/// Returns a router that answers health checks, refuses everything else, and closes the connection.
fn refusing(router: &Router, why: String) -> Router {
    let refuse = async |State(why): State<String>, request: Request, next: Next| {
        let mut response: Response = if HEALTH_PATHS.contains(&request.uri().path()) {
            next.run(request).await
        } else {
            let error = overloaded(why);
            let answer = if request.uri().path() == Verb::Tail.entry().path { event_source::failed } else { refused };
            answer(request.headers(), &error)
        };
        response.headers_mut().insert("connection", HeaderValue::from_static("close"));
        response
    };
    router.clone().layer(axum::middleware::from_fn_with_state(why, refuse))
}

/// Returns whether only the accepted connection failed.
fn is_of_one(error: &io::Error) -> bool {
    use io::ErrorKind::{ConnectionAborted, ConnectionRefused, ConnectionReset};
    matches!(error.kind(), ConnectionAborted | ConnectionRefused | ConnectionReset)
}

#[cfg(test)]
mod tests;
