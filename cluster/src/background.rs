//! Work that a node does on its data directory beside the log, on threads for blocking work: sealing full chunks, which
//! may read them, and writing index files, which may take minutes if large ones are merged.

use std::mem;

use futures::future::join_all;
use parking_lot::Mutex;
use tokio::task::JoinHandle;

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

    /// Waits until all work has ended.
    pub(crate) async fn finished(&self) {
        let running = mem::take(&mut *self.0.lock());
        join_all(running).await;
    }
}
