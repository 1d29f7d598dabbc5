//! The part of an outbox for events that handlers emitted.
//!
//! Each event with emitted events is a command of its own, which also moves the token past it. Its order relative to
//! the progress of the same moment is not fixed, so a segment sends either dead letters that hold its token or emitted
//! events, whichever come first in the log, and the others later.

use alloc::{boxed::Box, collections::VecDeque, vec::Vec};
use core::mem;

use super::Room;
use crate::{
    command::{DeadLetterMove, Emission, Handled},
    common::{Epoch, Position, SegmentId},
    processor::dead_letter::SequenceKey,
    segment_worker::Emitted,
};

/// Emitted events that the log has not stored yet. Most segments have none, and there may be very many segments.
#[derive(Clone, Debug, Default)]
pub(super) struct Emissions(Option<Box<Queues>>);

/// Emitted events, in the order of the events that were handled.
#[derive(Clone, Debug, Default)]
struct Queues {
    /// Those for events of the segment.
    in_order: VecDeque<Emitted>,
    /// Those for dead letters. They move no token, and depend only on the earlier dead letters of their sequence.
    for_dead_letters: VecDeque<Emitted>,
    in_flight: Vec<Emitted>,
}

impl Emissions {
    /// Takes what the segment worker reported.
    pub(super) fn receive(&mut self, emitted: Vec<Emitted>) {
        if emitted.is_empty() {
            return;
        }
        let queues = self.0.get_or_insert_default();
        emitted.into_iter().for_each(|emitted| queues.of(&emitted).push_back(emitted));
    }

    /// Returns the position that the token must not pass, except by the command that stores these events.
    pub(super) fn holds(&self) -> Option<Position> {
        self.0.as_ref()?.in_order.front().map(|emitted| emitted.position)
    }

    /// Returns the position of the first event whose emitted events the log may not have.
    pub(super) fn first(&self) -> Option<Position> {
        let queues = self.0.as_ref()?;
        let sent = queues.in_flight.iter().filter(|emitted| emitted.dead_letter.is_none());
        sent.chain(&queues.in_order).map(|emitted| emitted.position).min()
    }

    /// Returns whether none waits.
    pub(super) fn is_empty(&self) -> bool {
        self.0.as_ref().is_none_or(|queues| queues.in_order.is_empty() && queues.for_dead_letters.is_empty())
    }

    /// Returns whether none for a dead letter waits.
    pub(super) fn has_none_for_dead_letters(&self) -> bool {
        self.0.as_ref().is_none_or(|queues| queues.for_dead_letters.is_empty())
    }

    /// Sends emitted events for dead letters, as far as there is room. `dead_letters` are sent together with them or
    /// later: those with the results of earlier dead letters of the sequence are processed first.
    pub(super) fn send_for_dead_letters<'l>(
        &mut self,
        dead_letters: impl Iterator<Item = &'l DeadLetterMove> + Clone,
        room: &mut Room,
        emissions: &mut Vec<Emission>,
    ) {
        let Some(queues) = &mut self.0 else { return };
        let is_first =
            |sequence: &SequenceKey| !dead_letters.clone().any(|dead_letter| dead_letter.is_done_in(sequence));
        while let Some(Emitted { position, dead_letter: Some((lease, sequence)), output }) =
            queues.for_dead_letters.front()
            && room.is_left()
            && is_first(sequence)
        {
            let (lease, sequence, position) = (*lease, sequence.clone(), *position);
            let handled = Handled::DeadLetter { lease, sequence, position };
            let emission = Emission { handled, output: output.clone() };
            room.take(emission.bytes());
            emissions.push(emission);
            queues.in_flight.extend(queues.for_dead_letters.pop_front());
        }
    }

    /// Sends emitted events for events of the segment, as far as there is room. The token is at `token` and may move to
    /// `end`; returns where these commands move it.
    pub(super) fn send_in_order(
        &mut self,
        (segment, epoch): (SegmentId, Epoch),
        token: Position,
        end: Position,
        room: &mut Room,
        emissions: &mut Vec<Emission>,
    ) -> Position {
        let mut after = token;
        let Some(queues) = &mut self.0 else { return after };
        while let Some(emitted) = queues.in_order.pop_front_if(|emitted| emitted.position < end && room.is_left()) {
            let following = queues.in_order.front().map(|emitted| emitted.position);
            let (position, next) = (emitted.position, following.map_or(end, |following| following.min(end)));
            let handled = Handled::InOrder { segment, epoch, position, after, next };
            let emission = Emission { handled, output: emitted.output.clone() };
            room.take(emission.bytes());
            emissions.push(emission);
            queues.in_flight.push(emitted);
            after = next;
        }
        after
    }

    /// Records that the log has processed what is in flight.
    pub(super) fn acknowledge(&mut self) {
        if let Some(queues) = &mut self.0 {
            queues.in_flight.clear();
        }
        if self.is_empty() {
            self.0 = None;
        }
    }

    /// Takes back what is in flight, because it may not have been processed.
    pub(super) fn take_back(&mut self) {
        let Some(queues) = &mut self.0 else { return };
        let sent = mem::take(&mut queues.in_flight);
        sent.into_iter().rev().for_each(|emitted| queues.of(&emitted).push_front(emitted));
    }
}

impl Queues {
    /// Returns the queue for these events.
    const fn of(&mut self, emitted: &Emitted) -> &mut VecDeque<Emitted> {
        if emitted.dead_letter.is_none() { &mut self.in_order } else { &mut self.for_dead_letters }
    }
}
