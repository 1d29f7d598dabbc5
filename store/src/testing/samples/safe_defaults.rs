//! What feature level 23 adds to commands and to the state.

use evener_core::{
    command::{Announcement, Change, Command, Mark, Operate, Preview, WorkerChange},
    common::{ContextId, FeatureLevel, LogIndex, NodeId, Position, ProcessorId, SessionId, Timestamp},
    events::{
        Criteria,
        append::Append,
        timer::{
            Effect, Guard, Record,
            renames::{Rename, Renames},
        },
    },
    processor::{DefinitionEdit, Kept, Reshape, scale::Scale},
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
        .collect()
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
