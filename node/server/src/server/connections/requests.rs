//! The requests of one connection, to find out whether it is idle. HTTP/1.1 has a timeout for the next head; HTTP/2 has
//! none, and neither has a client that sends nothing at all.

use std::{
    convert::Infallible,
    pin::Pin,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    task::{Context, Poll},
    time::Duration,
};

use axum::{
    Router,
    body::{Body, HttpBody},
    extract::Request,
    response::Response,
};
use bytes::Bytes;
use hyper::{
    body::{Frame, Incoming, SizeHint},
    service::{Service, service_fn},
};
use hyper_util::service::TowerToHyperService;
use tokio::time::sleep;

use super::unread::Unread;

/// The bytes that may be written to an idle connection within its wait: pings and their answers.
const IDLE_BYTES: u64 = 1_024;

/// How many requests have begun and how many have ended, with their answers passed on to the connection.
#[derive(Clone, Debug, Default)]
pub(super) struct Requests {
    /// The bytes written to the connection: it may still be sending an answer that has ended.
    pub(super) written: Arc<AtomicU64>,
    begun: Arc<AtomicU64>,
    ended: Arc<AtomicU64>,
}

impl Requests {
    /// Returns the service of a connection, which counts its requests.
    pub(super) fn counted(
        &self,
        router: Router,
        origin: super::RequestOrigin,
    ) -> impl Service<Request<Incoming>, Response = Response, Error = Infallible, Future: Send + 'static> + use<> {
        let (requests, router) = (self.clone(), TowerToHyperService::new(router));
        service_fn(move |mut request: Request<Incoming>| {
            request.extensions_mut().insert(origin);
            requests.begun.fetch_add(1, Relaxed);
            let end = End(requests.ended.clone());
            let (request, unread) = Unread::watch(request);
            let answer = router.call(request);
            async move { Ok(unread.announce(answer.await?).map(|body| Body::new(Counted { body, _end: end }))) }
        })
    }

    /// Waits until no request has been in progress for `wait`, or for up to twice that time.
    pub(super) async fn idle(&self, wait: Duration) {
        loop {
            let (begun, written) = (self.begun.load(Relaxed), self.written.load(Relaxed));
            sleep(wait).await;
            let sends = self.written.load(Relaxed) - written > IDLE_BYTES;
            if !sends && self.begun.load(Relaxed) == begun && self.ended.load(Relaxed) == begun {
                return;
            }
        }
    }
}

/// Counts the end of a request when it is dropped.
struct End(Arc<AtomicU64>);

impl Drop for End {
    fn drop(&mut self) {
        self.0.fetch_add(1, Relaxed);
    }
}

/// The body of an answer. Its request ends when the body is sent or given up.
struct Counted {
    body: Body,
    _end: End,
}

impl HttpBody for Counted {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        Pin::new(&mut self.body).poll_frame(cx)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}
