//! The slots of a process for one processor. [`SlotQueue`] decides who gets the next one.

use std::sync::Arc;

use evener_core::delivery::slots::{Rank, SlotQueue};
use parking_lot::Mutex;
use tokio::sync::oneshot;

/// See the [module](self). Clones share them.
#[derive(Clone)]
pub struct Slots(Arc<Mutex<SlotQueue<oneshot::Sender<Slot>>>>);

/// The right to one call, until it is dropped. The default one counts against no limit.
#[derive(Default)]
pub struct Slot(Option<Slots>);

impl Slots {
    /// Returns this many slots.
    #[must_use]
    pub fn new(limit: u32) -> Self {
        Self(Arc::new(Mutex::new(SlotQueue::new(limit as usize))))
    }

    /// Changes their number.
    pub fn set_limit(&self, limit: u32) {
        self.change(|queue| queue.limit = limit as usize);
    }

    /// Returns their number.
    #[must_use]
    pub fn limit(&self) -> u32 {
        u32::try_from(self.0.lock().limit).unwrap_or(u32::MAX)
    }

    /// Returns the calls that have a slot, and those that wait.
    #[must_use]
    pub fn calls(&self) -> (u32, u32) {
        self.0.lock().calls()
    }

    /// Waits for a free slot.
    pub async fn acquire(&self, rank: Rank) -> Slot {
        if self.0.lock().try_take() {
            return Slot(Some(self.clone()));
        }
        let (waiter, granted) = oneshot::channel();
        self.change(|queue| queue.wait(rank, waiter));
        granted.await.expect("the queue keeps a waiter until it gets a slot")
    }

    /// Returns whether anything else has these slots, or one of them.
    pub(super) fn is_shared(&self) -> bool {
        Arc::strong_count(&self.0) > 1
    }

    /// Changes the queue, and hands out the free slots.
    fn change(&self, change: impl FnOnce(&mut SlotQueue<oneshot::Sender<Slot>>)) {
        let mut queue = self.0.lock();
        change(&mut queue);
        while let Some(waiter) = queue.grant() {
            // A slot that is sent is dropped by its receiver, so never under this lock.
            if let Err(mut unwanted) = waiter.send(Slot(Some(self.clone()))) {
                unwanted.0 = None;
                queue.release();
            }
        }
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        if let Some(slots) = self.0.take() {
            slots.change(SlotQueue::release);
        }
    }
}

#[cfg(test)]
mod tests {
    use futures::{FutureExt, poll};

    use super::*;

    #[tokio::test]
    async fn a_call_that_stops_waiting_keeps_no_slot_and_a_limit_can_change() {
        let slots = Slots::new(1);
        let first = slots.acquire(Rank::default()).await;
        assert!(slots.acquire(Rank::default()).now_or_never().is_none());
        let mut third = Box::pin(slots.acquire(Rank::default()));
        assert!(poll!(&mut third).is_pending());
        slots.set_limit(2);
        let _third = third.await;
        slots.set_limit(1);
        drop(first);
        assert!(slots.acquire(Rank::default()).now_or_never().is_none(), "one call runs already");
    }
}
