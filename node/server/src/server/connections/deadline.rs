//! A deadline for writes: a peer that reads nothing makes its answer hold memory, so its connection is closed.

use std::{
    future::Future,
    io,
    pin::Pin,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    task::{Context, Poll, ready},
    time::Duration,
};

use tokio::{
    io::{AsyncRead, AsyncWrite, ReadBuf},
    time::{Sleep, sleep},
};

/// A connection that fails if its peer reads nothing for `wait` while a write is pending. A peer may read slowly: each
/// byte restarts the wait.
#[derive(Debug)]
pub(super) struct WriteDeadline<S> {
    stream: S,
    wait: Duration,
    /// All bytes that were written.
    written: Arc<AtomicU64>,
    /// Deadline of a write that is blocked.
    stalled: Option<Pin<Box<Sleep>>>,
}

impl<S> WriteDeadline<S> {
    /// Adds a deadline to the writes to `stream`, and counts their bytes.
    pub(super) const fn new(stream: S, wait: Duration, written: Arc<AtomicU64>) -> Self {
        Self { stream, wait, written, stalled: None }
    }

    /// Returns the result of a write, or an error if it is blocked for too long.
    fn check(&mut self, cx: &mut Context<'_>, written: Poll<io::Result<usize>>) -> Poll<io::Result<usize>> {
        if let Poll::Ready(result) = &written {
            self.written.fetch_add(*result.as_ref().unwrap_or(&0) as u64, Relaxed);
            self.stalled = None;
            return written;
        }
        let wait = self.wait;
        ready!(self.stalled.get_or_insert_with(|| Box::pin(sleep(wait))).as_mut().poll(cx));
        Poll::Ready(Err(io::Error::new(io::ErrorKind::TimedOut, format!("the peer read nothing for {wait:?}"))))
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for WriteDeadline<S> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let written = Pin::new(&mut self.stream).poll_write(cx, bytes);
        self.check(cx, written)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        parts: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let written = Pin::new(&mut self.stream).poll_write_vectored(cx, parts);
        self.check(cx, written)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        // A socket has nothing to flush: being ready does not mean that the peer has read anything.
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for WriteDeadline<S> {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, into: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_read(cx, into)
    }
}

#[cfg(test)]
mod tests {
    use tokio::{
        io::{AsyncReadExt, AsyncWriteExt, duplex},
        time::Instant,
    };

    use super::*;

    const WAIT: Duration = Duration::from_secs(30);

    #[tokio::test(start_paused = true)]
    async fn p10_a_write_fails_if_the_peer_reads_nothing() {
        let (ours, _theirs) = duplex(16);
        let mut ours = WriteDeadline::new(ours, WAIT, Arc::default());
        let begun = Instant::now();
        let error = ours.write_all(&[0; 100]).await.unwrap_err();
        assert_eq!((error.kind(), begun.elapsed()), (io::ErrorKind::TimedOut, WAIT));
    }

    #[tokio::test(start_paused = true)]
    async fn a_peer_that_reads_slowly_gets_everything() {
        let (ours, mut theirs) = duplex(16);
        let mut ours = WriteDeadline::new(ours, WAIT, Arc::default());
        let writing = tokio::spawn(async move { ours.write_all(&[7; 100]).await });
        let begun = Instant::now();
        let mut taken = [0; 10];
        for _ in 0..10 {
            tokio::time::sleep(WAIT - Duration::from_secs(1)).await;
            theirs.read_exact(&mut taken).await.unwrap();
        }
        writing.await.unwrap().unwrap();
        assert!(begun.elapsed() > WAIT * 9);
    }
}
