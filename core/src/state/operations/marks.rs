//! Binds a confirmed change to its dry run. The log compares the [`Mark`] in the step that applies the change, so
//! nothing can happen in between.
//!
//! | change | spares | is refused if this differs, beside the cluster and the processor |
//! |---|---|---|
//! | a reset | with `Head`, later events | other resets, the criteria, the direction, the edits that it forgets |
//! | skip, drop | later dead letters | the dead letters that it discards, and their edits |
//! | retry | sequences that fail at a later event | |
//! | an edit of a dead letter | | the dead letter, and its edit |
//! | delete | | all dead letters that are not parked |
//! | promote | | the versions |
//! | leave | | the members, and which of them are up |
//!
//! Digests are stored in the log, so their inputs can never change. They contain no text that an erasure blanks.

use alloc::vec::Vec;

use crate::{
    command::{Change, DeadLetterChange, Mark, Selection, canonical::Canonical},
    common::{Position, hash::xxh64},
    processor::{
        Processor,
        dead_letter::{DeadLetterEdit, DeadLetterQueue, SequenceKey, SetAside},
        replay::ResetTo,
        version::split,
    },
    state::State,
};

/// The `until` of a change that spares nothing.
pub(super) const UNBOUNDED: Position = Position(u64::MAX);

impl State {
    /// Returns the mark of a dry run now; `None` if the change names its whole effect, or its processor is unknown.
    #[must_use]
    pub fn mark(&self, change: &Change) -> Option<Mark> {
        let until = match change {
            Change::Reset(name, ResetTo::Head, _) => self.head_of(self.id_of(name)?),
            Change::DeadLetters(_, Selection::Sequence(..), DeadLetterChange::Retry) => UNBOUNDED,
            Change::DeadLetters(name, selection, change) => {
                let last = |(_, it): (_, &SetAside)| match change {
                    DeadLetterChange::Drop => it.dead_letters.last(),
                    DeadLetterChange::Skip | DeadLetterChange::Retry => Some(it.first().position),
                };
                selected(self.processor(name)?, selection).filter_map(last).max().map_or(Position(0), Position::next)
            }
            _ => UNBOUNDED,
        };
        let (digest, events) = self.shown(change, until)?;
        Some(Mark { until, events, digest })
    }

    /// Returns whether a change would now do something else than its dry run has shown.
    pub(in crate::state) fn is_outdated(&mut self, change: &Change, mark: Mark) -> bool {
        // The verdict must be the same once the causes are blanked.
        if let Change::DeadLetters(name, selection @ Selection::Caused(text), _) = change {
            let all = self.processor(name).into_iter().flat_map(|processor| selected(processor, selection));
            let positions: Vec<Position> = all.map(|(_, set_aside)| set_aside.first().position).collect();
            if !positions.is_empty() {
                self.storage.copies.searches.entry(text.clone()).or_default().extend(positions);
            }
        }
        self.shown(change, mark.until).is_none_or(|(digest, _)| digest != mark.digest)
    }

    /// Returns the digest of what a change affects before `until`, and the number of dead letters that it discards.
    fn shown(&self, change: &Change, until: Position) -> Option<(u64, u64)> {
        let (mut out, mut events) = (Vec::new(), 0);
        self.cluster.0.write(&mut out);
        until.write(&mut out);
        match change {
            Change::Reset(name, to, _) | Change::ResetAsNew(name, to, _) => {
                let processor = self.after_resets(self.id_of(name)?)?;
                write_reset(&mut out, &processor, *to);
            }
            Change::DeadLetters(name, selection, change) => {
                let processor = self.processor(name)?;
                let shown = || selected(processor, selection).filter(|(_, it)| it.first().position < until);
                let (digest, count) = match change {
                    DeadLetterChange::Retry => (0, 0),
                    DeadLetterChange::Skip => {
                        sum(shown().map(|(_, it)| of_dead_letters(it, it.first().position.next())))
                    }
                    DeadLetterChange::Drop => sum(shown().map(|(_, it)| of_dead_letters(it, until))),
                };
                events = count;
                [2, processor.id.0.into(), change.canonical_digest(), digest].iter().for_each(|it| it.write(&mut out));
            }
            Change::EditDeadLetter(name, DeadLetterEdit { sequence, position, .. }) => {
                let processor = self.processor(name)?;
                let set_aside = processor.set_aside.get(&processor.only_set_aside(sequence)?)?;
                let dead_letter = set_aside.dead_letters.at(position.unwrap_or(set_aside.first().position))?;
                let edit = dead_letter.edited.map_or(0, |payload| payload.canonical_digest());
                [3, processor.id.0.into(), dead_letter.position.0, edit].iter().for_each(|it| it.write(&mut out));
            }
            Change::Delete(name) => {
                let processor = self.processor(name)?;
                let (digest, count) = sum(processor.failed().map(|(_, it)| of_dead_letters(it, UNBOUNDED)));
                events = count;
                [4, processor.id.0.into(), digest].iter().for_each(|it| it.write(&mut out));
            }
            Change::SkipEvent(name, ..) => [5, self.id_of(name)?.0].iter().for_each(|it| it.write(&mut out)),
            Change::Promote(name, _) => {
                let base = split(name).0;
                let versions = self.all_versions(base).map(|it| it.id.0);
                [6, self.id_of(base)?.0].into_iter().chain(versions).for_each(|it| it.write(&mut out));
            }
            Change::Leave(node) => {
                [7, node.0].iter().for_each(|it| it.write(&mut out));
                for member in self.members.values() {
                    let state = [member.node.0, member.leaving.into(), self.sessions.contains_key(&member.node).into()];
                    state.iter().for_each(|it| it.write(&mut out));
                }
            }
            _ => return None,
        }
        Some((xxh64(&out, 0), events))
    }
}

fn write_reset(out: &mut Vec<u8>, processor: &Processor, to: ResetTo) {
    let from = match to {
        ResetTo::Beginning => Position(0),
        ResetTo::At(position) => position,
        ResetTo::Head | ResetTo::ReplayEnd | ResetTo::TokensBeyondHead => UNBOUNDED,
    };
    let goes_back = processor.high() > Some(from);
    let edits = processor.set_aside.values().map(|it| of_edits(&it.dead_letters, |at| at >= from));
    let edits = edits.fold(0, u64::wrapping_add);
    [1, processor.id.0.into(), processor.generation.0, goes_back.into(), edits].iter().for_each(|it| it.write(out));
    to.write(out);
    processor.definition.criteria.write(out);
}

/// Returns the selected sequences. Zeros would select blanked causes, and not their originals.
fn selected<'p>(
    processor: &'p Processor,
    selection: &'p Selection,
) -> impl Iterator<Item = (&'p SequenceKey, &'p SetAside)> {
    let is_valid = !matches!(selection, Selection::Caused(text) if text.contains('\0'));
    processor.set_aside.iter().filter(move |(key, set_aside)| is_valid && selection.includes(key, set_aside))
}

/// Returns the digest and the number of a sequence's dead letters before `until`. The first and the last identify them.
fn of_dead_letters(set_aside: &SetAside, until: Position) -> (u64, u64) {
    let mut dead_letters = set_aside.dead_letters.clone();
    dead_letters.split_off(until);
    let mut out = Vec::new();
    set_aside.first().position.write(&mut out);
    dead_letters.last().write(&mut out);
    of_edits(&dead_letters, |_| true).write(&mut out);
    (xxh64(&out, 0), dead_letters.len() as u64)
}

/// Returns the digest of the edited payloads at the wanted positions; 0 if there are none.
fn of_edits(dead_letters: &DeadLetterQueue, is_wanted: impl Fn(Position) -> bool) -> u64 {
    let digest = |at: Position| Some(xxh64(&dead_letters.at(at)?.edited?.canonical_digest().to_le_bytes(), at.0));
    dead_letters.edited().filter(|at| is_wanted(*at)).filter_map(digest).fold(0, u64::wrapping_add)
}

/// Adds digests and counts up, so that the names and the order of the sequences do not matter.
fn sum(parts: impl Iterator<Item = (u64, u64)>) -> (u64, u64) {
    parts.fold((0, 0), |(digest, count), part| (digest.wrapping_add(part.0), count + part.1))
}
