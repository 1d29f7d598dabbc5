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

use super::{State, invalid, not_found, processor_not_found};
use crate::{
    claim::Claim,
    command::{Outcome, RefusalReason},
    id::{FeatureLevel, LogIndex, NodeId, ProcessorId, SegmentId},
    limits::{LimitName, Limits},
    processor::{Processor, Reshape, Share},
    reason::{Invalid, LimitReached, NotFound},
    timeline::Happening,
    token::Error,
};

/// Segments that are behind by less are handling the latest events.
const BEHIND_EVENTS: u64 = 1_024;

impl State {
    /// Marks a segment to be split: the named one, else the best candidate.
    pub(super) fn split(&mut self, index: LogIndex, name: &str, segment: Option<SegmentId>) -> Outcome {
        let (limits, level) = (self.limits, self.level);
        let Some(processor) = self.id_of(name).and_then(|id| self.processors.get_mut(&id)) else {
            return processor_not_found(name);
        };
        let pending = processor.segments.values().filter(|share| share.reshape == Some(Reshape::Split)).count();
        let Some(segment) = segment.or_else(|| processor.best_split(level)) else {
            return invalid(Invalid::NothingToSplit(name.into()));
        };
        let Some(share) = processor.segments.get_mut(&segment) else {
            return not_found(NotFound::Segment { processor: name.into(), segment });
        };
        match share.reshape {
            Some(Reshape::Split) => return Outcome::Changed(0),
            Some(Reshape::Merge | Reshape::MergeLast) => {
                return invalid(Invalid::Reshaping { processor: name.into(), segment });
            }
            None => {}
        }
        if share.segment.split().is_none() {
            return invalid(Invalid::CannotSplit { processor: name.into(), segment });
        }
        share.reshape = Some(Reshape::Split);
        if processor.segments.len() + pending >= limits.segments_max as usize {
            processor.segments.entry(segment).and_modify(|share| share.reshape = None);
            return Outcome::Refused(RefusalReason::Limit(LimitReached::new(LimitName::Segments, limits.segments_max)));
        }
        self.begin_reshape(index, name)
    }

    /// Marks a segment and its sibling to be merged: the named one, else the best candidate.
    pub(super) fn merge(&mut self, index: LogIndex, name: &str, segment: Option<SegmentId>) -> Outcome {
        let limits = self.limits;
        let Some(processor) = self.id_of(name).and_then(|id| self.processors.get_mut(&id)) else {
            return processor_not_found(name);
        };
        let Some(segment) = segment.or_else(|| processor.best_merge(&limits)) else {
            return invalid(Invalid::NothingToMerge(name.into()));
        };
        let Some(share) = processor.segments.get(&segment) else {
            return not_found(NotFound::Segment { processor: name.into(), segment });
        };
        let Some(other) = processor.sibling_of(share) else {
            return invalid(Invalid::NoSibling { processor: name.into(), segment });
        };
        match (share.reshape, other.reshape) {
            (None, None) => {}
            (Some(Reshape::Merge | Reshape::MergeLast), Some(Reshape::Merge | Reshape::MergeLast)) => {
                return Outcome::Changed(0);
            }
            _ => return invalid(Invalid::Reshaping { processor: name.into(), segment }),
        }
        if let Err(Error::TooManyItems(_)) = merged(share, other, limits.token_items_max) {
            let limit = LimitReached::new(LimitName::TokenItems, limits.token_items_max);
            return Outcome::Refused(RefusalReason::Limit(limit));
        }
        for id in [segment, other.segment.name()] {
            processor.segments.entry(id).and_modify(|share| share.reshape = Some(Reshape::Merge));
        }
        self.begin_reshape(index, name)
    }

    fn begin_reshape(&mut self, index: LogIndex, name: &str) -> Outcome {
        if let Some(id) = self.id_of(name) {
            self.processors.entry(id).and_modify(|processor| processor.changed = index);
            self.reshape(index, id, None);
        }
        self.mark_changed(index);
        Outcome::Changed(1)
    }

    /// Splits and merges the marked segments that have no owner any more. `node`, which has just handed one over, owns
    /// the result if it may.
    pub(super) fn reshape(&mut self, index: LogIndex, id: ProcessorId, node: Option<NodeId>) {
        let Some(processor) = self.processors.get(&id) else { return };
        let owner = node.filter(|node| self.can_run(*node, processor));
        let free = |share: &&Share| share.reshape.is_some() && share.claim.owner.is_none();
        let ready: Vec<Share> = processor.segments.values().filter(free).cloned().collect();
        let (level, now) = (self.level, self.recorded);
        let mut epochs = core::iter::repeat_with(|| self.issued.next_epoch());
        let Some(processor) = self.processors.get_mut(&id) else { return };
        let mut happened = Vec::new();
        for share in ready {
            // It may have been merged with its sibling just now.
            if !processor.segments.contains_key(&share.segment.name()) {
                continue;
            }
            let made = match share.reshape {
                Some(Reshape::Split) => split(&share),
                _ => processor.merge_with_sibling(&share),
            };
            let Some(made) = made else {
                // Older members would leave it without an owner.
                if level >= FeatureLevel::PROCESSING && processor.is_ahead(&share) {
                    let epoch = epochs.next().expect("there is always another epoch");
                    let share = processor.segments.get_mut(&share.segment.name()).expect("it was found above");
                    share.reshape = Some(Reshape::MergeLast);
                    share.claim.give(owner.filter(|node| !share.claim.is_in_cooldown(*node, now)), epoch, index);
                    processor.changed = index;
                }
                continue;
            };
            happened.extend(match &made[..] {
                [low, high] => Some(Happening::Split(low.segment.name(), high.segment.name())),
                whole => whole[0].segment.split().map(|(low, high)| Happening::Merged(low.name(), high.name())),
            });
            processor.segments.retain(|_, old| !made.iter().any(|new| overlap(old, new)));
            for mut share in made {
                let epoch = epochs.next().expect("there is always another epoch");
                share.claim.give(owner.filter(|node| !share.claim.is_in_cooldown(*node, now)), epoch, index);
                processor.segments.insert(share.segment.name(), share);
            }
            processor.changed = index;
        }
        if !happened.is_empty() {
            let is_vacant =
                |segment: &SegmentId| processor.segments.get(segment).is_some_and(|it| it.claim.owner.is_none());
            self.timeline.vacant.retain(|(other, segment), _| *other != id || is_vacant(segment));
        }
        happened.into_iter().for_each(|what| self.note(index, Some(id), what));
    }
}

fn overlap(old: &Share, new: &Share) -> bool {
    old.segment.covers(new.segment) || new.segment.covers(old.segment)
}

/// Returns the halves of a segment. An event that blocks it is retried by the half that contains it.
fn split(share: &Share) -> Option<Vec<Share>> {
    let (low, high) = share.segment.split()?;
    let (first, second) = share.token.split(share.segment)?;
    let half = |segment, token| Share { segment, token, claim: share.claim.clone(), stalled: None, reshape: None };
    Some(Vec::from([half(low, first), half(high, second)]))
}

fn merged(share: &Share, other: &Share, items_max: u32) -> Result<Share, Error> {
    let token = share.token.merge(share.segment, &other.token, other.segment, items_max)?;
    let segment = share.segment.merge(other.segment).ok_or(Error::NotSiblings)?;
    // If an operator pinned one of them, the result is pinned to that node. The cooldowns of both remain.
    let newest = if share.claim.epoch > other.claim.epoch { &share.claim } else { &other.claim };
    let mut cooldowns = share.claim.cooldowns.clone();
    for cooldown in &other.claim.cooldowns {
        match cooldowns.iter_mut().find(|known| known.node == cooldown.node) {
            Some(known) if known.until >= cooldown.until => {}
            Some(known) => *known = *cooldown,
            None => cooldowns.push(*cooldown),
        }
    }
    let pin = share.claim.pin.clone().or_else(|| other.claim.pin.clone());
    let claim = Claim { cooldowns, pin, ..newest.clone() };
    Ok(Share { segment, token, claim, stalled: None, reshape: None })
}

impl Processor {
    /// Returns whether the owner of a segment has to hand it over, so that it is split or merged, or because another
    /// version replaces the processor.
    #[must_use]
    pub fn must_leave(&self, share: &Share) -> bool {
        match share.reshape {
            _ if self.role.is_released() => true,
            None => false,
            Some(Reshape::Split | Reshape::Merge) => true,
            Some(Reshape::MergeLast) => self.sibling_of(share).is_none_or(|other| other.claim.owner.is_none()),
        }
    }

    /// Returns whether a free segment is to be merged with a sibling whose owner still waits for its handlers.
    fn is_ahead(&self, share: &Share) -> bool {
        let waits = |other: &Share| other.reshape == Some(Reshape::Merge) && other.claim.owner.is_some();
        share.reshape == Some(Reshape::Merge) && self.sibling_of(share).is_some_and(waits)
    }

    /// Returns the other half of the segment from which this one was split, if it is not split itself, and belongs to
    /// the same component.
    fn sibling_of(&self, share: &Share) -> Option<&Share> {
        let (component, _) = self.definition.sequencing.component_of(share.segment);
        let sibling = share.segment.sibling().filter(|_| component.part() != share.segment)?;
        self.segments.get(&sibling.name()).filter(|other| other.segment == sibling)
    }

    /// Returns a segment merged with its sibling, if that is free, too.
    fn merge_with_sibling(&self, share: &Share) -> Option<Vec<Share>> {
        let other = self.sibling_of(share)?;
        let is_free = other.reshape.is_some_and(|reshape| reshape != Reshape::Split) && other.claim.owner.is_none();
        // The limit was checked when they were marked; a lower one must not leave them without an owner.
        is_free.then(|| merged(share, other, u32::MAX).ok()).flatten().map(|share| Vec::from([share]))
    }

    /// Returns the segment that most needs to be split: the one that is furthest behind, and of those that are about as
    /// far, the one that covers the most keys.
    fn best_split(&self, level: FeatureLevel) -> Option<SegmentId> {
        let whole = self.segments.values().filter(|share| share.reshape.is_none() && share.segment.split().is_some());
        let first = self.segments.values().map(|share| share.token.low()).max().unwrap_or_default();
        // In doublings of a few seconds' events: others differ by what is being handled now.
        let behind = |share: &Share| match (first.0 - share.token.low().0) / BEHIND_EVENTS {
            _ if level < FeatureLevel::ABILITIES => None,
            steps => steps.checked_ilog2(),
        };
        let best =
            whole.min_by_key(|share| (Reverse(behind(share)), share.segment.mask, share.token.low(), share.segment.id));
        best.map(|share| share.segment.name())
    }

    /// Returns the segment to merge first: of those that cover the fewest keys, the one whose sibling is nearest.
    fn best_merge(&self, limits: &Limits) -> Option<SegmentId> {
        let pairs = self.segments.values().filter_map(|share| {
            let other = self.sibling_of(share).filter(|other| other.segment.id > share.segment.id)?;
            let can = share.reshape.is_none()
                && other.reshape.is_none()
                && merged(share, other, limits.token_items_max).is_ok();
            can.then_some((share, share.token.low().0.abs_diff(other.token.low().0)))
        });
        let best = pairs.min_by_key(|(share, apart)| (u32::MAX - share.segment.mask, *apart, share.segment.id));
        best.map(|(share, _)| share.segment.name())
    }
}
