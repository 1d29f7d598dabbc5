//! What the report about a failed or queued event refers to.

use super::{DeadLetterMove, SequenceLease};
use crate::{
    common::{Position, SegmentId},
    processor::dead_letter::{Failure, SequenceKey, Weight},
};

impl DeadLetterMove {
    /// Returns the segment whose claim is its lease; `None` for a loan.
    #[must_use]
    pub fn segment(&self) -> Option<SegmentId> {
        match self {
            Self::SetAside { segment, .. }
            | Self::Queue { segment, .. }
            | Self::Skipped { segment, .. }
            | Self::Stall { segment, .. }
            | Self::Resume { segment, .. }
            | Self::Done { lease: SequenceLease::Claim(segment, _), .. }
            | Self::Failed { lease: SequenceLease::Claim(segment, _), .. }
            | Self::Tried { lease: SequenceLease::Claim(segment, _), .. }
            | Self::List { lease: SequenceLease::Claim(segment, _), .. } => Some(*segment),
            Self::Done { .. }
            | Self::Failed { .. }
            | Self::Tried { .. }
            | Self::Return { .. }
            | Self::List { .. }
            | Self::Renew { .. } => None,
        }
    }

    /// Returns the failure that it reports.
    #[must_use]
    pub const fn failure(&self) -> Option<&Failure> {
        match self {
            Self::SetAside { failure, .. }
            | Self::Stall { failure, .. }
            | Self::Failed { failure, .. }
            | Self::Tried { failure, .. } => Some(failure),
            _ => None,
        }
    }

    /// Returns whether it reports an attempt that does not count.
    #[must_use]
    pub fn has_excuse(&self) -> bool {
        self.failure().is_some_and(|failure| failure.weight.excuse().is_some())
    }

    /// Removes its excuse, for a log that a node of the previous release still reads.
    pub const fn remove_excuse(&mut self) {
        if let Self::SetAside { failure, .. } | Self::Stall { failure, .. } | Self::Tried { failure, .. } = self {
            failure.weight = Weight::of(failure.is_last());
        }
    }

    /// Returns whether it removes the first dead letter of this sequence.
    #[must_use]
    pub fn is_done_in(&self, sequence: &SequenceKey) -> bool {
        matches!(self, Self::Done { sequence: done, .. } if done == sequence)
    }

    /// Returns the position before which the token of its segment must stay if it is refused: otherwise the event would
    /// not be kept or counted anywhere.
    #[must_use]
    pub fn holds(&self) -> Option<Position> {
        match self {
            Self::SetAside { position, .. } | Self::Queue { position, .. } | Self::Skipped { position, .. } => {
                Some(*position)
            }
            _ => None,
        }
    }
}
