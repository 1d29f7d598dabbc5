//! The attempts that a worker has received over one connection: their deadlines, and their cancellation.

use std::{
    collections::{BTreeSet, VecDeque},
    mem::take,
    sync::Arc,
    time::Duration,
};

use futures::channel::mpsc;
use parking_lot::Mutex;
use tokio::time::timeout;

use crate::{
    handler::{CREDITS_MAX, Deadline, Delivery, SequenceGuard, SequenceLocks, Verdict},
    wire::protobuf::generated::evener::{self, Answer, Answers, Extend, WorkRequest, work_request::Request},
};

/// What the node has not heard of a run yet. Clones share it.
#[derive(Clone, Default)]
pub(super) struct Unsent(pub(super) Arc<Mutex<Pending>>);

#[derive(Default)]
pub(super) struct Pending {
    pub answers: Vec<Answer>,
    pub waiting: VecDeque<(evener::Delivery, Attempt)>,
}

impl Unsent {
    /// Ends the run. Returns its answers so far, with the deliveries that have not begun.
    pub(super) fn end(&self, took: Duration) -> Option<WorkRequest> {
        let Pending { answers, waiting } = take(&mut *self.0.lock());
        let returned: Vec<_> = waiting.iter().map(|(delivery, _)| delivery.delivery).collect();
        let (is_empty, took_us) = (answers.is_empty() && returned.is_empty(), took.as_micros().try_into());
        let answers = Answers { answers, returned, took_us: took_us.unwrap_or(u32::MAX) };
        (!is_empty).then_some(WorkRequest { request: Some(Request::Answers(answers)) })
    }
}

/// How long an event waits for an earlier attempt of its sequence, which another node may have sent.
const EARLIER_WAIT: Duration = Duration::from_secs(1);
/// The most attempts that are kept, of which at least half have ended.
const KEPT_MAX: usize = 4 * CREDITS_MAX as usize;

/// The unanswered deliveries and hooks of a connection. Dropping this cancels them.
pub(super) struct Attempts {
    /// Oldest first, with their numbers. Handlers only mark theirs as ended, so they share no lock.
    received: VecDeque<(u64, Deadline)>,
    requests: Arc<mpsc::Sender<WorkRequest>>,
}

/// One of them, until it is dropped.
pub(super) struct Attempt(pub Deadline);

impl Attempts {
    pub(super) fn new(requests: mpsc::Sender<WorkRequest>) -> Self {
        Self { received: VecDeque::new(), requests: Arc::new(requests) }
    }

    /// Adds a delivery or a hook, with the run that it is part of.
    pub(super) fn add(&mut self, number: u64, run: Option<Unsent>) -> Attempt {
        while self.received.pop_front_if(|(_, deadline)| deadline.has_ended()).is_some() {}
        if self.received.len() >= KEPT_MAX {
            self.received.retain(|(_, deadline)| !deadline.has_ended());
        }
        let (shared, mut own) = (self.requests.clone(), None);
        let deadline = Deadline::new(move |time| {
            let extend = Extend { delivery: number, deadline_ms: u32::try_from(time.as_millis()).unwrap_or(u32::MAX) };
            // The answer to an earlier delivery would set the deadline anew.
            if let Some(answers) = run.as_ref().and_then(|run| run.end(Duration::ZERO)) {
                let _ = mpsc::Sender::clone(&shared).try_send(answers);
            }
            // Each sender has a place for one request, so only a second one is dropped if the connection takes nothing.
            let own = own.get_or_insert_with(|| mpsc::Sender::clone(&shared));
            let _ = own.try_send(WorkRequest { request: Some(Request::Extend(extend)) });
        });
        self.received.push_back((number, deadline.clone()));
        Attempt(deadline)
    }

    /// Cancels an attempt. Returns whether it was unanswered.
    pub(super) fn cancel(&self, number: u64) -> bool {
        self.received.iter().any(|(known, deadline)| *known == number && deadline.cancel())
    }
}

impl Drop for Attempts {
    fn drop(&mut self) {
        for (_, deadline) in &self.received {
            deadline.cancel();
        }
    }
}

impl Attempt {
    /// Calls `handle` once no other handler of the worker has these sequences, one for each delivery. Returns when the
    /// handler has ended, even if it was cancelled.
    pub(super) async fn run<F: Future<Output = Verdict>>(
        self,
        mut batch: Vec<Delivery>,
        (locks, sequences): (&SequenceLocks, &[u64]),
        allowed: Option<Duration>,
        handle: impl FnOnce(Vec<Delivery>) -> F,
    ) -> Verdict {
        if let ([only], [sequence]) = (&mut batch[..], sequences)
            && let Some(guard) = locks.lock_if_free(0, *sequence)
        {
            only.guard = guard;
        } else if let Ok(guards) = Box::pin(timeout(EARLIER_WAIT, lock(locks, sequences))).await {
            for (delivery, sequence) in batch.iter_mut().zip(sequences) {
                delivery.guard = guards[guards.partition_point(|it| it.sequence() < *sequence)].clone();
            }
        } else {
            let cause = "this worker still runs an earlier attempt of the sequence".to_owned();
            return Verdict::Unable { cause, after: Some(EARLIER_WAIT) };
        }
        allowed.into_iter().for_each(|allowed| self.0.begin(allowed));
        batch.iter_mut().for_each(|delivery| delivery.timing.deadline = self.0.clone());
        if let Some(verdict) = self.0.unless_cancelled(async { handle(batch).await }).await {
            return verdict;
        }
        // A blocking handler keeps its guard until it ends.
        drop(Box::pin(lock(locks, sequences)).await);
        Verdict::retry("the handler was cancelled")
    }
}

impl Drop for Attempt {
    fn drop(&mut self) {
        self.0.end();
    }
}

/// Takes the locks of sequences in ascending order.
async fn lock(locks: &SequenceLocks, sequences: &[u64]) -> Vec<SequenceGuard> {
    let mut guards = Vec::new();
    for hash in BTreeSet::from_iter(sequences) {
        guards.push(locks.lock(0, *hash).await);
    }
    guards
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ended_attempts_are_forgotten_behind_one_that_hangs() {
        let mut attempts = Attempts::new(mpsc::channel(1).0);
        let hung = attempts.add(0, None);
        for number in 1..3 * KEPT_MAX as u64 {
            drop(attempts.add(number, None));
            assert!(attempts.received.len() <= KEPT_MAX);
        }
        assert!(attempts.cancel(0) && hung.0.is_cancelled());
    }

    #[test]
    fn only_an_unanswered_attempt_is_extended_or_cancelled() {
        let (requests, mut sent) = mpsc::channel(8);
        let mut attempts = Attempts::new(requests);
        let (running, answered) = (attempts.add(1, None), attempts.add(2, None));
        let kept = answered.0.clone();
        drop(answered);
        for deadline in [&kept, &running.0] {
            deadline.begin(Duration::ZERO);
            deadline.extend(Duration::from_secs(9));
        }
        assert_eq!(sent.try_recv().unwrap().request, Some(Request::Extend(Extend { delivery: 1, deadline_ms: 9_000 })));
        assert!(sent.try_recv().is_err() && !attempts.cancel(2));
        drop(attempts);
        assert!(running.0.is_cancelled() && !kept.is_cancelled());
    }
}
