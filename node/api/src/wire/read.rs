//! The selection of events to read, as a query and as a body.

use evener_core::{
    common::{ContextId, Position, Timestamp},
    events::{Criteria, Criterion, context},
};
use serde::{Deserialize, Serialize};

use super::query::{Query, bad, push, push_list, push_some};
use crate::{
    api::{Consistency, Erased, Read, ReadEvents},
    codes,
    error::ApiError,
    model::reset::time,
    text::describe::time_text,
};

#[derive(Default, Deserialize, Serialize, schemars::JsonSchema)]
#[schemars(rename = "Read")]
#[serde(deny_unknown_fields, default)]
pub(super) struct Body {
    #[serde(skip_serializing_if = "Option::is_none")]
    context: Option<String>,
    from: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    to: Option<u64>,
    /// Start with the first event that was recorded at this time or later.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(extend("format" = "date-time"))]
    since: Option<String>,
    /// End before the first event that was recorded at this time or later.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(extend("format" = "date-time"))]
    until: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    limit: Option<u64>,
    #[schemars(with = "crate::model::schema::Criteria")]
    criteria: Criteria,
    #[serde(skip_serializing_if = "Option::is_none")]
    stream: Option<String>,
    /// Begin with the newest snapshot of the stream that has this name, and return only the events after it.
    #[serde(skip_serializing_if = "Option::is_none")]
    snapshot: Option<String>,
    backwards: bool,
    consistency: Consistency,
    /// `0`, or the `history` of the read that this one resumes.
    #[serde(skip_serializing_if = "Option::is_none")]
    history: Option<String>,
    /// Only events whose `time` is this one or later. Without a `time`, the recorded one counts.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(extend("format" = "date-time"))]
    time_since: Option<String>,
    /// Only events whose `time` is before this one.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(extend("format" = "date-time"))]
    time_until: Option<String>,
    /// What to do at an erased event. By default a read fails, and a tail skips it.
    #[serde(skip_serializing_if = "Option::is_none")]
    erased: Option<Erased>,
}

/// Parses a time in the format of RFC 3339.
fn moment(text: &str, code: &'static codes::Code) -> Result<Timestamp, ApiError> {
    time(text).map_err(|error| ApiError::new(code, error.message))
}

/// Parses a query, which has one item of criteria.
pub(super) fn parse_query(text: &str, is_tail: bool) -> Result<ReadEvents, ApiError> {
    let mut query = Query::parse(text)?;
    let context = query.text("context")?.map_or(ContextId::DEFAULT, |name| context::of(&name));
    let item = Criterion { types: query.list("types")?, tags: query.list("tags")? };
    let consistency = match query.text("consistency")?.as_deref() {
        None | Some("linearizable") => Consistency::Linearizable,
        Some("local") => Consistency::Local,
        Some(other) => {
            return Err(bad("consistency", &format!("is '{other}': it must be linearizable or local")));
        }
    };
    let read = Read {
        context,
        from: Position(query.number("from")?.unwrap_or(0)),
        to: query.number("to")?.map(Position),
        since: query.text("since")?.map(|text| moment(&text, &codes::BAD_QUERY)).transpose()?,
        until: query.text("until")?.map(|text| moment(&text, &codes::BAD_QUERY)).transpose()?,
        limit: query.number("limit")?,
        criteria: if item.is_any() { Criteria::ANY } else { Criteria(vec![item]) },
        stream: query.text("stream")?,
        snapshot: query.text("snapshot")?,
        backwards: query.flag("backwards")?,
        consistency,
        continues: false,
    };
    let [history, since, until, erased] =
        ["history", "time_since", "time_until", "erased"].map(|name| query.text(name));
    let request = if is_tail { ReadEvents::tail(read) } else { ReadEvents::read(read) };
    let request =
        request.with_texts(history?.as_deref(), [since?.as_deref(), until?.as_deref()], erased?.as_deref())?;
    query.finish().map(|()| request)
}

/// Encodes a read as a query, which can express only one item of criteria.
#[must_use]
pub fn to_query(read: &Read) -> String {
    debug_assert!(read.criteria.0.len() <= 1, "a query has one item of criteria");
    let mut query = String::new();
    if read.context != ContextId::DEFAULT {
        push(&mut query, "context", &read.context.to_string());
    }
    push(&mut query, "from", &read.from.to_string());
    push_some(&mut query, "to", read.to.map(|to| to.0));
    push_some(&mut query, "limit", read.limit);
    push_some(&mut query, "since", read.since.map(time_text));
    push_some(&mut query, "until", read.until.map(time_text));
    if let Some(item) = read.criteria.0.first() {
        push_list(&mut query, "types", &item.types);
        push_list(&mut query, "tags", &item.tags);
    }
    push_some(&mut query, "stream", read.stream.as_ref());
    push_some(&mut query, "snapshot", read.snapshot.as_ref());
    if read.backwards {
        push(&mut query, "backwards", "true");
    }
    if read.consistency == Consistency::Local {
        push(&mut query, "consistency", "local");
    }
    query
}

/// Parses the body of a request whose query may name the context.
pub(super) fn parse_body(of_query: Option<ContextId>, body: &[u8]) -> Result<ReadEvents, ApiError> {
    let body: Body = super::json(body)?;
    if body.stream.as_deref() == Some("") {
        let message = "`stream` is empty: set it to a name, or omit it to read all streams";
        return Err(ApiError::new(&codes::BAD_BODY, message));
    }
    if body.snapshot.as_deref() == Some("") {
        let message = "`snapshot` is empty: set it to the name of a snapshot, or omit it";
        return Err(ApiError::new(&codes::BAD_BODY, message));
    }
    let of_body = body.context.as_deref().map(context::of);
    if of_query.zip(of_body).is_some_and(|(query, body)| query != body) {
        return Err(bad("context", "differs from `context` in the body: omit one of them"));
    }
    let read = Read {
        context: of_query.or(of_body).unwrap_or(ContextId::DEFAULT),
        from: Position(body.from),
        to: body.to.map(Position),
        since: body.since.map(|text| moment(&text, &codes::BAD_BODY)).transpose()?,
        until: body.until.map(|text| moment(&text, &codes::BAD_BODY)).transpose()?,
        limit: body.limit,
        criteria: body.criteria,
        stream: body.stream,
        snapshot: body.snapshot,
        backwards: body.backwards,
        consistency: body.consistency,
        continues: false,
    };
    let times = [body.time_since.as_deref(), body.time_until.as_deref()];
    ReadEvents::read(read).with_texts(body.history.as_deref(), times, body.erased.map(Erased::word))
}

/// Encodes a body.
#[must_use]
pub fn to_body(read: &Read) -> Vec<u8> {
    let body = Body {
        context: (read.context != ContextId::DEFAULT).then(|| read.context.to_string()),
        from: read.from.0,
        to: read.to.map(|to| to.0),
        since: read.since.map(time_text),
        until: read.until.map(time_text),
        limit: read.limit,
        criteria: read.criteria.clone(),
        stream: read.stream.clone(),
        snapshot: read.snapshot.clone(),
        backwards: read.backwards,
        consistency: read.consistency,
        ..Body::default()
    };
    serde_json::to_vec(&body).expect("a read is plain values")
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn from_query(text: &str) -> Result<Read, ApiError> {
        Ok(parse_query(text, false)?.read)
    }

    fn from_body(body: &[u8]) -> Result<Read, ApiError> {
        Ok(parse_body(None, body)?.read)
    }

    prop_compose! {
        /// Generates any read that a query can express, with all kinds of characters.
        fn any_read()(
            numbers in (0..u64::MAX, proptest::option::of(0..u64::MAX), proptest::option::of(0..u64::MAX)),
            types in proptest::collection::vec("\\PC{1,8}|[%+,&=#?/ 0-9A-F]{1,8}", 0..4),
            tags in proptest::collection::vec("\\PC{1,8}|[%+,&=#?/ 0-9A-F]{1,8}", 0..4),
            stream in proptest::option::of("\\PC{1,8}|[%+,&=#?/ 0-9A-F]{1,8}"),
            times in proptest::array::uniform2(proptest::option::of(0..4_102_444_800_000_u64)),
            (system, backwards, local) in any::<(bool, bool, bool)>(),
        ) -> Read {
            let item = Criterion { types, tags };
            Read {
                context: if system { ContextId::SYSTEM } else { ContextId::DEFAULT },
                from: Position(numbers.0),
                to: numbers.1.map(Position),
                since: times[0].map(Timestamp),
                until: times[1].map(Timestamp),
                limit: numbers.2,
                criteria: if item.is_any() { Criteria::ANY } else { Criteria(vec![item]) },
                snapshot: stream.clone(),
                stream,
                backwards,
                consistency: if local { Consistency::Local } else { Consistency::Linearizable },
                continues: false,
            }
        }
    }

    proptest! {
        #[test]
        fn the_server_reads_the_query_or_body_that_the_client_wrote(read in any_read()) {
            let query = to_query(&read);
            prop_assert!(query.bytes().all(|b| b.is_ascii_alphanumeric() || b"-_.~%=&,".contains(&b)), "{}", query);
            prop_assert_eq!(&from_query(&query).unwrap(), &read);
            prop_assert_eq!(&from_body(&to_body(&read)).unwrap(), &read);
            // Clients may encode more than necessary, and spaces as in forms.
            let all = |text: &str| text.bytes().map(|b| format!("%{b:02x}")).collect::<String>();
            if let Some(stream) = &read.stream {
                let spaced = format!("stream={}", stream.replace('%', "%25").replace('+', "%2B").replace('&', "%26")
                    .replace(' ', "+"));
                for text in [format!("stream={}", all(stream)), spaced] {
                    prop_assert_eq!(from_query(&text).unwrap().stream, Some(stream.clone()), "{}", text);
                }
            }
        }
    }

    #[test]
    fn a_query_and_a_body_give_the_same_read() {
        let read = Read {
            context: ContextId::SYSTEM,
            from: Position(3),
            to: Some(Position(9)),
            since: Some(Timestamp(1_500)),
            until: Some(Timestamp(2_000)),
            limit: Some(2),
            criteria: Criteria(vec![Criterion {
                types: vec!["T02 Check".into(), "a,b".into()],
                tags: vec!["case=50%".into()],
            }]),
            stream: Some("case 1/ü&x=y".into()),
            snapshot: Some("case, v1".into()),
            backwards: true,
            consistency: Consistency::Local,
            continues: false,
        };
        assert_eq!(from_query(&to_query(&read)).unwrap(), read);
        assert_eq!(from_body(&to_body(&read)).unwrap(), read);
        assert_eq!(from_query("").unwrap(), Read::default());
        assert_eq!(from_body(b"").unwrap(), Read::default());
    }

    #[test]
    fn errors_name_the_invalid_value() {
        let message = |text| from_query(text).unwrap_err().message;
        assert!(message("consistency=eventual").contains("it must be linearizable or local"));
        assert_eq!(from_query("context=blue").unwrap().context, context::of("blue"));
        assert!(message("stream=").contains("'stream' has an empty value"));
        assert!(from_body(br#"{"stream":""}"#).unwrap_err().message.contains("`stream` is empty"));
        assert!(from_body(br#"{"form":1}"#).unwrap_err().message.contains("unknown field `form`"));
    }
}
