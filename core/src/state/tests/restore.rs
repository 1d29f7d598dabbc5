//! A restored state: everything of the old cluster except its nodes.

use super::{claims::events, *};
use crate::{
    command::{Assign, Move},
    common::{Epoch, Position, SegmentId},
    effects::checkpoint::{Checkpoint, ClaimError, Record, Row, SourceLog},
    processor::replay::ResetTo,
    segment::Segment,
};

/// Gives every segment to a node, and returns the highest epoch.
fn assign(log: &mut Log, to: u64) -> Epoch {
    let processor = log.processor();
    let (id, to) = (processor.id, NodeId(to));
    let moves = processor.segments.keys().map(|segment| Move { processor: id, segment: *segment, to }).collect();
    let generation = log.state.generation;
    assert_eq!(log.apply(Command::Assign(Assign { generation, moves })), Outcome::Changed(4));
    log.state.issued.epoch
}

#[test]
fn a_restored_cluster_has_no_nodes_and_gives_higher_epochs_than_the_old_one_ever_did() {
    let mut log = Log::of(3);
    log.create(OnError::SetAside);
    assign(&mut log, 2);
    log.change(Change::Claim("p".into(), SegmentId(1), NodeId(3)));
    log.change(Change::Leave(NodeId(3)));
    let backup = log.state.clone();

    // The old cluster goes on after the backup.
    (0..1_000).for_each(|_| {
        log.begin(2);
        assign(&mut log, 2);
    });
    let last = log.state.issued.epoch;

    let mut restored = Log { state: backup.clone(), index: 100 };
    let cluster = ClusterId(Uuid::from_u128(9));
    assert_eq!(restored.apply(Command::Restore(cluster)), Outcome::Done);
    let state = &restored.state;
    assert!(state.programs.is_empty(), "no event waits for a program of the old nodes");
    assert_eq!((state.cluster, state.members.len(), state.sessions.len()), (cluster, 0, 0));
    assert!(state.operations.iter().all(|operation| operation.goal.is_none()), "nothing waits for the old nodes");
    let segments = |state: &State| -> Vec<Segment> {
        state.processor("p").unwrap().segments.values().map(|record| record.segment).collect()
    };
    assert_eq!(segments(state), segments(&backup));
    let free = |claim: &crate::claim::Claim| claim.owner.is_none() && claim.pin.is_none() && claim.cooldowns.is_empty();
    assert!(restored.processor().segments.values().all(|record| free(&record.claim)));

    let node = state.issued.node.next();
    assert_eq!(restored.apply(Command::Admit(admit(node.0))), Outcome::Admitted(node), "numbers are not reused");
    restored.begin(node.0);
    assign(&mut restored, node.0);
    let lowest = restored.processor().segments.values().map(|record| record.claim.epoch).min().unwrap();
    assert!(lowest > last, "databases that know epoch {last} accept {lowest}");
}

#[test]
fn epochs_rise_with_each_restore_whichever_backup_it_uses() {
    const NOW_MS: u64 = 1_800_000_000_000;
    let restore = |backup: &State, ms| {
        let mut log = Log { state: backup.clone(), index: 100 };
        log.apply(Command::Restore(ClusterId(uuid::Builder::from_unix_timestamp_millis(ms, &[0; 10]).into_uuid())));
        log.state
    };
    let mut states = alloc::vec![Log::of(1).state];
    assert_eq!(restore(&states[0], NOW_MS).issued.epoch.0, NOW_MS * 1024, "stored logs depend on it");
    for (backup, second) in [0, 0, 2, 2, 0, 3].into_iter().zip(0..) {
        let restored = restore(&states[backup], NOW_MS + second * 1_000);
        assert!(restored.issued.epoch.0 > states.last().unwrap().issued.epoch.0 + 1_000_000);
        states.push(restored);
    }
    for wrong_clock in [0, 1 << 42, (1 << 48) - 1] {
        let epoch = restore(&states[1], wrong_clock).issued.epoch.0;
        assert!((states[1].issued.epoch.0 + (1 << 32)..1 << 53).contains(&epoch), "{epoch}");
    }
}

/// Claims all events in a database with one row, which a cluster has written, and with a record of each event before it.
/// Returns the position of the next event to handle, and the number of records that are deleted.
fn next_event(state: &State, cluster: u128, epoch: Epoch, next: u64) -> Result<(u64, usize), ClaimError> {
    let row = Row { part: Segment::ROOT, epoch, next: Position(next), cluster: ClusterId(Uuid::from_u128(cluster)) };
    let records: Vec<Record> =
        (0..next).map(|position| Record { position: Position(position), hash: 0, handled: false }).collect();
    let mut checkpoint = Checkpoint::new(Segment::ROOT, Epoch(u64::MAX));
    let head = state.head(state.processor("p").unwrap().definition.context);
    let source_log = SourceLog { cluster: state.cluster, restores: &state.restores, expected: None, head };
    let changes = checkpoint.claim(state.processor("p").unwrap(), source_log, &[row], &records)?;
    Ok((changes.inserted[0].next.0, changes.settled.len()))
}

#[test]
fn a_database_is_believed_only_about_events_of_this_log() {
    let mut log = Log::of(1);
    events(&mut log, 10);
    log.create(OnError::SetAside);
    let deleted = assign(&mut log, 1);
    assert_eq!(next_event(&log.state, 1, deleted, 8), Ok((8, 0)));
    log.change(Change::Delete("p".into()));
    log.create(OnError::SetAside);
    assert_eq!(next_event(&log.state, 1, deleted, 8), Err(ClaimError::Deleted));
    assert_eq!(next_event(&log.state, 1, deleted, 0), Ok((0, 0)), "it has handled nothing");
    assert_eq!(next_event(&log.state, 1, deleted, 11), Ok((0, 11)), "it has read another context");
    let present = assign(&mut log, 1);

    let mut restored = Log { state: log.state.clone(), index: 100 };
    restored.apply(Command::Restore(ClusterId(Uuid::from_u128(2))));
    restored.apply(Command::Admit(admit(2)));
    events(&mut restored, 50);
    let beyond = |next, cluster| {
        Err(ClaimError::BeyondHead {
            next: Position(next),
            head: Position(10),
            cluster: ClusterId(Uuid::from_u128(cluster)),
        })
    };
    assert_eq!(next_event(&restored.state, 1, present, 10), Ok((10, 0)), "the log has the same events up to there");
    assert_eq!(next_event(&restored.state, 1, present, 15), beyond(15, 1), "later ones have other content");
    assert_eq!(next_event(&restored.state, 1, deleted, 8), Err(ClaimError::Deleted));
    assert_eq!(next_event(&restored.state, 2, present.next(), 30), Ok((30, 0)));

    restored.change(Change::Delete("p".into()));
    restored.create(OnError::SetAside);
    let later = Epoch(present.0 + 7);
    assert_eq!(next_event(&restored.state, 1, later, 15), beyond(15, 1), "it may have been created after the backup");
    let unknown = std::format!("{}", next_event(&restored.state, 3, present, 1).unwrap_err());
    assert!(unknown.starts_with("token beyond head: 1 > 0"), "{unknown}");

    restored.change(Change::Reset("p".into(), ResetTo::TokensBeyondHead, None));
    assert_eq!(next_event(&restored.state, 1, later, 15), Ok((10, 5)), "an operator has settled it");
    assert_eq!(next_event(&restored.state, 3, later, 15), Ok((0, 15)));
    assert_eq!(next_event(&restored.state, 1, deleted, 8), Ok((8, 0)), "the deleted one's progress is taken over");
    assert_eq!(next_event(&restored.state, 1, present, 15), Ok((10, 5)), "as far as the log has the same events");
    restored.apply(Command::Restore(ClusterId(Uuid::from_u128(4))));
    assert_eq!(next_event(&restored.state, 1, later, 15), beyond(15, 1), "another restore, another decision");
}
