//! How long processors have stood still, by this node's monotonic clock. The log's times cannot tell: a sequence keeps
//! only its latest attempts, replayed events are old, and the log's time stands while it is ahead of the clocks.

use std::{collections::BTreeMap, time::Duration};

use evener_core::{
    id::{Generation, Position, ProcessorId},
    processor::Processor,
    state::State,
};
use parking_lot::Mutex;
use tokio::time::Instant;

/// What may stand still.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Front {
    /// The lowest token.
    Token,
    /// The oldest letter that will be tried again.
    Letter,
}

/// See the [module](self).
#[derive(Default)]
pub(super) struct Standstills(Mutex<BTreeMap<Place, Instant>>);

type Place = (ProcessorId, Generation, Front, Position);

impl Standstills {
    pub(super) fn measure(&self, now: Instant, state: &State) {
        let places = state.processors.iter().flat_map(|(id, processor)| {
            let unread = |it: &Processor| it.low().filter(|low| *low < state.readable_until(processor));
            // While a reset is pending, events wait at the present token and at the one that it will set.
            let (token, reset) = (unread(processor), state.after_resets(*id).and_then(|it| unread(&it)));
            let retried = processor.set_aside.values().filter(|aside| aside.due().is_some());
            let letter = retried.map(|aside| aside.first().position).min();
            let fronts = [(Front::Token, token), (Front::Token, reset), (Front::Letter, letter)].into_iter();
            fronts.filter_map(|(front, at)| Some((*id, processor.generation, front, at?)))
        });
        let mut all = self.0.lock();
        *all = places.map(|place| (place, all.get(&place).copied().unwrap_or(now))).collect();
    }

    /// Returns how long a front has been at this place.
    pub(super) fn time_at(&self, place: Place) -> Duration {
        self.0.lock().get(&place).map(Instant::elapsed).unwrap_or_default()
    }
}
