//! Applies the changes of [`Compaction`](crate::erasure::compaction::Compaction).

use crate::{command::Outcome, erasure::compaction::CompactionChange, id::LogIndex, state::State};

impl State {
    pub(super) fn change_compaction(&mut self, _index: LogIndex, change: &CompactionChange) -> Outcome {
        match change {
            CompactionChange::Seal => Outcome::Done,
        }
    }
}
