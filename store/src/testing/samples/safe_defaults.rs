//! What feature level 23 adds to commands and to the state.

use evener_core::{
    command::{
        Advance, Announcement, Change, Command, DeadLetterMove, Mark, Observation, Operate, Preview, Progress, Silence,
        WorkerChange, WorkerIdentity,
    },
    common::{
        ContextId, Epoch, FeatureLevel, LogIndex, NodeId, Position, ProcessorId, SegmentId, SessionId, Timestamp,
    },
    events::{
        Criteria,
        append::Append,
        timer::{
            Effect, Guard, Record,
            renames::{Rename, Renames},
        },
    },
    processor::{
        DefinitionEdit, Kept, Reshape,
        dead_letter::{Excuse, Failure, Weight},
        scale::Scale,
    },
    state::State,
};

fn rename() -> Rename {
    Rename { former: "paid".into(), current: "settled".into() }
}

pub(crate) fn commands() -> Vec<Command> {
    let steps = vec![("k".into(), Some((Timestamp(1), Record::Continuing(Position(2), LogIndex(3)))))];
    let effects = [Effect::Change { context: ContextId(5), guard: Guard::default(), steps }, Effect::Rename(rename())];
    let appends = effects.map(|effect| Command::Append(Append { timers: Some(effect.into()), ..Append::default() }));
    [Command::RaiseLevel(FeatureLevel::SAFE_DEFAULTS)]
        .into_iter()
        .chain(appends)
        .chain(edits())
        .chain([previewed()])
        .chain(of_workers().map(Command::Workers))
        .chain([excused()])
        .chain(observations().map(|what| Command::Observed(NodeId(1), SessionId(2), what)))
        .collect()
}

fn observations() -> [Observation; 5] {
    let worker = WorkerIdentity { instance: 300, name: "w".into(), release: Some("r".into()) };
    [
        Observation::Connected(ProcessorId(3), worker.clone()),
        Observation::Disconnected(ProcessorId(3), worker, true),
        Observation::Outage(ProcessorId(3), true),
        Observation::WasStopped(Timestamp(4)),
        Observation::Resumed(Some(Silence { lasted_ms: 5, voters: vec![NodeId(6)] })),
    ]
}

fn of_workers() -> [WorkerChange; 4] {
    let (id, announced) = (ProcessorId(3), Announcement { workers: 2, stand_ins: 1, overdue: vec![5] });
    let quotas = [(NodeId(1), vec![(0, 4), (600, 7)])].into();
    [
        WorkerChange::Automatic { operation: uuid::Uuid::from_u128(8), processor: "p".into() },
        WorkerChange::Reshape(id, Reshape::Split, 300),
        WorkerChange::Reshape(id, Reshape::Merge, 16),
        WorkerChange::AnnounceAfter(NodeId(1), SessionId(2), id, announced, vec![0, 5], quotas),
    ]
}

fn excused() -> Command {
    let stall = |excuse| {
        let failure = Failure { attempt: 2, cause: "c".into(), wait_ms: 3, random: 4, weight: Weight::Excused(excuse) };
        DeadLetterMove::Stall { segment: SegmentId(1), epoch: Epoch(2), position: Position(3), failure, unable: false }
    };
    let excuses = [Excuse::Outage, Excuse::Place, Excuse::Overload, Excuse::Lost, Excuse::Suspected, Excuse::Probe];
    let item =
        Progress { processor: ProcessorId(3), scanned: None, tokens: vec![], dead_letters: excuses.map(stall).into() };
    Command::Advance(Advance { node: NodeId(1), session: SessionId(2), as_of: LogIndex(3), items: vec![item] })
}

fn previewed() -> Command {
    let change = Change::Delete("p".into());
    let operate = Operate { operation: uuid::Uuid::from_u128(1), principal: None, reason: None, change };
    let as_of = Some(Mark { until: Position(2), events: 3, digest: 4 });
    Command::Previewed(operate, Preview { as_of, skipped: 5 })
}

fn edits() -> [Command; 3] {
    let edit = DefinitionEdit { concurrency: Some(2), criteria: Some(Criteria::types(["t"])), ..Default::default() };
    let kept = Kept { tags: true, batch: true, ..Kept::default() };
    let automatic = Change::Scale("p".into(), Some(Scale::AUTOMATIC));
    [Change::EditKeeping("p".into(), edit, kept), Change::SetLimit(5, 300), automatic].map(|change| {
        Command::Operate(Operate { operation: uuid::Uuid::from_u128(1), principal: None, reason: None, change })
    })
}

pub(crate) fn add_to(state: &mut State) {
    state.timer_owners.insert(Position(3), 7);
    state.renames.insert(ContextId(2), Renames { all: [rename()].into(), changed: LogIndex(4) });
    state.quotas.insert(ProcessorId(3), [(NodeId(1), vec![(0, 4), (600, 7)])].into());
}
