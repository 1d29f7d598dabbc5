//! Versions of processors: which one a name means, and promotions, as [`version`](crate::processor::version) describes
//! them.

use alloc::{collections::BTreeMap, string::String, vec::Vec};
use core::{ops::Bound, time::Duration};

use crate::{
    command::{Invalid, NotFound, Outcome},
    common::{FeatureLevel, LogIndex, Position, ProcessorId, Timestamp},
    processor::{
        Processor,
        dead_letter::{DeadLetter, DeadLetterQueue, SequenceKey, SetAside, WAS_PARKED, WaitsFor},
        replay::{Committed, Replay, ReplayPhase, Span},
        skips::Passed,
        version::{Promote, Promotion, Role, full_name, split},
    },
    segment::Segment,
    state::{State, invalid, not_found, processor_not_found},
    status::timeline::Happening,
};

/// How long ago the present version may have been where the next one is, for that to have caught up: while events are
/// appended, it never is where the present version is now.
const CAUGHT_UP_WITHIN: Duration = Duration::from_secs(1);

impl State {
    /// Returns the processor that operators mean by `name`: of several versions the one in place; `NAME@VERSION` names
    /// one of them.
    #[must_use]
    pub fn id_of(&self, name: &str) -> Option<ProcessorId> {
        match split(name) {
            _ if !self.has_versions() => self.names.get(name).copied(),
            (base, _) if base == name => self.in_place(name),
            (base, version) => self.names.get(&full_name(base, version)).copied(),
        }
    }

    /// Returns the processor that operators mean by `name`: see [`id_of`](Self::id_of).
    #[must_use]
    pub fn processor(&self, name: &str) -> Option<&Processor> {
        self.processors.get(&self.id_of(name)?)
    }

    /// Returns the processor that was created with exactly this name, whatever version is in place.
    #[must_use]
    pub fn defined(&self, name: &str) -> Option<&Processor> {
        self.processors.get(self.names.get(name)?)
    }

    /// Returns the name by which operators address a processor: the plain one if it is the version in place.
    #[must_use]
    pub fn address(&self, processor: &Processor) -> String {
        let name = processor.definition.name.as_str();
        let (base, version) = split(name);
        match self.in_place(base) {
            Some(id) if id == processor.id => base.into(),
            _ if base == name => alloc::format!("{name}@{version}"),
            _ => name.into(),
        }
    }

    /// Returns the version that is in place where `processor` is another version.
    #[must_use]
    pub fn present_version(&self, processor: &Processor) -> Option<&Processor> {
        let present = self.in_place(split(&processor.definition.name).0)?;
        self.processors.get(&present).filter(|present| present.id != processor.id)
    }

    /// Returns the position before which a processor may handle events: the next version follows the present one.
    /// It stays behind parked events, because it has to handle those as new if it is promoted first.
    #[must_use]
    pub fn readable_until(&self, processor: &Processor) -> Position {
        let head = self.head(processor.definition.context);
        let present = self.present_version(processor).filter(|_| processor.role == Role::Next);
        present.and_then(Processor::pending_from).map_or(head, |passed| head.min(passed))
    }

    /// Returns whether names denote versions: members of older builds do not know them.
    pub(in crate::state) fn has_versions(&self) -> bool {
        self.level >= FeatureLevel::VERSIONS
    }

    /// Returns the version that a plain name means.
    pub(in crate::state) fn in_place(&self, base: &str) -> Option<ProcessorId> {
        let is_in_place =
            |id: &ProcessorId| self.processors.get(id).is_some_and(|processor| processor.role.is_in_place());
        let plain = self.names.get(base).copied().filter(is_in_place);
        plain.or_else(|| self.versions(base).map(|(_, id)| id).find(is_in_place))
    }

    /// Returns the versions of a processor with their numbers.
    pub(in crate::state) fn versions<'s>(&'s self, base: &'s str) -> impl Iterator<Item = (u32, ProcessorId)> + 's {
        let from = (Bound::Included(base), Bound::Unbounded);
        let named = self.names.range::<str, _>(from).take_while(move |(name, _)| name.starts_with(base));
        named.filter_map(move |(name, id)| (split(name).0 == base).then_some((split(name).1, *id)))
    }

    /// Begins to replace the version in place by another one; the version in place itself cancels that.
    pub(in crate::state) fn promote(&mut self, index: LogIndex, name: &str, promote: Promote) -> Outcome {
        let (base, number) = split(name);
        let version = promote.version.or((base != name).then_some(number));
        let Some(present) = self.in_place(base).and_then(|id| self.processors.get(&id)) else {
            return processor_not_found(base);
        };
        let (present_id, dead_letters) = (present.id, present.failed_events());
        let needed = present.pending_from().unwrap_or_default();
        let wanted = match version.map(|version| full_name(base, version)) {
            Some(name) => match self.names.get(&name) {
                Some(id) => *id,
                None => return not_found(NotFound::Processor(name)),
            },
            None => match self.versions(base).max() {
                Some((_, latest)) if latest != present_id => latest,
                _ => return invalid(Invalid::NothingToPromote(base.into())),
            },
        };
        if let Some(pending) = self.promotions.get_mut(&wanted).filter(|_| !promote.force) {
            let changes = promote.leave_letters && !pending.leave_letters;
            pending.leave_letters |= changes;
            return Outcome::Changed(u64::from(changes));
        }
        if wanted != present_id && dead_letters > 0 && !promote.leave_letters {
            return invalid(Invalid::DeadLettersLeft { processor: base.into(), dead_letters });
        }
        let cancelled = self.cancel_promotions(index, base);
        if wanted == present_id {
            return Outcome::Changed(u64::from(cancelled));
        }
        if promote.force {
            self.replace(index, present_id, wanted);
        } else {
            let leave_letters = promote.leave_letters || self.level < FeatureLevel::PROGRAMS;
            self.promotions.insert(wanted, Promotion { needed, since: self.recorded, leave_letters });
        }
        self.mark_changed(index);
        Outcome::Changed(1)
    }

    /// Cancels the promotions of versions of a processor; returns whether there were any.
    pub(in crate::state) fn cancel_promotions(&mut self, index: LogIndex, base: &str) -> bool {
        let versions: Vec<ProcessorId> = self.versions(base).map(|(_, id)| id).collect();
        let cancelled = versions.iter().filter(|id| self.promotions.remove(id).is_some()).count() > 0;
        versions.into_iter().for_each(|id| self.keep_present(index, id));
        cancelled
    }

    /// Lets nodes own segments again of a version that was being replaced.
    fn keep_present(&mut self, index: LogIndex, id: ProcessorId) {
        if let Some(leaving) = self.processors.get_mut(&id).filter(|processor| processor.role == Role::Leaving) {
            (leaving.role, leaving.changed) = (Role::Present, index);
            self.mark_changed(index);
        }
    }

    /// Continues promotions: once a version has caught up, the present one is released; once no node owns a segment of
    /// that, it is replaced. Events that the present one sets aside until then are waited for, unless they may be left.
    /// So are the [regressions](Self::regressions) of the other one.
    pub(in crate::state) fn continue_promotions(&mut self, index: LogIndex) {
        let wanted: Vec<ProcessorId> = self.promotions.keys().copied().collect();
        for id in wanted {
            let Some(present) = self.processors.get(&id).and_then(|next| self.present_version(next)) else {
                self.promotions.remove(&id);
                continue;
            };
            let (present, role, dead_letters) = (present.id, present.role, present.failed_events());
            if role == Role::Present && !self.has_caught_up(id, present) {
                continue;
            }
            let leaves = self.promotions.get(&id).is_none_or(|promotion| promotion.leave_letters);
            if (!leaves && (dead_letters > 0 || self.replays_unhandled(present)))
                || self.regressions(id).next().is_some()
            {
                if role == Role::Leaving {
                    self.keep_present(index, present);
                }
                continue;
            }
            let Some(leaving) = self.processors.get_mut(&present) else { continue };
            let is_free = leaving.segments.values().all(|record| record.claim.owner.is_none());
            if role == Role::Present {
                (leaving.role, leaving.changed) = (Role::Leaving, index);
                self.mark_changed(index);
            }
            if is_free {
                self.replace(index, present, id);
            }
        }
    }

    /// Returns the sequences in which a version has set aside an event that the version in place has handled, or may
    /// have. They keep it from being promoted. A replaced version retries nothing before that, so only its dead
    /// sequences count.
    pub fn regressions(&self, id: ProcessorId) -> impl Iterator<Item = &SetAside> {
        // A store in a database never applies a command again, and stays at an earlier level.
        let applies = self.level >= FeatureLevel::SAFE_DEFAULTS || self.drains_early;
        let next = self.processors.get(&id).filter(|_| applies);
        next.and_then(|next| Some((next, self.present_version(next)?))).into_iter().flat_map(move |(next, present)| {
            let all = next.failed();
            all.filter(move |(_, aside)| next.role == Role::Next || aside.waits_for == WaitsFor::Operator)
                .filter(move |(key, aside)| self.may_have_handled(present, next, key, &aside.dead_letters))
                .map(|(_, aside)| aside)
        })
    }

    /// Returns whether the present version may have handled any dead letter of a sequence of the next one.
    fn may_have_handled(
        &self,
        present: &Processor,
        next: &Processor,
        key: &SequenceKey,
        dead_letters: &DeadLetterQueue,
    ) -> bool {
        let has_same_sequences = present.fingerprint == next.fingerprint;
        let own = present.set_aside.get(key).filter(|_| has_same_sequences).map(|aside| aside.first().position);
        if own.is_some_and(|own| dead_letters.first().is_some_and(|first| own <= first.position)) {
            return false;
        }
        let part = if has_same_sequences { Segment::of_hash(key.hash()) } else { Segment::ROOT };
        let criteria = &present.definition.criteria;
        let is_handled = |DeadLetter { position, kind, .. }: DeadLetter| {
            let is_selected = criteria.is_any() || criteria.0.iter().any(|item| item.matches(&kind, &item.tags));
            let is_skipped = self
                .skips
                .get(&present.id)
                .is_some_and(|skips| matches!(skips.passed(part, position), Passed::Skipped(_) | Passed::BeforeStart));
            let is_set_aside = || match has_same_sequences {
                true => own.is_some_and(|own| own <= position),
                false => present.set_aside.values().any(|aside| aside.dead_letters.at(position).is_some()),
            };
            is_selected && !is_skipped && !is_set_aside()
        };
        dead_letters.unlisted() > 0 || dead_letters.iter().any(is_handled)
    }

    /// Returns whether the replay of a version has not yet reached events that were set aside before its reset.
    #[must_use]
    pub fn replays_unhandled(&self, id: ProcessorId) -> bool {
        let is_replaying = |replay: &Replay| replay.phase != ReplayPhase::Ended;
        let processor = self.processors.get(&id).filter(|processor| processor.replay.iter().any(is_replaying));
        let dropped = processor.filter(|_| self.level >= FeatureLevel::MANY_SEQUENCES).map(Processor::still_dropped);
        dropped.unwrap_or_default().into_values().any(|dead_letters| !dead_letters.unhandled().is_empty())
    }

    /// Returns whether a version has passed what the present one had passed a moment ago, and has handled its parked
    /// events before the position that is needed. One that was in place before continues from there.
    fn has_caught_up(&mut self, id: ProcessorId, present: ProcessorId) -> bool {
        let now = self.recorded;
        let (Some(next), Some(present)) = (self.processors.get(&id), self.processors.get(&present)) else {
            return false;
        };
        // The other version must inherit the tokens that the reset leaves.
        if self.is_resetting(present.id) {
            return false;
        }
        let (low, high, parked, passed) = (next.low(), next.high(), next.first_parked(), present.pending_from());
        if next.role == Role::Previous {
            return true;
        }
        if self.resets.contains_key(&id) {
            return false;
        }
        // If it started further ahead, the present version first handles what it skipped.
        let is_behind = high <= passed;
        let Some(promotion) = self.promotions.get_mut(&id) else { return false };
        let has_passed = low >= Some(promotion.needed);
        if low >= passed || (has_passed && now.since(promotion.since) <= CAUGHT_UP_WITHIN) {
            if parked.is_none_or(|parked| parked >= promotion.needed) {
                return is_behind;
            }
            // The needed position stays, since a busy sequence always has later events parked.
            promotion.since = now;
        } else if has_passed {
            (promotion.needed, promotion.since) = (passed.unwrap_or_default(), now);
        }
        false
    }

    /// Replaces the version in place. What it has passed are replays for the other version, except for the events that
    /// it has set aside: no version has handled them yet.
    fn replace(&mut self, index: LogIndex, present: ProcessorId, id: ProcessorId) {
        let (items_max, now) = (self.limits.token_items_max, self.recorded);
        let Some(mut next) = self.processors.remove(&id) else { return };
        self.remember_replaced(present, &next);
        if let Some(previous) = self.processors.get(&present).filter(|_| self.level >= FeatureLevel::SAFE_DEFAULTS) {
            let what = Happening::Promoted(split(&previous.definition.name).1, split(&next.definition.name).1);
            self.timeline.add((index, now), Some(&next.definition.name), what);
        }
        if let Some(previous) = self.processors.get(&present).filter(|_| self.level >= FeatureLevel::RECEIPTS) {
            let added = self.added_to(previous, &next);
            self.databases.entry(id).and_modify(|expected| expected.replays = added.until.clone());
            self.added.insert(id, added);
        }
        if let Some(previous) = self.processors.get_mut(&present) {
            for record in next.segments.values_mut() {
                record.token.replay_passed(&previous.passed(record.segment, next.fingerprint), items_max);
            }
            if self.level >= FeatureLevel::PROGRAMS {
                next.expect_unhandled(previous, self.level, now);
            }
            if self.level >= FeatureLevel::SAFE_DEFAULTS {
                next.replay_parked(previous, now);
            }
            for record in previous.segments.values_mut().filter(|record| record.claim.owner.is_some()) {
                record.claim.give(None, self.issued.next_epoch(), index);
            }
            (previous.role, previous.changed) = (Role::Previous, index);
        }
        // What the other version has handled meanwhile must not be new again.
        next.replay.iter_mut().for_each(|replay| replay.as_new = false);
        (next.role, next.changed) = (Role::Present, index);
        self.processors.insert(id, next);
        self.promotions.remove(&id);
        self.begin_added(present);
        // Segments that were to be split or merged have no owner any more, which may be all that they waited for.
        if self.level >= FeatureLevel::PROGRAMS {
            self.reshape(index, present, None);
        }
        self.mark_changed(index);
    }
}

impl Processor {
    /// Records which events `previous` has passed without handling them, if both have the same sequences.
    fn expect_unhandled(&mut self, previous: &Self, level: FeatureLevel, now: Timestamp) {
        if previous.fingerprint != self.fingerprint {
            return;
        }
        let mut unhandled = BTreeMap::<SequenceKey, DeadLetterQueue>::new();
        let dropped = if level >= FeatureLevel::MANY_SEQUENCES { previous.still_dropped() } else { BTreeMap::new() };
        let set_aside = previous.set_aside.iter().map(|(sequence, waits)| (sequence, &waits.dead_letters));
        for (sequence, dead_letters) in set_aside.chain(&dropped) {
            let hash = sequence.hash();
            let Some(next) = self.segment_of(hash).and_then(|(_, record)| record.token.next(hash)) else { continue };
            let dead_letters = dead_letters.clone().split_off(next).unhandled();
            if !dead_letters.is_empty() {
                unhandled
                    .entry(sequence.clone())
                    .and_modify(|known| known.merge(&dead_letters))
                    .or_insert(dead_letters);
            }
        }
        if unhandled.is_empty() {
            return;
        }
        let replay = self.replay_after(previous, now);
        for (sequence, dead_letters) in unhandled {
            replay.dropped.entry(sequence).or_default().merge(&dead_letters);
        }
    }

    /// Makes those of its parked events replays that `previous` has handled in its place, also if a reset has dropped
    /// them. Dropped events that have failed stay new: `previous` may have passed them as replays.
    fn replay_parked(&mut self, previous: &Self, now: Timestamp) {
        let (dropped, own) = (previous.still_dropped(), self.still_dropped());
        let unfailed = own.iter().filter(|(_, it)| it.first().is_some_and(|first| first.attempts == WAS_PARKED));
        let parked = self.parked().map(|(key, it)| (key, &it.dead_letters)).chain(unfailed);
        let handled = parked.filter_map(|(key, parked)| {
            let part = Segment::of_hash(key.hash());
            let passed = previous.passed(part, self.fingerprint).into_iter().filter(|(of, _)| of.overlaps(part));
            let unhandled = previous.set_aside.get(key).map(|it| &it.dead_letters).into_iter().chain(dropped.get(key));
            let unhandled = unhandled.filter_map(|it| Some(it.first()?.position));
            let ends = passed.map(|(_, until)| until).chain(unhandled);
            let until = ends.fold(parked.last()?.next(), Position::min);
            Some(Span { from: parked.first()?.position, until, part })
        });
        let spans: Vec<Span> = handled.filter(|span| span.from < span.until && self.role == Role::Previous).collect();
        if !spans.is_empty() {
            self.replay_after(previous, now).committed.0.extend(spans);
        }
    }

    /// Returns the replay that records what it inherits from `previous`.
    fn replay_after(&mut self, previous: &Self, now: Timestamp) -> &mut Replay {
        let (from, until) = (self.low().unwrap_or_default(), previous.high().unwrap_or_default());
        let (phase, dropped, committed) = (ReplayPhase::Ended, BTreeMap::new(), Committed::default());
        let replay = Replay { context: None, started: now, from, until, phase, dropped, committed, as_new: false };
        self.replay.get_or_insert(replay)
    }

    /// Returns the positions that it has passed in each part of `segment`, for a version with this fingerprint. Another
    /// sequencing policy puts events into other segments, so that only the lowest position holds for all of them.
    pub(super) fn passed(&self, segment: Segment, fingerprint: u64) -> Vec<(Segment, Position)> {
        if fingerprint != self.fingerprint {
            return Vec::from([(Segment::ROOT, self.pending_from().unwrap_or_default())]);
        }
        let same = self.segments.get(&segment.name()).filter(|record| record.segment == segment);
        let records = same.into_iter().chain(self.segments.values().filter(|_| same.is_none()));
        let items = records.filter(|record| record.segment.overlaps(segment)).flat_map(|record| record.token.items());
        items.map(|item| (item.part, item.next.max(item.replay_until))).collect()
    }
}
