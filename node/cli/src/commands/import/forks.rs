//! Notices a file without ids that begins like an earlier one, and then differs.
//!
//! A derived id depends on the rows before it, so the ids of a file form a chain, and a file that has grown continues
//! it. If the last stored row of this file has another successor in the log, the rows so far may be those of another
//! file, and counting them as already present would lose them.

use evener_core::events::Event;
use uuid::Uuid;

use super::{entry::Entry, mapping::derived_id, record::Record};
use evener::{
    ContextId, Erased, Position,
    client::Client,
    cloudevent, codes,
    engine::{FindEvent, Read},
    error::ApiError,
    event::Stored,
};

/// The events after a row among which its successor is looked for.
const SEARCHED_EVENTS_MAX: u64 = 1_000;

/// Refuses a new row if the row before it is stored with another successor.
pub(super) async fn check(client: &Client, context: ContextId, entry: &Entry, name: &str) -> Result<(), ApiError> {
    let (Some(previous), Some(own)) = (&entry.previous, &entry.event.given_id) else { return Ok(()) };
    if position(client, context, &entry.event.source, own.clone()).await?.is_some() {
        return Ok(());
    }
    let Some(from) = position(client, context, &previous.source, previous.id.to_string()).await? else { return Ok(()) };
    let read = Read { context, from, limit: Some(SEARCHED_EVENTS_MAX + 1), ..Read::default() };
    let (mut reading, mut first) = (client.read(read).erased(Erased::Stubs), None);
    while let Some(page) = reading.page().await? {
        for Stored { position, recorded, event, .. } in page.unpack()?.events {
            // Not every stored event shows the text from which its id was derived.
            let is_of_same_append = *first.get_or_insert(recorded) == recorded && position == from.next();
            let id = event.given_id.as_ref().filter(|id| *id != own).and_then(|id| id.parse().ok());
            let is_next =
                |id| (is_of_same_append && event.source == previous.source) || follows(previous.id, &event, id);
            if id.is_some_and(|id| Event::may_be_derived(id) && is_next(id)) {
                return Err(ApiError::new(
                    &codes::SAME_BEGINNING,
                    format!(
                        "{name} has no ids, and begins with the rows of an earlier import, but line {} differs from \
                         the event that followed them, at position {position}; the rows before that line may be new \
                         events or the stored ones",
                        entry.line
                    ),
                ));
            }
        }
    }
    Ok(())
}

async fn position(client: &Client, context: ContextId, source: &str, id: String) -> Result<Option<Position>, ApiError> {
    let mut request = FindEvent::default();
    (request.id, request.source, request.context) = (id, Some(source.to_owned()), Some(context.0.to_string()));
    Ok(client.get(request).await?.positions.first().copied().map(Position))
}

/// Returns whether the id of an event was derived from its content and the previous id.
fn follows(previous: Uuid, event: &Event, id: Uuid) -> bool {
    let Some(mut record) = Record::parse(&cloudevent::to_json(event)) else { return false };
    ["id", "specversion"].into_iter().any(|name| {
        record.remove(name);
        let mut renamed = record.clone();
        renamed.0.iter_mut().filter(|(name, _)| name == "subject").for_each(|(name, _)| *name = "stream".into());
        [&mut record, &mut renamed].into_iter().any(|record| derived_id(previous, record) == id)
    })
}
