//! Databases that are behind the log.

use std::{vec, vec::Vec};

use super::{Log, OnError, dead_letters};
use crate::{
    command::{Command, Outcome, RefusalReason, TokenMove, WorkerChange},
    common::{Epoch, Position},
    effects::checkpoint::{Doubt, RETRIED_MAX, Receipts, Record, Row, SKIPPED_MAX, Shortfall, SourceLog, compare},
    processor::replay::{ResetTo, Span},
    segment::Segment,
};

/// The epoch of all receipts and rows.
const EPOCH: Epoch = Epoch(1);

impl Log {
    /// Returns a processor that has passed 10 events, and whose database has committed the first 8.
    fn with_database(retried: impl IntoIterator<Item = (u64, u32)>) -> Self {
        let mut log = dead_letters::set_up(OnError::SetAside, 10);
        log.receive(retried);
        let claims = log.processor().segments.iter().map(|(segment, record)| (*segment, record.claim.epoch));
        let tokens = claims.map(|(segment, epoch)| TokenMove { segment, epoch, next: Position(10) }).collect();
        assert_eq!(dead_letters::send(&mut log, 1, vec![], tokens), []);
        log
    }

    fn receive(&mut self, retried: impl IntoIterator<Item = (u64, u32)>) {
        let rows = [((EPOCH, Segment::ROOT), (Position(0), Position(8)))].into();
        let records =
            retried.into_iter().map(|(position, hash)| (EPOCH, Position(position), hash, Position(1))).collect();
        self.apply(Command::Workers(WorkerChange::Receipts(self.processor().id, Receipts { rows, records })));
    }

    /// Compares a database whose halves are at these positions.
    fn compare(&self, nexts: [u64; 2], records: &[(u64, u32, bool)]) -> Option<Shortfall> {
        let (cluster, expected) = (self.state.cluster, self.state.databases.get(&self.processor().id));
        let row =
            |id: u32| Row { part: Segment { id, mask: 1 }, epoch: EPOCH, next: Position(nexts[id as usize]), cluster };
        let records = records.iter().map(|&(at, hash, handled)| Record { position: Position(at), hash, handled });
        let log = SourceLog { cluster, restores: &[], expected, head: Position(u64::MAX) };
        compare(self.processor(), log, Segment::ROOT, &[row(0), row(1)], &records.collect::<Vec<_>>()).unwrap()
    }
}

#[test]
fn p5_a_repair_moves_only_the_tokens_back_whose_rows_are_behind_and_only_once() {
    let mut log = Log::with_database([]);
    assert_eq!([[8, 8], [9, 8]].map(|nexts| log.compare(nexts, &[])), [None, None]);
    let repair = Command::Workers(WorkerChange::Repair(log.processor().id, log.compare([8, 3], &[]).unwrap().repair));
    assert_eq!(
        [log.apply(repair.clone()), log.apply(repair)],
        [Outcome::Done, Outcome::Refused(RefusalReason::Outdated)]
    );
    let tokens: Vec<_> = log.processor().token_items().map(|item| (item.next.0, item.replay_until.0)).collect();
    assert_eq!(tokens, [(10, 0), (3, 0), (10, 0), (3, 0)]);
    log.receive([]);
    assert_eq!(log.compare([8, 3], &[]), None, "a receipt from before the repair is outdated");
    assert!(log.compare([7, 3], &[]).is_some());
}

#[test]
fn p5_a_lost_retry_is_repaired_unless_it_may_have_been_overtaken() {
    let log = Log::with_database([(2, 0)]);
    assert_eq!(log.compare([8, 8], &[(2, 0, true), (3, 2, false)]), None, "the other event was skipped");
    let Shortfall { repair, doubt, skipped } = log.compare([8, 8], &[(2, 0, false), (3, 2, false)]).unwrap();
    assert_eq!((repair.first(), doubt, skipped.len(), skipped[0].hash), (Some(Position(2)), None, 1, 2));
    let doubt = |nexts, records: &[_]| log.compare(nexts, records).unwrap().doubt;
    assert_eq!(doubt([9, 8], &[(2, 0, false)]), Some(Doubt::Order(Position(2))));
    assert_eq!(doubt([8, 8], &[(2, 0, false), (4, 0, true)]), Some(Doubt::Order(Position(2))));
    assert_eq!(doubt([8, 8], &[]), Some(Doubt::Skips), "its dead letter was not listed");
    assert_eq!([[1, 8], [0, 8]].map(|nexts| doubt(nexts, &[(2, 0, true)])), [None, Some(Doubt::Order(Position(2)))]);
}

#[test]
fn p5_what_the_log_has_forgotten_is_a_doubt() {
    for (surplus, doubt) in [(0, None), (1, Some(Doubt::Skips))] {
        let hashes = 0..(RETRIED_MAX + surplus) as u32;
        let log = Log::with_database(hashes.clone().map(|hash| (2, hash)));
        assert_eq!(log.compare([8, 8], &hashes.map(|hash| (2, hash, false)).collect::<Vec<_>>()).unwrap().doubt, doubt);

        let mut log = Log::with_database([]);
        for part in (0..(SKIPPED_MAX + surplus) as u64).map(Segment::of_hash) {
            log.state.expect_skipped(log.processor().id, Span { from: Position(4), until: Position(5), part });
        }
        assert_eq!([[4, 8], [5, 8]].map(|nexts| log.compare(nexts, &[]).unwrap().doubt), [doubt, None]);
    }
}

#[test]
fn p5_a_node_that_has_missed_a_claim_deletes_none_of_its_records() {
    let log = Log::with_database([]);
    let (cluster, shortfall) = (log.state.cluster, log.compare([8, 3], &[(2, 1, false)]).unwrap());
    let changes = |epoch| {
        let row = Row { part: Segment { id: 1, mask: 1 }, epoch: Epoch(epoch), next: Position(3), cluster };
        let changes = shortfall.clone().changes(
            log.processor(),
            SourceLog { cluster, restores: &[], expected: None, head: Position(u64::MAX) },
            &[row],
            Epoch(5),
        );
        (changes.inserted.len(), changes.settled.len())
    };
    assert_eq!([4, 5].map(changes), [(1, 1), (0, 0)]);
}

#[test]
fn p5_a_reset_that_is_cancelled_before_its_hook_skips_nothing() {
    let mut log = Log::with_database([]);
    log.reset(ResetTo::At(Position(1)), None);
    log.reset(ResetTo::ReplayEnd, None);
    let expected = &log.state.databases[&log.processor().id];
    assert!(!expected.has_skipped(0, Position(5)) && expected.rows.0.is_empty(), "{expected:?}");
}
