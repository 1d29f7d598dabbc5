//! The limit on the entries that a follower has received and not synced. openraft takes 64 requests ahead, whatever
//! their size, and their entries stay in memory until the disk has them.

use std::collections::VecDeque;

use parking_lot::Mutex;
use tokio::sync::Semaphore;

use crate::net::message::PAYLOAD_BYTES_MAX;

/// The maximum bytes of a leader's requests that are not answered: enough to keep the disk busy.
pub(super) const RECEIVED_BYTES_MAX: usize = 16 << 20;
const _: () = assert!(PAYLOAD_BYTES_MAX <= RECEIVED_BYTES_MAX);

/// The unanswered requests of one stream.
pub(super) struct ReceiveWindow {
    free: Semaphore,
    /// The bytes of each, oldest first.
    unanswered: Mutex<VecDeque<usize>>,
}

impl ReceiveWindow {
    pub(super) fn new() -> Self {
        Self { free: Semaphore::new(RECEIVED_BYTES_MAX), unanswered: Mutex::default() }
    }

    /// Waits until a request of this size fits.
    pub(super) async fn admit(&self, bytes: usize) {
        let permits = u32::try_from(bytes).expect("a message has a limit");
        self.free.acquire_many(permits).await.expect("the semaphore is never closed").forget();
        self.unanswered.lock().push_back(bytes);
    }

    /// Records that the oldest request is answered.
    pub(super) fn on_answer(&self) {
        self.free.add_permits(self.unanswered.lock().pop_front().unwrap_or(0));
    }
}
