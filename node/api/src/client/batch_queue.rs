//! Natural batching: while batches are in flight, further appends wait and become the next batch. There is no timer: a
//! single append is sent immediately, and batches grow with the load. A client with one writer bypasses the queue.

use std::{
    collections::VecDeque,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
    time::Duration,
};

use bytes::Bytes;
use evener_core::events::append::Appended;
use tokio::{
    sync::{Semaphore, mpsc, oneshot},
    time::{Instant, timeout_at},
};

use super::{ATTEMPT_TIMEOUT, Client};
use crate::{codes, error::ApiError};

/// Maximum number of appends in a batch.
pub const BATCH_APPENDS: usize = 1_024;
/// Maximum size of a batch, unless a single append is larger.
pub const BATCH_BYTES: usize = 1 << 20;
/// Maximum number of batches in flight.
pub const BATCHES_IN_FLIGHT: usize = 3;
/// A longer queue is divided among the batches that may be sent now. Otherwise all writers whose appends were answered
/// together would be in one batch again, and the nodes would wait for each other's part of the work.
const DIVIDED_BYTES: usize = 64 << 10;
/// Maximum number of appends in the queue; further callers wait for space in it.
const QUEUE_APPENDS_MAX: usize = 16_384;
/// How long after its deadline an append waits for the error of its batch, which names the server and the cause.
const ERROR_WAIT: Duration = Duration::from_millis(100);
/// After this many appends in a row that overlapped with no other, the next ones bypass the queue.
const LONE_APPENDS_MIN: usize = 16;

/// The server to which an append was sent, and the result.
type Attempt = (Arc<str>, Result<Appended, ApiError>);

/// The queue in front of the batches.
#[derive(Debug)]
pub(super) struct BatchQueue {
    queue: mpsc::Sender<PendingAppend>,
    /// The appends in progress.
    active: AtomicUsize,
    /// The appends since two have overlapped, or one was abandoned.
    lone: AtomicUsize,
}

/// An append in progress.
pub(super) struct Active<'q> {
    of: &'q BatchQueue,
    /// Whether a batch would probably have no other append.
    pub is_lone: bool,
    has_ended: bool,
}

impl Active<'_> {
    /// Records that its caller has waited for the end of the attempt.
    pub(super) fn end(mut self) {
        self.has_ended = true;
    }
}

impl Drop for Active<'_> {
    fn drop(&mut self) {
        self.of.active.fetch_sub(1, Relaxed);
        // Only the queue's task outlasts an impatient caller, and so can find that the server no longer answers.
        if !self.has_ended {
            self.of.lone.store(0, Relaxed);
        }
    }
}

#[derive(Debug)]
struct PendingAppend {
    message: Bytes,
    until: Option<Instant>,
    answer: oneshot::Sender<Attempt>,
}

impl BatchQueue {
    /// Starts a task that sends queued appends until the last handle is dropped.
    pub(super) fn start(client: Client) -> Self {
        let (queue, waiting) = mpsc::channel(QUEUE_APPENDS_MAX);
        tokio::spawn(run(client, waiting));
        Self { queue, active: AtomicUsize::new(0), lone: AtomicUsize::new(0) }
    }

    /// Counts an append as in progress, until the result is dropped.
    pub(super) fn enter(&self) -> Active<'_> {
        let overlaps = self.active.fetch_add(1, Relaxed) > 0;
        let lone = if overlaps { 0 } else { self.lone.load(Relaxed).saturating_add(1) };
        self.lone.store(lone, Relaxed);
        Active { of: self, is_lone: lone > LONE_APPENDS_MIN, has_ended: false }
    }

    /// Returns whether its task runs.
    pub(super) fn is_running(&self) -> bool {
        !self.queue.is_closed()
    }

    /// Sends an encoded append once, with the next batch; `until` is its deadline.
    pub(super) async fn append(&self, message: Bytes, until: Option<Instant>) -> Attempt {
        let (answer, answered) = oneshot::channel();
        let attempt = async {
            // If the task has ended, the sender of the answer is dropped.
            let _ = self.queue.send(PendingAppend { message, until, answer }).await;
            answered.await
        };
        let latest = until.unwrap_or_else(|| Instant::now() + ATTEMPT_TIMEOUT) + ERROR_WAIT;
        let why = match timeout_at(latest, attempt).await {
            Ok(Ok(attempt)) => return attempt,
            Ok(Err(_)) => "the client was stopped while an append was in flight",
            Err(_) => "the append waited behind others of this client, and was not answered in time",
        };
        (Arc::default(), Err(ApiError::new(&codes::OUTCOME_UNKNOWN, why)))
    }
}

async fn run(client: Client, mut waiting: mpsc::Receiver<PendingAppend>) {
    let slots = Arc::new(Semaphore::new(BATCHES_IN_FLIGHT));
    let mut taken = Vec::with_capacity(BATCH_APPENDS);
    let mut backlog = VecDeque::new();
    loop {
        let slot = Arc::clone(&slots).acquire_owned().await.expect("the semaphore is never closed");
        if backlog.len() < BATCH_APPENDS {
            if backlog.is_empty() {
                if waiting.recv_many(&mut taken, BATCH_APPENDS).await == 0 {
                    return;
                }
                // The answers to the last batch wake many writers: the next one has all their appends.
                tokio::task::yield_now().await;
            }
            while taken.len() < BATCH_APPENDS {
                let Ok(more) = waiting.try_recv() else { break };
                taken.push(more);
            }
            backlog.extend(taken.drain(..));
        }
        let batch = next_batch(&mut backlog, slots.available_permits() + 1);
        let client = client.clone();
        tokio::spawn(async move {
            send(&client, batch).await;
            drop(slot);
        });
    }
}

/// Takes the next batch: at least one append, and no more than fit a batch. `free` batches may be sent now.
fn next_batch(backlog: &mut VecDeque<PendingAppend>, free: usize) -> Vec<PendingAppend> {
    let all: usize = backlog.iter().map(|waiting| waiting.message.len()).sum();
    let bytes_max = if all > DIVIDED_BYTES { all.div_ceil(free).min(BATCH_BYTES) } else { BATCH_BYTES };
    let mut bytes = 0;
    let fits = |waiting: &&PendingAppend| {
        bytes += waiting.message.len();
        bytes <= bytes_max
    };
    let count = backlog.iter().take(BATCH_APPENDS).take_while(fits).count().max(1);
    backlog.drain(..count.min(backlog.len())).collect()
}

async fn send(client: &Client, mut batch: Vec<PendingAppend>) {
    batch.retain(|waiting| !waiting.answer.is_closed());
    let body = match &batch[..] {
        [] => return,
        [only] => only.message.clone(),
        all => all.iter().map(|waiting| &waiting.message[..]).collect::<Vec<_>>().concat().into(),
    };
    let server: Arc<str> = client.servers.current().into();
    let until = batch.iter().filter_map(|waiting| waiting.until).max();
    let answers = client.append_to(&server, until, body, batch.len()).await;
    let answers = answers.unwrap_or_else(|error| vec![Err(error); batch.len()]);
    // Before the next batch is sent.
    if let Some(error) = answers.iter().filter_map(|answer| answer.as_ref().err()).find(|error| error.may_repeat()) {
        client.servers.failed(&server, error);
    }
    for (waiting, answer) in batch.into_iter().zip(answers) {
        // The caller may have been dropped.
        let _ = waiting.answer.send((server.clone(), answer));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn waiting(bytes: usize) -> PendingAppend {
        PendingAppend { message: vec![0; bytes].into(), until: None, answer: oneshot::channel().0 }
    }

    #[test]
    fn a_batch_has_a_bound_in_appends_and_in_bytes() {
        let mut backlog: VecDeque<PendingAppend> = (0..BATCH_APPENDS + 3).map(|_| waiting(1)).collect();
        assert_eq!((next_batch(&mut backlog, 2).len(), backlog.len()), (BATCH_APPENDS, 3), "they are short");
        let mut backlog: VecDeque<PendingAppend> = (0..4).map(|_| waiting(BATCH_BYTES / 2)).collect();
        assert_eq!((next_batch(&mut backlog, 1).len(), backlog.len()), (2, 2));
        let mut backlog: VecDeque<PendingAppend> = [BATCH_BYTES + 1, 1].map(waiting).into();
        assert_eq!((next_batch(&mut backlog, 1).len(), backlog.len()), (1, 1), "one that is too large goes alone");
    }

    #[test]
    fn only_a_writer_that_has_been_alone_and_patient_for_a_while_bypasses_the_queue() {
        let queue = BatchQueue { queue: mpsc::channel(1).0, active: AtomicUsize::new(0), lone: AtomicUsize::new(0) };
        let bypasses = || {
            let active = queue.enter();
            let is_lone = active.is_lone;
            active.end();
            is_lone
        };
        for is_abandoned in [false, true, false] {
            assert!((0..LONE_APPENDS_MIN).all(|_| !bypasses()) && bypasses());
            let first = queue.enter();
            if !is_abandoned {
                assert!(!bypasses(), "it overlaps");
                first.end();
            }
        }
    }

    #[test]
    fn a_long_queue_is_divided_among_the_batches_that_may_be_sent() {
        let mut backlog: VecDeque<PendingAppend> = (0..12).map(|_| waiting(DIVIDED_BYTES / 4)).collect();
        let batches = [3, 2, 1].map(|free| next_batch(&mut backlog, free).len());
        assert_eq!((batches, backlog.len()), ([4, 4, 4], 0));
    }
}
