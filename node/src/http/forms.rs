//! The forms in which the pages of a read or a tail are sent: lines of JSON, and server-sent events.

use crate::{cloudevent, engine::Page, error::ApiError, wire::snapshot};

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
    pub page: fn(Page, bool) -> Vec<u8>,
    /// Writes the error that ends the answer.
    pub error: fn(&ApiError) -> Vec<u8>,
    /// What a tail without events sends, so that proxies do not close it.
    pub keep_alive: &'static [u8],
}

/// The form of a read.
pub(super) static LINES: Form =
    Form { media_type: NDJSON, begin: b"", page: lines, error: |error| (json(error) + "\n").into(), keep_alive: b"" };

/// The form of a tail.
pub(super) static EVENTS: Form = Form {
    media_type: SERVER_SENT_EVENTS,
    begin: b": events follow\n\n",
    page: server_sent_events,
    error: |error| format!("event: error\ndata: {}\n\n", json(error)).into(),
    // A comment, which readers of server-sent events ignore.
    keep_alive: b": nothing yet\n\n",
};

fn lines(page: Page, last: bool) -> Vec<u8> {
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
        lines.push_str(&format!("{{\"next\":{},\"marker\":{}}}\n", page.next, page.marker));
    } else if lines.is_empty() {
        // A search that finds nothing for long would look like a server that no longer answers. The next line may begin
        // with spaces.
        lines.push(' ');
    }
    lines.into()
}

/// Writes events, each with the position to continue from as its `id`, and then a `progress` event.
fn server_sent_events(page: Page, _last: bool) -> Vec<u8> {
    let mut text = String::with_capacity(page.events.len() * 512 + 64);
    for stored in &page.events {
        text.push_str(&format!("id: {}\ndata: {}\n\n", stored.position.next(), cloudevent::stored_to_json(stored)));
    }
    let (next, marker) = (page.next, page.marker);
    text.push_str(&format!("id: {next}\nevent: progress\ndata: {{\"next\":{next},\"marker\":{marker}}}\n\n"));
    text.into()
}

fn json(error: &ApiError) -> String {
    serde_json::to_string(error).expect("an error is plain values")
}
