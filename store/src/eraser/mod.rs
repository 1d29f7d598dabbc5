//! Applies the rules of erasures to the entries of a chunk.

mod quotes;
mod survey;

use std::{
    collections::{BTreeMap, BTreeSet},
    io,
};

use evener_core::{
    common::{ContextId, LogIndex, Position, ProcessorId},
    erasure::{
        ChunkCopies, ChunkRecord, Copies, Rules, Storage, compaction::Compacted, loss::is_lost, reported_failure,
        snapshot_context, snapshot_of,
    },
    events::{Criteria, Criterion, EventContent, timer::record},
    state::State,
};

pub use self::survey::{
    Live, Managers, Planner, Snapshots, Survey, Taken, Unrepeatable, count_from, may_concern, selected_from,
};
use crate::{
    encoding::{
        codec::{EncodedEvent, borrow_event},
        payload::{Blanking, blank},
    },
    events::EventReader,
    format::{
        apply_result::ApplyResult,
        frame::{Frame, FrameKind, STEP_BYTES},
    },
    index::Wanted,
    journal::Rewritten,
};

/// Blanks one chunk.
pub struct Eraser {
    reader: EventReader,
    rules: Rules,
    copies: Copies,
    compacted: Compacted,
    /// Chunks that are known to have no erased event, so that the events quoted from them need not be read.
    untouched: BTreeSet<LogIndex>,
    /// Whether the events that have copies are erased.
    known: BTreeMap<(ContextId, Position), bool>,
    /// Whether it has found anything that is erased, blanked already or not.
    pub has_erased: bool,
    /// Whether it has found padding.
    pub has_padding: bool,
    /// The content that it has left, and that the index cannot find.
    pub left: ChunkCopies,
}

impl Eraser {
    /// Creates one for the current round.
    #[must_use]
    pub fn new(reader: EventReader, storage: &Storage) -> Self {
        let (rules, copies) = (storage.rules.clone(), storage.copies.clone());
        let (compacted, untouched, known, has_erased, has_padding, left) = Default::default();
        Self { reader, rules, copies, compacted, untouched, known, has_erased, has_padding, left }
    }

    /// Creates one for the current round, which also empties the compacted entries.
    #[must_use]
    pub fn of(reader: EventReader, state: &State) -> Self {
        let compacted = state.safeguards.compaction.compacted.clone();
        Self { compacted, untouched: state.storage.untouched(), ..Self::new(reader, &state.storage) }
    }

    /// Returns the record of the chunk that it has rewritten to this hash, without an object.
    #[must_use]
    pub fn record(&self, round: LogIndex, hash: u128) -> ChunkRecord {
        let (has_blanks, has_copies) = (self.has_erased || self.has_padding, self.left != ChunkCopies::default());
        ChunkRecord { round, hash, has_blanks, has_copies, quotes: self.left.quotes.ends(), object: None }
    }

    /// Returns a sealed chunk without what is erased, as the archive's `object` unless that is empty.
    pub fn rewrite(&mut self, chunk: LogIndex, object: &str) -> io::Result<Rewritten> {
        self.reader.journal.clone().rewrite(chunk, object, false, &self.compacted.clone(), |frame, apply_result| {
            self.blank(frame, apply_result)
        })
    }

    /// Returns a damaged chunk with the frames of its copy, of whatever version that is, and without erased events.
    pub fn mend(mut self, chunk: LogIndex) -> io::Result<Rewritten> {
        // Deciding on causes needs their events, which may be the damaged ones. The next sweep blanks them.
        self.copies.as_of = LogIndex(0);
        self.copies.contexts.clear();
        self.reader
            .journal
            .clone()
            .rewrite(chunk, "", true, &self.compacted.clone(), |frame, apply_result| self.blank(frame, apply_result))
    }

    /// Reads the applied entries of `[from, to)` until it has found anything that is erased.
    pub fn examine(&mut self, mut from: LogIndex, to: LogIndex) -> io::Result<()> {
        while from < to && !self.has_erased {
            let frames = self.reader.journal.read_applied(from, to, STEP_BYTES)?;
            let (last, _) = frames.last().ok_or_else(|| io::Error::other(format!("entry {from} is not applied")))?;
            from = last.index.next();
            for (frame, apply_result) in frames.iter().filter(|(frame, _)| frame.kind == FrameKind::Commands) {
                self.blank(frame, apply_result)?;
            }
        }
        Ok(())
    }

    fn blank(&mut self, frame: &Frame, apply_result: &ApplyResult) -> io::Result<Vec<u8>> {
        self.has_padding |= frame.needs_baseline();
        blank(&frame.payload, &mut InEntry { eraser: self, apply_result })
    }

    /// Returns whether the rules erase the event at a position, also of a merged context.
    fn erases(&mut self, context: ContextId, position: Position) -> io::Result<bool> {
        if let Some(known) = self.known.get(&(context, position)) {
            return Ok(*known);
        }
        let Some(location) = self.reader.index.location(context, position)? else { return Ok(false) };
        let mut erases = location.index < self.rules.all_before(context) && !self.reader.index.is_merged(context);
        let chunk = self.reader.journal.sealed_chunk_of(location.index);
        // Only the rules of its own context select an event, unless it is a snapshot.
        let own = self.reader.index.source_at(context, location.index)?.filter(|own| *own != snapshot_context());
        let end = own.map_or_else(|| self.rules.end(), |own| self.rules.end_of(own));
        if !erases && location.index < end && chunk.is_none_or(|it| !self.untouched.contains(&it.first)) {
            let read = self.reader.fetch_stored(&[location], 0, |location, own, event| {
                let event = borrow_event(event)?;
                // What quotes a spared event expires all the same. A lost one lacks the names that rules select.
                erases = location.index < self.rules.all_before(own)
                    || is_lost(&event)
                    || self.rules.erases(own, location.index, &event);
                Ok(true)
            });
            read.map_err(survey::io_error)?;
        }
        self.known.insert((context, position), erases);
        Ok(erases)
    }

    fn erases_dead_letter(&mut self, processor: ProcessorId, position: Position) -> io::Result<bool> {
        self.copies.contexts.get(&processor).copied().map_or(Ok(true), |context| self.erases(context, position))
    }

    /// Returns whether the cause or the edited payload of a dead letter in an entry is blanked.
    fn erases_quote(&mut self, entry: LogIndex, processor: ProcessorId, position: Position) -> io::Result<bool> {
        if entry <= self.copies.as_of && self.erases_dead_letter(processor, position)? {
            return Ok(true);
        }
        self.leave_quote(entry, processor, position).map(|()| false)
    }

    /// Notes that an entry keeps its quote of a dead letter.
    fn leave_quote(&mut self, entry: LogIndex, processor: ProcessorId, position: Position) -> io::Result<()> {
        let quoted = self.entry_of_dead_letter(processor, position)?;
        quoted.into_iter().for_each(|quoted| self.left.quotes.add(quoted, quoted));
        // If the event cannot be read now, the next round decides.
        self.left.is_due |= entry > self.copies.as_of && self.erases_dead_letter(processor, position).unwrap_or(true);
        Ok(())
    }

    fn entry_of_dead_letter(&self, processor: ProcessorId, position: Position) -> io::Result<Option<LogIndex>> {
        let Some(context) = self.copies.contexts.get(&processor) else { return Ok(None) };
        Ok(self.reader.index.location(*context, position)?.map(|event| event.index))
    }
}

struct InEntry<'e> {
    eraser: &'e mut Eraser,
    apply_result: &'e ApplyResult,
}

impl InEntry<'_> {
    fn is_superseded(&self, event: &EncodedEvent<'_>) -> io::Result<bool> {
        let ApplyResult { index, context, first, events, .. } = *self.apply_result;
        let before = self.eraser.rules.superseded_before(context, event);
        if index >= before || event.stream().is_none() || self.eraser.rules.keeps(event.id()) {
            return Ok(false);
        }
        let same = Criterion { types: vec![event.kind().into()], tags: event.tags().map(String::from).collect() };
        let wanted = Wanted { context, criteria: &Criteria(vec![same]), stream: event.stream(), backwards: false };
        let later = Position(first.0 + u64::from(events))..Position(u64::MAX);
        let next = self.eraser.reader.index.matches(wanted, later).next().transpose()?;
        Ok(next.is_some_and(|next| next[0].index < before))
    }
}

impl Blanking for InEntry<'_> {
    fn event(&mut self, command: usize, event: &EncodedEvent<'_>) -> io::Result<bool> {
        let (&ApplyResult { index, context, ref accepted, .. }, rules) = (self.apply_result, &self.eraser.rules);
        let is_refused = accepted.binary_search(&(command as u32)).is_err();
        let owner = || snapshot_of(context, event).or_else(|| record::owner(context, event));
        let owners = || [context].into_iter().chain(is_refused.then(owner).flatten());
        let is_erased = rules.erases(context, index, event)
            || if is_refused { owners().any(|it| rules.erases_refused(it, index)) } else { self.is_superseded(event)? };
        if is_erased && self.eraser.copies.contested.contains(&event.id()) {
            let id = event.id();
            tracing::warn!(%index, %id, "an erased event stays in the files: an old entry's outcome depends on it");
            return Ok(false);
        }
        if is_refused && !is_erased {
            self.eraser.left.refused.extend(owners());
        }
        if context == ContextId::SYSTEM
            && !is_erased
            && let Some((processor, position)) = reported_failure(event)
        {
            self.eraser.leave_quote(index, processor, position)?;
        }
        self.eraser.has_erased |= is_erased;
        Ok(is_erased)
    }

    fn cause(&mut self, processor: ProcessorId, position: Position, cause: &str) -> io::Result<Option<String>> {
        let eraser = &mut *self.eraser;
        let is_erased = eraser.erases_quote(self.apply_result.index, processor, position)?;
        eraser.has_erased |= is_erased;
        Ok(is_erased.then(|| eraser.copies.blank_cause(position, cause)))
    }

    fn edit(&mut self, data: &[u8]) -> io::Result<bool> {
        let (eraser, index) = (&mut *self.eraser, self.apply_result.index);
        let mut is_erased = index <= eraser.copies.as_of;
        let dead_letters: Vec<_> = eraser.copies.edited(index, data).collect();
        eraser.left.is_due |= dead_letters.is_empty() && !is_erased;
        for (processor, position) in dead_letters {
            is_erased &= eraser.erases_quote(index, processor, position)?;
        }
        eraser.has_erased |= is_erased;
        Ok(is_erased)
    }

    fn padding(&mut self) {
        self.eraser.has_padding = true;
    }
}
