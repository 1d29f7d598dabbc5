//! Tests that the server reads what the client writes.

use evener_core::{
    command::Selection,
    common::{ComponentId, ContextId, Position, Revision, SegmentId},
    events::{
        Criteria, Criterion, DataKind,
        append::{self, Condition, Expect, Expected},
        tracking::Tracking,
    },
    processor::{
        DefinitionEdit, Handler, OnError,
        dead_letter::{DeadLetterEdit, Payload},
    },
};
use uuid::Uuid;

use super::*;
use crate::{
    api::{
        AnyRequest, BackupRequest, Change, Consistency, OperationFilter, Read, ReadEvents, SaveSnapshot, TABLE, What,
        ask,
    },
    cloudevent,
    model::{
        promotion::Promotion,
        reset::{ResetAt, ResetRequest},
    },
};

fn append() -> append::Request {
    let criteria = Criteria(vec![Criterion { types: vec!["t".into()], tags: vec!["a=b".into()] }]);
    let expect = |stream: &str, at| Expect { stream: stream.into(), at };
    append::Request {
        request: Uuid::from_u128(9),
        conditions: vec![Condition { criteria, marker: Position(4) }],
        expect: vec![
            expect("a", Expected::NoStream),
            expect("b", Expected::At(Revision(7))),
            expect("c", Expected::Any),
        ],
        events: vec![
            cloudevent::from_json(r#"{"id":"00000000-0000-0000-0000-000000000000","source":"s","type":"t"}"#).unwrap(),
        ],
        tracking: Some(Tracking { source: "orders".into(), position: 7 }),
        ..append::Request::default()
    }
}

fn snapshot(data_kind: DataKind, data: &[u8]) -> SaveSnapshot {
    let (stream, name) = ("account 7/ü".into(), "account.v1".into());
    SaveSnapshot {
        context: ContextId::SYSTEM,
        stream,
        name,
        position: Position(7),
        data_kind,
        data: data.to_vec(),
        shape: "s".into(),
    }
}

fn samples() -> Vec<AnyRequest> {
    let name = || "a processor/ü".to_owned();
    let definition =
        crate::model::definition::Fields { name: "p".into(), exec: Some("cat".into()), ..Default::default() };
    let start = Some(crate::Start::Time("2026-01-31T08:00:00Z".into()));
    let at_a_time = crate::model::definition::Fields { start, ..definition.clone() };
    let sequence = Selection::Sequence(ComponentId(2), "case 1".into());
    let read = Read { from: Position(3), limit: Some(4), consistency: Consistency::Local, ..Read::default() };
    let bytes = Payload { kind: DataKind::Binary, data: vec![0, 255] };
    let edit = DefinitionEdit {
        handler: Some(Handler::Exec("cat".into())),
        concurrency: Some(2),
        criteria: Some(Criteria::ANY),
        on_error: Some(OnError::Skip),
        first_ms: Some(7),
        max_ms: None,
        attempts: Some(3),
    };
    let changes = [
        What::Create(Box::new(definition.clone().request().expect("it is complete"))),
        What::Create(Box::new(at_a_time.request().expect("it is complete"))),
        What::EditProcessor(name(), edit),
        What::Promote(name(), Promotion::default()),
        What::Promote(name(), Promotion { force: true, leave_letters: true, ..Promotion::of(2) }),
        What::Delete(name()),
        What::Pause(name()),
        What::Resume(name()),
        What::Throttle(name(), None),
        What::Throttle(name(), Some(500)),
        What::MergeContexts(name(), vec!["a".into(), "b".into()], Some(true)),
        What::Scale(name(), None, None, None),
        What::Scale(name(), None, None, Some(true)),
        What::Scale(name(), Some(2), Some(9), None),
        What::Release(name(), SegmentId(3)),
        What::Claim(name(), SegmentId(3), Some("node-2".into())),
        What::Unpin(name(), SegmentId(3)),
        What::Split(name(), None),
        What::Split(name(), Some(SegmentId(3))),
        What::Merge(name(), Some(SegmentId(3))),
        What::Move(name(), SegmentId(3), "node-2".into()),
        What::SkipEvent(name(), SegmentId(3), Position(7)),
        What::Reset(name(), ResetRequest::to(ResetAt::Beginning)),
        What::Reset(name(), ResetRequest::to(ResetAt::ReplayEnd)),
        What::Reset(name(), ResetRequest::to(ResetAt::TokensBeyondHead)),
        What::Reset(name(), ResetRequest::to(ResetAt::Position(7)).with_context(serde_json::json!({"why": [1]}))),
        What::Reset(name(), ResetRequest::to(ResetAt::Time("2026-01-31T08:00:00Z".into()))),
        What::Retry(name(), Selection::All),
        What::Skip(name(), sequence.clone()),
        What::Drop(name(), sequence),
        What::Edit(name(), DeadLetterEdit::json("case 1", r#"{"b": 1.10, "a": [1]}"#)),
        What::Edit(name(), DeadLetterEdit { position: Some(Position(7)), ..DeadLetterEdit::original("case 1") }),
        What::Edit(name(), DeadLetterEdit { payload: Some(bytes), ..DeadLetterEdit::original("case 1") }),
        What::CreateContext("orders".into()),
        What::DeleteContext(name()),
        What::Join("127.0.0.1:4751".into()),
        What::Leave("node-2".into()),
        What::Transfer(None),
        What::SetLimit("sequences_max".into(), 7),
    ];
    let mut requests = vec![
        AnyRequest::Append(ask::Append(append())),
        AnyRequest::AppendMany(ask::AppendMany(vec![append(), append()])),
        AnyRequest::Read(ReadEvents::read(read.clone())),
        AnyRequest::Read(ReadEvents::tail(read)),
        AnyRequest::Processors(ask::Processors),
        AnyRequest::Processor(ask::Processor(name())),
        AnyRequest::DeadLetters(ask::DeadLetters(name(), None)),
        AnyRequest::DeadLetters(ask::DeadLetters(name(), Some(String::new()))),
        AnyRequest::DeadLetters(ask::DeadLetters(name(), Some("a&b=c, d".into()))),
        AnyRequest::Busiest(ask::Busiest(name())),
        AnyRequest::Contexts(ask::Contexts),
        AnyRequest::Status(ask::Status),
        AnyRequest::ClusterStatus(ask::ClusterStatus),
        AnyRequest::Operations(ask::Operations(OperationFilter::default())),
        AnyRequest::Operations(ask::Operations(OperationFilter {
            processor: Some(name()),
            node: Some("node-2".into()),
            kind: Some("pause".into()),
            before: Some(Uuid::from_u128(3)),
            limit: Some(7),
        })),
        AnyRequest::SaveSnapshot(ask::SaveSnapshot(snapshot(DataKind::Json, br#"{"cents": 1.10}"#))),
        AnyRequest::SaveSnapshot(ask::SaveSnapshot(snapshot(DataKind::Binary, &[0, 255]))),
        AnyRequest::Tracked(ask::Tracked(Default::default(), name())),
        AnyRequest::Tracked(ask::Tracked(evener_core::common::ContextId::SYSTEM, name())),
        AnyRequest::Operation(ask::Operation(Uuid::from_u128(3))),
        AnyRequest::Backup(ask::Backup(BackupRequest::default())),
        AnyRequest::Backup(ask::Backup(BackupRequest {
            last: Some(9),
            chunk: Some(3),
            offset: 32,
            verify: true,
            others: Some(0),
        })),
    ];
    requests.extend(changes.into_iter().enumerate().map(|(n, what)| {
        AnyRequest::Change(Change { reason: Some("why".into()), dry_run: n % 2 == 0, ..Change::new(what) })
    }));
    requests
}

#[test]
fn every_request_arrives_as_it_was_sent() {
    for request in samples() {
        let (verb, call) = (request.verb(), Call::of_request(&request));
        assert_eq!(call.to_request(verb).unwrap(), request, "{verb:?}");
        assert!(call.target(verb).starts_with('/') && !call.target(verb).contains(['{', ' ', 'ü']));
    }
}

#[test]
fn every_change_has_a_sample() {
    let sent: Vec<Verb> = samples().iter().map(AnyRequest::verb).collect();
    for row in TABLE.iter().filter(|row| row.verb.kind().is_some()) {
        assert!(sent.contains(&row.verb), "{:?}", row.verb);
    }
}

#[test]
fn every_verb_has_a_request() {
    for row in TABLE {
        let parsed = Call { path: vec!["p".into()], ..Call::default() }.to_request(row.verb);
        assert!(parsed.err().is_none_or(|error| error.code != "EV0900"), "{:?}", row.verb);
    }
}

#[test]
fn a_change_without_a_body_is_a_change_without_reason() {
    let call = Call { path: vec!["p".into()], query: "dry_run=true&reason=because".into(), ..Call::default() };
    let Ok(AnyRequest::Change(change)) = call.to_request(Verb::Delete) else { panic!("it is a change") };
    assert_eq!((change.what, change.dry_run), (What::Delete("p".into()), true));
    assert_eq!(change.reason.as_deref(), Some("because"));
}

#[test]
fn a_misspelt_field_is_refused() {
    let check = |verb, body: &str, part: &str| {
        let call = Call { path: vec!["p".into()], body: body.into(), ..Call::default() };
        let error = call.to_request(verb).unwrap_err();
        assert!(error.message.contains(part), "{}", error.message);
    };
    check(
        Verb::Append,
        r#"{"events":[],"conditions":[{"criteria":[],"marker":0,"after":3}]}"#,
        "unknown field `after`",
    );
    check(Verb::Pause, r#"{"dryrun":true}"#, "unknown field `dryrun`");
    check(Verb::Release, "{}", "missing field `segment`");
    check(Verb::Retry, "{}", "one of `sequence`, `cause`");
    check(Verb::Create, r#"{"name":"p","exce":"cat"}"#, "unknown field `exce`");
    check(Verb::Leave, "[]", "must be an object");
}
