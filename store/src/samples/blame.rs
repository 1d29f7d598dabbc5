//! What feature level 22 adds to commands and to the state.

use evener_core::{
    command::{Announcement, Change, Command, Operate, Outcome, RefusalReason, WorkerChange},
    id::{FeatureLevel, LogIndex, NodeId, ProcessorId, SessionId},
    reason::Invalid,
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
    vec![Command::RaiseLevel(FeatureLevel::BLAME), drain(true), drain(false), Command::Workers(instances)]
}

pub(crate) fn add_to(state: &mut State) {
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
