//! The part of a survey that finds the records of timers.

use std::{io, ops::Range};

use evener_core::{
    common::{ContextId, LogIndex, Position},
    erasure::Target,
    events::{Criteria, Criterion, EventContent, timer::record},
};

use super::{Selection, Survey};
use crate::events::EventReader;

impl Survey {
    /// Adds the chunks with the records in these entries that a target may select. `events` are those that it selects.
    pub(super) fn add_records(
        &mut self,
        reader: &EventReader,
        (target, events): (&Target, &Selection),
        entries: Range<LogIndex>,
    ) -> io::Result<()> {
        let of = |stream: Option<&String>, tag: Option<&String>| {
            let item = Criterion { types: vec![record::kind(events.context)], tags: Vec::from_iter(tag.cloned()) };
            let all = Selection::all(ContextId::TIMERS, Criteria(vec![item]));
            Selection { stream: stream.cloned(), ..all }.in_entries(&reader.index, entries.clone())
        };
        if reader.head(ContextId::TIMERS) == Position(0) || of(None, None)?.first(&reader.index)?.is_none() {
            return Ok(());
        }
        let records = match target {
            Target::Stream(stream) => of(Some(stream), None)?,
            Target::Tag(tag) => of(None, Some(tag))?,
            // The index does not know the id of a timer's event, but its record has the same names.
            Target::Event(..) => {
                let names = events.collect(reader, |_, event| {
                    Some((event.stream().map(String::from), event.tags().next().map(String::from)))
                })?;
                let (stream, tag) = names.into_iter().next().unwrap_or_default();
                of(stream.as_ref(), tag.as_ref())?
            }
            Target::Before(..) | Target::Expired(_) | Target::Context => of(None, None)?,
            Target::SupersededSnapshots | Target::Planned(_) | Target::Repeated(..) => return Ok(()),
        };
        self.add_chunks(&reader.index, records)
    }
}
