//! The events that may have been in the runs of a lost worker.
//!
//! A worker's answers are lost with it, so any event of a run may have ended it. Each segment therefore gives its
//! next events one at a time: if one of them ends a worker again, that event is known. So does a segment that may come
//! from another node, because this node does not know what was lost there.

use std::collections::BTreeMap;

use evener_core::common::SegmentId;
use parking_lot::Mutex;

use super::task::ROW_MAX;
use crate::handler::Verdict;

/// See the [module](self).
#[derive(Default)]
pub(super) struct Aftermath(Mutex<Counts>);

#[derive(Default)]
struct Counts {
    /// The suspects that are left in each segment.
    left: BTreeMap<SegmentId, usize>,
    /// Those of any other segment.
    default: usize,
}

impl Aftermath {
    /// Records that a worker was lost.
    pub(super) fn begin(&self) {
        *self.0.lock() = Counts { left: BTreeMap::new(), default: ROW_MAX };
    }

    /// Records that a segment may have come from another node.
    pub(super) fn arrive(&self, segment: SegmentId) {
        self.0.lock().left.insert(segment, ROW_MAX);
    }

    /// Counts the events of a segment whose handlers have run.
    pub(super) fn count(&self, segment: SegmentId, verdicts: &[Verdict]) {
        let ran = verdicts.iter().filter(|it| !matches!(it, Verdict::Unable { .. } | Verdict::NoHandler { .. }));
        let Counts { left, default } = &mut *self.0.lock();
        let left = left.entry(segment).or_insert(*default);
        *left = left.saturating_sub(ran.count());
    }

    /// Returns whether the next event of a segment may have been in a lost run.
    pub(super) fn has_suspects(&self, segment: SegmentId) -> bool {
        let Counts { left, default } = &*self.0.lock();
        left.get(&segment).unwrap_or(default) > &0
    }
}
