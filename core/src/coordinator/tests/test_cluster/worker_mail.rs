//! The inputs of workers, and what follows from them.

use std::vec;

use super::{BATCH, Run, TestCluster, handlers::Tried};
use crate::{
    common::{Moment, NodeId},
    coordinator::{Input, WorkerId},
    segment_worker,
};

impl TestCluster {
    pub(super) fn worker_mail(&mut self, id: NodeId, worker: WorkerId) {
        let now = Moment(self.now);
        let node = self.node(id);
        let test_worker = node.workers.get_mut(&worker).expect("the worker runs");
        let Some(input) = test_worker.mail.pop_front() else { return };
        let mut has_reported = false;
        for effect in test_worker.machine.step(now, input) {
            match effect {
                segment_worker::Effect::List { sequence, from, last } => {
                    test_worker.lists.push_back((sequence, from, last))
                }
                segment_worker::Effect::Run { works, attempt } => {
                    assert!(
                        !works.is_empty() && works.len() <= BATCH && test_worker.run.is_none(),
                        "one run at a time"
                    );
                    test_worker.run = Some(Run { works, attempt, handled: 0, emitted: vec![], stop: false });
                }
                segment_worker::Effect::StopRun => {
                    if let Some(run) = &mut test_worker.run {
                        run.stop = true;
                    }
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
}
