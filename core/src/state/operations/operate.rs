//! Changes made by operators, each with an operation id by which its outcome can be queried.

use alloc::{boxed::Box, collections::BTreeMap, string::String};
use core::time::Duration;

use uuid::Uuid;

use super::marks::UNBOUNDED;
use crate::{
    claim::{Claim, Cooldown, CooldownCause, Motion, Pin},
    command::{
        Change, Existing, Invalid, LimitReached, NotFound, Operate, Outcome, Preview, RefusalReason,
        canonical::Canonical,
    },
    common::{
        Epoch, FeatureLevel, Generation, LimitName, LogIndex, Position, ProcessorId, SegmentId, shared_map::SharedMap,
    },
    processor::{
        Definition, Handler, Processor, SegmentRecord, Start,
        declaration::Policy,
        replay::Span,
        scale::Scale,
        version::{Role, split},
    },
    segment::{Segment, token::Token},
    state::{Goal, IssuedIds, Operation, State, exists, invalid, not_found, processor_not_found},
};

impl State {
    /// Applies a change once, however often it is proposed.
    pub(in crate::state) fn operate(&mut self, index: LogIndex, operate: &Operate, preview: Preview) -> Outcome {
        if let Some(outcome) = self.repeated(operate.operation, &operate.change) {
            return outcome;
        }
        // If anything in it is too long, nothing is remembered, not even the refusal.
        if let Err(exceeded) = operate.within(&self.limits) {
            return Outcome::Refused(exceeded.into());
        }
        let Operate { operation, principal, reason, change } = operate;
        let (subject, digest) = (change.subject(self), change.canonical_digest());
        let redefined = match change {
            Change::Create(definition) => self.defined(&definition.name),
            Change::Edit(name, _) | Change::EditKeeping(name, ..) => self.processor(name),
            _ => None,
        };
        let before = redefined.map(|it| (it.id, it.definition.criteria.clone()));
        let is_void = self.limits_after(change) == Some(self.limits);
        let outcome = self.change_as_previewed(index, change, reason.as_deref(), preview);
        if let Some((id, criteria)) = before
            && self.processors[&id].definition.criteria != criteria
        {
            self.remember_criteria(id, criteria.clone());
            self.on_criteria_changed(id, &criteria);
        }
        let known = Operation {
            operation: *operation,
            index,
            recorded: self.recorded,
            principal: principal.clone(),
            reason: reason.clone(),
            kind: change.kind(),
            subject,
            digest,
            outcome: outcome.clone(),
            goal: self.goal(change),
        };
        self.operations.push_back(known);
        if !is_void && matches!(outcome, Outcome::Done | Outcome::Changed(1..)) {
            self.note_operation(index);
        }
        while self.operations.len() > self.limits.operations_max as usize {
            self.operations.pop_front();
        }
        outcome
    }

    /// Returns the answer to a change under an id that was used before; `None` if it was not.
    #[must_use]
    pub fn repeated(&self, operation: Uuid, change: &Change) -> Option<Outcome> {
        let known = self.operations.iter().find(|known| known.operation == operation)?;
        Some(known.again(change))
    }

    /// Returns the outcome that a change under a new id would have, without applying it (`dry_run`).
    #[must_use]
    pub fn try_change(&self, change: &Change) -> Outcome {
        if let Err(exceeded) = change.within(&self.limits) {
            return Outcome::Refused(exceeded.into());
        }
        self.clone().change(self.changed, change, None, UNBOUNDED)
    }

    fn change_as_previewed(
        &mut self,
        index: LogIndex,
        change: &Change,
        reason: Option<&str>,
        Preview { as_of, skipped }: Preview,
    ) -> Outcome {
        if as_of.is_some_and(|mark| self.is_outdated(change, mark)) {
            return Outcome::Refused(RefusalReason::Outdated);
        }
        let outcome = self.change(index, change, reason, as_of.map_or(UNBOUNDED, |mark| mark.until));
        if let (Change::Reset(name, ..) | Change::ResetAsNew(name, ..), Outcome::Changed(1..)) = (change, &outcome)
            && skipped > 0
            && let Some(processor) = self.id_of(name).and_then(|id| self.processors.get_mut(&id))
        {
            processor.skipped = processor.skipped.saturating_add(skipped);
        }
        outcome
    }

    /// Makes a change, which spares the events from `until` on.
    fn change(&mut self, index: LogIndex, change: &Change, reason: Option<&str>, until: Position) -> Outcome {
        match self.make_change(index, change, reason, until) {
            Outcome::Changed(count) => Outcome::Changed(count.max(self.end_waits(index, change).into())),
            other => other,
        }
    }

    fn make_change(&mut self, index: LogIndex, change: &Change, reason: Option<&str>, until: Position) -> Outcome {
        match change {
            Change::Create(definition) => self.create(index, definition),
            Change::Delete(name) => self.delete(index, name),
            Change::Pause(name, paused) => self.set_option(index, name, *paused, |it| &mut it.paused),
            Change::Throttle(name, rate) => self.set_option(index, name, *rate, |it| &mut it.rate),
            Change::Scale(name, scale) => self.scale(index, name, *scale),
            Change::Release(name, segment) => self.release(index, name, *segment),
            Change::Claim(name, segment, node) | Change::Move(name, segment, node) => {
                self.claim(index, name, *segment, Pin { node: *node, reason: reason.map(String::from) })
            }
            Change::Split(name, segment) => self.split(index, name, *segment),
            Change::Merge(name, segment) => self.merge(index, name, *segment),
            Change::Reset(name, to, context) => self.reset(index, name, *to, context.clone(), false, until),
            Change::ResetAsNew(name, to, context) => self.reset(index, name, *to, context.clone(), true, until),
            Change::Unpin(name, segment) => self.unpin(index, name, *segment),
            Change::DeadLetters(name, selection, change) => match self.id_of(name) {
                Some(id) => self.change_dead_letters(index, id, selection, *change, until),
                None => processor_not_found(name),
            },
            Change::EditDeadLetter(name, edit) => self.edit_dead_letter(index, name, edit),
            Change::Edit(name, edit) => self.edit(index, name, edit),
            Change::EditKeeping(name, edit, kept) => self.edit_keeping(index, name, edit, *kept),
            Change::Promote(name, promote) => self.promote(index, name, *promote),
            Change::SetLimits(_) | Change::SetLimit(..) => {
                self.set_limits(index, self.limits_after(change).unwrap_or(self.limits))
            }
            Change::Expect(_) => Outcome::Done,
            Change::Leave(node) => self.leave(index, *node),
            Change::Drain(node, is_drained) => self.set_drained(index, *node, *is_drained),
            Change::Lead(node, _) if self.members.contains_key(node) => Outcome::Done,
            Change::Lead(node, _) => not_found(NotFound::Member(*node)),
            Change::SkipEvent(name, segment, position) => self.skip_event(index, name, *segment, *position),
            Change::CreateContext(name) => self.create_context(index, name),
            Change::DeleteContext(name) => self.delete_context(index, name),
            Change::MergeContexts(name, sources) => self.merge_contexts(index, name, sources),
        }
    }

    /// Returns the goal of a change that its entry does not reach.
    fn goal(&self, change: &Change) -> Option<Goal> {
        match change {
            Change::Release(name, segment)
            | Change::Claim(name, segment, _)
            | Change::Move(name, segment, _)
            | Change::Split(name, Some(segment))
            | Change::Merge(name, Some(segment)) => self.id_of(name).map(|id| Goal::Settled(id, *segment)),
            Change::Split(name, None) | Change::Merge(name, None) => {
                let processor = self.processor(name)?;
                let (segment, _) = processor.segments.iter().find(|(_, record)| record.reshape.is_some())?;
                Some(Goal::Settled(processor.id, *segment))
            }
            Change::Promote(name, _) => {
                let pending = self.versions(split(name).0).find(|(_, id)| self.promotions.contains_key(id));
                pending.map(|(_, id)| Goal::Promoted(id))
            }
            Change::Reset(name, ..) | Change::ResetAsNew(name, ..) => {
                self.id_of(name).filter(|id| self.resets.contains_key(id)).map(Goal::Reset)
            }
            Change::Expect(peer) => Some(Goal::Joined(peer.clone())),
            Change::Leave(node) => Some(Goal::Left(*node)),
            Change::Drain(node, true) => Some(Goal::Drained(*node)),
            Change::Lead(node, term) => Some(Goal::Leads(*node, *term)),
            _ => None,
        }
    }

    /// Returns whether the goal is reached, as far as the state shows; the state does not contain the leader.
    #[must_use]
    pub fn reached(&self, goal: &Goal) -> bool {
        match goal {
            Goal::Settled(id, segment) => {
                let record = self.processors.get(id).and_then(|processor| processor.segments.get(segment));
                record.is_none_or(|record| record.claim.motion == Motion::Stay && record.reshape.is_none())
            }
            Goal::Joined(peer) => self.members.values().any(|member| member.peer == *peer),
            Goal::Left(node) => !self.members.contains_key(node),
            Goal::Promoted(id) => !self.promotions.contains_key(id),
            Goal::Reset(id) => !self.is_resetting(*id),
            Goal::Drained(node) => !self.drained.contains(node) || self.work_of(*node) == (0, 0),
            Goal::Leads(..) => true,
        }
    }

    fn create(&mut self, index: LogIndex, definition: &Definition) -> Outcome {
        let limits = self.limits;
        let name = &definition.name;
        if let Some(&id) = self.names.get(name) {
            return self.create_again(index, id, definition);
        }
        let (base, version) = if self.has_versions() { split(name) } else { (name.as_str(), 1) };
        if name.is_empty() || name.contains('/') || (version == 1 && base != name) {
            return invalid(Invalid::ProcessorName(name.clone()));
        }
        let present = self.in_place(base).and_then(|id| self.processors.get(&id)).filter(|_| self.has_versions());
        if let Some(Definition { name, context, .. }) = present.map(|present| &present.definition) {
            let present = split(name).1;
            if version < present {
                return exists(Existing::Version { processor: base.into(), version: present });
            }
            if definition.context != *context {
                return invalid(Invalid::VersionContext(base.into()));
            }
        }
        let role = if present.is_some() { Role::Next } else { Role::Present };
        if self.processors.len() >= limits.processors_max as usize {
            return Outcome::Refused(RefusalReason::Limit(LimitReached::new(
                LimitName::Processors,
                limits.processors_max,
            )));
        }
        if definition.segments == 0 || definition.segments > limits.segments_max {
            return invalid(Invalid::Segments { segments: definition.segments, max: limits.segments_max });
        }
        if definition.backoff.first_ms == 0 || definition.backoff.attempts == 0 {
            return invalid(Invalid::Backoff);
        }
        if self.listed_context(definition.context).is_none() {
            return not_found(NotFound::Context(definition.context));
        }
        let head = self.head(definition.context);
        let start = match definition.start {
            Start::Beginning => self.start(definition.context),
            Start::Head => head,
            Start::At(position) if position > head => {
                return invalid(Invalid::StartBeyondHead { start: position, head });
            }
            Start::At(position) => position,
        };
        let id = self.issued.processor.next();
        self.issued.processor = id;
        self.names.insert(name.clone(), id);
        self.processors.insert(
            id,
            Processor { role, created_epoch: self.issued.epoch, ..fresh(id, definition, start, self.recorded, index) },
        );
        if definition.handler == Handler::Embedded && self.level >= FeatureLevel::SAFE_DEFAULTS {
            self.set_default_deadline(id);
        }
        self.begin_added(id);
        self.begin_skips(id, start);
        self.mark_changed(index);
        Outcome::Changed(1)
    }

    /// Returns the definition that a processor has after a node has started whose program declares this one.
    #[must_use]
    pub fn redefined(&self, declared: &Definition) -> Definition {
        let wanted = Definition { criteria: self.criteria_with(declared), ..declared.clone() };
        let is_edited =
            |it: &&Processor| it.definition.handler == Handler::Embedded && self.declared.contains_key(&it.id);
        let Some(Processor { id, definition: known, .. }) = self.defined(&declared.name).filter(is_edited) else {
            return wanted;
        };
        let edit = self.newly_declared(*id, Policy::of(declared, None)).edit(known.backoff);
        Definition { on_error: known.on_error, backoff: known.backoff, ..wanted }.edited(&edit)
    }

    fn create_again(&mut self, index: LogIndex, id: ProcessorId, definition: &Definition) -> Outcome {
        let wanted = self.redefined(definition);
        let Some(known) = self.processors.get_mut(&id) else { return processor_not_found(&definition.name) };
        let outcome = known.redefine(&wanted);
        if outcome == Outcome::Changed(1) {
            known.changed = index;
            self.mark_changed(index);
        }
        if definition.handler == Handler::Embedded && matches!(outcome, Outcome::Changed(_)) {
            self.declared.entry(id).and_modify(|declared| declared.policy = Policy::of(definition, None));
        }
        outcome
    }

    fn delete(&mut self, index: LogIndex, name: &str) -> Outcome {
        let Some(processor) = self.processor(name) else { return processor_not_found(name) };
        let (id, name) = (processor.id, processor.definition.name.clone());
        let base = split(&name).0;
        if self.has_versions() && self.in_place(base) == Some(id) && self.versions(base).count() > 1 {
            return invalid(Invalid::HasVersions(base.into()));
        }
        if self.promotions.contains_key(&id) {
            self.cancel_promotions(index, base);
        }
        self.remember_deleted(index, id, base);
        self.names.remove(&name);
        self.processors.remove(&id);
        self.resets.remove(&id);
        self.deadlines.remove(&id);
        self.databases.remove(&id);
        self.declared.remove(&id);
        self.added.remove(&id);
        self.emit_targets.remove(&id);
        self.skips.remove(&id);
        self.troubles.remove(&id);
        self.timeline.vacant.retain(|(processor, _), _| *processor != id);
        self.instances.values_mut().for_each(|announced| drop(announced.remove(&id)));
        self.on_manager_deleted(index, base);
        self.mark_changed(index);
        Outcome::Changed(1)
    }

    fn scale(&mut self, index: LogIndex, name: &str, scale: Option<Scale>) -> Outcome {
        let max = self.limits.segments_max;
        let is_automatic = scale == Some(Scale::AUTOMATIC) && self.level >= FeatureLevel::SAFE_DEFAULTS;
        if let Some(Scale { min, max: wanted }) = scale.filter(|scale| !is_automatic && !scale.is_valid(max)) {
            return invalid(Invalid::Scale { min, wanted, max });
        }
        self.set_option(index, name, scale, |processor| &mut processor.scale)
    }

    /// Sets the field of a processor that `option` selects, unless it has that value already.
    fn set_option<T: PartialEq>(
        &mut self,
        index: LogIndex,
        name: &str,
        value: T,
        option: fn(&mut Processor) -> &mut T,
    ) -> Outcome {
        let Some(processor) = self.id_of(name).and_then(|id| self.processors.get_mut(&id)) else {
            return processor_not_found(name);
        };
        if *option(processor) == value {
            return Outcome::Changed(0);
        }
        *option(processor) = value;
        processor.changed = index;
        self.mark_changed(index);
        Outcome::Changed(1)
    }

    fn release(&mut self, index: LogIndex, name: &str, segment: SegmentId) -> Outcome {
        let now = self.recorded;
        let until = now.after(Duration::from_millis(u64::from(self.limits.release_bar_ms)));
        self.with_claim(index, name, segment, |claim, _| {
            let Some(owner) = claim.owner else { return false };
            claim.start_cooldown(now, Cooldown { node: owner, until, cause: CooldownCause::Released });
            // The pin asks for the node that the segment is now released from.
            claim.pin = None;
            claim.motion = Motion::Release;
            true
        })
    }

    fn claim(&mut self, index: LogIndex, name: &str, segment: SegmentId, pin: Pin) -> Outcome {
        let node = pin.node;
        let Some(processor) = self.processor(name) else { return processor_not_found(name) };
        if !self.can_run(node, processor) {
            return invalid(Invalid::CannotRun { node, processor: name.into() });
        }
        if processor.segments.get(&segment).is_some_and(|record| record.claim.owner.is_none()) {
            self.note_arrival(index, (processor.id, segment), node);
        }
        self.with_claim(index, name, segment, |claim, issued| {
            claim.cooldowns.retain(|cooldown| cooldown.node != node);
            let bound = claim.pin.as_deref() == Some(&pin);
            claim.pin = Some(Box::new(pin));
            let Some(owner) = claim.owner else {
                claim.give(Some(node), issued.next_epoch(), index);
                return true;
            };
            let motion = if owner == node { Motion::Stay } else { Motion::To(node) };
            let goes = core::mem::replace(&mut claim.motion, motion) == motion;
            !(goes && bound)
        })
    }

    /// Skips the event that blocks a segment. The request names the event, so that no other one is skipped; the claim
    /// is renewed, so that a running try of the event is fenced.
    fn skip_event(&mut self, index: LogIndex, name: &str, segment: SegmentId, position: Position) -> Outcome {
        if self.id_of(name).is_some_and(|id| self.skip_hung(index, id, segment, position)) {
            return Outcome::Changed(1);
        }
        let Some(processor) = self.id_of(name).and_then(|id| self.processors.get_mut(&id)) else {
            return processor_not_found(name);
        };
        let Some(record) = processor.segments.get_mut(&segment) else {
            return not_found(NotFound::Segment { processor: name.into(), segment });
        };
        let waits_with = record.stalled.as_ref().map(|stall| stall.position);
        if waits_with != Some(position) {
            let hung = self.troubles.get(&processor.id).into_iter().flat_map(|it| it.hung()).map(|(_, call)| call);
            let mut hung = hung.filter(|call| call.segment == segment && !call.is_batch && call.position != position);
            let (processor, waits_with) = (name.into(), waits_with.or(hung.next().map(|call| call.position)));
            return invalid(Invalid::WaitsWithOther { processor, segment, position, waits_with });
        }
        if record.token.low() < position {
            return invalid(Invalid::NotFirst { processor: name.into(), segment, position });
        }
        record.token.advance(position.next());
        record.stalled = None;
        record.claim.renew(self.issued.next_epoch(), index);
        processor.skipped += 1;
        processor.changed = index;
        let (id, part) = (processor.id, record.segment);
        self.expect_skipped(id, Span { from: position, until: position.next(), part });
        self.finish_replay(index, id);
        self.mark_changed(index);
        Outcome::Changed(1)
    }

    fn unpin(&mut self, index: LogIndex, name: &str, segment: SegmentId) -> Outcome {
        self.with_claim(index, name, segment, |claim, _| claim.pin.take().is_some())
    }

    fn with_claim(
        &mut self,
        index: LogIndex,
        name: &str,
        segment: SegmentId,
        change: impl FnOnce(&mut Claim, &mut IssuedIds) -> bool,
    ) -> Outcome {
        let Some(processor) = self.id_of(name).and_then(|id| self.processors.get_mut(&id)) else {
            return processor_not_found(name);
        };
        let Some(record) = processor.segments.get_mut(&segment) else {
            return not_found(NotFound::Segment { processor: name.into(), segment });
        };
        if !change(&mut record.claim, &mut self.issued) {
            return Outcome::Changed(0);
        }
        processor.changed = index;
        self.mark_changed(index);
        Outcome::Changed(1)
    }
}

impl Processor {
    /// Applies the definition of an existing processor. Embedded processors propose theirs at each start of a node, so
    /// whatever may change does change; the rules that decide where an event belongs may not.
    fn redefine(&mut self, definition: &Definition) -> Outcome {
        let known = &self.definition;
        if definition.fingerprint() != self.fingerprint || definition.context != known.context {
            let (stored, wanted) = (known.sequencing.clone(), definition.sequencing.clone());
            return exists(Existing::Sequencing { processor: known.name.clone(), stored, wanted });
        }
        let embedded = (&definition.handler, &known.handler) == (&Handler::Embedded, &Handler::Embedded);
        let mut wanted = Box::new(definition.clone());
        if embedded {
            (wanted.segments, wanted.start) = (known.segments, known.start);
        }
        if *wanted == *known {
            return Outcome::Changed(0);
        }
        if !embedded {
            return exists(Existing::Processor(known.name.clone()));
        }
        self.definition = *wanted;
        Outcome::Changed(1)
    }
}

fn fresh(
    id: ProcessorId,
    definition: &Definition,
    start: Position,
    created: crate::common::Timestamp,
    changed: LogIndex,
) -> Processor {
    // Each component has segments of its own.
    let count = definition.segments.max(definition.sequencing.components().count() as u32);
    let segments = Segment::cover(count).into_iter().map(|segment| {
        let record = SegmentRecord {
            segment,
            token: Token::new(segment, start),
            claim: Claim::default(),
            stalled: None,
            reshape: None,
        };
        (segment.name(), record)
    });
    Processor {
        id,
        definition: definition.clone(),
        fingerprint: definition.fingerprint(),
        version: 1,
        role: Role::Present,
        generation: Generation(0),
        paused: false,
        rate: None,
        scale: None,
        replay: None,
        created,
        created_epoch: Epoch(0),
        replaces_rows: false,
        changed,
        segments: segments.collect(),
        set_aside: SharedMap::new(),
        recalled: BTreeMap::new(),
        dead_letters: 0,
        unlisted: 0,
        skipped: 0,
    }
}
