//! What a coordinator sends to the log: tokens, dead letters and emitted events, as far as there is room.

use alloc::vec::Vec;

use super::{Coordinator, Effect, Room, owned_segment::Phase};
use crate::{
    command::{Emission, Progress, TokenMove},
    common::{Moment, Position},
};

/// The number of handled events from which on progress does not wait, because a crash repeats them.
const ROUTINE_EVENTS_MAX: usize = 32;

impl Coordinator {
    /// Returns whether the unsent progress may wait: it only moves tokens past a few events, and no feed, hand-over,
    /// pause or promotion depends on it.
    #[must_use]
    pub fn is_progress_routine(&self) -> bool {
        let is_steady = self.view.as_ref().is_some_and(|view| !view.paused && !view.follows && view.rate.is_none());
        let mut handled = 0;
        let are_routine = self.segments.values().all(|owned| {
            handled += owned.outbox.unacknowledged_events();
            owned.phase == Phase::Owned && owned.has_room(self.bounds) && !owned.outbox.has_dead_letters()
        });
        let has_more = self.first_unsent.is_some() || self.loans.outbox.has_dead_letters();
        is_steady && are_routine && !has_more && handled < ROUTINE_EVENTS_MAX
    }

    /// Returns after how many further events it needs a new [head](super::Input::Head), if it handles none of them:
    /// after the first, unless progress is pending anyway. It has to get one whenever it is woken or answered.
    #[must_use]
    pub fn foreign_events_wanted(&self) -> Option<u64> {
        let is_reading = self.view.as_ref().is_some_and(|view| !view.paused);
        let is_at_head = is_reading && self.segments.values().any(|owned| owned.from >= self.head);
        let is_pending = self.foreign_since.is_some() || self.is_in_flight();
        is_at_head.then_some(if is_pending { self.bounds.foreign_events_max } else { 1 })
    }

    /// Sends progress to the log, if there is any and it may be sent now.
    pub(super) fn send_progress<T>(&mut self, now: Moment, tick: bool, effects: &mut Vec<Effect<T>>) {
        let Some(view) = &self.view else { return };
        if self.is_in_flight() {
            return;
        }
        let worked = self.loans.outbox.has_dead_letters()
            || self.segments.values().any(|owned| owned.outbox.has_something_to_send(now));
        let behind = self.segments.values().map(|owned| owned.unacknowledged_positions()).max().unwrap_or_default();
        if !worked && behind == 0 {
            (self.foreign_since, self.first_unsent) = (None, None);
            return;
        }
        let since = *self.foreign_since.get_or_insert(now);
        let until = since.after(self.bounds.foreign_wait);
        let ripe = worked || self.first_unsent.is_some() || behind >= self.bounds.foreign_events_max || until <= now;
        if !ripe {
            return effects.push(Effect::WakeAt(until));
        }
        if !tick {
            return effects.push(Effect::RequestTick);
        }
        self.foreign_since = None;
        let as_of = view.as_of;
        let mut emissions = Vec::new();
        let progress = self.progress(now, &mut emissions);
        effects.push(Effect::SendProgress { as_of, progress, emissions });
    }

    /// Returns the progress, as far as one command has room for it. A remainder holds back the token of its segment,
    /// and follows once this part is processed: sending it in parts has the same result as sending it at once.
    fn progress(&mut self, now: Moment, emissions: &mut Vec<Emission>) -> Progress {
        // If all segments might have to be named, only those that moved are, and nothing is said of the others.
        let names_all = self.segments.len() <= self.bounds.progress_tokens_max;
        let scanned = self.segments.values().map(|owned| owned.token()).max().filter(|_| names_all);
        let mut progress =
            Progress { processor: self.processor, scanned, tokens: Vec::new(), dead_letters: Vec::new() };
        let mut emitted = Room::for_emissions(self.bounds);
        let ((mut own, mut lent), first) = (Room::of(self.bounds), self.first_unsent.take().unwrap_or_default());
        let (before, from): (Vec<_>, Vec<_>) = self.segments.iter_mut().partition(|(id, _)| **id < first);
        let mut left = None;
        for (id, owned) in from.into_iter().chain(before) {
            if !names_all && progress.tokens.len() >= self.bounds.progress_tokens_max {
                left.get_or_insert(*id);
                break;
            }
            let dead_letters = progress.dead_letters.len();
            let next = owned.send(now, &mut own, &mut progress.dead_letters);
            owned.emit(&mut emitted, emissions);
            if owned.outbox.has_dead_letters() {
                left.get_or_insert(*id);
            }
            let moved = next != owned.outbox.acknowledged_position() || progress.dead_letters.len() > dead_letters;
            if Some(next) != scanned && (names_all || moved) {
                progress.tokens.push(TokenMove { segment: *id, epoch: owned.epoch, next });
            }
        }
        self.first_unsent = left;
        self.loans.outbox.send(now, Position(0), &mut lent, &mut progress.dead_letters);
        self.loans.outbox.emit(None, Position(0), &mut emitted, emissions);
        debug_assert!(progress.bytes() <= self.bounds.progress_bytes_max(), "every part is bounded");
        progress
    }
}
