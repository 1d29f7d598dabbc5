//! Applies the changes of [`Compaction`](crate::erasure::compaction::Compaction).

use alloc::{string::String, sync::Arc, vec::Vec};
use core::{mem, time::Duration};

use super::OUTDATED;
use crate::{
    command::{Invalid, Outcome},
    common::{ContextId, FeatureLevel, LogIndex, Position, ProcessorId},
    erasure::compaction::{BaselineLocation, CompactionChange, Floor, Floors, Quote, Quoted, Step, first_position},
    processor::dead_letter::{DeadLetterQueue, Payload},
    state::{State, invalid},
};

impl State {
    pub(super) fn change_compaction(&mut self, index: LogIndex, change: &CompactionChange) -> Outcome {
        let (period_ms, may_compact) = (self.shortest_period_ms(), self.compaction_period().is_some());
        let compaction = &mut self.safeguards.compaction;
        match (change, compaction.step) {
            (CompactionChange::Seal, _) => return Outcome::Done,
            (CompactionChange::DropStubs(context, false), _) => drop(compaction.contexts.remove(context)),
            (CompactionChange::DropStubs(context, true), _) => match self.drop_refusal(*context) {
                Some(refusal) => return refusal,
                None => drop(self.safeguards.compaction.contexts.insert(*context)),
            },
            (CompactionChange::Drop(floors), Step::Idle) if !floors.is_empty() => {
                return self.drop_stubs(index, floors);
            }
            (CompactionChange::Drop(floors), Step::Writing(_)) if floors.is_empty() => {
                compaction.step = Step::Writing(index);
            }
            (CompactionChange::Quotes(of, _) | CompactionChange::Part(of, _), Step::Writing(at)) if *of == at => {
                return Outcome::Done;
            }
            (CompactionChange::Written(of, _), Step::Writing(at)) if *of == at => {
                compaction.step = Step::Written(BaselineLocation { at, end: index }, period_ms.unwrap_or(0));
            }
            (CompactionChange::Ready(node, at), _) => drop(compaction.ready.insert(*node, *at)),
            (CompactionChange::Compact(at, chunks), Step::Written(baseline, _))
                if may_compact && *at == baseline.at && compaction.ready.values().any(|ready| ready == at) =>
            {
                let ready = self.members.keys().map(|node| (*node, compaction.ready.get(node).copied()));
                compaction.ready = ready.map(|(node, at)| (node, at.unwrap_or_default())).collect();
                (compaction.compacted, compaction.step) = (compaction.with_baseline(baseline), Step::Idle);
                self.storage.round = index;
                chunks.iter().for_each(|chunk| self.await_examination(*chunk));
            }
            _ => return OUTDATED,
        }
        self.changed = index;
        Outcome::Done
    }

    /// Returns why a context cannot drop its stubs. The positions of a merged context count those of its sources,
    /// and the revisions of a context that was created again are found by counting the stubs of the deleted one.
    #[must_use]
    pub fn drop_refusal(&self, context: ContextId) -> Option<Outcome> {
        let mut sources = self.contexts.values().flat_map(|known| &known.merges);
        let has_predecessor = self.start(context) > first_position(&self.safeguards.compaction.floors, context);
        let needs_stubs =
            context == ContextId::SYSTEM || has_predecessor || sources.any(|source| source.context == context);
        let refusal = needs_stubs.then(|| invalid(Invalid::NeedsStubs(self.context_name(context))));
        self.refusal_unless_own(context).or(refusal)
    }

    /// Returns whether a context drops stubs, or has dropped some.
    pub(in crate::state) fn loses_stubs(&self, context: ContextId) -> bool {
        let compaction = &self.safeguards.compaction;
        compaction.contexts.contains(&context) || compaction.floors.contains_key(&context)
    }

    /// Returns the retention period that sets how long a complete baseline waits; `None` if there is no such baseline,
    /// or a paused restore holds it. The baseline keeps its pace if the last context stops dropping its stubs.
    #[must_use]
    pub fn compaction_period(&self) -> Option<Duration> {
        let compaction = &self.safeguards.compaction;
        let Step::Written(_, earlier_ms) = compaction.step else { return None };
        let is_held = !compaction.contexts.is_disjoint(&self.safeguards.retention.held);
        // Backups fail until a lost object has its stand-in, which waits for this cycle.
        let ms = if self.losses.given_up.is_empty() { self.shortest_period_ms().unwrap_or(earlier_ms) } else { 0 };
        (!is_held).then(|| Duration::from_millis(ms))
    }

    /// Returns the shortest retention period of the contexts that drop stubs.
    fn shortest_period_ms(&self) -> Option<u64> {
        self.safeguards.compaction.contexts.iter().filter_map(|id| self.storage.retention.get(id).copied()).min()
    }

    /// Returns whether a context may get this floor: it has opted in and is not held, and the events below are erased
    /// and handled.
    #[must_use]
    pub fn may_drop(&self, context: ContextId, floor: &Floor) -> bool {
        let compaction = &self.safeguards.compaction;
        compaction.contexts.contains(&context)
            && !self.safeguards.retention.held.contains(&context)
            && (first_position(&compaction.floors, context).next()..=self.head(context)).contains(&floor.position)
            && floor.last_entry < self.storage.rules.none_before(context)
            && self.needed_by_processors(context).all(|(_, needed)| needed >= floor.position)
    }

    fn drop_stubs(&mut self, index: LogIndex, floors: &Floors) -> Outcome {
        if !floors.iter().all(|(context, floor)| self.may_drop(*context, floor)) {
            return OUTDATED;
        }
        self.raise_floors(index, floors);
        Outcome::Done
    }

    /// Makes this the state of a baseline for an older copy of a log, whose events below these floors were dropped
    /// since. Returns `false` if a merged context needs them.
    #[must_use]
    pub fn drop_compacted(&mut self, index: LogIndex, floors: &Floors) -> bool {
        if floors.keys().any(|id| self.contexts.contains_key(id) && self.drop_refusal(*id).is_some()) {
            return false;
        }
        // This cycle replaces any unfinished one, and compacts its entries too.
        let widened = floors.iter().map(|(context, floor)| {
            let earlier = self.safeguards.compaction.floors.get(context).unwrap_or(floor);
            (*context, Floor { first_entry: floor.first_entry.min(earlier.first_entry), ..*floor })
        });
        self.raise_floors(index, &widened.collect());
        self.level = self.level.max(FeatureLevel::SAFEGUARDS);
        true
    }

    fn raise_floors(&mut self, index: LogIndex, floors: &Floors) {
        for (id, context) in &mut self.contexts {
            while context.tail.start() < first_position(floors, *id) && context.tail.forget_oldest().is_some() {}
        }
        let compaction = &mut self.safeguards.compaction;
        compaction.floors.extend(floors);
        (compaction.dropped_at, compaction.step, self.changed) = (index, Step::Writing(index), index);
    }

    /// Empties all causes and edited payloads, and returns them.
    pub fn take_quotes(&mut self) -> Vec<Quote> {
        let mut quotes = Vec::new();
        self.replace_quotes(&mut |quote| {
            let empty = match &quote.content {
                Quoted::Cause(_) => Quoted::Cause(String::new()),
                Quoted::Edit(payload) => Quoted::Edit(Payload { kind: payload.kind, data: Vec::new() }),
            };
            quotes.push(quote);
            empty
        });
        quotes
    }

    /// Undoes [`take_quotes`](Self::take_quotes). Returns whether these are the quotes that it has returned.
    #[must_use]
    pub fn put_quotes(&mut self, quotes: Vec<Quote>) -> bool {
        let (mut quotes, mut fit) = (quotes.into_iter(), true);
        self.replace_quotes(&mut |empty| {
            let quote = quotes.next().filter(|it| (it.processor, it.position) == (empty.processor, empty.position));
            fit &= quote.is_some();
            quote.unwrap_or(empty).content
        });
        fit && quotes.next().is_none()
    }

    /// Visits all that [`forget_copies`](Self::forget_copies) does.
    fn replace_quotes(&mut self, replace: &mut Replace<'_>) {
        for incident in &mut self.incidents {
            replace_cause(incident.processor, incident.position, &mut incident.cause, replace);
        }
        for (id, processor) in &mut self.processors {
            for dead_letters in processor.replay.iter_mut().flat_map(|replay| replay.dropped.values_mut()) {
                replace_edits(*id, dead_letters, replace);
            }
            for set_aside in processor.set_aside.values_mut() {
                let position = set_aside.first().position;
                replace_edits(*id, &mut set_aside.dead_letters, replace);
                set_aside.causes_mut().for_each(|cause| replace_cause(*id, position, cause, replace));
            }
            for stall in processor.segments.values_mut().filter_map(|record| record.stalled.as_mut()) {
                replace_cause(*id, stall.position, &mut stall.failure.cause, replace);
            }
        }
    }
}

type Replace<'r> = dyn FnMut(Quote) -> Quoted + 'r;

fn replace_cause(processor: ProcessorId, position: Position, cause: &mut String, replace: &mut Replace<'_>) {
    if let Quoted::Cause(new) = replace(Quote { processor, position, content: Quoted::Cause(mem::take(cause)) }) {
        *cause = new;
    }
}

fn replace_edits(processor: ProcessorId, dead_letters: &mut DeadLetterQueue, replace: &mut Replace<'_>) {
    let edits: Vec<_> = dead_letters.edited().filter_map(|at| Some((at, dead_letters.at(at)?.edited?))).collect();
    for (position, payload) in edits {
        let content = Quoted::Edit(Arc::unwrap_or_clone(payload));
        if let Quoted::Edit(new) = replace(Quote { processor, position, content }) {
            dead_letters.set_edited(position, Some(Arc::new(new)));
        }
    }
}
