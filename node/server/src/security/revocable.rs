//! A connection that ends when its peer is no longer admitted. A link always reads, so failing reads is enough.

use std::{
    io,
    pin::Pin,
    task::{Context, Poll},
};

use evener_cluster::transport::{BoxFuture, BoxedStream};
use futures::future::{MaybeDone, maybe_done};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

struct Revocable {
    stream: BoxedStream,
    revoked: MaybeDone<BoxFuture<'static, ()>>,
}

/// Returns a stream whose reads fail once `revoked` has completed.
pub(super) fn until(stream: BoxedStream, revoked: BoxFuture<'static, ()>) -> BoxedStream {
    Box::new(Revocable { stream, revoked: maybe_done(revoked) })
}

impl AsyncRead for Revocable {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        if Pin::new(&mut self.revoked).poll(cx).is_ready() {
            return Poll::Ready(Err(io::Error::new(io::ErrorKind::PermissionDenied, "the peer is no longer admitted")));
        }
        Pin::new(&mut self.stream).poll_read(cx, buffer)
    }
}

impl AsyncWrite for Revocable {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(cx, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}
