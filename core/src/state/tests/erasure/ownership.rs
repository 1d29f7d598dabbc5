//! Which objects may be deleted, and by whom.

use super::*;
use crate::{
    common::{FeatureLevel, Term},
    erasure::ownership::{DELETED_KEPT, Dispute, Examination, FENCES_KEPT, Fence, Markers, ObjectId, OwnershipChange},
};

fn guarded() -> Log {
    let mut log = Log::of(1);
    log.state.level = FeatureLevel::SAFEGUARDS;
    change(&mut log, StorageChange::Swept(NodeId(1), LogIndex(u64::MAX)));
    log
}

fn apply(log: &mut Log, it: OwnershipChange) -> Outcome {
    change(log, StorageChange::Ownership(it))
}

fn announce(log: &mut Log, round: LogIndex, upload: u64) -> ObjectId {
    let id = ObjectId { chunk: CHUNK, round, upload };
    assert_eq!(apply(log, OwnershipChange::Announce(id)), Outcome::Done);
    id
}

fn record(log: &mut Log, ObjectId { chunk, round, upload }: ObjectId) -> Outcome {
    let object = Some(Object { upload, bytes: 2, head_bytes: 1, head_hash: 0 });
    let record = Some(ChunkRecord { round, hash: 0, has_blanks: true, has_copies: false, quotes: None, object });
    apply(log, OwnershipChange::Examined(Examination { chunk, round, record, copies: None }))
}

#[test]
fn p1_only_an_announced_object_with_an_intact_successor_may_be_deleted() {
    let log = &mut guarded();
    let round = erase(log, vec![]);
    let [abandoned, first] = [1, 2].map(|upload| announce(log, round, upload));
    let [unknown, inherited, foreign] = [3, 4, 5].map(|upload| ObjectId { upload, ..first });
    apply(log, OwnershipChange::Inherit(vec![inherited]));
    apply(log, OwnershipChange::Foreign(vec![foreign]));
    let all = [abandoned, first, unknown, inherited, foreign];
    let deletable = |log: &Log| all.into_iter().filter(|id| log.state.may_delete(*id)).collect::<Vec<_>>();
    assert_eq!(deletable(log), []);
    assert_eq!([unknown, first, abandoned].map(|id| record(log, id)), [OUTDATED, Outcome::Done, OUTDATED]);
    assert_eq!(deletable(log), [abandoned]);

    let round = erase(log, vec![CHUNK]);
    let second = announce(log, round, 6);
    record(log, second);
    apply(log, OwnershipChange::Damaged(vec![second]));
    assert_eq!(deletable(log), []);
    apply(log, OwnershipChange::Intact(second));
    assert_eq!(deletable(log), [abandoned, first, inherited]);
    change(log, StorageChange::Swept(NodeId(1), round));
    assert_eq!(deletable(log), [abandoned], "a member may still refer to the others");
}

#[test]
fn p11_the_result_of_an_earlier_round_ends_only_that_round() {
    let log = &mut guarded();
    let [first, second, third] = [vec![CHUNK], vec![CHUNK], vec![]].map(|chunks| erase(log, chunks));
    let stages = |log: &Log| log.state.storage.erasures.iter().map(|it| it.stage).collect::<Vec<_>>();
    let upload = announce(log, first, 1);
    record(log, upload);
    assert_eq!(stages(log), [Stage::Rewriting(LogIndex(log.index)), Stage::Examining(second), Stage::Examining(third)]);
    let upload = announce(log, second, 2);
    record(log, upload);
    assert_eq!(stages(log)[1..], [Stage::Rewriting(LogIndex(log.index)); 2]);
}

#[test]
fn p10_the_oldest_unfinished_expiry_stays_listed_so_that_a_backlog_has_its_age() {
    for (level, keeps_oldest) in [(FeatureLevel::SAFEGUARDS, true), (FeatureLevel::ERASURE, false)] {
        let log = &mut guarded();
        log.state.level = level;
        change(log, StorageChange::Retain(ContextId::DEFAULT, Some(1)));
        let expire = |log: &mut Log| {
            let (id, target) = (Uuid::from_u128(log.index.into()), Target::Expired(LogIndex(log.index)));
            let erase = Erase { id, context: "default".into(), target, events: 0, principal: None, reason: "r".into() };
            change(log, StorageChange::Erase(erase));
            let (previous, now) = (log.state.storage.round, LogIndex(log.index));
            change(log, StorageChange::BeginRound { previous, through: now, as_of: now, chunks: vec![CHUNK] });
            now
        };
        let listed = |log: &Log| log.state.storage.erasures.iter().map(|it| it.index).collect::<Vec<_>>();
        let [oldest, .., latest] = [(); 4].map(|()| expire(log));
        assert_eq!(listed(log), if keeps_oldest { vec![oldest, latest] } else { vec![latest] });

        examined(log, log.state.storage.round, None);
        change(log, StorageChange::Complete(LogIndex(log.index)));
        let next = expire(log);
        assert_eq!(listed(log), [next]);
    }
}

#[test]
fn p10_fences_and_deleted_objects_are_bounded() {
    let log = &mut guarded();
    for nonce in 0..=DELETED_KEPT as u128 + 1 {
        apply(log, OwnershipChange::Fence(Fence { number: if nonce == 0 { 1 } else { 2 }, nonce }, Term(1)));
        let upload = announce(log, LogIndex(0), nonce as u64);
        record(log, upload);
    }
    let obsolete = log.state.obsolete_objects().map(|(id, _)| id).collect();
    apply(log, OwnershipChange::Deleted(obsolete));
    let ownership = &log.state.safeguards.ownership;
    assert_eq!((ownership.fences.len(), ownership.unrecorded.len()), (FENCES_KEPT, DELETED_KEPT));
    let markers = |nonce| Markers { fences: [1].into(), nonce: Some(nonce), objections: vec![] };
    let disputes = [0, 7].map(|nonce| ownership.dispute((NodeId(1), None), &markers(nonce), None));
    assert_eq!(disputes, [None, Some(Dispute::Superseded(1))]);
}

#[test]
fn p1_a_directory_that_is_newer_than_the_uploads_of_an_earlier_release_may_be_a_copy() {
    for proof in [OwnershipChange::Adopt(1), OwnershipChange::Fence(Fence { number: 1, nonce: 1 }, Term(1))] {
        let log = &mut guarded();
        let copies = |log: &Log| {
            let recorded = |_| Some(crate::common::Timestamp(10));
            [9, 11].map(|created| log.state.may_be_older_copy(crate::common::Timestamp(created), recorded))
        };
        assert_eq!(copies(log), [false, false], "nothing is archived");
        let upload = announce(log, LogIndex(0), 1);
        record(log, upload);
        assert_eq!(copies(log), [false, true]);
        apply(log, proof);
        assert_eq!(copies(log), [false, false]);
    }
}
