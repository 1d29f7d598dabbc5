//! Queues for decisions that had a conflict, so that they are retried one at a time. Without them, all concurrent
//! decisions on an aggregate would be retried each time one of them succeeds, and some might never succeed.

use std::hash::{BuildHasher, RandomState};

use tokio::sync::{Mutex, MutexGuard};

/// Queues for decisions. Two aggregates may share one, which only delays repeated decisions.
const QUEUES: usize = 64;

/// The queues of one process.
pub(in super::super) struct Turns {
    queues: [Mutex<()>; QUEUES],
    hasher: RandomState,
}

impl Default for Turns {
    fn default() -> Self {
        Self { queues: [const { Mutex::const_new(()) }; QUEUES], hasher: RandomState::new() }
    }
}

impl Turns {
    /// Waits for the turn of a decision that has conflicted about `text`. It ends when the returned guard is dropped.
    pub(super) async fn wait(&self, text: &str) -> MutexGuard<'_, ()> {
        let queue = self.hasher.hash_one(text) as usize % QUEUES;
        self.queues[queue].lock().await
    }
}
