//! Work that a node does on its data directory beside the log, on threads for blocking work: sealing full chunks, which
//! may read them, and writing index files, which may take minutes if large ones are merged. A node that stops waits for
//! it, so that the directory is free afterwards.

use std::{io, mem};

use futures::future::join_all;
use parking_lot::Mutex;
use tokio::{sync::oneshot, task::JoinHandle};

use crate::blocking;

/// The running work.
#[derive(Debug, Default)]
pub(crate) struct Background(Mutex<Vec<JoinHandle<()>>>);

impl Background {
    /// Starts work on a thread of its own.
    pub(crate) fn start(&self, work: impl FnOnce() + Send + 'static) {
        let started = blocking::start(work);
        let mut running = self.0.lock();
        running.retain(|work| !work.is_finished());
        running.push(started);
    }

    /// Does work on a thread of its own, and returns its result.
    pub(crate) async fn run<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> io::Result<T> + Send + 'static,
    ) -> io::Result<T> {
        let (done, result) = oneshot::channel();
        self.start(move || drop(done.send(work())));
        result.await.map_err(io::Error::other)?
    }

    /// Waits until all work has ended.
    pub(crate) async fn finished(&self) {
        let running = mem::take(&mut *self.0.lock());
        join_all(running).await;
    }
}
