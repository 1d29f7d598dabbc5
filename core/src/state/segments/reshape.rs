//! Segments are split and merged.
//!
//! A change only marks the segments. Their owners then finish what their handlers run, and hand the claims over with
//! the final tokens, as for a move; the last of these entries also cuts or joins the segments. So no event is handled
//! again, and none out of order. A segment without an owner needs no hand-over.
//!
//! Of two halves to be merged, the one that is drained first is not left without an owner while the handler of the
//! other runs: it is handled further, and drained again once the other half is free.

use alloc::vec::Vec;
use core::cmp::Reverse;

use crate::{
    claim::Claim,
    command::{Invalid, LimitReached, NotFound, Outcome, RefusalReason},
    common::{FeatureLevel, LimitName, Limits, LogIndex, NodeId, ProcessorId, SegmentId},
    processor::{Processor, Reshape, SegmentRecord},
    segment::token::Error,
    state::{State, invalid, not_found, processor_not_found},
    status::timeline::Happening,
};

/// Segments that are behind by less are handling the latest events.
const BEHIND_EVENTS: u64 = 1_024;

impl State {
    /// Marks a segment to be split: the named one, else the best candidate.
    pub(in crate::state) fn split(&mut self, index: LogIndex, name: &str, segment: Option<SegmentId>) -> Outcome {
        let (limits, level) = (self.limits, self.level);
        let Some(processor) = self.id_of(name).and_then(|id| self.processors.get_mut(&id)) else {
            return processor_not_found(name);
        };
        let pending = processor.segments.values().filter(|record| record.reshape == Some(Reshape::Split)).count();
        let Some(segment) = segment.or_else(|| processor.best_split(level)) else {
            return invalid(Invalid::NothingToSplit(name.into()));
        };
        let Some(record) = processor.segments.get_mut(&segment) else {
            return not_found(NotFound::Segment { processor: name.into(), segment });
        };
        match record.reshape {
            Some(Reshape::Split) => return Outcome::Changed(0),
            Some(Reshape::Merge | Reshape::MergeLast) => {
                return invalid(Invalid::Reshaping { processor: name.into(), segment });
            }
            None => {}
        }
        if record.segment.split().is_none() {
            return invalid(Invalid::CannotSplit { processor: name.into(), segment });
        }
        record.reshape = Some(Reshape::Split);
        if processor.segments.len() + pending >= limits.segments_max as usize {
            processor.segments.entry(segment).and_modify(|record| record.reshape = None);
            return Outcome::Refused(RefusalReason::Limit(LimitReached::new(LimitName::Segments, limits.segments_max)));
        }
        self.begin_reshape(index, name)
    }

    /// Marks a segment and its sibling to be merged: the named one, else the best candidate.
    pub(in crate::state) fn merge(&mut self, index: LogIndex, name: &str, segment: Option<SegmentId>) -> Outcome {
        let limits = self.limits;
        let Some(processor) = self.id_of(name).and_then(|id| self.processors.get_mut(&id)) else {
            return processor_not_found(name);
        };
        let Some(segment) = segment.or_else(|| processor.best_merge(&limits)) else {
            return invalid(Invalid::NothingToMerge(name.into()));
        };
        let Some(record) = processor.segments.get(&segment) else {
            return not_found(NotFound::Segment { processor: name.into(), segment });
        };
        let Some(other) = processor.sibling_of(record) else {
            return invalid(Invalid::NoSibling { processor: name.into(), segment });
        };
        match (record.reshape, other.reshape) {
            (None, None) => {}
            (Some(Reshape::Merge | Reshape::MergeLast), Some(Reshape::Merge | Reshape::MergeLast)) => {
                return Outcome::Changed(0);
            }
            _ => return invalid(Invalid::Reshaping { processor: name.into(), segment }),
        }
        if let Err(Error::TooManyItems(_)) = merged(record, other, limits.token_items_max) {
            let limit = LimitReached::new(LimitName::TokenItems, limits.token_items_max);
            return Outcome::Refused(RefusalReason::Limit(limit));
        }
        for id in [segment, other.segment.name()] {
            processor.segments.entry(id).and_modify(|record| record.reshape = Some(Reshape::Merge));
        }
        self.begin_reshape(index, name)
    }

    /// Begins an operator's split or merge. That is a choice of segments, so the processor is not automatic any more.
    fn begin_reshape(&mut self, index: LogIndex, name: &str) -> Outcome {
        if let Some(id) = self.id_of(name) {
            self.processors.entry(id).and_modify(|it| (it.scale, it.changed) = (it.bounds(), index));
            self.reshape(index, id, None);
        }
        self.mark_changed(index);
        Outcome::Changed(1)
    }

    /// Marks the segments of an automatic processor that are not yet one of so many equal parts.
    pub(in crate::state) fn reshape_toward(
        &mut self,
        index: LogIndex,
        id: ProcessorId,
        reshape: Reshape,
        parts: u32,
    ) -> Outcome {
        let Some(processor) = self.processors.get_mut(&id) else { return not_found(NotFound::ProcessorNumber(id)) };
        let marked = processor.to_reshape(reshape, parts, &self.limits);
        for segment in &marked {
            processor.segments.entry(*segment).and_modify(|record| record.reshape = Some(reshape));
        }
        if !marked.is_empty() {
            processor.changed = index;
            self.reshape(index, id, None);
            self.mark_changed(index);
        }
        Outcome::Changed(marked.len() as u64)
    }

    /// Splits and merges the marked segments that have no owner any more. `node`, which has just handed one over, owns
    /// the result if it may.
    pub(in crate::state) fn reshape(&mut self, index: LogIndex, id: ProcessorId, node: Option<NodeId>) {
        let Some(processor) = self.processors.get(&id) else { return };
        let owner = node.filter(|node| self.can_run(*node, processor));
        let free = |record: &&SegmentRecord| record.reshape.is_some() && record.claim.owner.is_none();
        let ready: Vec<SegmentRecord> = processor.segments.values().filter(free).cloned().collect();
        let (level, now) = (self.level, self.recorded);
        let mut epochs = core::iter::repeat_with(|| self.issued.next_epoch());
        let Some(processor) = self.processors.get_mut(&id) else { return };
        let mut happened = Vec::new();
        for record in ready {
            // It may have been merged with its sibling just now.
            if !processor.segments.contains_key(&record.segment.name()) {
                continue;
            }
            let made = match record.reshape {
                Some(Reshape::Split) => split(&record),
                _ => processor.merge_with_sibling(&record),
            };
            let Some(made) = made else {
                // Older members would leave it without an owner.
                if level >= FeatureLevel::PROCESSING && processor.is_ahead(&record) {
                    let epoch = epochs.next().expect("there is always another epoch");
                    let record = processor.segments.get_mut(&record.segment.name()).expect("it was found above");
                    record.reshape = Some(Reshape::MergeLast);
                    record.claim.give(owner.filter(|node| !record.claim.is_in_cooldown(*node, now)), epoch, index);
                    processor.changed = index;
                }
                continue;
            };
            happened.extend(match &made[..] {
                [low, high] => Some(Happening::Split(low.segment.name(), high.segment.name())),
                whole => whole[0].segment.split().map(|(low, high)| Happening::Merged(low.name(), high.name())),
            });
            processor.segments.retain(|_, old| !made.iter().any(|new| old.segment.overlaps(new.segment)));
            for mut record in made {
                let epoch = epochs.next().expect("there is always another epoch");
                record.claim.give(owner.filter(|node| !record.claim.is_in_cooldown(*node, now)), epoch, index);
                processor.segments.insert(record.segment.name(), record);
            }
            processor.changed = index;
        }
        if !happened.is_empty() {
            let is_vacant =
                |segment: &SegmentId| processor.segments.get(segment).is_some_and(|it| it.claim.owner.is_none());
            self.timeline.vacant.retain(|(other, segment), _| *other != id || is_vacant(segment));
        }
        happened.into_iter().for_each(|what| self.note_reshape(index, id, what));
    }
}

/// Returns the halves of a segment. An event that blocks it is retried by the half that contains it.
fn split(record: &SegmentRecord) -> Option<Vec<SegmentRecord>> {
    let (low, high) = record.segment.split()?;
    let (first, second) = record.token.split(record.segment)?;
    let half =
        |segment, token| SegmentRecord { segment, token, claim: record.claim.clone(), stalled: None, reshape: None };
    Some(Vec::from([half(low, first), half(high, second)]))
}

fn merged(record: &SegmentRecord, other: &SegmentRecord, items_max: u32) -> Result<SegmentRecord, Error> {
    let token = record.token.merge(record.segment, &other.token, other.segment, items_max)?;
    let segment = record.segment.merge(other.segment).ok_or(Error::NotSiblings)?;
    // If an operator pinned one of them, the result is pinned to that node. The cooldowns of both remain.
    let newest = if record.claim.epoch > other.claim.epoch { &record.claim } else { &other.claim };
    let mut cooldowns = record.claim.cooldowns.clone();
    for cooldown in &other.claim.cooldowns {
        match cooldowns.iter_mut().find(|known| known.node == cooldown.node) {
            Some(known) if known.until >= cooldown.until => {}
            Some(known) => *known = *cooldown,
            None => cooldowns.push(*cooldown),
        }
    }
    let pin = record.claim.pin.clone().or_else(|| other.claim.pin.clone());
    let claim = Claim { cooldowns, pin, ..newest.clone() };
    Ok(SegmentRecord { segment, token, claim, stalled: None, reshape: None })
}

impl Processor {
    /// Returns whether the owner of a segment has to hand it over, so that it is split or merged, or because another
    /// version replaces the processor.
    #[must_use]
    pub fn must_leave(&self, record: &SegmentRecord) -> bool {
        match record.reshape {
            _ if self.role.is_released() => true,
            None => false,
            Some(Reshape::Split | Reshape::Merge) => true,
            Some(Reshape::MergeLast) => self.sibling_of(record).is_none_or(|other| other.claim.owner.is_none()),
        }
    }

    /// Returns the segments that can be split or merged now, so that an automatic processor gets so many equal ones.
    /// A blocked segment stays as it is, because it would forget its attempts.
    #[must_use]
    pub fn to_reshape(&self, reshape: Reshape, parts: u32, limits: &Limits) -> Vec<SegmentId> {
        let is_free = |record: &&SegmentRecord| record.reshape.is_none() && record.stalled.is_none();
        let free = self.segments.values().filter(is_free).filter(|_| self.is_automatic() && !self.role.is_released());
        let name = |record: &SegmentRecord| record.segment.name();
        if reshape == Reshape::Split {
            let pending = self.segments.values().filter(|record| record.reshape == Some(Reshape::Split)).count();
            let room = (limits.segments_max as usize).saturating_sub(self.segments.len() + pending);
            return free.filter(|record| record.segment.mask < parts / 2).take(room).map(name).collect();
        }
        let can_merge = |record: &&SegmentRecord| {
            let other = self.sibling_of(record).filter(is_free);
            record.segment.mask >= parts && other.is_some_and(|it| merged(record, it, limits.token_items_max).is_ok())
        };
        free.filter(can_merge).map(name).collect()
    }

    /// Returns whether a free segment is to be merged with a sibling whose owner still waits for its handlers.
    fn is_ahead(&self, record: &SegmentRecord) -> bool {
        let waits = |other: &SegmentRecord| other.reshape == Some(Reshape::Merge) && other.claim.owner.is_some();
        record.reshape == Some(Reshape::Merge) && self.sibling_of(record).is_some_and(waits)
    }

    /// Returns the other half of the segment from which this one was split, if it is not split itself, and belongs to
    /// the same component.
    fn sibling_of(&self, record: &SegmentRecord) -> Option<&SegmentRecord> {
        let (component, _) = self.definition.sequencing.component_of(record.segment);
        let sibling = record.segment.sibling().filter(|_| component.part() != record.segment)?;
        self.segments.get(&sibling.name()).filter(|other| other.segment == sibling)
    }

    /// Returns a segment merged with its sibling, if that is free, too.
    fn merge_with_sibling(&self, record: &SegmentRecord) -> Option<Vec<SegmentRecord>> {
        let other = self.sibling_of(record)?;
        let is_free = other.reshape.is_some_and(|reshape| reshape != Reshape::Split) && other.claim.owner.is_none();
        // The limit was checked when they were marked; a lower one must not leave them without an owner.
        is_free.then(|| merged(record, other, u32::MAX).ok()).flatten().map(|record| Vec::from([record]))
    }

    /// Returns the segment that most needs to be split: the one that is furthest behind, and of those that are about as
    /// far, the one that covers the most keys.
    fn best_split(&self, level: FeatureLevel) -> Option<SegmentId> {
        let whole =
            self.segments.values().filter(|record| record.reshape.is_none() && record.segment.split().is_some());
        let first = self.segments.values().map(|record| record.token.low()).max().unwrap_or_default();
        // In doublings of a few seconds' events: others differ by what is being handled now.
        let behind = |record: &SegmentRecord| match (first.0 - record.token.low().0) / BEHIND_EVENTS {
            _ if level < FeatureLevel::ABILITIES => None,
            steps => steps.checked_ilog2(),
        };
        let best = whole
            .min_by_key(|record| (Reverse(behind(record)), record.segment.mask, record.token.low(), record.segment.id));
        best.map(|record| record.segment.name())
    }

    /// Returns the segment to merge first: of those that cover the fewest keys, the one whose sibling is nearest.
    fn best_merge(&self, limits: &Limits) -> Option<SegmentId> {
        let pairs = self.segments.values().filter_map(|record| {
            let other = self.sibling_of(record).filter(|other| other.segment.id > record.segment.id)?;
            let can = record.reshape.is_none()
                && other.reshape.is_none()
                && merged(record, other, limits.token_items_max).is_ok();
            can.then_some((record, record.token.low().0.abs_diff(other.token.low().0)))
        });
        let best = pairs.min_by_key(|(record, apart)| (u32::MAX - record.segment.mask, *apart, record.segment.id));
        best.map(|(record, _)| record.segment.name())
    }
}
