//! What feature level 21 adds to commands and to the state.

use evener_core::{
    command::{Command, WorkerChange},
    common::{ContextId, FeatureLevel, LogIndex, NodeId, Position, ProcessorId, Timestamp},
    erasure::{
        StorageChange, Target,
        live::{Found, LiveChange, LiveProcesses, Searched},
        loss::{LossChange, Losses},
        ownership::Examination,
        requests::{Selector, TimerEvents},
    },
    events::{
        append::Append,
        timer::{Effect, Seen},
    },
    processor::{
        replay::Span,
        skips::{SkippedBy, Skips},
    },
    segment::Segment,
    state::State,
};
use uuid::Uuid;

use super::ownership::ID;

const SEARCHED: Searched = Searched { records: Position(1), entries: LogIndex(2), ends: Position(3) };

pub(crate) fn commands() -> Vec<Command> {
    let seen = Seen { key: "k".into(), record: Position(6), as_of: LogIndex(7) };
    let recur = Effect::Recur(seen.clone(), Timestamp(1), Timestamp(2));
    let effects = [Effect::Drop(ContextId(5), seen), recur, Effect::Trust(Timestamp(3))];
    let appends = effects.map(|effect| Command::Append(Append { timers: Some(effect.into()), ..Append::default() }));
    let streams = vec![("p/a".into(), Some(LogIndex(5))), ("p/b".into(), None)];
    let found = Found { after: LogIndex(4), searched: SEARCHED, streams, forgotten: vec!["q".into()] };
    let live = [
        LiveChange::Manages(ProcessorId(1)),
        LiveChange::Found(ContextId(2), found),
        LiveChange::Plain(ProcessorId(3)),
    ];
    let storage = live.map(StorageChange::Live).into_iter().chain(of_losses()).map(Command::Storage);
    let decided = Command::Append(Append { loaded: Some(LogIndex(7)), ..Append::default() });
    let emit_to = WorkerChange::EmitTo { operation: Uuid::from_u128(8), processor: "p".into(), context: ContextId(9) };
    appends
        .into_iter()
        .chain(storage)
        .chain([Command::RaiseLevel(FeatureLevel::PROCESSES), decided, Command::Workers(emit_to)])
        .collect()
}

fn of_losses() -> impl Iterator<Item = StorageChange> {
    let [chunk, round, as_of] = [1, 2, 3].map(LogIndex);
    let losses = [
        LossChange::Lacks(NodeId(4), ID),
        LossChange::GiveUp(ID),
        LossChange::Replaced(ID, Examination { chunk, round, record: Some(super::chunk_record()), copies: None }),
        LossChange::BeginRound { previous: round, erasures: vec![LogIndex(5)], as_of, chunks: vec![chunk] },
        LossChange::Unaffected(Uuid::from_u128(6), [chunk].into()),
        LossChange::Received(NodeId(4), chunk),
    ];
    let StorageChange::Erase(mut erase) = super::requests::erase(Selector::Context) else { unreachable!() };
    let events = TimerEvents { ids: vec![Uuid::from_u128(7)], recurring: vec![("k".into(), Timestamp(8))] };
    erase.target = Target::Repeated(erase.target.plan().expect("it has one").clone().into(), events.into());
    losses.map(StorageChange::Loss).into_iter().chain([StorageChange::Erase(erase)])
}

pub(crate) fn add_to(state: &mut State) {
    let live = LiveProcesses {
        managers: [("p".into(), None), ("q".into(), Some(LogIndex(4)))].into(),
        presumed: ["p".into()].into(),
        spared: [("p/a".into(), LogIndex(5))].into_iter().collect(),
        released: [("p/b".into(), LogIndex(6))].into_iter().collect(),
        searched: SEARCHED,
        changed: LogIndex(7),
    };
    state.processes.insert(ContextId(1), live);
    state.trusted_time = Some(Timestamp(8));
    let (given_up, replaced) = ([LogIndex(3)].into(), [LogIndex(4)].into());
    state.losses = Losses { lacking: [(LogIndex(1), NodeId(2))].into(), given_up, replaced };
    state.emit_targets.insert(ProcessorId(1), ContextId(2));
    let span = Span { from: Position(4), until: Position(5), part: Segment { id: 1, mask: 3 } };
    let latest = [SkippedBy::Handler, SkippedBy::Policy, SkippedBy::Operator, SkippedBy::Reset].map(|by| (span, by));
    let (start, known_from, forgotten_until) = (Position(1), Position(2), Position(3));
    state.skips.insert(ProcessorId(1), Skips { start, known_from, forgotten_until, latest: latest.into() });
}
