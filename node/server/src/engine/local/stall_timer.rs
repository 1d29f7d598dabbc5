//! How long processors have been stalled, by this node's monotonic clock. The log's times cannot tell: a sequence keeps
//! only its latest attempts, replayed events are old, and the log's time stands while it is ahead of the clocks.

use std::{collections::BTreeMap, time::Duration};

use evener_core::{
    common::{Generation, Position, ProcessorId},
    processor::Processor,
    state::State,
};
use parking_lot::Mutex;
use tokio::time::Instant;

/// What may stall.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::engine) enum Front {
    /// The lowest token, or the oldest parked event.
    Token,
    /// The oldest dead letter that will be tried again, and the oldest parked event, which keeps its time if it fails.
    DeadLetter,
}

/// See the [module](self).
#[derive(Default)]
pub(in crate::engine) struct StallTimer(Mutex<BTreeMap<FrontPosition, Instant>>);

type FrontPosition = (ProcessorId, Generation, Front, Position);

impl StallTimer {
    pub(in crate::engine) fn measure(&self, now: Instant, state: &State) {
        let positions = state.processors.iter().flat_map(|(id, processor)| {
            let unread = |it: &Processor| it.pending_from().filter(|low| *low < state.readable_until(processor));
            // While a reset is pending, events wait at the present token and at the one that it will set.
            let (token, reset) = (unread(processor), state.after_resets(*id).and_then(|it| unread(&it)));
            let retried = processor.failed().filter(|(_, aside)| aside.due().is_some());
            let dead_letter = retried.map(|(_, aside)| aside.first().position).min();
            let parked = processor.parked().map(|(_, aside)| aside.first().position).min();
            let fronts = [token, reset].map(|at| (Front::Token, at)).into_iter();
            let fronts = fronts.chain([dead_letter, parked].map(|at| (Front::DeadLetter, at)));
            fronts.filter_map(|(front, at)| Some((*id, processor.generation, front, at?)))
        });
        let mut all = self.0.lock();
        *all = positions.map(|position| (position, all.get(&position).copied().unwrap_or(now))).collect();
    }

    /// Returns how long a front has been at this position.
    pub(in crate::engine) fn time_at(&self, position: FrontPosition) -> Duration {
        self.0.lock().get(&position).map(Instant::elapsed).unwrap_or_default()
    }
}
