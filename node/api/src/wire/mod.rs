//! The HTTP encoding of requests and replies. Both directions are defined here, for the client and the server, and a
//! test sends every kind of request through them.

pub mod append;
mod backup;
pub mod binding;
pub mod change;
mod definition;
mod definition_edit;
mod fields;
mod json_verb;
mod letter_edit;
pub mod malformed;
mod operations;
mod promotion;
pub mod protobuf;
pub mod query;
pub mod read;
mod reply;
mod reset;
pub mod schema;
mod selection;
pub mod snapshot;

use evener_core::{context, id::ContextId};
use serde::Deserialize;

use crate::{
    api::{Change, Request, Verb},
    codes,
    error::ApiError,
};

pub use reply::read as read_answer;
pub use reply::{appended_line, decode, encode};

/// Maximum body of an append: 1,000,000 bytes of events, whose JSON may be several times as long.
pub const APPEND_BYTES_MAX: usize = 4 << 20;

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
    /// Parses a request that was sent to the route of `verb`.
    pub fn parse(&self, verb: Verb) -> Result<Request, ApiError> {
        let row = verb.entry();
        if row.is_not_yet() {
            return Err(ApiError::not_yet(&format!("`{}` ({} {})", row.words, row.method, row.path)));
        }
        let none = |request| query::Query::parse(&self.query)?.finish().map(|()| request);
        match verb {
            Verb::Append => append::parse_in(append::context_of(&self.query)?, &self.body).map(Request::Append),
            Verb::AppendMany => {
                let context = append::context_of(&self.query)?;
                let lines = append::lines(&self.body).map(|line| append::parse_in(context, line));
                lines.collect::<Result<_, _>>().map(Request::AppendMany)
            }
            Verb::Read => read::from_query(&self.query).map(Request::Read),
            Verb::ReadBy => read::from_body_in(append::context_of(&self.query)?, &self.body).map(Request::Read),
            Verb::Tail => read::from_query(&self.query).map(Request::Tail),
            Verb::SaveSnapshot => none(Request::SaveSnapshot(snapshot::parse(&self.body)?)),
            Verb::Tracked => {
                let mut query = query::Query::parse(&self.query)?;
                let context = query.text("context")?.map_or(ContextId::DEFAULT, |name| context::of(&name));
                query.finish()?;
                Ok(Request::Tracked(context, self.name()?))
            }
            Verb::Processors => none(Request::Processors),
            Verb::Processor => none(Request::Processor(self.name()?)),
            Verb::DeadLetters => {
                let mut query = query::Query::parse(&self.query)?;
                let sequence = query.any_text("sequence")?;
                query.finish()?;
                Ok(Request::DeadLetters(self.name()?, sequence))
            }
            Verb::Busiest => none(Request::Busiest(self.name()?)),
            Verb::Contexts => none(Request::Contexts),
            Verb::Status => none(Request::Status),
            Verb::ClusterStatus => none(Request::ClusterStatus),
            Verb::Operations => operations::parse(&self.query).map(Request::Operations),
            Verb::Backup => none(Request::Backup(json(&self.body)?)),
            Verb::Operation => none(Request::Operation(change::operation_id(&self.name()?)?)),
            _ => change::parse(verb, self).map(Request::Change),
        }
    }

    /// Encodes `request`, and returns the verb to whose route it is sent.
    #[must_use]
    pub fn of(request: &Request) -> (Verb, Self) {
        let body = |body| Self { body, ..Self::default() };
        let path = |name: &str| Self { path: vec![name.to_owned()], ..Self::default() };
        match request {
            Request::Append(request) => (Verb::Append, body(append::write(request).into_bytes())),
            Request::AppendMany(requests) => {
                let lines = requests.iter().map(|request| append::write(request) + "\n");
                (Verb::AppendMany, body(lines.collect::<String>().into_bytes()))
            }
            Request::Read(read) => (Verb::ReadBy, body(read::to_body(read))),
            Request::Tail(read) => (Verb::Tail, Self { query: read::to_query(read), ..Self::default() }),
            Request::SaveSnapshot(request) => (Verb::SaveSnapshot, body(snapshot::write(request))),
            Request::Tracked(context, source) => {
                let mut call = path(source);
                if *context != ContextId::DEFAULT {
                    query::push(&mut call.query, "context", &context.to_string());
                }
                (Verb::Tracked, call)
            }
            Request::Processors => (Verb::Processors, Self::default()),
            Request::Processor(name) => (Verb::Processor, path(name)),
            Request::DeadLetters(name, sequence) => {
                let mut call = path(name);
                sequence.iter().for_each(|sequence| query::push(&mut call.query, "sequence", sequence));
                (Verb::DeadLetters, call)
            }
            Request::Busiest(name) => (Verb::Busiest, path(name)),
            Request::Contexts => (Verb::Contexts, Self::default()),
            Request::Status => (Verb::Status, Self::default()),
            Request::ClusterStatus => (Verb::ClusterStatus, Self::default()),
            Request::Operations(filter) => {
                (Verb::Operations, Self { query: operations::write(filter), ..Self::default() })
            }
            Request::Backup(request) => (Verb::Backup, body(backup::write(request))),
            Request::Operation(id) => (Verb::Operation, path(&id.to_string())),
            Request::Change(change) => (change.what.verb(), change::write(change)),
        }
    }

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

impl From<Change> for Request {
    fn from(change: Change) -> Self {
        Self::Change(change)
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
