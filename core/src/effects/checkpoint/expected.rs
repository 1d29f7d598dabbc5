//! What the log expects of a processor's database.
//!
//! A token also passes events that the processor does not select, so a row that is behind its token proves nothing.
//! Nodes therefore report what the database has committed, as [`Receipts`], in the entry that moves the token. A
//! database that lacks any of it has lost transactions, as after a failover or a restore.

use alloc::{
    collections::{BTreeSet, VecDeque},
    vec::Vec,
};

use serde::{Deserialize, Serialize};

use super::{Receipts, Row, SourceLog, valid_next};
use crate::{
    common::{Epoch, Position},
    processor::{
        Processor,
        replay::{Committed, ResetTo, Span},
    },
    segment::{Positions, Segment},
};

/// The most retried events that the log remembers for a processor.
pub const RETRIED_MAX: usize = 4_096;
/// The most spans of skipped events that the log remembers for a processor.
pub const SKIPPED_MAX: usize = 4_096;
/// The most resets that the log remembers for a processor.
const RESETS_MAX: usize = 16;

/// What the log expects of a processor's database.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Expected {
    /// The last epoch before the latest reset or repair. Receipts up to it are outdated.
    pub fence: Epoch,
    /// The least `next` of the rows.
    pub rows: Positions,
    /// The latest events that were handled after they had been passed over, oldest first.
    pub retried: VecDeque<Retried>,
    /// Whether earlier ones were forgotten.
    pub has_forgotten: bool,
    /// The events that an operator has skipped, or that precede the use of the database, oldest first.
    pub skipped: VecDeque<Span>,
    /// The positions from which on `skipped` is complete.
    pub known_from: Positions,
    /// The positions before which events were delivered as replays.
    pub replays: Positions,
    /// The replays that were prepared: rows up to each epoch were moved back to its position. Both ascend.
    pub resets: Vec<(Epoch, Position)>,
    /// Whether an operator has accepted the database, so that the next repair disregards all doubts.
    pub is_accepted: bool,
}

/// An event whose record says that it is handled.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Retried {
    /// Its position.
    pub position: Position,
    /// The lower half of its sequence's hash.
    pub hash: u32,
    /// The epoch of the claim. Only a later one deletes the record.
    pub epoch: Epoch,
    /// Its row had reached this position before it was handled, ...
    pub after: Position,
    /// ... and this one when the log learned of that.
    pub next: Position,
}

impl Receipts {
    /// Returns the receipts for the rows of which the log expects nothing yet, as after an upgrade.
    #[must_use]
    pub fn of_unknown(processor: &Processor, log: SourceLog<'_>, rows: &[Row]) -> Self {
        let (mut receipts, fence) = (Self::default(), log.expected.map(|it| it.fence).unwrap_or_default());
        for row in rows.iter().filter(|row| log.expected.is_none_or(|it| it.rows.covering(row.part).is_none())) {
            receipts.add_row(fence.next(), row.part, valid_next(row, processor, log).unwrap_or_default());
        }
        receipts
    }

    /// Returns whether there are none.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.rows.is_empty() && self.records.is_empty()
    }

    /// Returns the receipts that the log must have before a transaction with these events begins: those for the retried
    /// events of their sequences, and for the rows. `None` if there are no such events.
    #[must_use]
    pub fn of_retries(&self, events: &[(u64, Position)]) -> Option<Self> {
        let precedes = |(_, _, of, _): &&(_, _, u32, _)| events.iter().any(|(hash, _)| *hash as u32 == *of);
        let records: BTreeSet<_> = self.records.iter().filter(precedes).copied().collect();
        (!records.is_empty()).then(|| Self { rows: self.rows.clone(), records })
    }

    /// Adds the `next` that a row has.
    pub(super) fn add_row(&mut self, epoch: Epoch, part: Segment, next: Position) {
        let (_, latest) = self.rows.entry((epoch, part)).or_insert((next, next));
        *latest = next.max(*latest);
    }

    pub(super) fn add_record(&mut self, epoch: Epoch, position: Position, hash: u32, next: Position) {
        self.records.insert((epoch, position, hash, next.min(position)));
        // With one more than it keeps, the log learns that some are forgotten.
        if self.records.len() > RETRIED_MAX + 1 {
            self.records.pop_first();
        }
    }

    /// Removes those that the log has.
    pub fn remove(&mut self, stored: &Self) {
        self.rows.retain(|key, row| stored.rows.get(key) != Some(row));
        self.records.retain(|record| !stored.records.contains(record));
    }
}

impl Expected {
    /// Returns whether the database has the effects of any event.
    #[must_use]
    pub fn has_progress(&self) -> bool {
        !self.retried.is_empty() || self.rows.0.values().any(|next| next.0 > 0)
    }

    /// Adds receipts. The tokens must not have passed their events yet.
    pub fn add(&mut self, processor: &Processor, receipts: &Receipts) {
        let fence = self.fence;
        for (&(_, part), &(first, latest)) in receipts.rows.iter().filter(|((epoch, _), _)| *epoch > fence) {
            if self.rows.covering(part).is_none() {
                self.begin(processor, part, first);
            }
            self.rows.raise(part, latest);
        }
        for &(epoch, position, hash, after) in receipts.records.iter().filter(|(epoch, ..)| *epoch > fence) {
            self.retried.push_back(Retried { position, hash, epoch, after, next: self.rows.of(hash.into()) });
            if self.retried.len() > RETRIED_MAX {
                self.retried.pop_front();
                self.has_forgotten = true;
            }
        }
    }

    /// Takes the first row of a part as it is: what the tokens have passed beyond it was not meant for the database.
    fn begin(&mut self, processor: &Processor, row: Segment, next: Position) {
        for item in processor.token_items().filter(|item| item.part.overlaps(row)) {
            let part = item.part.within(row);
            if self.rows.overlapping(part).is_none() {
                self.known_from.raise(part, next);
                self.replays.raise(part, item.replay_until);
                let until = first_dead_letter(processor, part, next)
                    .map_or(item.next, |dead_letter| dead_letter.min(item.next));
                self.skip(Span { from: next, until, part });
            }
        }
    }

    /// Records that events are skipped. None of them may be a dead letter any more.
    pub fn skip(&mut self, span: Span) {
        self.skipped.extend((span.from < span.until).then_some(span));
        if self.skipped.len() > SKIPPED_MAX
            && let Some(Span { until, part, .. }) = self.skipped.pop_front()
        {
            // The parts of single sequences would add up without a limit.
            self.known_from.raise(if part.mask == u32::MAX { Segment::ROOT } else { part }, until);
        }
    }

    /// Returns whether an event was skipped.
    #[must_use]
    pub fn has_skipped(&self, hash: u64, position: Position) -> bool {
        self.skipped.iter().any(|span| span.part.holds(hash) && (span.from..span.until).contains(&position))
    }

    /// Returns the skipped events of a segment that may be delivered again.
    pub(super) fn skipped_ahead(&self, processor: &Processor, segment: Segment) -> Committed {
        let low = processor.low().into_iter().chain(first_dead_letter(processor, segment, Position(0))).min();
        let ahead = self.skipped.iter().filter(|span| span.part.overlaps(segment) && Some(span.until) > low);
        Committed(ahead.copied().collect())
    }

    /// Returns the first position from this one on that was not skipped in all of a part.
    pub(super) fn first_wanted(&self, part: Segment, from: Position) -> Position {
        let spans: BTreeSet<_> = self.skipped.iter().filter(|span| span.part.covers(part)).collect();
        spans.into_iter().fold(from, |from, span| if span.from <= from { span.until.max(from) } else { from })
    }

    /// Expects nothing of the events from this position on, because a reset delivers them again.
    fn truncate(&mut self, from: Position) {
        for positions in [&mut self.rows, &mut self.known_from, &mut self.replays] {
            positions.lower(Segment::ROOT, from);
        }
        self.retried.retain(|retried| retried.position < from);
        self.has_forgotten &= from.0 > 0;
        self.skipped.retain(|span| span.from < from);
        self.skipped.iter_mut().for_each(|span| span.until = span.until.min(from));
    }

    /// Gives up what an operator's reset supersedes. That cannot wait for its survey, which claims the database.
    pub fn request_reset(&mut self, to: ResetTo) {
        match to {
            ResetTo::Beginning => self.resets.clear(),
            ResetTo::At(position) => self.resets.retain(|(_, from)| *from < position),
            ResetTo::TokensBeyondHead => (self.is_accepted, self.resets) = (true, Vec::new()),
            ResetTo::Head | ResetTo::ReplayEnd => {}
        }
    }

    /// Records a reset, given the processor before and after it.
    pub fn reset(&mut self, before: &Processor, after: &Processor) {
        if let Some(replay) = after.replay.as_ref().filter(|_| after.is_preparing()) {
            self.truncate(replay.from);
            let replayed = after.token_items().filter(|_| !replay.as_new);
            replayed.for_each(|item| self.replays.raise(item.part, item.replay_until));
        } else if before.is_preparing() {
            // The log does not know whether the hook has moved the rows, so the next check takes them as they are.
            return self.rows = Positions::default();
        }
        let tokens = after.positions();
        for item in before.token_items() {
            let (part, from, until) = (item.part, item.next, tokens.of(item.part.id.into()));
            // A replay that is cancelled skips only some of its events, and sets the others aside again.
            if from < until && first_dead_letter(after, part, from).is_some() {
                self.known_from.raise(part, until);
            } else {
                self.skip(Span { from, until, part });
            }
        }
    }

    /// Records that the database is prepared for a replay, and that this was the last epoch by then.
    pub fn prepared(&mut self, epoch: Epoch, from: Position) {
        self.fence = epoch;
        self.resets.retain(|(_, earlier)| *earlier < from);
        self.resets.truncate(RESETS_MAX - 1);
        self.resets.push((epoch, from));
    }
}

/// Returns the first position from this one on at which a part may have a dead letter.
fn first_dead_letter(processor: &Processor, part: Segment, from: Position) -> Option<Position> {
    let later = processor.set_aside_in(part).filter(|(_, set_aside)| set_aside.dead_letters.last() >= Some(from));
    later.map(|(_, set_aside)| set_aside.first().position.max(from)).min()
}
