//! Events as rows of the table.

use base64::{Engine as _, prelude::BASE64_STANDARD};
use evener_core::{
    common::{Position, Revision, Timestamp},
    events::{DataKind, Event, EventContent},
};
use serde::Serialize;
use sqlx::{Row as _, postgres::PgRow};
use uuid::Uuid;

use super::connection::{column, number};
use crate::event::Stored;

/// The columns that [`stored`] reads.
pub(super) const COLUMNS: &str = "position, id::text, given_id, source, type, stream, revision, key, tags, time, \
    content_type, schema, extensions::text, key_id, data::text, bytes, size, \
    (extract(epoch FROM recorded) * 1000)::bigint AS recorded";

/// A new event, as the statement that inserts it reads it from JSON.
#[derive(Serialize)]
pub(super) struct NewRow<'e> {
    nth: usize,
    id: Uuid,
    given_id: Option<&'e str>,
    source: &'e str,
    r#type: &'e str,
    stream: Option<&'e str>,
    revision: Option<u64>,
    key: Option<&'e str>,
    tags: &'e [String],
    time: Option<&'e str>,
    content_type: Option<&'e str>,
    schema: Option<&'e str>,
    extensions: Option<&'e [(String, String)]>,
    key_id: u32,
    data: Option<String>,
    bytes: Option<String>,
    digest: i64,
    size: usize,
}

impl<'e> NewRow<'e> {
    /// Returns the row of the `nth` event of an append.
    pub(super) fn new(nth: usize, event: &'e Event, revision: Option<Revision>) -> Self {
        let is = |kind| event.data_kind == kind;
        Self {
            nth,
            id: event.id,
            given_id: event.given_id.as_deref(),
            source: &event.source,
            r#type: &event.kind,
            stream: event.stream.as_deref(),
            revision: revision.map(|revision| revision.0),
            key: event.key.as_deref(),
            tags: &event.tags,
            time: event.time.as_deref(),
            content_type: event.content_type.as_deref(),
            schema: event.schema.as_deref(),
            extensions: Some(&event.extensions[..]).filter(|extensions| !extensions.is_empty()),
            key_id: event.key_id,
            data: is(DataKind::Json).then(|| String::from_utf8_lossy(&event.data).into_owned()),
            bytes: is(DataKind::Binary).then(|| BASE64_STANDARD.encode(&event.data)),
            digest: column(event.digest()),
            size: event.size(),
        }
    }
}

/// Returns the event of a row with [`COLUMNS`], and its size.
pub(super) fn stored(row: &PgRow) -> Result<(Stored, u64), sqlx::Error> {
    let id: String = row.try_get("id")?;
    let extensions: Option<String> = row.try_get("extensions")?;
    let (json, bytes): (Option<String>, Option<Vec<u8>>) = (row.try_get("data")?, row.try_get("bytes")?);
    let (data_kind, data) = match (json, bytes) {
        (Some(json), _) => (DataKind::Json, json.into_bytes()),
        (None, Some(bytes)) => (DataKind::Binary, bytes),
        (None, None) => (DataKind::None, Vec::new()),
    };
    let event = Event {
        id: Uuid::try_parse(&id).map_err(decode_error)?,
        given_id: row.try_get("given_id")?,
        source: row.try_get("source")?,
        kind: row.try_get("type")?,
        stream: row.try_get("stream")?,
        key: row.try_get("key")?,
        tags: row.try_get("tags")?,
        time: row.try_get("time")?,
        content_type: row.try_get("content_type")?,
        schema: row.try_get("schema")?,
        extensions: match extensions {
            Some(json) => serde_json::from_str(&json).map_err(decode_error)?,
            None => Vec::new(),
        },
        key_id: u32::try_from(row.try_get::<i64, _>("key_id")?).map_err(decode_error)?,
        data_kind,
        data,
    };
    let revision = row.try_get::<Option<i64>, _>("revision")?.map(|revision| Revision(number(revision)));
    let position = Position(number(row.try_get("position")?));
    let recorded = Timestamp(number(row.try_get("recorded")?));
    Ok((Stored { position, revision, recorded, event }, number(row.try_get("size")?)))
}

fn decode_error(error: impl std::error::Error + Send + Sync + 'static) -> sqlx::Error {
    sqlx::Error::Decode(error.into())
}
