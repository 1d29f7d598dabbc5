//! A processor: a named consumer with its own progress, cut into segments.

pub mod blame;
pub mod capacity;
pub mod dead_letter;
pub mod declaration;
mod definition;
pub mod incident;
mod kept;
pub mod past;
pub mod replay;
pub mod scale;
mod sequence;
pub mod skips;
pub mod version;
pub mod webhook;

use alloc::{boxed::Box, collections::BTreeMap};

use serde::{Deserialize, Serialize};

use self::{
    dead_letter::{Failure, Loan, SequenceKey, SetAside},
    replay::Replay,
    scale::Scale,
    version::Role,
};
use crate::{
    claim::Claim,
    common::{Epoch, Generation, Limits, LogIndex, Position, ProcessorId, SegmentId, Timestamp, shared_map::SharedMap},
    segment::{
        Positions, Segment,
        token::{Item, Token},
    },
};

pub use definition::{
    CONCURRENCY_MAX, Definition, DefinitionEdit, Handler, InvalidDefinition, OnError, Start, WEBHOOK_BATCH_MAX,
};
pub use kept::{CannotKeep, Kept};
pub use sequence::{Component, PAYLOAD_NAME_BYTES_MAX, SequencedBy, Sequencing, component};

/// A processor as the log knows it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Processor {
    /// Its number.
    pub id: ProcessorId,
    /// The definition that it was created with.
    pub definition: Definition,
    /// The fingerprint of the sequencing policy and the hash: a silent change is refused.
    pub fingerprint: u64,
    /// The number that nodes announce for its handlers; always 1, as each version is a processor of its own.
    pub version: u32,
    /// Its role among the versions of its name.
    pub role: Role,
    /// Raised by a reset: rows in users' databases under an older one are void.
    pub generation: Generation,
    /// Whether an operator paused it.
    pub paused: bool,
    /// The most events that it may handle per second, on all nodes together, if an operator has limited this.
    pub rate: Option<u32>,
    /// The numbers of segments between which an operator lets it be split and merged, or [`Scale::AUTOMATIC`].
    pub scale: Option<Scale>,
    /// Its latest replay, if it was ever reset to a position that it had passed.
    pub replay: Option<Replay>,
    /// When it was created.
    pub created: Timestamp,
    /// The last epoch that was issued before: rows with it or an earlier one are of a deleted processor of this name.
    pub created_epoch: Epoch,
    /// Whether rows in users' databases about events that the log does not have are replaced: an operator has reset it
    /// since the cluster was created or restored.
    pub replaces_rows: bool,
    /// The last entry that changed anything of it except tokens: its coordinators watch this.
    pub changed: LogIndex,
    /// Its segments.
    pub segments: BTreeMap<SegmentId, SegmentRecord>,
    /// Its sequences set aside.
    pub set_aside: SharedMap<SequenceKey, SetAside>,
    /// Loans of sequences whose dead letters an operator has removed. Later events wait until the borrower returns the
    /// loan.
    pub recalled: BTreeMap<SequenceKey, Loan>,
    /// Dead letters in all sequences together.
    pub dead_letters: u64,
    /// Those of them that are not listed.
    pub unlisted: u64,
    /// Events that a handler, `on_error: skip` or an operator skipped, in total.
    pub skipped: u64,
}

/// What the replicated state records for one segment of a processor.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SegmentRecord {
    /// The hashes that it covers.
    pub segment: Segment,
    /// Its progress.
    pub token: Token,
    /// The right to move the token.
    pub claim: Claim,
    /// The event that blocks it, if any. Boxed, since few segments have one, and there may be very many segments.
    pub stalled: Option<Box<Stall>>,
    /// The change to make once its owner has handed it over. Until then the balancer leaves it alone.
    pub reshape: Option<Reshape>,
}

impl SegmentRecord {
    /// Returns its stall, unless that is only a brief wait for an overloaded service.
    #[must_use]
    pub fn incident(&self) -> Option<&Stall> {
        self.stalled.as_deref().filter(|stall| !stall.failure.is_back_pressure())
    }
}

/// A change of a segment's extent.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Reshape {
    /// It is split into its halves.
    Split,
    /// It is merged with its sibling.
    Merge,
    /// It is merged with its sibling, whose handlers run longer: its owner continues until the sibling is free.
    MergeLast,
}

/// The event that blocks a segment, and its latest failure.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Stall {
    /// The position of the event.
    pub position: Position,
    /// Its latest failure.
    pub failure: Failure,
    /// When the log recorded that failure.
    pub recorded: Timestamp,
}

/// The use of a limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LimitUsage {
    /// The amount in use.
    pub used: u64,
    /// The limit.
    pub max: u64,
}

/// Whether the use of a limit needs attention.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum UsageLevel {
    /// There is room.
    #[default]
    Room,
    /// At least four fifths are used.
    Near,
    /// Everything is used.
    Full,
}

impl LimitUsage {
    /// Returns whether the limit is near, or reached.
    #[must_use]
    pub const fn level(self) -> UsageLevel {
        match self {
            Self { used, max } if used >= max => UsageLevel::Full,
            Self { used, max } if used * 5 >= max * 4 => UsageLevel::Near,
            _ => UsageLevel::Room,
        }
    }
}

impl Processor {
    /// Returns a copy without the sequences set aside, which may hold many dead letters.
    #[must_use]
    pub fn without_dead_letters(&self) -> Self {
        Self {
            id: self.id,
            definition: self.definition.clone(),
            fingerprint: self.fingerprint,
            version: self.version,
            role: self.role,
            generation: self.generation,
            paused: self.paused,
            rate: self.rate,
            scale: self.scale,
            replay: self.replay.clone(),
            created: self.created,
            created_epoch: self.created_epoch,
            replaces_rows: self.replaces_rows,
            changed: self.changed,
            segments: self.segments.clone(),
            set_aside: SharedMap::new(),
            recalled: BTreeMap::new(),
            dead_letters: self.dead_letters,
            unlisted: self.unlisted,
            skipped: self.skipped,
        }
    }

    /// Returns whether nobody has chosen its segments. Then their number follows its processes, each process has
    /// [slots](capacity), and the calls of a segment may overlap.
    #[must_use]
    pub fn is_automatic(&self) -> bool {
        self.scale == Some(Scale::AUTOMATIC)
    }

    /// Returns the numbers of segments between which an operator lets it be split and merged.
    #[must_use]
    pub fn bounds(&self) -> Option<Scale> {
        self.scale.filter(|_| !self.is_automatic())
    }

    /// Returns the segment that covers `hash`.
    #[must_use]
    pub fn segment_of(&self, hash: u64) -> Option<(&SegmentId, &SegmentRecord)> {
        self.segments.iter().find(|(_, record)| record.segment.holds(hash))
    }

    /// Returns whether the event is a replay for the segment of `record`.
    #[must_use]
    pub fn replays(&self, record: &SegmentRecord, sequence: &SequenceKey, position: Position) -> bool {
        let unhandled = || self.replay.as_ref().is_some_and(|replay| replay.is_unhandled(sequence, position));
        let replays = || record.token.replays(sequence.hash(), position) && !unhandled();
        let as_new = self.replay.as_ref().is_some_and(|replay| replay.as_new);
        self.role == Role::Next || (!as_new && replays()) || self.was_committed(sequence.hash(), position)
    }

    /// Returns the lowest position that any of its segments has still to read.
    #[must_use]
    pub fn low(&self) -> Option<Position> {
        self.segments.values().map(|record| record.token.low()).min()
    }

    /// Returns the position before which one of its segments at least has passed events.
    #[must_use]
    pub fn high(&self) -> Option<Position> {
        self.token_items().map(|item| item.next).max()
    }

    /// Returns the items of all its tokens.
    pub fn token_items(&self) -> impl Iterator<Item = &Item> {
        self.segments.values().flat_map(|record| record.token.items())
    }

    /// Returns the next position of each part.
    #[must_use]
    pub fn positions(&self) -> Positions {
        self.token_items().map(|item| (item.part, item.next)).collect()
    }

    /// Returns the sequences set aside whose hash `segment` covers.
    pub fn set_aside_in(&self, segment: Segment) -> impl Iterator<Item = (&SequenceKey, &SetAside)> {
        self.set_aside.iter().filter(move |(key, _)| segment.holds(key.hash()))
    }

    /// Returns the sequences that wait for an operator.
    #[must_use]
    pub fn dead(&self) -> usize {
        let dead = crate::processor::dead_letter::WaitsFor::Operator;
        self.set_aside.values().filter(|set_aside| set_aside.waits_for == dead).count()
    }

    /// Returns how many sequences failures have set aside, of how many at most.
    #[must_use]
    pub fn sequences_usage(&self, limits: &Limits) -> LimitUsage {
        LimitUsage { used: self.failed().count() as u64, max: u64::from(limits.sequences_max) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_limit_is_near_from_four_fifths_of_use() {
        let level = |used, max| LimitUsage { used, max }.level();
        assert_eq!([level(0, 10), level(7, 10), level(8, 10), level(10, 10)].map(|level| level as u8), [0, 0, 1, 2]);
        assert_eq!(
            [level(819, 1_024), level(820, 1_024), level(0, 1), level(1, 1)].map(|level| level as u8),
            [0, 1, 0, 2]
        );
    }
}
