//! The requests of the library's client, encoded as messages of a call: each after five bytes with its length.

use bytes::Bytes;
use evener_core::{
    common::ContextId,
    events::{
        Criteria, DataKind, Event, ReadVersion,
        append::{Expected, Request},
    },
};
use prost::{
    Message,
    encoding::{encode_varint, encoded_len_varint},
};
use uuid::Uuid;

use super::{
    borrowed::WITH_LENGTH,
    generated::evener::{self, expectation},
};
use crate::{
    api::{Consistency, ReadEvents},
    cloudevent::rfc3339,
};

/// Bytes before a message: whether it is compressed, and its length.
const PREFIX_BYTES: usize = 5;

/// Encodes an append.
pub fn append(request: &Request) -> Bytes {
    append_on(None, request)
}

/// Encodes the append of a decision.
pub(crate) fn append_on(read_version: Option<ReadVersion>, request: &Request) -> Bytes {
    message(request.events.iter().map(|event| event.size() + 64).sum(), |out| {
        request.events.iter().for_each(|event| put_event(event, out));
        // Parts of a message that follow each other are one message.
        rest(request, read_version).encode_raw(out);
    })
}

/// Encodes a read, or a tail.
pub fn read(ReadEvents { read, is_tail, times, erased, history, for_decision, confirms, .. }: &ReadEvents) -> Bytes {
    let consistency = match read.consistency {
        Consistency::Linearizable => evener::Consistency::Linearizable,
        Consistency::Local => evener::Consistency::Local,
    };
    let [time_since, time_until] = times.texts();
    let request = evener::ReadRequest {
        from: read.from.0,
        to: read.to.map(|to| to.0),
        limit: read.limit,
        criteria: criteria(&read.criteria),
        stream: read.stream.clone(),
        backwards: read.backwards,
        consistency: consistency.into(),
        context: context(read.context),
        snapshot: read.snapshot.clone(),
        since: read.since.map(rfc3339),
        until: read.until.map(rfc3339),
        packed: true,
        history: Some(history.unwrap_or_default().to_string()),
        time_since,
        time_until,
        erased: Some(erased.word().into()),
        for_decision: *for_decision,
        basis: confirms.map(|version| version.to_string()),
    };
    if !is_tail {
        return message(0, |out| request.encode_raw(out));
    }
    let evener::ReadRequest { from, to, limit, criteria, stream, context, since, packed, history, erased, .. } =
        request;
    let tail = evener::TailRequest { from, to, limit, criteria, stream, context, since, packed, history, erased };
    message(0, |out| tail.encode_raw(out))
}

/// Returns the message that `write` encodes, which has about this many bytes.
fn message(capacity: usize, write: impl FnOnce(&mut Vec<u8>)) -> Bytes {
    let mut out = Vec::with_capacity(PREFIX_BYTES + capacity);
    out.resize(PREFIX_BYTES, 0);
    write(&mut out);
    // The server refuses far shorter ones by their length.
    let length = u32::try_from(out.len() - PREFIX_BYTES).unwrap_or(u32::MAX);
    out[1..PREFIX_BYTES].copy_from_slice(&length.to_be_bytes());
    out.into()
}

fn criteria(criteria: &Criteria) -> Vec<evener::Criterion> {
    criteria.0.iter().map(|item| evener::Criterion { types: item.types.clone(), tags: item.tags.clone() }).collect()
}

fn context(context: ContextId) -> String {
    if context == ContextId::DEFAULT { String::new() } else { context.to_string() }
}

/// Returns everything of an append but its events.
fn rest(request: &Request, read_version: Option<ReadVersion>) -> evener::AppendRequest {
    let Request { conditions, expect, tracking, .. } = request;
    let expectations = expect.iter().map(|expect| evener::Expectation {
        stream: expect.stream.clone(),
        expected: match expect.at {
            Expected::Any => None,
            Expected::At(revision) => Some(expectation::Expected::Revision(revision.0)),
            Expected::NoStream => Some(expectation::Expected::NoStream(true)),
        },
    });
    let conditions = conditions
        .iter()
        .map(|condition| evener::Condition { criteria: criteria(&condition.criteria), marker: condition.marker.0 });
    evener::AppendRequest {
        events: Vec::new(),
        basis: read_version.map(|version| version.to_string()),
        conditions: conditions.collect(),
        expectations: expectations.collect(),
        context: context(request.context),
        tracking: tracking
            .as_ref()
            .map(|tracking| evener::Tracking { source: tracking.source.clone(), position: tracking.position }),
    }
}

/// Encodes an event as a field of an append, without copying its texts first.
fn put_event(event: &Event, out: &mut Vec<u8>) {
    if event.is_erased() || !event.extensions.is_empty() {
        return prost::encoding::message::encode(1, &evener::Event::from(event.clone()), out);
    }
    let mut uuid = Uuid::encode_buffer();
    let id = match &event.given_id {
        Some(id) => id.as_str(),
        None => event.id.hyphenated().encode_lower(&mut uuid),
    };
    let mut len = 0;
    for_each_field(event, id, |_, value| len += 1 + encoded_len_varint(value.len() as u64) + value.len());
    put_head(1, len, out);
    for_each_field(event, id, |field, value| {
        put_head(field, value.len(), out);
        out.extend_from_slice(value);
    });
}

/// Passes on the number and the value of each field of the message `Event`, except the extensions.
#[inline]
fn for_each_field(event: &Event, id: &str, mut take: impl FnMut(u8, &[u8])) {
    take(1, id.as_bytes());
    take(2, event.source.as_bytes());
    take(3, event.kind.as_bytes());
    let Event { stream, key, time, content_type, schema, .. } = event;
    for (field, text) in [(4, stream), (5, key), (7, time), (8, content_type), (9, schema)] {
        if let Some(text) = text {
            take(field, text.as_bytes());
        }
    }
    event.tags.iter().for_each(|tag| take(6, tag.as_bytes()));
    match event.data_kind {
        DataKind::None => {}
        DataKind::Json => take(11, &event.data),
        DataKind::Binary => take(12, &event.data),
    }
}

/// Encodes the number of a field, which is below 16, and its length.
#[inline]
fn put_head(field: u8, len: usize, out: &mut Vec<u8>) {
    out.push(field << 3 | WITH_LENGTH);
    if len < 0x80 { out.push(len as u8) } else { encode_varint(len as u64, out) }
}

#[cfg(test)]
mod tests {
    use evener_core::{
        common::{Position, Revision, Timestamp},
        events::{
            Criterion,
            append::{Condition, Expect},
            tracking::Tracking,
        },
    };

    use super::*;
    use crate::api::Read;
    use crate::{
        cloudevent, codes,
        wire::{
            self,
            protobuf::{codec::check_fields, values},
        },
    };

    fn event(number: u8, extensions: bool) -> Event {
        let text = |name: &str| Some(format!("{name}-{number}"));
        let mut event = Event {
            source: "/test".into(),
            kind: "t".into(),
            given_id: text("id"),
            stream: text("stream"),
            key: text("key"),
            tags: vec!["a=1".into(), "b".into()],
            time: Some("2026-01-31T08:00:00Z".into()),
            content_type: Some("application/json".into()),
            schema: text("schema"),
            data_kind: if number == 0 { DataKind::Json } else { DataKind::Binary },
            data: b"{\"cents\":7}".to_vec(),
            ..Event::default()
        };
        if extensions {
            event.extensions = vec![("trace".into(), "\"x\"".into())];
        }
        event.id = cloudevent::derived_id("/test", event.given_id.as_deref().unwrap());
        event
    }

    #[test]
    fn an_append_means_the_same_in_both_encodings() {
        let criteria = Criteria(vec![Criterion { types: vec!["t".into()], tags: vec!["a=1".into()] }]);
        let expect = [Expected::At(Revision(3)), Expected::NoStream, Expected::Any];
        let full = Request {
            context: ContextId(7),
            conditions: vec![Condition { criteria, marker: Position(9) }],
            expect: expect.map(|at| Expect { stream: "s".into(), at }).into(),
            events: vec![event(0, false), event(1, true)],
            tracking: Some(Tracking { source: "other".into(), position: 4 }),
            ..Request::default()
        };
        let requests = [full, Request { events: vec![event(2, false)], ..Request::default() }, Request::default()];
        for mut request in requests {
            request.request = cloudevent::request_id(&request.events);
            let json = wire::append::parse(wire::append::write(&request).as_bytes());
            assert_eq!(values::append(&decoded(&append(&request))).unwrap(), json.unwrap());
        }
    }

    #[test]
    fn p10_an_append_with_very_many_empty_events_is_refused_before_it_is_decoded() {
        let body = [0x0a, 0].repeat(1_000_000);
        assert!(check_fields::<evener::AppendRequest>(&body).unwrap_err().is(&codes::BODY_TOO_LARGE));
        // As are those in other messages: here an answer with a million emitted events.
        let mut answer = vec![0x12];
        prost::encoding::encode_varint(2_000_000, &mut answer);
        answer.extend([0x2a, 0].repeat(1_000_000));
        assert!(check_fields::<evener::WorkRequest>(&answer).unwrap_err().is(&codes::BODY_TOO_LARGE));
        check_fields::<evener::AppendResponse>(&answer).unwrap();
    }

    fn decoded<M: Message + Default>(message: &[u8]) -> M {
        M::decode(&message[PREFIX_BYTES..]).unwrap()
    }

    #[test]
    fn the_server_gets_every_part_of_a_read() {
        let tail = Read {
            context: ContextId(7),
            from: Position(1),
            to: Some(Position(9)),
            limit: Some(3),
            since: Some(Timestamp(1_767_225_600_123)),
            criteria: Criteria(vec![Criterion { types: vec!["t".into()], tags: vec!["a=1".into()] }; 2]),
            stream: Some("s".into()),
            ..Read::default()
        };
        assert_eq!(values::tail(decoded(&read(&ReadEvents::tail(tail.clone())))).unwrap(), tail);
        let (until, snapshot) = (Some(Timestamp(1_767_225_600_999)), Some("count.v1".into()));
        let all = Read { until, snapshot, backwards: true, consistency: Consistency::Local, ..tail };
        assert_eq!(values::read(decoded(&read(&ReadEvents::read(all.clone())))).unwrap(), all);
    }
}
