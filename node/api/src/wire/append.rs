//! An append in JSON.

use evener_core::{
    common::{ContextId, Revision},
    events::{
        Event,
        append::{Condition, Expect, Expected, Request},
        context,
        tracking::Tracking,
    },
};
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use uuid::Uuid;

use super::{
    binding::ONE,
    query::{self, Query},
};
use crate::{cloudevent, codes, error::ApiError};

/// Maximum number of appends in a batch.
pub const BATCH_APPENDS_MAX: usize = 4_096;

const VERBATIM_HINT: &str =
    "nothing was stored; if the attribute is your own, rename it, or send {\"events\":[…],\"verbatim\":true}";

#[derive(Deserialize, schemars::JsonSchema)]
#[schemars(rename = "Append")]
#[serde(deny_unknown_fields)]
pub(super) struct Body<'a> {
    pub request_id: Option<Uuid>,
    pub context: Option<String>,
    #[serde(borrow)]
    #[schemars(with = "Vec<crate::model::schema::CloudEvent>")]
    pub events: Vec<&'a RawValue>,
    #[serde(default)]
    #[schemars(with = "Vec<crate::model::schema::Condition>")]
    pub conditions: Vec<Condition>,
    #[serde(default)]
    pub expect: Vec<Expectation>,
    #[schemars(with = "Option<crate::model::schema::Tracking>")]
    pub tracking: Option<Tracking>,
    /// Stores the attributes that would be refused as likely mistakes, such as `context` or `expect`, as extensions.
    #[serde(default)]
    pub verbatim: bool,
}

/// The expected revision of a stream, in JSON.
#[derive(Clone, Debug, Deserialize, Serialize, schemars::JsonSchema)]
#[schemars(inline)]
#[serde(deny_unknown_fields)]
pub(super) struct Expectation {
    stream: String,
    revision: At,
}

#[derive(Clone, Copy, Debug, Deserialize, Serialize, schemars::JsonSchema)]
#[schemars(inline)]
#[serde(untagged, expecting = "a revision is a number, \"none\" or \"any\"")]
enum At {
    Number(u64),
    Word(Word),
}

#[derive(Clone, Copy, Debug, Deserialize, Serialize, schemars::JsonSchema)]
#[schemars(inline)]
#[serde(rename_all = "kebab-case")]
enum Word {
    None,
    Any,
}

/// Returns the lines of a batch, without the empty ones.
pub fn lines(body: &[u8]) -> impl Iterator<Item = &[u8]> {
    super::without_bom(body).split(|byte| *byte == b'\n').filter(|line| !line.trim_ascii().is_empty())
}

/// Returns the context that the query of an append names.
pub fn context_of(query: &str) -> Result<Option<ContextId>, ApiError> {
    let mut query = Query::parse(query)?;
    let context = query.text("context")?.as_deref().map(context::of);
    query.finish().map(|()| context)
}

/// Parses an append.
pub fn parse(body: &[u8]) -> Result<Request, ApiError> {
    parse_in(None, body)
}

/// Parses an append whose query may name a context.
pub fn parse_in(of_query: Option<ContextId>, body: &[u8]) -> Result<Request, ApiError> {
    let wrong = |error| {
        let error = ApiError::new(&codes::BAD_BODY, format!("failed to read the append: {error}"));
        error.hint(format!(
            "an append is {{\"events\":[…]}}; one CloudEvent alone has the content type {ONE}, or its attributes in \
             headers ce-…"
        ))
    };
    let body: Body<'_> = serde_json::from_slice(super::without_bom(body)).map_err(wrong)?;
    body.into_request(of_query)
}

impl Body<'_> {
    pub(super) fn into_request(self, of_query: Option<ContextId>) -> Result<Request, ApiError> {
        let mut events = Vec::with_capacity(self.events.len());
        for (n, event) in self.events.iter().enumerate() {
            let wrong = |error| ApiError::new(&codes::BAD_EVENT, format!("event {n} of the append: {error}"));
            let event = cloudevent::from_json(event.get()).map_err(wrong)?;
            if !self.verbatim {
                cloudevent::check_meant(&event).map_err(|error| wrong(error).hint(VERBATIM_HINT))?;
            }
            events.push(event);
        }
        let context = match (of_query, self.context.as_deref().map(context::of)) {
            (Some(one), Some(other)) if one != other => {
                return Err(query::bad("context", "differs from `context` in the body: omit one of them"));
            }
            (Some(context), _) | (_, Some(context)) => context,
            (None, None) => ContextId::DEFAULT,
        };
        let request = self.request_id.unwrap_or_else(|| cloudevent::request_id(&events));
        let expect = self.expect.into_iter().map(Expect::from);
        Ok(Request {
            context,
            request,
            conditions: self.conditions,
            expect: expect.collect(),
            events,
            tracking: self.tracking,
        })
    }
}

/// Encodes an append as one line.
#[must_use]
pub fn write(request: &Request) -> String {
    write_beside(request, std::iter::empty())
}

/// Writes an append to which the caller adds timers with these events.
pub(super) fn write_beside<'e>(request: &'e Request, timed: impl Iterator<Item = &'e Event>) -> String {
    let bytes: usize = request.events.iter().map(|event| event.size() + 160).sum();
    let mut out = String::with_capacity(bytes + 64);
    out.push_str(&format!("{{\"request_id\":\"{}\"", request.request));
    if request.context != ContextId::DEFAULT {
        out.push_str(&format!(",\"context\":\"{}\"", request.context));
    }
    out.push_str(",\"events\":[");
    for (n, event) in request.events.iter().enumerate() {
        if n > 0 {
            out.push(',');
        }
        out.push_str(&cloudevent::to_json(event));
    }
    out.push(']');
    if !request.conditions.is_empty() {
        out.push_str(",\"conditions\":");
        out.push_str(&serde_json::to_string(&request.conditions).expect("conditions are plain values"));
    }
    if !request.expect.is_empty() {
        let expect: Vec<Expectation> = request.expect.iter().map(Expectation::from).collect();
        out.push_str(",\"expect\":");
        out.push_str(&serde_json::to_string(&expect).expect("expectations are plain values"));
    }
    if let Some(tracking) = &request.tracking {
        out.push_str(",\"tracking\":");
        out.push_str(&serde_json::to_string(tracking).expect("a source and its position are plain values"));
    }
    // A request has its extensions apart from its fields, so none of them is misplaced.
    if request.events.iter().chain(timed).any(|event| cloudevent::check_meant(event).is_err()) {
        out.push_str(",\"verbatim\":true");
    }
    out.push('}');
    out
}

impl From<At> for Expected {
    fn from(at: At) -> Self {
        match at {
            At::Number(revision) => Self::At(Revision(revision)),
            At::Word(Word::None) => Self::NoStream,
            At::Word(Word::Any) => Self::Any,
        }
    }
}

impl From<Expectation> for Expect {
    fn from(expect: Expectation) -> Self {
        Self { stream: expect.stream, at: expect.revision.into() }
    }
}

impl From<&Expect> for Expectation {
    fn from(expect: &Expect) -> Self {
        let revision = match expect.at {
            Expected::At(revision) => At::Number(revision.0),
            Expected::NoStream => At::Word(Word::None),
            Expected::Any => At::Word(Word::Any),
        };
        Self { stream: expect.stream.clone(), revision }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_append_without_a_request_id_gets_one_from_its_events() {
        let body = br#"{"events":[{"id":"1","source":"s","type":"t"}]}"#;
        let request = parse(body).unwrap();
        assert_eq!(request, parse(body).unwrap());
        assert_eq!(request.request, cloudevent::request_id(&request.events));
        assert_eq!(parse(write(&request).as_bytes()).unwrap(), request);
    }

    #[test]
    fn errors_name_the_event_and_the_field() {
        let check = |body: &str, code: &str, part: &str| {
            let error = parse(body.as_bytes()).unwrap_err();
            assert_eq!(error.code, code, "{body}");
            assert!(error.message.contains(part), "{}", error.message);
        };
        check(r#"{"events":[{"id":"1","source":"s","type":"t"},{"id":"2","type":"t"}]}"#, "EV0105", "event 1 of");
        check(r#"{"event":[]}"#, "EV0100", "unknown field `event`");
        check("{}", "EV0100", "missing field `events`");
        let expect = r#"{"events":[],"expect":[{"stream":"s","revision":"nine"}]}"#;
        check(expect, "EV0100", "a revision is a number");
    }

    #[test]
    fn a_bare_event_is_rejected_with_the_content_type_it_needs() {
        let error = parse(br#"{"id":"1","source":"s","type":"t"}"#).unwrap_err();
        assert!(error.code == "EV0100" && error.hint.contains(ONE) && error.hint.contains("ce-"), "{error:?}");
    }

    #[test]
    fn a_leading_byte_order_mark_is_ignored() {
        let body = br#"{"events":[{"id":"1","source":"s","type":"t"}]}"#;
        let marked = [b"\xef\xbb\xbf".as_slice(), body].concat();
        assert_eq!(parse(&marked).unwrap(), parse(body).unwrap());
        assert_eq!(lines(&marked).next(), Some(body.as_slice()));
        assert!(parse(&[b"\xef\xbb\xbf".as_slice(), &marked].concat()).is_err(), "only one is ignored");
    }

    #[test]
    fn empty_lines_of_a_batch_are_ignored() {
        assert_eq!(lines(b"a\n\n  \r\nb\n").count(), 2);
    }
}
