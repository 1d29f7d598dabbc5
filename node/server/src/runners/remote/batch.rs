//! Batches for connected workers. A batch is one task with one answer, so the node halves a batch that fails and
//! records its progress exactly as it does for its own handlers.

use std::{collections::BTreeSet, sync::Arc};

use super::{Guard, Needed, NoAnswer, Remote, SEGMENT_PERMITS, Task, verdict};
use crate::handler::{Delivery, Verdict};

impl Remote {
    /// Gives a worker consecutive events of a segment, and returns its verdict on all of them.
    pub(super) async fn run_batch(&self, mut deliveries: Vec<Delivery>, component: Arc<str>) -> Verdict {
        if deliveries.len() == 1 {
            return self.run(deliveries.swap_remove(0), component).await;
        }
        match self.ask_batch(deliveries, component).await {
            // The ids of emitted events follow from the one event that caused them.
            Ok(Verdict::Emitted { .. }) => Verdict::retry("a batch of several events cannot emit events"),
            Ok(verdict) => verdict,
            Err(no_answer) => verdict(Err(no_answer)),
        }
    }

    async fn ask_batch(&self, deliveries: Vec<Delivery>, component: Arc<str>) -> Result<Verdict, NoAnswer> {
        let worker = self.taker(Needed::OfSegment(deliveries[0].segment), &[], Some(&deliveries[0].timing)).await?;
        let guard = Some(self.batch_guard(&deliveries).await);
        if worker.abilities.checkpoint {
            return Ok(self.run_with_checkpoint(deliveries, component, guard).await);
        }
        Ok(verdict(self.ask(Task::handle(deliveries, component, None), guard).await))
    }

    /// Waits until no event of the segment is unanswered, nor one of these sequences from before a split or merge.
    async fn batch_guard(&self, deliveries: &[Delivery]) -> Guard {
        let segment = self.pool.permits_of(deliveries[0].segment);
        let permits = segment.acquire_many_owned(SEGMENT_PERMITS).await.expect("the semaphore is never closed");
        let sequences: BTreeSet<u64> = deliveries.iter().map(|delivery| delivery.guard.sequence()).collect();
        let mut locked = Vec::with_capacity(sequences.len());
        for sequence in sequences {
            locked.push(self.pool.sequences.lock(0, sequence).await);
        }
        Guard { permits: permits.into(), _sequence: locked.pop().expect("a batch is never empty"), _others: locked }
    }
}
