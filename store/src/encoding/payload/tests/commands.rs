//! A sample of each command, whose bytes the golden file pins.

use super::*;

/// Returns at least one command of each kind, with every value that it may have.
pub(super) fn all_commands() -> Vec<Command> {
    let admit = Admit {
        name: "n1".into(),
        incarnation: Incarnation(Uuid::from_u128(2)),
        peer: "h:1".into(),
        http: "http://h:2".into(),
        level: FeatureLevel(1),
    };
    let advance = |dead_letters| {
        let tokens = vec![TokenMove { segment: SegmentId(5), epoch: Epoch(6), next: Position(7) }];
        let items = vec![Progress { processor: ProcessorId(4), scanned: Some(Position(70_000)), tokens, dead_letters }];
        Command::Advance(Advance { node: NodeId(1), session: SessionId(2), as_of: LogIndex(300), items })
    };
    let mut commands = vec![
        Command::Bootstrap(Bootstrap {
            cluster: ClusterId(Uuid::from_u128(1)),
            limits: Limits::IF_NOT_STORED,
            first: admit.clone(),
        }),
        Command::Append(full_append()),
        advance(dead_letters()),
        Command::Admit(admit),
        Command::Remove(NodeId(3)),
        Command::Begin(Begin {
            node: NodeId(1),
            incarnation: Incarnation(Uuid::from_u128(2)),
            peer: "h:1".into(),
            http: "http://h:2".into(),
            level: FeatureLevel(1),
            capabilities: [("mail".to_owned(), vec![1, 2])].into(),
            weight: 1,
            nonce: Uuid::from_u128(8),
        }),
        Command::Drain(NodeId(1), SessionId(2)),
        Command::Expire(NodeId(1), SessionId(2)),
        Command::Assign(Assign {
            generation: Generation(11),
            moves: vec![Move { processor: ProcessorId(4), segment: SegmentId(5), to: NodeId(1) }],
        }),
        Command::HandOver(HandOver {
            node: NodeId(1),
            session: SessionId(2),
            processor: ProcessorId(4),
            segment: SegmentId(5),
            epoch: Epoch(6),
            next: Position(7),
            to: Some(NodeId(2)),
            dead_letters: vec![],
        }),
    ];
    commands.extend(first_changes());
    commands.extend([
        Command::RaiseLevel(FeatureLevel(2)),
        // Since version 1.
        operate(Change::SkipEvent("p".into(), SegmentId(5), Position(7))),
        Command::Operate(Operate {
            operation: Uuid::from_u128(9),
            principal: Some(Principal("ada".into())),
            reason: Some("r".into()),
            change: Change::Delete("p".into()),
        }),
        advance(vec![tried()]),
        // Since version 2.
        operate(Change::Reset("p".into(), ResetTo::At(Position(7)), Some("{}".into()))),
        operate(Change::Reset("p".into(), ResetTo::Beginning, None)),
        operate(Change::Reset("p".into(), ResetTo::Head, None)),
        operate(Change::Reset("p".into(), ResetTo::ReplayEnd, None)),
        operate(Change::Reset("p".into(), ResetTo::TokensBeyondHead, None)),
        operate(Change::Split("p".into(), None)),
        operate(Change::Merge("p".into(), Some(SegmentId(5)))),
        operate(Change::Move("p".into(), SegmentId(5), NodeId(1))),
        Command::HookDone(HookDone {
            node: NodeId(2),
            session: SessionId(3),
            processor: ProcessorId(4),
            generation: Generation(5),
            phase: ReplayPhase::Ending,
        }),
        // Since version 3.
        operate(edit(Some(Position(7)), Some(dead_letter::Payload { kind: DataKind::Json, data: b"{}".to_vec() }))),
        operate(edit(None, None)),
        operate(Change::CreateContext("c".into())),
        operate(Change::DeleteContext("c".into())),
        samples::emitted(full_append()),
        emitted_for_a_dead_letter(),
    ]);
    commands.extend(later_commands::of_version_4());
    let create =
        |handler, sequencing| operate(Change::Create(Box::new(definition(handler, sequencing, OnError::SetAside))));
    let component = Component { name: "c".into(), sequencing: Sequencing::Tag("t".into()) };
    commands.extend([
        operate(Change::Scale("p".into(), Some(Scale { min: 2, max: 9 }))),
        operate(Change::MergeContexts("m".into(), vec!["a".into(), "b".into()])),
        create(Handler::WebhookBatch("u".into(), 9), Sequencing::Whole),
        create(Handler::Embedded, Sequencing::Function("f".into())),
        create(Handler::Embedded, Sequencing::Components(vec![component])),
        advance(vec![listed()]),
    ]);
    [commands, later_commands::since_level_10()].concat()
}

pub(super) fn operate(change: Change) -> Command {
    Command::Operate(Operate { operation: Uuid::from_u128(9), principal: None, reason: None, change })
}

/// Returns the changes of version 0.
fn first_changes() -> Vec<Command> {
    vec![
        operate(Change::Create(Box::new(definition(Handler::Embedded, Sequencing::KeyElseStream, OnError::SetAside)))),
        operate(Change::Create(Box::new(definition(
            Handler::Exec("c".into()),
            Sequencing::Tag("t".into()),
            OnError::Stop,
        )))),
        operate(Change::Create(Box::new(definition(
            Handler::Webhook("u".into()),
            Sequencing::Extension("x".into()),
            OnError::Skip,
        )))),
        operate(Change::Delete("p".into())),
        operate(Change::Pause("p".into(), true)),
        operate(Change::Release("p".into(), SegmentId(5))),
        operate(Change::Claim("p".into(), SegmentId(5), NodeId(1))),
        operate(Change::Unpin("p".into(), SegmentId(5))),
        operate(Change::DeadLetters(
            "p".into(),
            Selection::Sequence(ComponentId(0), "s".into()),
            DeadLetterChange::Retry,
        )),
        operate(Change::DeadLetters("p".into(), Selection::All, DeadLetterChange::Skip)),
        operate(Change::DeadLetters("p".into(), Selection::All, DeadLetterChange::Drop)),
        operate(Change::DeadLetters("p".into(), Selection::Caused("full".into()), DeadLetterChange::Retry)),
        operate(Change::DeadLetters("p".into(), Selection::FailedBefore(Timestamp(7)), DeadLetterChange::Drop)),
        operate(Change::DeadLetters("p".into(), Selection::OfType("t".into()), DeadLetterChange::Drop)),
        operate(Change::SetLimits(Limits::IF_NOT_STORED)),
        operate(Change::Expect("h:1".into())),
        operate(Change::Leave(NodeId(2))),
        operate(Change::Lead(NodeId(2), Term(3))),
    ]
}

fn edit(position: Option<Position>, payload: Option<dead_letter::Payload>) -> Change {
    let sequence = SequenceKey { component: ComponentId(0), name: "s".into() };
    Change::EditDeadLetter("p".into(), DeadLetterEdit { sequence, position, payload })
}

fn emitted_for_a_dead_letter() -> Command {
    let lease = SequenceLease::Loan { epoch: Epoch(6), segment: SegmentId(5), claim: Epoch(2) };
    let sequence = SequenceKey { component: ComponentId(0), name: "s".into() };
    let handled = Handled::DeadLetter { lease, sequence, position: Position(7) };
    let (node, session, processor) = (NodeId(2), SessionId(3), ProcessorId(4));
    Command::Emit(Emit { node, session, processor, handled, append: Append::default() })
}

pub(super) fn definition(handler: Handler, sequencing: Sequencing, on_error: OnError) -> Definition {
    Definition {
        name: "p".into(),
        context: ContextId(0),
        handler,
        concurrency: 1,
        segments: 16,
        start: Start::At(Position(3)),
        criteria: Criteria(vec![Criterion { types: vec!["k".into()], tags: vec!["t".into()] }]),
        sequencing,
        on_error,
        backoff: Backoff::default(),
    }
}

pub(super) fn dead_letters() -> Vec<DeadLetterMove> {
    let (segment, epoch, position) = (SegmentId(5), Epoch(6), Position(7));
    let sequence = SequenceKey { component: ComponentId(0), name: "s".into() };
    let failure = Failure { attempt: 1, cause: "c".into(), wait_ms: 1_000, random: 3, weight: Weight::Counts };
    let kind = "k".to_owned();
    let lent = SequenceLease::Loan { epoch, segment, claim: Epoch(2) };
    vec![
        DeadLetterMove::SetAside {
            segment,
            epoch,
            sequence: sequence.clone(),
            position,
            kind: kind.clone(),
            failure: failure.clone(),
        },
        DeadLetterMove::Queue { segment, epoch, sequence: sequence.clone(), position, kind },
        DeadLetterMove::Skipped { segment, epoch, sequence: sequence.clone(), position },
        DeadLetterMove::Done {
            lease: SequenceLease::Claim(segment, epoch),
            sequence: sequence.clone(),
            position,
            skipped: true,
        },
        DeadLetterMove::Failed { lease: lent, sequence: sequence.clone(), position, failure: failure.clone() },
        DeadLetterMove::Stall { segment, epoch, position, failure, unable: true },
        DeadLetterMove::Resume { segment, epoch, position },
        DeadLetterMove::Return { lease: lent, sequence },
    ]
}

fn tried() -> DeadLetterMove {
    let (segment, epoch, position) = (SegmentId(5), Epoch(6), Position(7));
    let sequence = SequenceKey { component: ComponentId(0), name: "s".into() };
    let failure = Failure { attempt: 1, cause: "c".into(), wait_ms: 1_000, random: 3, weight: Weight::Counts };
    let lease = SequenceLease::Loan { epoch, segment, claim: Epoch(2) };
    DeadLetterMove::Tried { lease, sequence, position, revision: 9, failure, unable: true }
}

fn listed() -> DeadLetterMove {
    let DeadLetterMove::Tried { lease, sequence, .. } = tried() else { unreachable!("it is one") };
    let found = vec![(Position(300), "k".into()), (Position(301), "l".into())];
    DeadLetterMove::List { lease, sequence, from: Position(299), to: Position(400), found }
}

pub(super) fn full_append() -> Append {
    let expect = |at| Expect { stream: "s".into(), at };
    let full = Event {
        id: Uuid::from_u128(5),
        given_id: Some("g".into()),
        source: "src".into(),
        kind: "k".into(),
        stream: Some("s".into()),
        key: Some("y".into()),
        tags: vec!["t".into(), "u=1".into()],
        time: Some("2026-01-01T00:00:00Z".into()),
        content_type: Some("application/json".into()),
        schema: Some("sch".into()),
        extensions: vec![("ext".into(), "1".into())],
        key_id: 1,
        data_kind: DataKind::Json,
        data: b"{}".to_vec(),
    };
    let binary = Event { data_kind: DataKind::Binary, data: vec![255; 2], ..Event::default() };
    Append {
        request: Uuid::from_u128(4),
        checked_to: Position(1_000),
        conditions: vec![Condition {
            criteria: Criteria(vec![Criterion { types: vec!["k".into()], tags: vec!["t".into()] }]),
            marker: Position(300),
        }],
        expect: vec![
            (expect(Expected::Any), None),
            (expect(Expected::NoStream), None),
            (expect(Expected::At(Revision(2))), Some(Revision(2))),
        ],
        events: vec![full, Event::default(), binary],
        tracking: None,
        timers: None,
        loaded: None,
    }
}

pub(super) fn entry(commands: Vec<Command>) -> Entry {
    Entry { proposed: Timestamp(0x0102_0304), context: ContextId(1), commands }
}
