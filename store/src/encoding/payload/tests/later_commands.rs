//! Commands that later versions and fields added.

use evener_core::{
    access::{AccessChange, AccessToken, Authority, Grant, Role},
    command::{Announcement, WorkerChange},
    processor::replay::{Span, Surveyed},
    segment::Segment,
};

use super::*;

/// Returns the commands that version 4 added.
pub(super) fn of_version_4() -> Vec<Command> {
    vec![
        operate(Change::Edit(
            "p".into(),
            DefinitionEdit {
                handler: Some(Handler::Exec("c".into())),
                concurrency: None,
                criteria: Some(Criteria::ANY),
                on_error: Some(OnError::Stop),
                first_ms: Some(1),
                max_ms: Some(2),
                attempts: Some(3),
            },
        )),
        operate(Change::Create(Box::new(definition(Handler::Remote, Sequencing::Whole, OnError::SetAside)))),
        Command::Append(Append { tracking: Some(Tracking { source: "s".into(), position: 7 }), ..Append::default() }),
        // A kind of its own, since the same level.
        Command::Restore(ClusterId(Uuid::from_u128(6))),
        operate(Change::Promote("p".into(), Promote { version: Some(2), force: true, leave_letters: false })),
        operate(Change::Throttle("p".into(), Some(7))),
        operate(Change::Create(Box::new(definition(
            Handler::Embedded,
            Sequencing::FirstOf(vec![SequencedBy::Key, SequencedBy::Payload("/a".into())]),
            OnError::SetAside,
        )))),
    ]
}

/// Returns the commands that feature level 10 and later ones added.
pub(super) fn since_level_10() -> Vec<Command> {
    let of_level_15 = vec![Command::Announce(NodeId(1), SessionId(2), ProcessorId(3), 4)];
    let rotation = [AccessChange::PrepareCa([1; 32], [2; 32]), AccessChange::ActivateCa([2; 32])].map(Command::Access);
    [with_concurrency(), of_level_13(), of_level_14(), of_level_15, of_level_16(), rotation.into(), of_level_18()]
        .into_iter()
        .chain([
            of_level_19(),
            of_level_20(),
            crate::testing::samples::processes::commands(),
            crate::testing::samples::blame::commands(),
        ])
        .chain([crate::testing::samples::safe_defaults::commands()])
        .flatten()
        .collect()
}

fn of_level_20() -> Vec<Command> {
    let changes = crate::testing::samples::programs::changes().map(Command::Workers);
    changes.into_iter().chain([Command::RaiseLevel(FeatureLevel::RECEIPTS)]).collect()
}

fn of_level_19() -> Vec<Command> {
    use evener_core::events::timer::{Effect, Guard, Record, Seen};
    let Append { checked_to, conditions, expect, .. } = full_append();
    let records = [Some(Record::Own(1)), Some(Record::Stored(Position(2), LogIndex(3))), None];
    let steps = records.map(|record| ("k".into(), record.map(|record| (Timestamp(4), record)))).into();
    let change = Effect::Change { context: ContextId(5), guard: Guard { checked_to, conditions, expect }, steps };
    let seen = Seen { key: "k".into(), record: Position(6), as_of: LogIndex(7) };
    let effects = [change, Effect::Fire(seen.clone()), Effect::Renew(ContextId(5), seen), Effect::Pause(true)];
    let appends = effects.map(|effect| Append { timers: Some(effect.into()), ..Append::default() });
    let (segment, epoch, at) = (SegmentId(1), Epoch(2), Position(3));
    let handled = Handled::InOrder { segment, epoch, position: at, after: at, next: at };
    let (node, session, processor, append) = (NodeId(1), SessionId(2), ProcessorId(3), appends[0].clone());
    let emit = Command::Emit(Emit { node, session, processor, handled, append });
    appends.map(Command::Append).into_iter().chain([emit, Command::RaiseLevel(FeatureLevel::TIMERS)]).collect()
}

fn of_level_18() -> Vec<Command> {
    let (node, session, processor) = (NodeId(1), SessionId(2), ProcessorId(3));
    let announcement = Announcement { workers: 4, stand_ins: 1, overdue: vec![5, 600] };
    let dead_letters = vec![DeadLetterMove::Renew { segment: SegmentId(6), epoch: Epoch(7) }];
    let items = vec![Progress { processor, scanned: None, tokens: Vec::new(), dead_letters }];
    vec![
        Command::RaiseLevel(FeatureLevel::DEADLINES),
        Command::Workers(WorkerChange::Deadline {
            operation: Uuid::from_u128(8),
            processor: "p".into(),
            deadline_ms: 900,
        }),
        Command::Workers(WorkerChange::Announce(node, session, processor, announcement)),
        Command::Advance(Advance { node, session, as_of: LogIndex(9), items }),
    ]
}

/// Returns the commands that have a field for the events that are handled at the same time.
pub(super) fn with_concurrency() -> Vec<Command> {
    let webhook = definition(Handler::Webhook("u".into()), Sequencing::Whole, OnError::SetAside);
    let edit = |concurrency| DefinitionEdit { concurrency: Some(concurrency), ..DefinitionEdit::default() };
    vec![
        operate(Change::Create(Box::new(Definition { concurrency: 300, ..webhook }))),
        operate(Change::Edit("p".into(), edit(1))),
        operate(Change::Edit("p".into(), edit(8))),
    ]
}

fn of_level_16() -> Vec<Command> {
    crate::testing::samples::storage_changes().into_iter().map(Command::Storage).collect()
}

/// Returns the commands that feature level 13 added.
fn of_level_13() -> Vec<Command> {
    let spans = vec![Span { from: Position(4), until: Position(9), part: Segment { id: 1, mask: 3 } }];
    vec![
        Command::RaiseLevel(FeatureLevel::DRAINS),
        operate(Change::ResetAsNew("p".into(), ResetTo::At(Position(7)), Some("{}".into()))),
        Command::Surveyed(Surveyed { processor: ProcessorId(2), epoch: Epoch(5), spans, is_last: true }),
    ]
}

/// Returns the commands that feature level 14 added.
fn of_level_14() -> Vec<Command> {
    let roles = Role::ALL.iter().copied().collect();
    let grant = Grant { roles, contexts: ["c".into()].into(), processor: Some("p".into()) };
    let (created, expires, incarnation) = (Timestamp(4), Timestamp(5), Incarnation(Uuid::from_u128(6)));
    let token = AccessToken { name: "t".into(), grant, rate: Some(3), created, expires: Some(expires) };
    let changes = [
        AccessChange::CreateToken([1; 32], token),
        AccessChange::RevokeToken([1; 32]),
        AccessChange::Establish(Authority::Own([2; 32]), [1; 32]),
        AccessChange::Establish(Authority::External, [1; 32]),
        AccessChange::RecoverAdmin([1; 32]),
        AccessChange::Invite([1; 32], expires),
        AccessChange::Enrol { invitation: [1; 32], incarnation, key: [2; 32] },
        AccessChange::Pin(incarnation, [2; 32]),
    ];
    changes.map(Command::Access).into()
}
