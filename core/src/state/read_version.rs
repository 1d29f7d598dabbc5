//! When the [read version](crate::events::ReadVersion) of a decision is out of date.

use super::State;
use crate::{common::LogIndex, events::ReadVersion};

impl State {
    /// Returns whether the events that a load has seen may have changed since.
    #[must_use]
    pub fn outdates(&self, read_version: ReadVersion) -> bool {
        read_version.cluster != self.cluster || self.rewritten_at() > read_version.applied
    }

    /// Returns the last entry that has erased or dropped events. It covers all contexts, because such entries are rare.
    #[must_use]
    pub fn rewritten_at(&self) -> LogIndex {
        let erased = self.storage.erasures.last().map(|erasure| erasure.index).unwrap_or_default();
        erased.max(self.safeguards.requests.unlisted).max(self.storage.round).max(self.safeguards.compaction.dropped_at)
    }
}
