//! Locks by sequence: a node handles one event of a sequence at a time, even if an earlier handler was cancelled and
//! cannot be stopped (a blocking function, or an `async fn` that computes). The next attempt waits for it to end.
//!
//! Every event takes such a lock, and almost none has to wait for it, so a lock is an entry in a table while it is
//! held, and nothing else. Its key is a hash: two sequences with the same hash are handled one after the other.

use std::{
    collections::{BTreeMap, btree_map::Entry},
    fmt,
    sync::Arc,
    time::Duration,
};

use evener_core::{common::hash, processor::blame::HUNG_AFTER};
use parking_lot::Mutex;
use tokio::{
    sync::{Notify, futures::OwnedNotified},
    time::timeout,
};

use super::Verdict;

/// A longer wait is logged; most cancelled handlers end immediately.
const LOG_AFTER: Duration = Duration::from_secs(1);
/// The number of tables. The low bits of a hash choose both its table and its segment, so segments seldom share one.
const TABLES: usize = 64;

/// The sequences that are being handled on one node. Clones share them.
#[derive(Clone)]
pub struct SequenceLocks(Arc<[Arc<Table>; TABLES]>);

/// Held locks, each with a notification for those that wait for it. It has a cache line of its own.
#[derive(Default)]
#[repr(align(64))]
struct Table(Mutex<BTreeMap<u64, Option<Arc<Notify>>>>);

/// The right to handle an event of a sequence on this node. It is released with the last clone, so that a handler that
/// cannot be stopped keeps one.
#[derive(Clone, Default)]
pub struct SequenceGuard {
    held: Option<Arc<HeldLock>>,
}

struct HeldLock {
    table: Arc<Table>,
    key: u64,
    sequence: u64,
}

impl SequenceGuard {
    /// Returns the hash of the sequence.
    pub fn sequence(&self) -> u64 {
        self.held.as_ref().map_or(0, |held| held.sequence)
    }
}

impl SequenceLocks {
    /// Returns the part of a lock's key that all sequences of a processor share.
    pub fn of_processor(processor: &str) -> u64 {
        hash::sequence(processor.as_bytes())
    }

    /// Waits until nothing handles an event of the sequence with this hash.
    pub async fn lock(&self, processor: u64, sequence: u64) -> SequenceGuard {
        let (table, key) = self.place(processor, sequence);
        if let Err(released) = table.try_lock(key) {
            Box::pin(table.wait(key, released)).await;
        }
        SequenceGuard { held: Some(Arc::new(HeldLock { table: table.clone(), key, sequence })) }
    }

    /// Does the same, but gives up on a cancelled handler that hangs, so that the event can go to another node. That
    /// uses an attempt if the processor has a deadline.
    pub(crate) async fn lock_in_time(
        &self,
        processor: u64,
        sequence: u64,
        has_deadline: impl FnOnce() -> bool,
    ) -> Result<SequenceGuard, Verdict> {
        if let Some(guard) = self.lock_if_free(processor, sequence) {
            return Ok(guard);
        }
        Box::pin(timeout(HUNG_AFTER, self.lock(processor, sequence))).await.map_err(|_| {
            let cause =
                "a cancelled call for its sequence still blocks a thread on this node; restart the node to end it";
            if has_deadline() { Verdict::retry(cause) } else { Verdict::unable(cause) }
        })
    }

    /// Takes the lock, unless that needs a wait.
    pub(crate) fn lock_if_free(&self, processor: u64, sequence: u64) -> Option<SequenceGuard> {
        let (table, key) = self.place(processor, sequence);
        table.try_lock(key).ok()?;
        Some(SequenceGuard { held: Some(Arc::new(HeldLock { table: table.clone(), key, sequence })) })
    }

    /// Returns the table of a lock, and its key there.
    fn place(&self, processor: u64, sequence: u64) -> (&Arc<Table>, u64) {
        // Rotated, so that a processor named like a sequence is not a special case.
        let key = processor.rotate_left(32) ^ sequence;
        (&self.0[key as usize % TABLES], key)
    }
}

impl Default for SequenceLocks {
    fn default() -> Self {
        Self(Arc::new(std::array::from_fn(|_| Arc::default())))
    }
}

impl Table {
    /// Takes the lock, or returns the future that ends with its release.
    fn try_lock(&self, key: u64) -> Result<(), OwnedNotified> {
        match self.0.lock().entry(key) {
            Entry::Vacant(place) => {
                place.insert(None);
                Ok(())
            }
            // Created while the table is locked, so that it is notified of every later release.
            Entry::Occupied(waiting) => Err(waiting.into_mut().get_or_insert_default().clone().notified_owned()),
        }
    }

    /// Waits for the lock and takes it.
    async fn wait(&self, key: u64, mut released: OwnedNotified) {
        let mut taken = std::pin::pin!(async {
            loop {
                released.await;
                match self.try_lock(key) {
                    Ok(()) => return,
                    Err(next) => released = next,
                }
            }
        });
        if timeout(LOG_AFTER, &mut taken).await.is_err() {
            tracing::warn!("an earlier handler of a sequence was cancelled and still runs; waiting for it");
            taken.await;
        }
    }
}

impl Drop for HeldLock {
    fn drop(&mut self) {
        let waiting = self.table.0.lock().remove(&self.key).flatten();
        if let Some(waiting) = waiting {
            waiting.notify_waiters();
        }
    }
}

impl fmt::Debug for SequenceGuard {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SequenceGuard").finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use futures::{FutureExt, poll};

    use super::*;

    #[tokio::test]
    async fn one_sequence_of_one_processor_is_locked_once_at_a_time() {
        let locks = SequenceLocks::default();
        let [mail, bill] = ["mail", "bill"].map(SequenceLocks::of_processor);
        let [a, b] = ["a", "b"].map(|name| hash::sequence(name.as_bytes()));
        let first = locks.lock(mail, a).await;
        let kept = first.clone();
        assert!(locks.lock(mail, b).now_or_never().is_some());
        assert!(locks.lock(bill, a).now_or_never().is_some());
        let lock = || {
            let locks = locks.clone();
            Box::pin(async move { locks.lock(mail, a).await })
        };
        // The third one has not been polled when the lock is released.
        let (mut second, third) = (lock(), lock());
        assert!(poll!(&mut second).is_pending());
        drop(first);
        assert!(poll!(&mut second).is_pending(), "a clone is kept");
        drop(kept);
        drop(second.await);
        drop(third.await);
        assert!(locks.0.iter().all(|table| table.0.lock().is_empty()), "nothing is remembered");
    }

    #[tokio::test]
    async fn all_that_wait_for_a_lock_get_it_in_turn() {
        let locks = SequenceLocks::default();
        let first = locks.lock(1, 2).await;
        let mut waiting: Vec<_> = (0..10).map(|_| Box::pin(locks.lock(1, 2))).collect();
        for lock in &mut waiting {
            assert!(poll!(lock).is_pending());
        }
        drop(first);
        futures::future::join_all(waiting.into_iter().map(|lock| lock.map(drop))).await;
    }
}
