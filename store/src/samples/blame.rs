//! What feature level 22 adds to commands and to the state.

use evener_core::{
    blame::{Call, Crash, Hung, Trouble},
    command::{Announcement, Change, Command, Entry, Operate, Outcome, RefusalReason, WorkerChange},
    event::Event,
    id::{ContextId, Epoch, FeatureLevel, LogIndex, NodeId, Position, ProcessorId, SegmentId, SessionId},
    reason::Invalid,
    segment::Segment,
    state::{ChangeKind, Goal, Operation, State, Subject},
    time::Timestamp,
};
use uuid::Uuid;

pub(crate) fn commands() -> Vec<Command> {
    let drain = |is_drained| {
        let change = Change::Drain(NodeId(2), is_drained);
        Command::Operate(Operate { operation: Uuid::from_u128(1), principal: None, reason: None, change })
    };
    let announced = Announcement { workers: 3, stand_ins: 1, overdue: vec![5] };
    let instances =
        WorkerChange::AnnounceInstances(NodeId(1), SessionId(2), ProcessorId(3), announced, vec![0, 5, 600]);
    let of_workers = [instances, trouble(NodeId(1), SessionId(2), ProcessorId(3)), crash(NodeId(1), ProcessorId(3))];
    let others = [Command::RaiseLevel(FeatureLevel::BLAME), drain(true), drain(false)];
    others.into_iter().chain(of_workers.map(Command::Workers)).collect()
}

fn trouble(node: NodeId, session: SessionId, processor: ProcessorId) -> WorkerChange {
    let (segment, epoch, position) = (SegmentId(4), Epoch(5), Position(6));
    let hung = vec![Hung { segment, epoch, position, is_batch: true, is_lent: false, is_overdue: false }];
    let trouble = Trouble { failing: 7, is_ejected: true, ejected_workers: vec![8, 900], hung, wants_turn: true };
    WorkerChange::Trouble(node, session, processor, trouble)
}

fn crash(node: NodeId, processor: ProcessorId) -> WorkerChange {
    let calls = vec![Call { part: Segment::ROOT, first: Position(4), last: Position(5_000) }];
    WorkerChange::Crash(node, processor, Crash { session: SessionId(6), calls, is_alone: true })
}

pub(crate) fn add_to(state: &mut State) {
    let (session, processor) = (state.sessions.values().next(), state.processors.keys().next());
    let (session, processor) = session.cloned().zip(processor.copied()).expect("the state has sessions and processors");
    let changes = [trouble(session.node, session.session, processor), crash(session.node, processor)];
    let commands = changes.map(Command::Workers).into();
    let mut troubled = state.clone();
    troubled.apply(LogIndex(9), &Entry::<Event> { proposed: Timestamp(1), context: ContextId::DEFAULT, commands });
    state.troubles = troubled.troubles;
    state.drained.insert(NodeId(2));
    state.instances.insert(NodeId(1), [(ProcessorId(3), vec![0, 5, 600])].into());
    let refused = RefusalReason::Invalid(Invalid::LastNode { member: "m".into(), processor: "p".into() });
    state.operations.extend([ChangeKind::Drain, ChangeKind::Undrain].map(|kind| Operation {
        operation: Uuid::from_u128(1),
        index: LogIndex(2),
        recorded: Timestamp(3),
        principal: None,
        reason: None,
        kind,
        subject: Subject::default(),
        digest: 4,
        outcome: Outcome::Refused(refused.clone()),
        goal: Some(Goal::Drained(NodeId(2))),
    }));
}
