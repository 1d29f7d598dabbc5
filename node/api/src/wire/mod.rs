//! The HTTP encoding of requests and replies. Both directions are defined here, for the client and the server, and a
//! test sends every kind of request through them.

pub mod append;
mod as_of;
mod backup;
pub mod binding;
pub mod change;
mod dead_letter_edit;
mod definition;
mod definition_edit;
mod encoding;
mod fields;
mod operations;
mod promotion;
pub mod protobuf;
pub mod query;
pub mod read;
mod reply;
mod request;
mod reset;
pub mod schema;
mod selection;
pub mod snapshot;
pub mod timer_line;
pub mod timers;

use serde::Deserialize;

use crate::{api::Verb, codes, error::ApiError};

pub use reply::read as read_answer;
pub use reply::{appended_line, decode_reply, encode_reply};
pub use request::fields_of;

/// Maximum body of an append: 5,000,000 bytes of events, whose JSON is longer.
pub const APPEND_BYTES_MAX: usize = 8 << 20;
/// Maximum size of a worker's answer, which every release accepts.
pub const ANSWER_BYTES_MAX: usize = 4 << 20;

/// A request in its HTTP encoding.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Call {
    /// The path parameters, in order and decoded.
    pub path: Vec<String>,
    /// The query string, still encoded.
    pub query: String,
    /// The body.
    pub body: Vec<u8>,
}

impl Call {
    /// Returns the path and query for the route of `verb`.
    #[must_use]
    pub fn target(&self, verb: Verb) -> String {
        let mut parts = self.path.iter();
        let segments = verb.entry().path.split('/').map(|segment| match segment.strip_prefix('{') {
            Some(_) => query::encoded(parts.next().map_or("", String::as_str)),
            None => segment.to_owned(),
        });
        let path = segments.collect::<Vec<_>>().join("/");
        if self.query.is_empty() { path } else { format!("{path}?{}", self.query) }
    }

    fn name(&self) -> Result<String, ApiError> {
        let name = self.path.first().filter(|name| !name.is_empty());
        name.cloned().ok_or_else(|| ApiError::new(&codes::NO_SUCH_ROUTE, "the path lacks a name"))
    }
}

/// Returns a text without the leading byte order mark that some editors and shells write.
#[must_use]
pub fn without_bom(text: &[u8]) -> &[u8] {
    text.strip_prefix(b"\xef\xbb\xbf").unwrap_or(text)
}

/// Parses a JSON body; an empty one counts as an empty object.
pub(crate) fn json<'a, T: Deserialize<'a>>(body: &'a [u8]) -> Result<T, ApiError> {
    let body = without_bom(body);
    let body = if body.trim_ascii().is_empty() { b"{}".as_slice() } else { body };
    // serde would take the items of an array as the fields of a struct, in order.
    if body.trim_ascii_start().starts_with(b"[") {
        return Err(fields::wrong("failed to read the body: it is an array, but must be an object"));
    }
    serde_json::from_slice(body)
        .map_err(|error| ApiError::new(&codes::BAD_BODY, format!("failed to read the body: {error}")))
}

#[cfg(test)]
mod tests;
