//! One value of each form that has canonical bytes, for the golden files: every variant of every enum in the replicated
//! state is here.

use std::{vec, vec::Vec};

use super::*;
use crate::{
    access::AccessRefusal,
    backoff::Backoff,
    command::{Change, DeadLetterChange, Selection, subject::ChangeKind},
    common::{ClusterId, LimitName, Limits, Revision, SegmentId, SessionId, Term, Timestamp},
    events::{Criteria, Criterion, DataKind},
    processor::{
        Component, Definition, DefinitionEdit, Handler, OnError, SequencedBy, Sequencing, Start,
        dead_letter::{DeadLetterEdit, Payload},
        replay::ResetTo,
        scale::Scale,
        version::Promote,
    },
};

fn subject() -> Subject {
    Subject {
        processor: Some("p".into()),
        segment: Some(SegmentId(1)),
        position: Some(Position(4)),
        sequence: Some(SequenceKey { component: ComponentId(2), name: "s".into() }),
        node: Some(NodeId(3)),
        member: Some("m".into()),
        address: Some("a".into()),
    }
}

fn measured() -> Vec<Measured> {
    let parts = [
        EventPart::Whole,
        EventPart::Tags,
        EventPart::Tag,
        EventPart::Id,
        EventPart::Source,
        EventPart::Type,
        EventPart::Stream,
        EventPart::Key,
        EventPart::Time,
        EventPart::ContentType,
        EventPart::Schema,
        EventPart::Extensions,
        EventPart::ExtensionName,
    ];
    let mut all = vec![
        Measured::AppendEvents,
        Measured::AppendBytes,
        Measured::Conditions,
        Measured::Expectations,
        Measured::AppendCriteria,
        Measured::ReadCriteria,
        Measured::ProcessorCriteria,
        Measured::Stream,
        Measured::ExtensionValue("e".into(), 1),
        Measured::CriteriaItems,
        Measured::CriteriaTypes,
        Measured::CriteriaTags,
        Measured::CriteriaType,
        Measured::CriteriaTag,
        Measured::ProcessorName,
        Measured::ProcessorCommand,
        Measured::ProcessorTexts,
        Measured::SequencedBy,
        Measured::SequenceName,
        Measured::MemberName,
        Measured::PeerAddress,
        Measured::HttpAddress,
        Measured::Capabilities,
        Measured::Versions,
        Measured::Reason,
        Measured::Principal,
        Measured::ResetContext,
        Measured::EditedPayload,
        Measured::EditedPayloads,
        Measured::ContextName,
        Measured::TrackedSource,
        Measured::TrackedSources,
        Measured::SequencedBys,
        Measured::Components,
    ];
    all.extend(parts.map(|part| Measured::Event(part, 2)));
    all
}

fn not_found() -> Vec<NotFound> {
    let processor = String::from("p");
    vec![
        NotFound::Context(ContextId(1)),
        NotFound::Processor("p".into()),
        NotFound::ProcessorNumber(ProcessorId(1)),
        NotFound::Segment { processor: processor.clone(), segment: SegmentId(1) },
        NotFound::Sequence { processor, component: ComponentId(1), sequence: "s".into() },
        NotFound::Member(NodeId(1)),
        NotFound::DeadLetter { processor: "p".into(), sequence: "s".into(), position: Position(2) },
    ]
}

fn existing() -> Vec<Existing> {
    vec![
        Existing::Cluster(ClusterId(Uuid::from_u128(1))),
        Existing::Directory("m".into()),
        Existing::MemberName("m".into()),
        Existing::Incarnation("m".into()),
        Existing::Sequencing {
            processor: "p".into(),
            stored: Sequencing::KeyElseStream,
            wanted: Sequencing::Tag("t".into()),
        },
        Existing::Processor("p".into()),
        Existing::Operation {
            operation: Uuid::from_u128(1),
            kind: ChangeKind::Lead,
            subject: subject(),
            recorded: Timestamp(1),
        },
        Existing::Version { processor: "p".into(), version: 2 },
    ]
}

fn invalid() -> Vec<Invalid> {
    vec![
        Invalid::NotBootstrapped,
        Invalid::Limits(InvalidLimits::Range { limit: LimitName::Letters, value: 0, least: 1, most: 2 }),
        Invalid::Limits(InvalidLimits::EventOverAppend { event: 2, append: 1 }),
        Invalid::ProcessorName("a/b".into()),
        Invalid::Segments { segments: 0, max: 1 },
        Invalid::Backoff,
        Invalid::StartBeyondHead { start: Position(2), head: Position(1) },
        Invalid::CannotRun { node: NodeId(1), processor: "p".into() },
        Invalid::LastMember("m".into()),
        Invalid::WaitsWithOther {
            processor: "p".into(),
            segment: SegmentId(1),
            position: Position(2),
            waits_with: Some(Position(3)),
        },
        Invalid::NotFirst { processor: "p".into(), segment: SegmentId(1), position: Position(2) },
        Invalid::ResetBeyondHead { position: Position(2), head: Position(1) },
        Invalid::NoReplay("p".into()),
        Invalid::NothingToSplit("p".into()),
        Invalid::NothingToMerge("p".into()),
        Invalid::CannotSplit { processor: "p".into(), segment: SegmentId(1) },
        Invalid::NoSibling { processor: "p".into(), segment: SegmentId(1) },
        Invalid::Reshaping { processor: "p".into(), segment: SegmentId(1) },
        Invalid::ContextName { name: "c".into(), same_number: "d".into() },
        Invalid::FixedContext("c".into()),
        Invalid::ContextWithEvents { name: "c".into(), events: 1 },
        Invalid::ContextInUse { name: "c".into(), processor: "p".into() },
        Invalid::OfProgram("p".into()),
        Invalid::NothingToPromote("p".into()),
        Invalid::DeadLettersLeft { processor: "p".into(), dead_letters: 1 },
        Invalid::HasVersions("p".into()),
        Invalid::VersionContext("p".into()),
        Invalid::Scale { min: 0, wanted: 1, max: 2 },
        Invalid::MergedContext("c".into()),
        Invalid::NothingToMergeInto("c".into()),
        Invalid::SourceContext { name: "c".into(), merged: "m".into() },
        Invalid::MergedTooOften { name: "m".into(), max: 1 },
        Invalid::NotListed { processor: "p".into(), sequence: "s".into(), position: Position(2) },
    ]
}

fn refusals() -> Vec<Refusal> {
    let at = |number| vec![(Uuid::from_u128(number), Position(number as u64))];
    let expected = [Expected::Any, Expected::NoStream, Expected::At(Revision(1))];
    let mut all = vec![
        Refusal::Conflict { condition: 1, position: Position(2), kind: "k".into() },
        Refusal::Duplicate { stored: at(1), other: at(2) },
        Refusal::Retry,
        Refusal::SameIdTwice(Uuid::from_u128(1)),
        Refusal::NoType(Uuid::from_u128(1)),
        Refusal::Ahead { condition: 1, marker: Position(2), head: Position(1) },
        Refusal::Tracked { source: "s".into(), position: 1, recorded: 2 },
    ];
    let actual = Some(Revision(3));
    all.extend(expected.map(|expected| Refusal::Revision { stream: "s".into(), expected, actual }));
    let passed = |of| Refusal::Limit(LimitExceeded { limit: LimitName::EventBytes, max: 1, got: 2, of });
    all.extend(measured().into_iter().map(passed));
    all
}

fn refusal_reasons() -> Vec<RefusalReason> {
    let sequence = Some("s".into());
    let mut all = vec![
        RefusalReason::Fenced,
        RefusalReason::Outdated,
        RefusalReason::Limit(LimitReached { limit: LimitName::Letters, max: 1, sequence }),
        RefusalReason::Limit(LimitReached::new(LimitName::Members, 1)),
        RefusalReason::Unreadable(2),
    ];
    all.extend(not_found().into_iter().map(RefusalReason::NotFound));
    all.extend(existing().into_iter().map(RefusalReason::Exists));
    all.extend(invalid().into_iter().map(RefusalReason::Invalid));
    let of = Measured::Reason;
    all.push(LimitExceeded { limit: LimitName::ReasonBytes, max: 1, got: 2, of }.into());
    all
}

/// Returns one outcome of each form.
#[must_use]
pub fn outcomes() -> Vec<Outcome> {
    let stale = |segment| Stale { processor: ProcessorId(1), segment, reason: RefusalReason::Fenced };
    let mut all = vec![
        Outcome::Done,
        Outcome::Appended(Appended { first: Position(1), next: Position(2), repeated: true }),
        Outcome::Admitted(NodeId(1)),
        Outcome::Begun(SessionId(1)),
        Outcome::Advanced(vec![stale(None), stale(Some(SegmentId(1)))]),
        Outcome::Changed(1),
    ];
    all.extend(refusals().into_iter().map(Outcome::AppendRefused));
    all.extend(refusal_reasons().into_iter().map(Outcome::Refused));
    all.push(Outcome::Refused(RefusalReason::Access(AccessRefusal::NotEnrolled)));
    all
}

/// Returns one change of each form.
#[must_use]
pub fn changes() -> Vec<Change> {
    let p = || String::from("p");
    let defined = |handler, start, sequencing, on_error| {
        let criteria = Criteria(vec![Criterion { types: vec!["k".into()], tags: vec!["t".into()] }]);
        let backoff = Backoff { first_ms: 1, max_ms: 2, attempts: 3 };
        let (name, context, concurrency, segments) = (p(), ContextId(1), 1, 2);
        Definition { name, context, handler, concurrency, segments, start, criteria, sequencing, on_error, backoff }
    };
    let definition =
        |handler, start, sequencing, on_error| Change::Create(defined(handler, start, sequencing, on_error).into());
    let edit = |position, payload| {
        let sequence = SequenceKey { component: ComponentId(1), name: "s".into() };
        Change::EditDeadLetter(p(), DeadLetterEdit { sequence, position, payload })
    };
    let by = vec![
        SequencedBy::Key,
        SequencedBy::Stream,
        SequencedBy::Tag("t".into()),
        SequencedBy::Extension("e".into()),
        SequencedBy::Payload("/p".into()),
    ];
    let redefine = DefinitionEdit {
        handler: Some(Handler::Exec("c".into())),
        concurrency: None,
        criteria: Some(Criteria::ANY),
        on_error: Some(OnError::Stop),
        first_ms: Some(1),
        max_ms: Some(2),
        attempts: Some(3),
    };
    let sequence = Selection::Sequence(ComponentId(1), "s".into());
    let components = vec![Component { name: "c".into(), sequencing: Sequencing::Stream }];
    let at_once = defined(Handler::Webhook("u".into()), Start::Beginning, Sequencing::Whole, OnError::SetAside);
    let (exec, webhook) = (Handler::Exec("c".into()), Handler::Webhook("u".into()));
    vec![
        definition(Handler::Embedded, Start::Beginning, Sequencing::KeyElseStream, OnError::SetAside),
        definition(exec, Start::Head, Sequencing::Tag("t".into()), OnError::Stop),
        definition(webhook, Start::At(Position(1)), Sequencing::Extension("e".into()), OnError::Skip),
        definition(Handler::Embedded, Start::Beginning, Sequencing::Stream, OnError::SetAside),
        definition(Handler::Embedded, Start::Beginning, Sequencing::Whole, OnError::SetAside),
        definition(Handler::Embedded, Start::Beginning, Sequencing::None, OnError::SetAside),
        definition(Handler::Embedded, Start::Beginning, Sequencing::FirstOf(by), OnError::SetAside),
        Change::Delete(p()),
        Change::Pause(p(), true),
        Change::Pause(p(), false),
        Change::Release(p(), SegmentId(1)),
        Change::Claim(p(), SegmentId(1), NodeId(2)),
        Change::Unpin(p(), SegmentId(1)),
        Change::DeadLetters(p(), sequence, DeadLetterChange::Retry),
        Change::DeadLetters(p(), Selection::All, DeadLetterChange::Skip),
        Change::DeadLetters(p(), Selection::All, DeadLetterChange::Drop),
        Change::DeadLetters(p(), Selection::Caused("full".into()), DeadLetterChange::Retry),
        Change::DeadLetters(p(), Selection::FailedBefore(Timestamp(7)), DeadLetterChange::Drop),
        Change::DeadLetters(p(), Selection::OfType("t".into()), DeadLetterChange::Drop),
        Change::SetLimits(Limits::IF_NOT_STORED),
        Change::Expect("a".into()),
        Change::Leave(NodeId(1)),
        Change::Lead(NodeId(1), Term(2)),
        Change::SkipEvent("p".into(), SegmentId(1), Position(2)),
        Change::Reset(p(), ResetTo::Beginning, None),
        Change::Reset(p(), ResetTo::Head, Some("{}".into())),
        Change::Reset(p(), ResetTo::At(Position(2)), None),
        Change::Reset(p(), ResetTo::ReplayEnd, None),
        Change::Reset(p(), ResetTo::TokensBeyondHead, None),
        Change::Split(p(), None),
        Change::Split(p(), Some(SegmentId(1))),
        Change::Merge(p(), Some(SegmentId(1))),
        Change::Move(p(), SegmentId(1), NodeId(2)),
        edit(None, None),
        edit(Some(Position(3)), Some(Payload { kind: DataKind::Json, data: b"{}".to_vec() })),
        edit(None, Some(Payload { kind: DataKind::Binary, data: vec![1] })),
        edit(None, Some(Payload { kind: DataKind::None, data: vec![] })),
        Change::CreateContext("c".into()),
        Change::DeleteContext("c".into()),
        Change::Edit(p(), DefinitionEdit::default()),
        Change::Edit(p(), DefinitionEdit { concurrency: Some(8), ..redefine.clone() }),
        Change::Edit(p(), redefine),
        Change::Create(Definition { concurrency: 8, ..at_once }.into()),
        definition(Handler::Remote, Start::Beginning, Sequencing::Whole, OnError::SetAside),
        definition(Handler::WebhookBatch("u".into(), 9), Start::Beginning, Sequencing::Whole, OnError::SetAside),
        definition(Handler::Embedded, Start::Beginning, Sequencing::Function("f".into()), OnError::SetAside),
        Change::Throttle(p(), None),
        Change::Throttle(p(), Some(7)),
        Change::MergeContexts("c".into(), vec!["d".into(), "e".into()]),
        Change::Scale(p(), None),
        Change::Scale(p(), Some(Scale { min: 2, max: 9 })),
        Change::Promote(p(), Promote::default()),
        Change::Promote(p(), Promote { version: Some(2), force: true, leave_letters: true }),
        definition(Handler::Embedded, Start::Beginning, Sequencing::Components(components), OnError::SetAside),
        Change::ResetAsNew(p(), ResetTo::Beginning, None),
        Change::Drain(NodeId(2), true),
        Change::Drain(NodeId(2), false),
    ]
}
