//! The forms in which the pages of a read or a tail are sent: lines of JSON, and server-sent events.

use evener_api::History;
use evener_api::internal::history_has_hash;
use evener_core::common::Position;

use crate::{api::Page, cloudevent, error::ApiError, wire::snapshot};

/// The media type of lines of JSON.
pub(super) const NDJSON: &str = "application/x-ndjson";
/// The media type of server-sent events.
pub(super) const SERVER_SENT_EVENTS: &str = "text/event-stream";

/// The form of an answer.
pub(super) struct Form {
    pub media_type: &'static str,
    /// What the answer begins with.
    pub begin: &'static [u8],
    /// Writes a page. The second argument says whether it is the last one.
    pub page: fn(Page, bool, Option<History>) -> Vec<u8>,
    /// Writes the error that ends the answer.
    pub error: fn(&ApiError) -> Vec<u8>,
    /// What a tail without events sends, so that proxies do not close it.
    pub keep_alive: &'static [u8],
}

/// The form of a read.
pub(super) static LINES: Form =
    Form { media_type: NDJSON, begin: b"", page: lines, error: |error| (json(error) + "\n").into(), keep_alive: b"" };

/// The form of a tail. The id of an event is a plain position, because programs read it as a number.
pub(super) static EVENTS: Form = Form {
    media_type: SERVER_SENT_EVENTS,
    begin: b": events follow\n\n",
    page: |page, _, _| server_sent_events(&page, None),
    error: |error| format!("event: error\ndata: {}\n\n", json(error)).into(),
    // A comment, which readers of server-sent events ignore.
    keep_alive: b": nothing yet\n\n",
};

/// The form of a tail that has the parameter `history`: every id includes the history.
pub(super) static EVENTS_WITH_HISTORY: Form =
    Form { page: |page, _, history| server_sent_events(&page, history), ..EVENTS };

/// The form of a browser's tail. Each page ends with an id that includes the history but belongs to no event: an
/// `EventSource` returns it when it reconnects, and scripts see only plain positions.
pub(super) static EVENTS_FOR_BROWSER: Form = Form {
    page: |page, _, history| {
        [server_sent_events(&page, None), format!("id: {}\n\n", event_id(page.next, history)).into_bytes()].concat()
    },
    ..EVENTS
};

fn lines(page: Page, last: bool, history: Option<History>) -> Vec<u8> {
    let mut lines = String::with_capacity(page.events.len() * 512 + 64);
    if let Some(snapshot) = &page.snapshot {
        lines.push_str(&snapshot::to_line(snapshot));
        lines.push('\n');
    }
    for stored in &page.events {
        lines.push_str(&cloudevent::stored_to_json(stored));
        lines.push('\n');
    }
    if last {
        lines.push_str(&(progress(&page, history) + "\n"));
    } else if lines.is_empty() {
        // A search that finds nothing for long would look like a server that no longer answers. The next line may begin
        // with spaces.
        lines.push(' ');
    }
    lines.into()
}

/// Writes events, each with the position to continue from as its `id`, and then a `progress` event.
fn server_sent_events(page: &Page, requested: Option<History>) -> Vec<u8> {
    let mut text = String::with_capacity(page.events.len() * 512 + 64);
    for stored in &page.events {
        let id = event_id(stored.position.next(), requested);
        text.push_str(&format!("id: {id}\ndata: {}\n\n", cloudevent::stored_to_json(stored)));
    }
    let id = event_id(page.next, requested);
    text.push_str(&format!("id: {id}\nevent: progress\ndata: {}\n\n", progress(page, requested)));
    text.into()
}

fn event_id(next: Position, history: Option<History>) -> String {
    match history.filter(|history| history_has_hash(*history)) {
        Some(history) => format!("{next}@{history}"),
        None => next.to_string(),
    }
}

fn progress(page: &Page, history: Option<History>) -> String {
    let history = history.map(|history| format!(",\"history\":\"{history}\"")).unwrap_or_default();
    format!("{{\"next\":{},\"marker\":{}{history}}}", page.next, page.marker)
}

fn json(error: &ApiError) -> String {
    serde_json::to_string(error).expect("an error is plain values")
}
