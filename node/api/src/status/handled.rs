//! The events that this node's handlers have finished lately. The log learns of them only when a run ends, which may
//! take as long as the handlers of other sequences do.

use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering::SeqCst};

use evener_core::{
    common::{Generation, ProcessorId, hash::xxh64},
    state::State,
};
use tokio::sync::Notify;

/// The events that are remembered at most. A later one replaces any that has its slot.
const SLOTS: usize = 16_384;
/// The waits that each handled event wakes at most. Further ones rely on the log.
const WAITS_MAX: usize = 128;

/// See the module.
#[derive(Debug)]
pub struct LatelyHandled {
    marks: Box<[AtomicU64]>,
    waits: AtomicUsize,
    added: Notify,
}

impl Default for LatelyHandled {
    fn default() -> Self {
        Self { marks: (0..SLOTS).map(|_| AtomicU64::new(0)).collect(), waits: 0.into(), added: Notify::new() }
    }
}

impl LatelyHandled {
    /// Returns the mark of position 0 for a component, which is the same on all nodes. Later events count on from it.
    /// It changes when a reset or a database's loss undoes what was handled.
    #[must_use]
    pub fn first_mark(state: &State, processor: ProcessorId, generation: Generation, component: &str) -> u64 {
        let fence = state.databases.get(&processor).map_or(0, |expected| expected.fence.0);
        let numbers = [processor.0.into(), generation.0, fence].map(u64::to_le_bytes);
        xxh64(component.as_bytes(), xxh64(numbers.as_flattened(), 0))
    }

    /// Records that an event is handled, and has emitted nothing that the log must store first.
    pub fn add(&self, mark: u64) {
        self.slot(mark).store(mark, SeqCst);
        if self.waits.load(SeqCst) > 0 {
            self.added.notify_waiters();
        }
    }

    /// Waits until all of these are handled. Returns `false` at once if too many others wait.
    pub async fn wait(&self, marks: &[u64]) -> bool {
        struct Counted<'c>(&'c AtomicUsize);
        impl Drop for Counted<'_> {
            fn drop(&mut self) {
                self.0.fetch_sub(1, SeqCst);
            }
        }
        let (others, _counted) = (self.waits.fetch_add(1, SeqCst), Counted(&self.waits));
        loop {
            let added = self.added.notified();
            let has_all = marks.iter().rev().all(|mark| self.slot(*mark).load(SeqCst) == *mark);
            if has_all || others >= WAITS_MAX {
                return has_all;
            }
            added.await;
        }
    }

    fn slot(&self, mark: u64) -> &AtomicU64 {
        &self.marks[(mark % SLOTS as u64) as usize]
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    #[test]
    fn p10_waits_beyond_the_limit_end_at_once_and_a_slot_stands_for_one_event() {
        let handled = LatelyHandled::default();
        let mut waits = Vec::from_iter((0..WAITS_MAX).map(|_| Box::pin(handled.wait(&[7]))));
        handled.add(7 + SLOTS as u64);
        assert!(waits.iter_mut().all(|wait| wait.now_or_never().is_none()));
        assert_eq!(handled.wait(&[7]).now_or_never(), Some(false));
        handled.add(7);
        assert!(waits.into_iter().all(|wait| wait.now_or_never() == Some(true)));
    }
}
