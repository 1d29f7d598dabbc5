//! Whether an erasure needs a chunk, decided without reading it.

use std::{io, ops::Range};

use evener_core::{
    common::{ContextId, LogIndex},
    erasure::{ChunkCopies, Erasure, Target, failure_criteria, requests::Selector},
    events::context,
};

use super::{Selection, restored::records};
use crate::events::EventReader;

/// Returns whether a chunk with these copies may have anything that an erasure takes.
pub fn may_concern(reader: &EventReader, erasure: &Erasure, chunk: LogIndex, copies: &ChunkCopies) -> io::Result<bool> {
    let (index, target, context) = (&reader.index, &erasure.request.target, context::of(&erasure.request.context));
    let Some(sealed) = reader.journal.sealed_chunk_of(chunk) else { return Ok(true) };
    if copies.refused.contains(&context) || !target.timer_events().is_empty() {
        return Ok(true);
    }
    let (events, selector) = (
        Selection::of(index, context, target, erasure.index)?,
        target.plan().map_or(&Selector::Context, |plan| &plan.selector),
    );
    let snapshots = Selection::snapshots(context);
    let mut taken = [Selection { stream: events.stream.clone(), ..snapshots }, records(context, selector), events];
    if let Target::Expired(before) = target {
        for selection in &mut taken {
            *selection = selection.clone().in_entries(index, LogIndex(0)..*before)?;
        }
    }
    let has = |selection: &Selection, entries: &Range<LogIndex>| {
        let within = selection.clone().in_entries(index, entries.clone())?;
        let range = within.range.start.max(selection.range.start)..within.range.end.min(selection.range.end);
        io::Result::Ok(Selection { range, ..within }.first(index)?.is_some())
    };
    let quoted = copies.quotes.ends().map(|(first, last)| first..last.next());
    for entries in quoted.iter().chain([&(chunk..sealed.next)]) {
        for selection in &taken {
            if has(selection, entries)? {
                return Ok(true);
            }
        }
    }
    // The index does not have dropped events.
    let has_dropped = |from| index.floor(context).is_some_and(|floor| floor.last_entry >= from);
    if let Some(quoted) = &quoted
        && (has_dropped(quoted.start) || has(&Selection::all(ContextId::SYSTEM, failure_criteria()), quoted)?)
    {
        return Ok(true);
    }
    Ok(has_dropped(chunk)
        && reader.journal.outline(chunk)?.1.apply_results.iter().any(|it| it.context == context && it.events > 0))
}
