//! The responses that one caller has not read yet. Handlers cannot be slowed down, so an overflow fails the call.

use std::{collections::VecDeque, fmt, sync::Arc};

use parking_lot::Mutex;
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore};

/// The most bytes in one mailbox.
pub(super) const UNREAD_BYTES_MAX: usize = 64 << 20;
/// What a queued message counts beside its encoding.
pub(super) const MESSAGE_BYTES: usize = 1 << 10;

/// A queue with many writers and one reader.
pub(super) struct Mailbox<T> {
    /// `None` after an overflow.
    queue: Mutex<Option<Queue<T>>>,
    shared: Arc<Semaphore>,
    changed: Notify,
}

struct Queue<T> {
    items: VecDeque<(T, usize, Option<OwnedSemaphorePermit>)>,
    bytes: usize,
}

/// The error of a mailbox that has lost its messages.
pub(super) struct Overflow;

impl fmt::Display for Overflow {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "its caller reads too slowly: its unread responses exceed {UNREAD_BYTES_MAX} bytes (unread_bytes_max), or \
             those of all callers exceed bus_bytes_max"
        )
    }
}

impl<T> Mailbox<T> {
    pub(super) fn new(shared: Arc<Semaphore>) -> Self {
        Self { queue: Mutex::new(Some(Queue { items: VecDeque::new(), bytes: 0 })), shared, changed: Notify::new() }
    }

    /// Adds a message with an encoding of this length.
    pub(super) fn push(&self, item: T, length: usize) {
        let (mut locked, bytes) = (self.queue.lock(), length + MESSAGE_BYTES);
        let Some(queue) = &mut *locked else { return };
        let share = self.shared.clone().try_acquire_many_owned(bytes as u32).ok();
        queue.bytes += bytes;
        // A response and its end always fit, so that slow callers do not fail those that keep up.
        if queue.items.len() < 2 || (share.is_some() && queue.bytes <= UNREAD_BYTES_MAX) {
            queue.items.push_back((item, bytes, share));
        } else {
            *locked = None;
        }
        self.changed.notify_one();
    }

    pub(super) async fn next(&self) -> Result<T, Overflow> {
        self.next_if(|_| true).await
    }

    /// Waits until the first message is wanted. Cancelling this loses nothing.
    pub(super) async fn next_if(&self, is_wanted: impl Fn(&T) -> bool) -> Result<T, Overflow> {
        loop {
            {
                let mut locked = self.queue.lock();
                let queue = locked.as_mut().ok_or(Overflow)?;
                if let Some((item, bytes, _)) = queue.items.pop_front_if(|(item, ..)| is_wanted(item)) {
                    queue.bytes -= bytes;
                    return Ok(item);
                }
            }
            self.changed.notified().await;
        }
    }
}
