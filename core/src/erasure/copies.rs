//! Content of events that other commands may quote: causes of failure and edited payloads. Blanking them must not
//! change the outcome of any command, so the state remembers where an outcome has depended on content.

use alloc::{
    collections::{BTreeMap, BTreeSet},
    string::String,
    vec,
    vec::Vec,
};

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::{ChunkRecord, Spans};
use crate::{
    common::{ContextId, LogIndex, Position, ProcessorId, hash::xxh64},
    events::{Criteria, EventContent},
};

/// The types of the events in the context `system` that quote a cause.
const FAILURE_TYPES: [&str; 2] = ["evener.sequence-set-aside.v1", "evener.sequence-dead.v1"];

/// The most ranges in [`ChunkCopies::quotes`]. Every checkpoint has those of all chunks.
const QUOTED_SPANS_MAX: usize = 64;

/// The content of a chunk that the index cannot find. It tells which erasures have to examine the chunk.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChunkCopies {
    /// The contexts of its refused appends.
    pub refused: BTreeSet<ContextId>,
    /// The entries with the events of which it has a cause, an edited payload or a report of a failure.
    pub quotes: Spans<QUOTED_SPANS_MAX>,
    /// Whether any round has to examine it: it may have a copy that came too late for its erasure.
    pub is_due: bool,
}

impl From<&ChunkRecord> for ChunkCopies {
    /// Returns the little that a record says.
    fn from(record: &ChunkRecord) -> Self {
        let mut copies = Self { is_due: record.has_copies, ..Self::default() };
        record.quotes.into_iter().for_each(|(first, last)| copies.quotes.add(first, last));
        copies
    }
}

/// What blanking has to know about earlier entries.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Copies {
    /// Copies of erased events in the entries up to this one are blanked: the state has forgotten them.
    pub as_of: LogIndex,
    /// The context of each processor that has had a failure, even if it was deleted since. Once the context is
    /// deleted too, all its copies count as erased.
    pub contexts: BTreeMap<ProcessorId, ContextId>,
    /// The dead letters whose payloads each entry has edited.
    pub edits: BTreeMap<LogIndex, Vec<(ProcessorId, Position, u64)>>,
    /// The texts by which operators have selected causes, each with the positions of the selected dead letters.
    pub searches: BTreeMap<String, BTreeSet<Position>>,
    /// Ids under which different events raced into a log of a level below 12. Applying it compares their content.
    pub contested: BTreeSet<Uuid>,
}

impl Copies {
    /// Returns a cause of the same length that has only the texts by which it was selected.
    #[must_use]
    pub fn blank_cause(&self, position: Position, cause: &str) -> String {
        let mut blank = vec![0; cause.len()];
        for (text, _) in self.searches.iter().filter(|(_, selected)| selected.contains(&position)) {
            if let Some(at) = cause.find(text.as_str()) {
                blank[at..at + text.len()].copy_from_slice(text.as_bytes());
            }
        }
        String::from_utf8(blank).expect("whole characters have kept their places")
    }

    pub(crate) fn add_edit(&mut self, entry: LogIndex, processor: ProcessorId, position: Position, data: &[u8]) {
        self.edits.entry(entry).or_default().push((processor, position, xxh64(&blank_edit(data), 0)));
    }

    /// Returns the dead letters to which an entry has given this payload; none if the edit had no effect.
    pub fn edited(&self, entry: LogIndex, data: &[u8]) -> impl Iterator<Item = (ProcessorId, Position)> {
        let hash = xxh64(&blank_edit(data), 0);
        let edits = self.edits.get(&entry).into_iter().flatten();
        edits.filter(move |edit| edit.2 == hash).map(|edit| (edit.0, edit.1))
    }
}

/// Returns a hash of an edited payload, filled up with zeros to the same length. Edits are compared in this form, which
/// blanking does not change.
#[must_use]
pub fn blank_edit(data: &[u8]) -> Vec<u8> {
    if data.iter().skip(size_of::<u64>()).all(|byte| *byte == 0) {
        return data.into();
    }
    let mut blank = xxh64(data, 0).to_le_bytes().to_vec();
    blank.resize(data.len(), 0);
    blank
}

/// Returns the criteria of the events in the context `system` that quote a cause.
#[must_use]
pub fn failure_criteria() -> Criteria {
    Criteria::types(FAILURE_TYPES)
}

/// Returns the dead letter whose cause an event of the context `system` quotes. Its id is `ENTRY/PROCESSOR/POSITION`.
#[must_use]
pub fn reported_failure(event: &impl EventContent) -> Option<(ProcessorId, Position)> {
    let id = String::from(event.given_id().filter(|_| FAILURE_TYPES.contains(&event.kind()))?);
    let mut parts = id.split('/').skip(1);
    Some((ProcessorId(parts.next()?.parse().ok()?), Position(parts.next()?.parse().ok()?)))
}
