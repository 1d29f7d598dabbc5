//! The snapshot that a read of a stream begins with.

use std::future::ready;

use evener_core::erasure::retention::TimeResets;
use evener_store::{
    EventReader,
    events::{Query, ReadError},
};
use futures::FutureExt;

use super::unread;
use crate::{api::Read, engine::events::snapshot_rules::search, event::Stored, model::snapshot::Snapshot};

/// Returns the best snapshot with this name. Damage ends the search: the events are sufficient.
pub(super) fn best(events: &EventReader, resets: &TimeResets, read: &Read, name: &str) -> Option<Snapshot> {
    let (stream, mut best) = (read.stream.as_deref()?, None);
    // The search tells from the times whether a snapshot was saved after an event.
    let find = |read: Read| {
        let ordered = |it: Stored| Stored { recorded: resets.ordered(read.context, it.position, it.recorded), ..it };
        ready(first(events, &read).map(|found| found.map(ordered)))
    };
    let searched = search(find, read, name, &mut best).now_or_never();
    if let Err(error) = searched.expect("all of its reads are ready")
        && !evener_store::cache::load_cache::has_given_up()
    {
        let error = unread(error);
        tracing::warn!(stream, name, %error, "a snapshot cannot be read; reading its events");
    }
    best
}

/// Returns the first result of a read, which may follow empty pages.
pub(in crate::engine) fn first(events: &EventReader, read: &Read) -> Result<Option<Stored>, ReadError> {
    let Read { context, from, to, backwards, ref criteria, .. } = *read;
    let mut query = Query { context, from, to, limit: 1, criteria, stream: read.stream.as_deref(), backwards };
    loop {
        let page = events.read(&query)?;
        if !page.events.is_empty() || !page.more {
            return Ok(page.events.into_iter().next());
        }
        if query.backwards {
            query.to = Some(page.next);
        } else {
            query.from = page.next;
        }
    }
}
