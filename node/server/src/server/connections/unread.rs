//! Notices a request that is answered before its body was read. hyper then closes an HTTP/1 connection without saying
//! so, and a client that reuses the connection loses its next request.

use std::{
    pin::Pin,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    task::{Context, Poll, ready},
};

use axum::{
    body::{Body, HttpBody},
    extract::Request,
    http::{HeaderValue, Version, header::CONNECTION},
    response::Response,
};
use bytes::Bytes;
use hyper::body::{Frame, Incoming, SizeHint};

/// Whether the body of a request was dropped before its end.
pub(super) struct Unread(Option<Arc<AtomicBool>>);

impl Unread {
    pub(super) fn watch(request: Request<Incoming>) -> (Request, Self) {
        if request.version() >= Version::HTTP_2 || request.body().is_end_stream() {
            return (request.map(Body::new), Self(None));
        }
        let unread = Arc::new(AtomicBool::new(false));
        let request = request.map(|body| Body::new(Watched { body, has_ended: false, unread: unread.clone() }));
        (request, Self(Some(unread)))
    }

    /// Tells the client if the connection ends with this response.
    pub(super) fn announce(self, mut response: Response) -> Response {
        if self.0.is_some_and(|unread| unread.load(Relaxed)) {
            response.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
        }
        response
    }
}

struct Watched {
    body: Incoming,
    has_ended: bool,
    unread: Arc<AtomicBool>,
}

impl HttpBody for Watched {
    type Data = Bytes;
    type Error = hyper::Error;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, Self::Error>>> {
        let frame = ready!(Pin::new(&mut self.body).poll_frame(cx));
        self.has_ended = frame.is_none();
        Poll::Ready(frame)
    }

    fn is_end_stream(&self) -> bool {
        self.has_ended || self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

impl Drop for Watched {
    fn drop(&mut self) {
        self.unread.store(!self.is_end_stream(), Relaxed);
    }
}
