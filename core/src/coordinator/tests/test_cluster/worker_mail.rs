//! The inputs of workers, and what follows from them.

use std::{collections::BTreeMap, vec};

use super::{Pacing, Run, TestCluster, handlers::Tried};
use crate::{
    common::{Moment, NodeId},
    coordinator::{Input, WorkerId},
    processor::capacity::Capacity,
    segment_worker::{self, Overlap},
};

impl TestCluster {
    pub(super) fn worker_mail(&mut self, id: NodeId, worker: WorkerId) {
        let (now, Pacing { overlap: calls_max, batch, .. }) = (Moment(self.now), self.pacing.clone());
        let node = self.node(id);
        let test_worker = node.workers.get_mut(&worker).expect("the worker runs");
        let Some(input) = test_worker.mail.pop_front() else { return };
        let mut has_reported = false;
        test_worker.machine.set_capacity(Capacity { concurrency: Some(calls_max), ..Capacity::default() });
        for effect in test_worker.machine.step(now, input) {
            match effect {
                segment_worker::Effect::List { sequence, from, last } => {
                    test_worker.lists.push_back((sequence, from, last))
                }
                segment_worker::Effect::Run { run, works, attempt, overlap } => {
                    assert!(!works.is_empty() && works.len() <= batch);
                    let others = &test_worker.runs;
                    assert!(others.values().all(|other| !other.waits_for_slot), "S3: one run waits for a slot");
                    if overlap == Overlap::Never {
                        assert!(others.keys().all(|other| test_worker.is_parked(*other)), "one run at a time");
                    } else {
                        assert!(others.len() < calls_max as usize, "S3: no more runs than may overlap");
                    }
                    assert!(test_worker.runs.insert(run, Run::new(works, attempt, overlap)).is_none());
                }
                segment_worker::Effect::StopRun => {
                    test_worker.runs.values_mut().for_each(|run| run.stop = true);
                }
                segment_worker::Effect::Try { sequence, position, attempt, lease, mask, replaying } => {
                    let positions = vec![position];
                    test_worker.tries.push_back(Tried { sequence, positions, attempt, lease, mask, replaying });
                }
                segment_worker::Effect::Report(report) => {
                    if let Some(checkpoint) = &mut test_worker.checkpoint {
                        checkpoint.report(&report);
                        has_reported = true;
                    }
                    node.mail.push_back(Input::Report(worker, report));
                }
                segment_worker::Effect::ReportPaused => node.mail.push_back(Input::WorkerPaused(worker)),
                segment_worker::Effect::WakeAt(at) => {
                    assert!(at > now, "a worker wakes later, not at once");
                    test_worker.wake = Some(test_worker.wake.map_or(at.0, |wake| wake.min(at.0)));
                }
            }
        }
        if has_reported {
            let processor = self.processor().clone();
            let test_worker = self.node(id).workers.get_mut(&worker).expect("it runs");
            let unclaimed = test_worker.checkpoint.as_mut().filter(|checkpoint| !checkpoint.is_claimed());
            unclaimed.into_iter().for_each(|checkpoint| checkpoint.forget_passed(&processor));
        }
    }

    /// Checks P5: under one epoch, the events of a sequence are in one run or try at most, on all nodes together.
    pub(super) fn assert_no_sequence_overlaps(&self) {
        let mut holders = BTreeMap::new();
        let workers = self.nodes.values().flat_map(|node| node.workers.values());
        for (nth, test_worker) in workers.enumerate() {
            let runs = test_worker.runs.iter().flat_map(|(id, run)| {
                run.works[run.handled..].iter().filter_map(move |work| Some((test_worker.claim?, work.hash, Ok(*id))))
            });
            let tries = test_worker.tries.iter().enumerate().map(|(at, it)| (it.lease, it.sequence.hash(), Err(at)));
            for (lease, hash, call) in runs.chain(tries).filter(|(lease, ..)| self.database.is_valid(*lease)) {
                let other = holders.insert((lease.claim(), hash), (nth, call));
                assert!(other.is_none_or(|other| other == (nth, call)), "two calls of a sequence under {lease:?}");
            }
        }
    }
}
