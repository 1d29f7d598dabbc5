//! The events that may have been in the rows of a lost program.
//!
//! A program's answers are lost with it, so any event of a row may have ended it. The segments may also have moved
//! since, from a node on which the program had them. Each segment therefore gives its next events one at a time: if one
//! of them ends a program again, that event is known.

use std::collections::BTreeMap;

use evener_core::id::SegmentId;
use parking_lot::Mutex;

use super::program::ROW_MAX;
use crate::handler::Verdict;

/// The events of each segment that were answered since the last loss; `None` if no program was lost.
#[derive(Default)]
pub(super) struct Aftermath(Mutex<Option<BTreeMap<SegmentId, usize>>>);

impl Aftermath {
    /// Records that a program was lost.
    pub(super) fn begin(&self) {
        *self.0.lock() = Some(BTreeMap::new());
    }

    /// Counts the events of a segment whose handlers have run.
    pub(super) fn count(&self, segment: SegmentId, verdicts: &[Verdict]) {
        if let Some(answered) = &mut *self.0.lock() {
            let ran = verdicts.iter().filter(|it| !matches!(it, Verdict::Unable { .. } | Verdict::NoHandler { .. }));
            let count = answered.entry(segment).or_default();
            *count = count.saturating_add(ran.count());
        }
    }

    /// Returns whether the next event of a segment may have been in a lost row.
    pub(super) fn has_suspects(&self, segment: SegmentId) -> bool {
        self.0.lock().as_ref().is_some_and(|answered| answered.get(&segment).is_none_or(|it| *it < ROW_MAX as usize))
    }
}
