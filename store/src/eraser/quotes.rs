//! The part of a survey that finds reports of failures, and the causes and edited payloads in the state.
//!
//! Reading a quoted event may mean a download. So that is done only if the round erases something in its entry, or if
//! the quote has reached the log after the previous survey, and an earlier round may have erased the event.

use std::{collections::BTreeSet, io, ops::Range};

use evener_core::{
    common::{ContextId, LogIndex, Position},
    erasure::{ChunkCopies, Key, Rules, Storage, failure_criteria, reported_failure},
    events::EventContent,
};

use super::{Eraser, Survey, survey::Selection};

impl Survey {
    /// Returns whether a chunk may quote an erased event.
    pub(super) fn may_quote(&self, chunk: LogIndex) -> bool {
        self.copies.get(&chunk).is_none_or(|copies| copies.is_due || copies.quotes.meets(&self.erased))
    }

    /// Returns the entries up to `as_of` in the chunk with this number.
    fn entries(&self, number: usize, as_of: LogIndex) -> Range<LogIndex> {
        self.log[number]..self.log.get(number + 1).copied().unwrap_or(as_of.next())
    }

    /// Adds the keys of the reports about erased events, also to the rules of `eraser`.
    pub(super) fn add_reports(&mut self, eraser: &mut Eraser, storage: &Storage, as_of: LogIndex) -> io::Result<()> {
        let (reader, erased_before) = (eraser.reader.clone(), storage.rules.end());
        for number in 0..self.log.len() {
            if !self.may_quote(self.log[number]) {
                continue;
            }
            let all = Selection::all(ContextId::SYSTEM, failure_criteria());
            let reports =
                all.in_entries(&reader.index, self.entries(number, as_of))?.collect(&reader, |entry, it| {
                    let is_erased = eraser.rules.erases(ContextId::SYSTEM, entry, it);
                    Some((entry, reported_failure(it).filter(|_| !is_erased)?, Key::event(it.id())))
                })?;
            for (entry, (processor, position), key) in reports {
                let is_suspect = |it| self.erased.has(it) || (entry > storage.copies.as_of && it < erased_before);
                if eraser.entry_of_dead_letter(processor, position)?.is_none_or(is_suspect)
                    && eraser.erases_dead_letter(processor, position)?
                {
                    self.keys.push((ContextId::SYSTEM, key));
                    eraser.rules.add_key(ContextId::SYSTEM, key, as_of.next());
                    self.add_entry(entry);
                }
            }
        }
        eraser.known.clear();
        Ok(())
    }

    /// Adds the erased ones among the events of which the state has copies.
    pub(super) fn add_dead_letters(
        &mut self,
        eraser: &mut Eraser,
        storage: &Storage,
        copied: BTreeSet<(ContextId, Position)>,
        as_of: LogIndex,
    ) -> io::Result<()> {
        let (mut recent, erased_before) = (None, storage.rules.end());
        for (context, position) in copied {
            let Some(entry) = eraser.reader.index.location(context, position)?.map(|it| it.index) else { continue };
            let is_suspect = match &mut recent {
                _ if self.erased.has(entry) => true,
                _ if entry >= erased_before => false,
                _ if !eraser.reader.journal.is_archived(entry) => true,
                None => {
                    recent.insert(self.recent_copies(eraser, storage, as_of)?).iter().any(|it| it.quotes.has(entry))
                }
                Some(recent) => recent.iter().any(|it| it.quotes.has(entry)),
            };
            if is_suspect && eraser.erases(context, position)? {
                self.dead_letters.push((context, position));
            }
        }
        Ok(())
    }

    /// Returns the copies since the previous survey, except for those whose events are known to be intact.
    fn recent_copies(&self, eraser: &Eraser, storage: &Storage, as_of: LogIndex) -> io::Result<Vec<ChunkCopies>> {
        let (from, mut found) = (storage.copies.as_of.next(), Vec::new());
        // Without rules it blanks nothing, and so notes every quote.
        let mut scanner = Eraser { rules: Rules::default(), ..Eraser::new(eraser.reader.clone(), storage) };
        for entries in (self.chunk_of(from)..self.log.len()).map(|number| self.entries(number, as_of)) {
            match self.copies.get(&entries.start) {
                Some(copies) => found.extend(copies.is_due.then(|| copies.clone())),
                None => scanner.examine(entries.start.max(from), entries.end)?,
            }
        }
        assert!(!scanner.has_erased, "the scan has read all entries");
        found.push(scanner.left);
        Ok(found)
    }
}
