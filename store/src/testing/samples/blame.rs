//! What feature level 22 adds to commands and to the state.

use evener_core::{
    access::principal::Principal,
    command::{Announcement, Change, Command, Invalid, Operate, Outcome, RefusalReason, WorkerChange},
    common::{
        ContextId, Epoch, FeatureLevel, Generation, LogIndex, NodeId, Position, ProcessorId, SegmentId, SessionId,
        Term, Timestamp,
    },
    events::Criteria,
    processor::{
        blame::{Call, Crash, Hung, Trouble, Troubles},
        past::{FirstDeadLetters, Former, Past, Reached},
    },
    segment::Segment,
    state::{ChangeKind, Goal, Operation, State, Subject},
    status::timeline::{Changed, Happening, MemberChange, MoveCause, NodeOrWorker, Route, Timeline},
};
use uuid::Uuid;

use crate::encoding::codec;

const CALL: Call = Call { part: Segment::ROOT, first: Position(4), last: Position(5_000) };

pub(crate) fn commands() -> Vec<Command> {
    let drain = |is_drained| {
        let change = Change::Drain(NodeId(2), is_drained);
        Command::Operate(Operate { operation: Uuid::from_u128(1), principal: None, reason: None, change })
    };
    let announced = Announcement { workers: 3, stand_ins: 1, overdue: vec![5] };
    let instances =
        WorkerChange::AnnounceInstances(NodeId(1), SessionId(2), ProcessorId(3), announced, vec![0, 5, 600]);
    let crash = Crash { session: SessionId(6), calls: vec![CALL], is_deciding: true };
    let troubled = WorkerChange::Trouble(NodeId(1), SessionId(2), ProcessorId(3), trouble());
    let of_workers = [instances, troubled, WorkerChange::Crash(NodeId(1), ProcessorId(3), crash)];
    let others = [Command::RaiseLevel(FeatureLevel::BLAME), drain(true), drain(false)];
    others.into_iter().chain(of_workers.map(Command::Workers)).chain([Command::Elected(NodeId(2), Term(3))]).collect()
}

fn trouble() -> Trouble {
    let (segment, epoch, position) = (SegmentId(4), Epoch(5), Position(6));
    let hung = vec![Hung { segment, epoch, position, is_batch: true, is_lent: true, is_overdue: true }];
    let (ejected_workers, failing_workers) = (vec![8, 900], vec![(10, true)]);
    Trouble {
        failing: 7,
        sound_workers: vec![11],
        succeeds: true,
        is_ejected: true,
        ejected_workers,
        failing_workers,
        hung,
        wants_turn: true,
        names: [(8, "w".into())].into(),
    }
}

fn timeline() -> Timeline {
    use {MemberChange::*, MoveCause::*};
    let members = [Joined, Started, Stopped, MemberChange::Lost, Left].map(|it| Happening::Member("m".into(), it));
    let causes = [New, Balance, Newcomer, Trial, MoveCause::Lost, Stopping, Drained, Ejected, NoWorker, Pinned];
    let moved = |cause| Happening::Moved(Route { from: Some("a".into()), to: "b".into(), cause }, vec![SegmentId(7)]);
    let (principal, reason) = (Some(Principal("o".into())), Some("r".into()));
    let others = [
        Happening::Elected("m".into(), Term(3)),
        Happening::Restored,
        Happening::Ejected(NodeOrWorker::Node("m".into()), true),
        Happening::Trial(NodeOrWorker::Worker(8, "w".into())),
        Happening::Split(SegmentId(1), SegmentId(3)),
        Happening::Merged(SegmentId(1), SegmentId(3)),
        Happening::Changed(Changed { kind: ChangeKind::Pause, subject: Subject::default(), principal, reason }, 2),
    ];
    let vacant = [((ProcessorId(3), SegmentId(4)), ("m".into(), Stopping))].into();
    let mut timeline = Timeline { leader: Some((NodeId(2), Term(3))), vacant, ..Timeline::default() };
    let all = members.into_iter().chain(causes.into_iter().chain([Released, Failed, Unable]).map(moved)).chain(others);
    all.for_each(|what| timeline.add((LogIndex(5), Timestamp(6)), Some("p"), what));
    timeline
}

pub(crate) fn add_to(state: &mut State) {
    state.timeline = timeline();
    // The fields of suspects are private: a generation, a watch, the crashed calls, their sessions, and skipped events.
    let watch = Some((Position(1), LogIndex(2), Timestamp(3), true));
    let fields = (Generation(4), watch, vec![(CALL, true)], vec![(NodeId(5), SessionId(6))], vec![CALL]);
    let suspects = codec::decode_image(&codec::encode_image(&fields)).expect("these are the fields of suspects");
    let troubles =
        Troubles { nodes: [(NodeId(1), trouble())].into(), turns: vec![NodeId(1)], suspects, loans_from: Epoch(7) };
    state.troubles.insert(ProcessorId(3), troubles);
    let reached = Reached { fingerprint: 5, next: [(Segment { id: 1, mask: 3 }, Position(6))].into_iter().collect() };
    let (processor, criteria, from) = (ProcessorId(3), Criteria::types(["t"]), Position(2));
    let (dead_letters, new_from) = (FirstDeadLetters::new([(Position(4), 11)].into_iter()), reached.next.clone());
    let former = vec![Former {
        processor,
        criteria,
        from,
        until: reached.clone(),
        new_from,
        dead_letters: dead_letters.clone(),
    }];
    let (passed, read) = (Some((reached, LogIndex(8))), vec![([ContextId(9), ContextId(2)], LogIndex(10))]);
    let replayed_until = [(processor, Position(12))].into();
    state.past.insert("p".into(), Past { context: ContextId(2), passed, dead_letters, replayed_until, former, read });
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
