//! An outbox: what one segment worker has reported and the log has not acknowledged yet.
//!
//! A coordinator has one outbox for each segment of its node, and one for the dead letters lent to the node. All of
//! them take part in each progress that the coordinator sends, and follow the same protocol:
//!
//! ```text
//!  receive ---> waiting --- send ---> in flight --- acknowledge ---> acknowledged
//!                  ^                      |
//!                  +----- take_back ------+   the answer was lost: sent again, before what came since
//!                  |                      |
//!               refused <--- refuse ------+   a limit is reached: sent again after a wait
//! ```
//!
//! Everything that a failed segment worker had reported is kept; `restart` begins the reports of its successor.

#[cfg(test)]
mod tests;

use alloc::{boxed::Box, collections::VecDeque, vec::Vec};
use core::{mem, time::Duration};

use super::{Room, emissions::Emissions};
use crate::{
    backoff::doubled,
    command::{DeadLetterMove, Emission, LimitReached},
    common::{Epoch, Moment, Position, SegmentId},
    processor::dead_letter::SequenceKey,
    segment_worker::Report,
};

/// The longest wait before refused dead letters are sent again.
const REFUSED_WAIT_MAX: Duration = Duration::from_secs(60);

/// What one segment worker has reported and the log has not acknowledged yet.
#[derive(Clone, Debug, Default)]
pub(super) struct Outbox {
    /// All events before this position are acknowledged. Stays 0 if the outbox is for lent dead letters only.
    acknowledged: Position,
    /// Events reported done that wait to be sent.
    done: usize,
    /// Dead letters that wait to be sent, in order.
    dead_letters: Vec<DeadLetterMove>,
    /// Events that the handler emitted.
    emissions: Emissions,
    /// What the progress in flight holds of this outbox.
    in_flight: Option<Box<InFlight>>,
    /// Dead letters that the log has no room for.
    refused: Option<Box<Refused>>,
    /// The number of the segment worker's last report.
    reported: u64,
    /// The number of the last report of which the log has processed everything.
    settled: u64,
}

/// The part of one outbox in a progress that was sent.
#[derive(Clone, Debug, Default)]
struct InFlight {
    /// The token as sent.
    next: Position,
    /// Events done that it covers.
    done: usize,
    /// The last report of which everything is processed once this is.
    reported: u64,
    /// How often these dead letters were refused before.
    times: u32,
    /// The limit that refused them.
    limit: Option<LimitReached>,
    dead_letters: Vec<DeadLetterMove>,
}

/// Dead letters that the log has no room for, because a limit is reached. The token stays before them, and the segment
/// is not fed; dead letters are still tried, since that is what makes room.
#[derive(Clone, Debug)]
struct Refused {
    dead_letters: Vec<DeadLetterMove>,
    /// When they are sent again.
    until: Moment,
    times: u32,
    limit: Option<LimitReached>,
}

impl Outbox {
    /// Returns an empty outbox of a segment with this token.
    pub(super) fn new(acknowledged: Position) -> Self {
        Self { acknowledged, ..Self::default() }
    }

    /// Begins with the reports of a new segment worker, which count from 1. The answer to what its predecessor reported
    /// settles none of them.
    pub(super) fn restart(&mut self) {
        (self.reported, self.settled) = (0, 0);
        if let Some(sent) = &mut self.in_flight {
            sent.reported = 0;
        }
    }

    /// Forgets everything, except that a progress may be in flight: its answer is still to come.
    pub(super) fn abandon(&mut self) {
        let in_flight = self.in_flight.take().map(|_| Box::default());
        *self = Self { in_flight, ..Self::default() };
    }

    /// Takes a report of the segment worker.
    pub(super) fn receive(&mut self, report: Report) {
        self.reported = report.number;
        self.done += report.done;
        self.add_dead_letters(report.dead_letters);
        self.emissions.receive(report.emitted);
        if self.in_flight.is_none() {
            self.settle(self.settled);
        }
    }

    /// Adds dead letters behind those that wait. Of the reports about the segment's own stall only the latest counts.
    pub(super) fn add_dead_letters(&mut self, dead_letters: impl IntoIterator<Item = DeadLetterMove>) {
        for dead_letter in dead_letters {
            if is_about_stall(&dead_letter) {
                self.dead_letters.retain(|dead_letter| !is_about_stall(dead_letter));
            }
            self.dead_letters.push(dead_letter);
        }
    }

    /// Moves waiting dead letters into `dead_letters`, as far as there is room, and returns the token to send with
    /// them: `next`, or the position of the first dead letter that is left behind, or of the first event with emitted
    /// events.
    pub(super) fn send(
        &mut self,
        now: Moment,
        next: Position,
        room: &mut Room,
        dead_letters: &mut Vec<DeadLetterMove>,
    ) -> Position {
        let is_waiting = self.refused.as_ref().is_some_and(|refused| now < refused.until);
        let hold = self.emissions.holds();
        let mut sent = InFlight { next: self.acknowledged, reported: self.settled, ..InFlight::default() };
        // Results of tries go first: they make room, and do not depend on whether there is any.
        let (mut tries, mut holding, mut stalls) = sorted(mem::take(&mut self.dead_letters));
        // No failure is sent before the renewal that fences its attempt.
        let (mut renewals, mut renewed) = (VecDeque::new(), Vec::new());
        if tries.iter().any(is_renewal) {
            (renewals, tries) = tries.into_iter().partition(is_renewal);
            room.fill(&mut renewals, &mut renewed);
        }
        let mut all = room.fill(&mut tries, &mut sent.dead_letters) && renewals.is_empty();
        let mut known = all;
        let tried = sent.dead_letters.len();
        if let Some(refused) = self.refused.as_mut().filter(|_| is_waiting) {
            refused.dead_letters.extend(holding.drain(..));
        } else {
            if let Some(Refused { dead_letters, times, limit, .. }) = self.refused.take().map(|refused| *refused) {
                (sent.times, sent.limit) = (times, limit);
                dead_letters.into_iter().rev().for_each(|dead_letter| holding.push_front(dead_letter));
            }
            // Dead letters of later events follow once the emitted events are stored.
            let first_later = hold.map(|hold| holding.partition_point(|dead_letter| dead_letter.holds() < Some(hold)));
            let mut later = first_later.map_or_else(VecDeque::new, |first| holding.split_off(first));
            all = all && room.fill(&mut holding, &mut sent.dead_letters) && hold.is_none();
            holding.append(&mut later);
            // Sequences of dead letters that were refused before also count as set aside while the dead letters wait.
            known &= holding.is_empty() || sent.times > 0;
            let left = holding.front().and_then(DeadLetterMove::holds);
            sent.next = left.into_iter().chain(hold).fold(next, Position::min).max(self.acknowledged);
        }
        // A stall may pass the claim on, on which all other dead letters of the segment and the emitted events depend.
        let mut stall = Vec::new();
        let may_stall = hold.is_none() || is_waiting;
        known = known && if may_stall { room.fill(&mut stalls, &mut stall) } else { stalls.is_empty() };
        sent.dead_letters.splice(tried..tried, stall);
        // A renewal voids the emitted events that wait. Without a failure to record, they would be emitted forever.
        let is_failure = |dead_letter: &DeadLetterMove| {
            matches!(dead_letter, DeadLetterMove::SetAside { .. } | DeadLetterMove::Tried { .. })
        };
        if may_stall || sent.dead_letters.iter().any(is_failure) {
            sent.dead_letters.append(&mut renewed);
        }
        known &= renewed.is_empty();
        if known {
            sent.reported = self.reported;
        }
        if all && !is_waiting {
            sent.done = mem::take(&mut self.done);
        }
        if sent.times > 0 && !holding.is_empty() {
            let (dead_letters, times, limit) = (holding.drain(..).collect(), sent.times, sent.limit.clone());
            self.refused = Some(Box::new(Refused { dead_letters, until: now, times, limit }));
        }
        self.dead_letters.extend(renewed.into_iter().chain(renewals).chain(tries).chain(stalls).chain(holding));
        dead_letters.extend(sent.dead_letters.iter().cloned());
        self.in_flight.insert(Box::new(sent)).next
    }

    /// Adds emitted events to what [`send`](Self::send) has sent, as far as there is room. All events of the segment
    /// before `end` are done; a segment worker for lent dead letters has no claim.
    pub(super) fn emit(
        &mut self,
        claim: Option<(SegmentId, Epoch)>,
        end: Position,
        room: &mut Room,
        emissions: &mut Vec<Emission>,
    ) {
        let Some(sent) = self.in_flight.as_mut().filter(|_| !self.emissions.is_empty()) else { return };
        self.emissions.send_for_dead_letters(sent.dead_letters.iter().chain(&self.dead_letters), room, emissions);
        if !self.emissions.has_none_for_dead_letters() {
            sent.reported = self.settled;
        }
        let Some(claim) = claim.filter(|_| sent.dead_letters.iter().all(|dead_letter| dead_letter.holds().is_none()))
        else {
            return;
        };
        let refused = self.refused.iter().flat_map(|refused| &refused.dead_letters);
        let left = refused.chain(&self.dead_letters).filter_map(DeadLetterMove::holds).min();
        let end = left.map_or(end, |left| left.min(end));
        sent.next = self.emissions.send_in_order(claim, self.acknowledged, end, room, emissions).max(sent.next);
        if left.is_none() && self.emissions.holds().is_none() {
            sent.done = mem::take(&mut self.done);
        }
    }

    /// Records that the log has processed what is in flight.
    pub(super) fn acknowledge(&mut self) {
        self.emissions.acknowledge();
        if let Some(sent) = self.in_flight.take() {
            self.acknowledged = self.acknowledged.max(sent.next);
            self.settle(sent.reported);
        }
    }

    /// Records that the log had no room for the dead letters in flight from `low` on, where it left the token.
    pub(super) fn refuse(&mut self, now: Moment, delay: Duration, limit: LimitReached, low: Position) {
        let Some(sent) = self.in_flight.take() else { return };
        self.emissions.acknowledge();
        self.acknowledged = self.acknowledged.max(low);
        self.done += sent.done;
        let wait = doubled(delay, sent.times, REFUSED_WAIT_MAX);
        let dead_letters =
            sent.dead_letters.into_iter().filter(|dead_letter| dead_letter.holds().is_some_and(|place| place >= low));
        // Of those that were refused before, some may not have been sent yet.
        let dead_letters =
            dead_letters.chain(self.refused.take().into_iter().flat_map(|refused| refused.dead_letters)).collect();
        let (until, times) = (now.after(wait), sent.times + 1);
        self.refused = Some(Box::new(Refused { dead_letters, until, times, limit: Some(limit) }));
        self.settle(sent.reported);
    }

    /// Takes back what is in flight, because it may not have been processed: it is sent again. Dead letters that were
    /// refused before count as refused until then, or the segment worker would handle events of their sequences
    /// meanwhile.
    pub(super) fn take_back(&mut self, now: Moment) {
        let Some(sent) = self.in_flight.take() else { return };
        let InFlight { done, times, limit, mut dead_letters, .. } = *sent;
        self.done += done;
        self.emissions.take_back();
        if times > 0 {
            let (tries, mut refused): (_, Vec<_>) =
                dead_letters.into_iter().partition(|dead_letter| dead_letter.holds().is_none());
            dead_letters = tries;
            refused.extend(self.refused.take().into_iter().flat_map(|refused| refused.dead_letters));
            self.refused = Some(Box::new(Refused { dead_letters: refused, until: now, times, limit }));
        }
        let newer = mem::replace(&mut self.dead_letters, dead_letters);
        self.add_dead_letters(newer);
        self.settle(self.settled);
    }

    /// Records that the log has processed everything up to the report `processed`. Later reports that left nothing
    /// to send have nothing that the log could process.
    fn settle(&mut self, processed: u64) {
        let is_empty = self.done == 0 && self.dead_letters.is_empty() && self.emissions.is_empty();
        self.settled = if is_empty { self.reported } else { processed };
    }

    /// Returns the position of the first event whose handling has left a dead letter or emitted events that the log may
    /// not have.
    pub(super) fn first_held(&self) -> Option<Position> {
        let sent = self.in_flight.iter().flat_map(|sent| &sent.dead_letters);
        let refused = self.refused.iter().flat_map(|refused| &refused.dead_letters);
        let dead_letters = self.dead_letters.iter().chain(sent).chain(refused).filter_map(DeadLetterMove::holds);
        dead_letters.chain(self.emissions.first()).min()
    }

    /// Returns the position before which all events are acknowledged.
    pub(super) const fn acknowledged_position(&self) -> Position {
        self.acknowledged
    }

    /// Returns the number of the last report of which the log has processed everything.
    pub(super) const fn settled(&self) -> u64 {
        self.settled
    }

    /// Returns whether a progress that this outbox took part in awaits its answer.
    pub(super) const fn is_in_flight(&self) -> bool {
        self.in_flight.is_some()
    }

    /// Returns whether dead letters that the log has not refused or emitted events wait.
    pub(super) fn has_dead_letters(&self) -> bool {
        !self.dead_letters.is_empty() || !self.emissions.is_empty()
    }

    /// Returns whether the log may not know yet that the segment is blocked.
    pub(super) fn has_stall(&self) -> bool {
        let sent = self.in_flight.iter().flat_map(|sent| &sent.dead_letters);
        self.dead_letters.iter().chain(sent).any(|dead_letter| matches!(dead_letter, DeadLetterMove::Stall { .. }))
    }

    /// Returns whether nothing waits and nothing is in flight. Refused dead letters are not waited for: their events
    /// are handled again by the next owner of the segment.
    pub(super) fn is_acknowledged(&self) -> bool {
        let is_done = self.refused.is_some() || (self.done == 0 && self.emissions.holds().is_none());
        self.in_flight.is_none()
            && is_done
            && self.dead_letters.is_empty()
            && self.emissions.has_none_for_dead_letters()
    }

    /// Returns whether nothing at all is left in it.
    pub(super) fn is_empty(&self) -> bool {
        self.in_flight.is_none() && self.refused.is_none() && self.done == 0 && !self.has_dead_letters()
    }

    /// Returns whether there is something to send now, apart from the token.
    pub(super) fn has_something_to_send(&self, now: Moment) -> bool {
        match &self.refused {
            Some(refused) => {
                refused.until <= now
                    || self.dead_letters.iter().any(|dead_letter| dead_letter.holds().is_none())
                    || !self.emissions.has_none_for_dead_letters()
            }
            None => self.done > 0 || self.has_dead_letters(),
        }
    }

    /// Returns how many events are done and not acknowledged.
    pub(super) fn unacknowledged_events(&self) -> usize {
        self.done + self.in_flight.as_ref().map_or(0, |sent| sent.done)
    }

    /// Returns the limit that refused dead letters, and when they are sent again, if any are refused.
    pub(super) fn refusal(&self) -> Option<(Option<&LimitReached>, Moment)> {
        self.refused.as_ref().map(|refused| (refused.limit.as_ref(), refused.until))
    }

    /// Returns the sequences that count as set aside although the log has had no room for them yet, each with the
    /// position of a dead letter.
    pub(super) fn refused_sequences(&self) -> impl Iterator<Item = (SequenceKey, Position)> {
        let again = self.in_flight.iter().filter(|sent| sent.times > 0).flat_map(|sent| &sent.dead_letters);
        let dead_letters = self.refused.iter().flat_map(|refused| &refused.dead_letters).chain(again);
        dead_letters.filter_map(|dead_letter| match dead_letter {
            DeadLetterMove::SetAside { sequence, position, .. } | DeadLetterMove::Queue { sequence, position, .. } => {
                Some((sequence.clone(), *position))
            }
            _ => None,
        })
    }
}

/// Sorts moves into results of tries and resumptions, dead letters that hold the token, and stalls of the segment.
fn sorted(
    dead_letters: Vec<DeadLetterMove>,
) -> (VecDeque<DeadLetterMove>, VecDeque<DeadLetterMove>, VecDeque<DeadLetterMove>) {
    let (holding, others): (VecDeque<_>, VecDeque<_>) =
        dead_letters.into_iter().partition(|dead_letter| dead_letter.holds().is_some());
    let (stalls, tries) =
        others.into_iter().partition(|dead_letter| matches!(dead_letter, DeadLetterMove::Stall { .. }));
    (tries, holding, stalls)
}

const fn is_renewal(dead_letter: &DeadLetterMove) -> bool {
    matches!(dead_letter, DeadLetterMove::Renew { .. })
}

/// Returns whether a move reports that an event blocks the segment, or that the segment continues.
const fn is_about_stall(dead_letter: &DeadLetterMove) -> bool {
    matches!(dead_letter, DeadLetterMove::Stall { .. } | DeadLetterMove::Resume { .. })
}
