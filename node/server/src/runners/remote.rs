//! Handlers in workers, which connect to this node, in any language, over the `Work` stream of gRPC. A worker offers
//! itself for a processor, gets events of the segments that this node owns, and answers each with a verdict.
//!
//! A worker has at most as many unanswered calls as its credits, and one of each segment unless it offers to handle
//! several at the same time. If it is disconnected, its unanswered events have failed, since
//! one of them may be the cause, which [`evener_core::processor::blame`] finds; and so has an event whose deadline
//! passes. Its handler may still run in both cases, so the attempt is abandoned, and the next one has a higher epoch.
//! Segments go to the nodes that have workers: see `placement`.
//!
//! A worker may write the progress to its own database, in the transactions of its handlers. Then this node decides
//! what is written, as for its own handlers, and the worker only does it: see `checkpoint`.

mod answers;
mod batch;
mod checkpoint;
mod hook;
mod names;
mod placement;
mod places;
mod slots;
mod status;
mod task;
#[cfg(feature = "testing")]
mod testing;
mod worker;

use std::{
    collections::{BTreeMap, btree_map::Entry},
    fmt,
    pin::pin,
    sync::Arc,
    time::Duration,
};

use evener_api::internal::{CREDITS_MAX, SequenceGuard, Slot, Tables, Timing, missed};
use evener_core::{
    common::SegmentId,
    delivery::{grouping::Grouping, responsiveness::WorkerStatus, slots::Rank},
    processor::{CONCURRENCY_MAX, capacity::Capacity, replay::ReplayPhase},
};
use futures::future::BoxFuture;
use parking_lot::Mutex;
use tokio::{
    sync::{OwnedSemaphorePermit, watch},
    time::sleep,
};

use self::{
    answers::Late,
    placement::Pool,
    task::{Needed, NeededTypes},
    worker::{RemoteWorker, Waiting},
};
pub(crate) use self::{
    placement::Placement,
    places::Ejected,
    task::{Abilities, CheckpointTables, Reply, Task, worker_name},
    worker::Connection,
};
use crate::{
    event::LogEvent,
    handler::{Ahead, Delivery, Reset, Result as Handled, Runner, SequenceNames, Verdict},
};

/// The permits for the calls of a segment. A call takes an equal part of them: all, if its worker handles one at a
/// time. So workers that differ in that number can replace each other.
const SEGMENT_PERMITS: u32 = CONCURRENCY_MAX;
/// Workers of one processor that may be connected to one node.
pub(crate) const WORKERS_MAX: usize = 256;
/// How long a segment waits for a worker to connect, such as one that restarts, before it moves.
pub const CONNECT_WAIT: Duration = Duration::from_secs(5);

/// The workers that are connected to this node. Clones share them.
#[derive(Clone, Default)]
pub struct RemoteWorkers {
    pools: Arc<Mutex<BTreeMap<String, Arc<Pool>>>>,
    changes: watch::Sender<()>,
}

impl fmt::Debug for RemoteWorkers {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RemoteWorkers").finish_non_exhaustive()
    }
}

/// Held while an event of a segment is unanswered, or a hook, even after its delivery was cancelled, until its
/// deadline. There is none if the sequence is set aside: its events are tried independently of their segment.
struct Guard {
    /// The events of a run share them.
    permits: Arc<OwnedSemaphorePermit>,
    _sequence: SequenceGuard,
    /// The other sequences of a batch.
    _others: Vec<SequenceGuard>,
}

/// Why a worker has not answered.
enum NoAnswer {
    /// None could be asked.
    Unable(String),
    /// None has a handler for the type of an event.
    NoHandler(String),
    /// It was disconnected.
    Lost(String),
    /// It has missed the deadline.
    Late(String),
}

impl NoAnswer {
    fn into_cause(self) -> String {
        let (Self::Unable(cause) | Self::NoHandler(cause) | Self::Lost(cause) | Self::Late(cause)) = self;
        cause
    }
}

impl RemoteWorkers {
    fn pool(&self, processor: &str) -> Arc<Pool> {
        let new = || Arc::new(Pool::new(processor, self.changes.clone()));
        self.pools.lock().entry(processor.to_owned()).or_insert_with(new).clone()
    }

    /// Connects a worker for this processor; none if too many are connected.
    pub(crate) fn connect(&self, processor: &str, credits: u32, abilities: Abilities) -> Option<Connection> {
        self.pool(processor).add(credits.clamp(1, CREDITS_MAX), abilities)
    }

    /// Returns the runner of a processor.
    pub(crate) fn runner(
        &self,
        processor: &str,
        node: &str,
        answer_wait: Duration,
        needed: Box<NeededTypes>,
    ) -> RemoteRunner {
        let (pool, processor, node) = (self.pool(processor), processor.to_owned(), node.to_owned());
        RemoteRunner { remote: Arc::new(Remote { pool, processor, node, answer_wait, needed }), component: "".into() }
    }
}

/// Handles events in connected workers. Clones share it.
#[derive(Clone)]
pub(crate) struct RemoteRunner {
    remote: Arc<Remote>,
    /// The component whose handlers are called; empty if the processor has no components.
    component: Arc<str>,
}

struct Remote {
    pool: Arc<Pool>,
    processor: String,
    node: String,
    answer_wait: Duration,
    needed: Box<NeededTypes>,
}

impl Remote {
    async fn run(&self, delivery: Delivery, component: Arc<str>) -> Verdict {
        let worker = match self.taker(Needed::OfSegment(delivery.segment), &[], Some(&delivery.timing)).await {
            Ok(worker) => worker,
            Err(no_answer) => return verdict(Err(no_answer)),
        };
        if let Err(no_handler) = self.check_handled(delivery.stored.kind()) {
            return verdict(Err(no_handler));
        }
        if worker.abilities.checkpoint {
            let guard = self.guards(&[&delivery], &worker).await.pop().flatten();
            return self.run_with_checkpoint(vec![delivery], component, guard).await;
        }
        verdict(self.ask(Task::Handle(delivery, component, None), None).await)
    }

    /// Gives a worker events of one segment, and returns its verdicts on the first ones.
    async fn run_ahead(&self, deliveries: Vec<Delivery>, component: Arc<str>) -> Ahead {
        let (timing, segment, asked) = (deliveries[0].timing.clone(), deliveries[0].segment, deliveries.len());
        let tasks = deliveries.into_iter().map(|delivery| Task::Handle(delivery, component.clone(), None)).collect();
        let waiting = match self.give((tasks, true), Vec::new(), Some(&timing)).await {
            Ok(waiting) => waiting,
            Err(no_answer) => {
                return Ahead { verdicts: vec![self.before_move(verdict(Err(no_answer)))], ..Ahead::default() };
            }
        };
        let is_running = (asked > 1 && waiting.answers.is_single_slow().await) || waiting.answers.run_ended().await;
        let (took, replies) = (waiting.answers.took(), waiting.answers.take(0));
        let mut verdicts: Vec<_> = replies.into_iter().map(|reply| verdict(Ok(reply))).collect();
        let ran = verdicts.iter().filter(|it| !matches!(it, Verdict::Unable { .. } | Verdict::NoHandler { .. }));
        self.pool.isolation.lock().count(segment, ran.count());
        let next = verdicts.len();
        if !waiting.answers.is_kept(next) {
            return Ahead { verdicts, took, running: None };
        }
        if is_running {
            let running = async move {
                waiting.answers.complete().await;
                verdict(waiting.answers.take(next).pop().ok_or_else(|| abandon(&waiting, Some(&timing))))
            };
            return Ahead { verdicts, took, running: Some(Box::pin(running)) };
        }
        let no_answer = abandon(&waiting, Some(&timing));
        // The answers to earlier events may be lost with a worker, so only the first can be what ended it.
        if verdicts.is_empty() || !matches!(no_answer, NoAnswer::Lost(_)) {
            verdicts.push(verdict(Err(no_answer)));
        }
        Ahead { verdicts, took, running: None }
    }

    /// Waits until this worker can take these events of a segment, beside those that are unanswered.
    async fn guards(&self, deliveries: &[&Delivery], worker: &RemoteWorker) -> Vec<Option<Guard>> {
        let Some(first) = deliveries.first().filter(|delivery| !delivery.is_set_aside) else {
            return deliveries.iter().map(|_| None).collect();
        };
        let permits = self.pool.permits_of(first.segment).acquire_many_owned(worker.permits(self.pool.is_automatic()));
        let permits = permits.await.ok().map(Arc::new);
        let (mut sequences, mut guards) = (BTreeMap::new(), Vec::with_capacity(deliveries.len()));
        for delivery in deliveries {
            let sequence = match sequences.entry(delivery.guard.sequence()) {
                Entry::Occupied(held) => held.into_mut(),
                Entry::Vacant(place) => {
                    let sequence = *place.key();
                    place.insert(self.pool.sequences.lock(0, sequence).await)
                }
            };
            guards.push(permits.clone().map(|permits| Guard {
                permits,
                _sequence: sequence.clone(),
                _others: Vec::new(),
            }));
        }
        guards
    }

    /// Gives a worker a task, and waits for the answer.
    async fn ask(&self, task: Task, guard: Option<Guard>) -> Result<Reply, NoAnswer> {
        let timing = task.delivery().map(|delivery| delivery.timing.clone());
        self.ask_for(timing.as_ref(), task, guard).await
    }

    /// Does the same for the attempt that has this timing, if the task is part of one.
    async fn ask_for(&self, timing: Option<&Timing>, task: Task, guard: Option<Guard>) -> Result<Reply, NoAnswer> {
        let of_handler = timing.filter(|_| task.delivery().is_some());
        let waiting = self.give((vec![task], false), vec![guard], timing).await?;
        waiting.answers.complete().await;
        waiting.answers.take(0).pop().ok_or_else(|| abandon(&waiting, of_handler))
    }

    /// Waits until a worker can take these tasks, and notes it as the place of their attempt.
    async fn taker(
        &self,
        needed: Needed<'_>,
        tasks: &[Task],
        timing: Option<&Timing>,
    ) -> Result<Arc<RemoteWorker>, NoAnswer> {
        let needed = match (needed, timing.map(Timing::avoided)) {
            (Needed::OfSegment(segment), Some(avoided)) => Needed::OtherThan(segment, avoided),
            _ => needed,
        };
        let worker = self.connected(needed, tasks).await;
        let rate_limit = worker.as_ref().ok().and_then(|worker| worker.abilities.capacity.rate_limit);
        if let Some((timing, rate_limit)) = timing.zip(rate_limit) {
            timing.pace(rate_limit).await;
        }
        timing.into_iter().for_each(|timing| timing.set_place(worker.as_ref().ok().map(|it| it.place)));
        worker
    }

    /// Gives a worker tasks: one, or a run of events, of which it may take only the first ones. Waits for the guards
    /// of events that have none yet.
    async fn give(
        &self,
        (mut tasks, is_row): (Vec<Task>, bool),
        mut guards: Vec<Option<Guard>>,
        timing: Option<&Timing>,
    ) -> Result<Waiting, NoAnswer> {
        // A hook may take as long as it needs.
        let mut allowed = (!matches!(tasks[0], Task::Hook(..))).then_some(self.answer_wait);
        for task in &mut tasks {
            if let Task::Handle(delivery, ..) | Task::Batch { first: delivery, .. } = task {
                allowed = Some(*delivery.timing.allowed.get_or_insert(self.answer_wait));
            }
        }
        loop {
            if let [Task::Handle(only, ..)] = &tasks[..] {
                self.check_handled(only.stored.kind())?;
            }
            let worker = self.taker(tasks[0].needed(), &tasks, timing).await?;
            worker.abilities.check(&tasks[0]).map_err(|cause| NoAnswer::Unable(cause.to_owned()))?;
            let mut credits = None;
            if tasks[0].delivery().is_some() {
                // Another worker may take fewer than the one that was connected before.
                let is_suspect = tasks[0].waiting_segment().is_some_and(|it| self.pool.isolation.lock().applies(it));
                if !(worker.abilities.hides_failures || (worker.answers_ahead() && !is_suspect)) {
                    tasks.truncate(1);
                }
                let permits = worker.permits(self.pool.is_automatic()) as usize;
                let is_enough =
                    |guard: &Option<Guard>| guard.as_ref().is_some_and(|guard| guard.permits.num_permits() >= permits);
                if guards.len() != tasks.len() || !guards.iter().all(is_enough) {
                    guards.clear();
                    let deliveries: Vec<_> = tasks.iter().filter_map(Task::delivery).collect();
                    guards = self.guards(&deliveries, &worker).await;
                }
                credits = self.credit(&worker).await?;
                // The guards may have been those of a task at which it is stuck now.
                if credits.is_none() || worker.is_stuck_at(&tasks) {
                    continue;
                }
            }
            if tasks.iter().filter_map(Task::delivery).any(evener_api::internal::stubs::is_outdated) {
                return Err(NoAnswer::Unable("an event was erased while it waited for a worker".into()));
            }
            match worker.give(tasks, (credits, is_row), std::mem::take(&mut guards), allowed) {
                Ok(waiting) => return Ok(waiting),
                Err(unused) => (tasks, guards) = unused,
            }
        }
    }

    /// Waits until a worker can take another call. Returns `None` if it gets no events any more.
    async fn credit(&self, worker: &Arc<RemoteWorker>) -> Result<Option<OwnedSemaphorePermit>, NoAnswer> {
        let (mut credits, mut workers) = (pin!(worker.credits.clone().acquire_owned()), self.pool.workers.subscribe());
        loop {
            tokio::select! {
                biased;
                _ = workers.wait_for(|all| !all.iter().any(|it| Arc::ptr_eq(it, worker))) => return Ok(None),
                credits = &mut credits => return Ok(credits.ok()),
                () = sleep(self.answer_wait) => {}
            }
            if worker.status() != WorkerStatus::Responsive {
                return Err(self.lacks(&format!("only a hung worker, {},", worker.name)));
            }
        }
    }

    fn lacks(&self, what: &str) -> NoAnswer {
        NoAnswer::Unable(format!("{what} for {} is connected to node {}", self.processor, self.node))
    }
}

/// Notes that a worker has left a task unanswered, whose handler may still run, and returns why.
fn abandon(waiting: &Waiting, timing: Option<&Timing>) -> NoAnswer {
    if let Some(timing) = timing {
        // Another event of the run may have gone to another worker since, or found none.
        timing.set_place(Some(waiting.worker.place));
        timing.abandon();
    }
    let label = format!("worker {}", waiting.worker.name);
    match waiting.answers.late() {
        Some(Late { after, is_attempt: true }) if waiting.worker.abilities.hides_failures => NoAnswer::Late(format!(
            "{label} did not acknowledge the event within {after:?}; its log shows whether the handler fails or \
             is slow"
        )),
        Some(Late { after, is_attempt: true }) => NoAnswer::Late(missed(&label, after)),
        Some(_) => NoAnswer::Unable(format!("{label} is hung, and no other one answers")),
        None => {
            if let Some(timing) = timing {
                timing.lose();
                timing.set_takes_rows(waiting.worker.answers_ahead());
            }
            NoAnswer::Lost(format!("the worker was disconnected before it answered ({label})"))
        }
    }
}

/// Returns the verdict that an answer is.
fn verdict(answer: Result<Reply, NoAnswer>) -> Verdict {
    match answer {
        Ok(Reply::Verdict(verdict)) => verdict,
        Ok(Reply::CommitBound) => Verdict::Handled,
        Ok(Reply::Conflict(cause)) => Verdict::retry(cause),
        Ok(_) => Verdict::retry("the worker gave no verdict on the event"),
        Err(NoAnswer::NoHandler(cause)) => Verdict::NoHandler { cause },
        Err(NoAnswer::Unable(cause)) => Verdict::unable(cause),
        Err(NoAnswer::Lost(cause) | NoAnswer::Late(cause)) => Verdict::retry(cause),
    }
}

impl Runner for RemoteRunner {
    fn run(&self, delivery: Delivery) -> BoxFuture<'static, Verdict> {
        let Self { remote, component } = self.clone();
        Box::pin(async move { remote.before_move(remote.run(delivery, component).await) })
    }

    /// While workers that differ in this replace each other, the one with the fewest calls for a segment counts.
    fn capacity(&self) -> Capacity {
        let (workers, is_automatic) = (self.remote.pool.workers.borrow(), self.remote.pool.is_automatic());
        let all = workers.iter().map(|worker| worker.abilities.capacity(&self.component));
        let rate_limit = all.clone().filter_map(|capacity| capacity.rate_limit).min();
        Capacity { rate_limit, ..all.min_by_key(|it| it.overlap(is_automatic)).unwrap_or(Capacity::SERIAL) }
    }

    fn slot(&self, segment: SegmentId, rank: Rank) -> Option<BoxFuture<'static, Slot>> {
        let pool = self.remote.pool.clone();
        Some(Box::pin(async move { pool.slot(segment, rank).await }))
    }

    /// Workers that differ in this get single events, or the smallest of their batches.
    fn grouping(&self) -> Grouping {
        let workers = self.remote.pool.workers.borrow();
        let common = |a, b| match (a, b) {
            (Grouping::Batch(a), Grouping::Batch(b)) => Grouping::Batch(a.min(b)),
            _ if a == b => a,
            _ => Grouping::Single,
        };
        workers.iter().map(|it| it.abilities.grouping(&self.component)).reduce(common).unwrap_or(Grouping::Single)
    }

    fn run_batch(&self, deliveries: Vec<Delivery>) -> BoxFuture<'static, Verdict> {
        let Self { remote, component } = self.clone();
        Box::pin(async move { remote.before_move(remote.run_batch(deliveries, component).await) })
    }

    /// The worker that a run waits for may have a process manager.
    fn has_own_streams(&self) -> bool {
        self.has_manager() != Some(false)
    }

    fn has_manager(&self) -> Option<bool> {
        self.remote.pool.workers.borrow().iter().map(|it| it.abilities.has_own_streams(&self.component)).max()
    }

    fn run_ahead(&self, deliveries: Vec<Delivery>) -> BoxFuture<'static, Ahead> {
        let Self { remote, component } = self.clone();
        Box::pin(async move { remote.run_ahead(deliveries, component).await })
    }

    /// Connected workers have the components with which their processor was created.
    fn component(&self, name: &str) -> Option<Arc<dyn Runner>> {
        Some(Arc::new(Self { component: name.into(), ..self.clone() }))
    }

    fn ask_sequences(&self, function: &str, events: &[Arc<LogEvent>]) -> Option<SequenceNames> {
        let Self { remote, component } = self.clone();
        let (function, events) = (function.into(), events.into());
        Some(Box::pin(async move { remote.names(component, function, events).await }))
    }

    fn run_hook(&self, phase: ReplayPhase, reset: Reset) -> BoxFuture<'static, Handled> {
        let remote = self.remote.clone();
        Box::pin(async move { remote.run_hook(phase, reset).await })
    }

    /// An event that only some workers handle is delivered alone.
    fn knows(&self, event: &LogEvent) -> bool {
        self.remote.pool.usable().iter().all(|it| it.abilities.takes(event.kind(), &*self.remote.needed))
    }

    fn tables(&self, segment: SegmentId) -> Vec<Arc<dyn Tables>> {
        self.remote.tables(segment)
    }

    fn present_tables(&self) -> BoxFuture<'static, Handled<Option<Arc<dyn Tables>>>> {
        Box::pin(self.remote.clone().present_tables())
    }

    fn is_reachable(&self) -> bool {
        !self.remote.pool.workers.borrow().is_empty()
    }

    /// Waits until another worker is connected, or a hung one answers.
    fn available(&self) -> Option<BoxFuture<'static, ()>> {
        let mut available = self.remote.pool.available.subscribe();
        Some(Box::pin(async move {
            if available.changed().await.is_err() {
                std::future::pending::<()>().await;
            }
        }))
    }

    fn close(&self, segment: SegmentId) -> BoxFuture<'static, ()> {
        let mut segments = self.remote.pool.segments.lock();
        // One that is held belongs to an event that a worker still handles.
        if segments.get(&segment).is_some_and(|lock| Arc::strong_count(lock) == 1) {
            segments.remove(&segment);
        }
        Box::pin(std::future::ready(()))
    }
}

#[cfg(test)]
pub(crate) mod tests;
