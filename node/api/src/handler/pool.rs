//! The threads of handlers. They are separate, so that a blocking handler does not delay heartbeats.

use std::{
    collections::BTreeMap,
    future::Future,
    io,
    panic::AssertUnwindSafe,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
    time::Duration,
};

use evener_core::{
    common::SegmentId,
    processor::replay::{Committed, ReplayPhase},
};
use futures::FutureExt;
use parking_lot::Mutex;
use tokio::{task::JoinHandle, time::timeout};
use tokio_util::task::{AbortOnDropHandle, TaskTracker};

use super::{
    Ahead, Delivery, Error, HandlerTimer, HandlerWatch, Reset, Result, Runner, SequenceLocks, Slots, Spans, Verdict,
    function_runner::message,
};
use crate::process::threads::Threads;

/// Maximum number of unanswered events of one worker.
pub const CREDITS_MAX: u32 = 1_024;

/// How long a node that stops waits for segments to be closed. A handler program is killed sooner.
const CLOSE_WAIT: Duration = Duration::from_secs(10);

/// The runtime that handlers run on. Clones share it.
#[derive(Clone)]
pub struct Handlers {
    threads: Threads,
    watch: HandlerWatch,
    sequence_locks: SequenceLocks,
    /// The slots of this process, by the name of their processor.
    slots: Arc<Mutex<BTreeMap<Arc<str>, Slots>>>,
    /// The segments that are being closed.
    closing: TaskTracker,
}

impl Handlers {
    /// Starts a runtime with this many threads.
    ///
    /// # Errors
    /// If no thread can be created.
    pub fn new(handler_threads: usize) -> io::Result<Self> {
        Ok(Self::on(Threads::new("handler", handler_threads)?))
    }

    /// Uses the current runtime, whose time a test or a simulation controls.
    ///
    /// # Panics
    /// If called outside a runtime.
    #[must_use]
    pub fn current() -> Self {
        Self::on(Threads::current())
    }

    fn on(threads: Threads) -> Self {
        Self {
            threads,
            watch: HandlerWatch::default(),
            sequence_locks: SequenceLocks::default(),
            slots: Arc::default(),
            closing: TaskTracker::new(),
        }
    }

    /// Handles one event in its own task. Dropping the returned value cancels the task at its next `.await`.
    pub fn run(&self, runner: &Arc<dyn Runner>, delivery: Delivery) -> Running {
        let (runner, processor, segment) = (runner.clone(), delivery.processor.clone(), delivery.segment);
        Running(self.spawn(processor, segment, |timer| async move { timer.handle(&runner, delivery).await }))
    }

    /// Handles events together, as [`run`](Self::run) does with one. There is at least one.
    pub(crate) fn run_batch(&self, runner: Arc<dyn Runner>, batch: Vec<Delivery>) -> Running {
        let (processor, segment) = (batch[0].processor.clone(), batch[0].segment);
        Running(self.spawn(processor, segment, |timer| async move { timer.handle_batch(&runner, batch).await }))
    }

    /// Starts a task that calls handlers of this segment, one after the other. Dropping the returned value cancels the
    /// task at its next `.await`.
    pub fn spawn<F>(
        &self,
        processor: Arc<str>,
        segment: SegmentId,
        task: impl FnOnce(Arc<HandlerTimer>) -> F,
    ) -> AbortOnDropHandle<F::Output>
    where
        F: Future<Output: Send + 'static> + Send + 'static,
    {
        let timer = Arc::new(self.watch.register(processor, segment));
        let task = timer.clone().time(task(timer));
        AbortOnDropHandle::new(self.threads.spawn(task))
    }

    /// Runs a replay hook. Dropping the returned future cancels the hook at its next `.await`.
    pub async fn run_hook(&self, runner: Arc<dyn Runner>, phase: ReplayPhase, reset: Reset) -> Result {
        let task = AbortOnDropHandle::new(self.threads.spawn(async move { runner.run_hook(phase, reset).await }));
        task.await.unwrap_or_else(|_| Err(Error::retry("the hook was ended with the node")))
    }

    /// Runs what ends a phase of a reset: the survey of the program's database, whose result it returns, or a hook.
    pub async fn end_phase(&self, runner: Arc<dyn Runner>, phase: ReplayPhase, reset: Reset) -> Result<Committed> {
        if phase != ReplayPhase::Surveying {
            return self.run_hook(runner, phase, reset).await.map(|()| Committed::default());
        }
        let Some(tables) = runner.present_tables().await? else { return Ok(Committed::default()) };
        reset.checkpoint().survey(&*tables).await
    }

    /// Closes a segment on its runner.
    pub fn close(&self, runner: &Arc<dyn Runner>, segment: SegmentId) -> JoinHandle<()> {
        self.threads.spawn(self.closing.track_future(runner.close(segment)))
    }

    /// Waits until all segments are closed that were to be.
    pub async fn closed(&self) {
        self.closing.close();
        if timeout(CLOSE_WAIT, self.closing.wait()).await.is_err() {
            tracing::warn!(segments = self.closing.len(), "stopping although handlers of segments are not closed yet");
        }
    }

    /// Returns the sequences that are being handled on this node.
    pub const fn sequence_locks(&self) -> &SequenceLocks {
        &self.sequence_locks
    }

    /// Returns the slots of this process for a processor, which are this many from now on.
    pub fn slots(&self, processor: &Arc<str>, limit: u32) -> Slots {
        let mut all = self.slots.lock();
        all.retain(|_, slots| slots.is_shared());
        let slots = all.entry(processor.clone()).or_insert_with(|| Slots::new(limit));
        slots.set_limit(limit);
        slots.clone()
    }

    /// Returns the watch that reports handlers that block their thread.
    #[must_use]
    pub fn watch(&self) -> &HandlerWatch {
        &self.watch
    }
}

impl HandlerTimer {
    /// Handles one event. A panic counts as a failure.
    pub(crate) async fn handle(&self, runner: &Arc<dyn Runner>, delivery: Delivery) -> Verdict {
        self.begin(&delivery, false);
        // Released when the handler ends, even if something else still holds the delivery.
        let _guard = delivery.guard.clone();
        let verdict = match Spans::begin(std::slice::from_ref(&delivery)) {
            Some(spans) => Box::pin(spans.around(Self::caught(async { runner.run(delivery).await }))).await,
            None => Self::caught(async { runner.run(delivery).await }).await,
        };
        self.end();
        verdict
    }

    /// Handles events together, as [`handle`](Self::handle) does with one.
    pub(crate) async fn handle_batch(&self, runner: &Arc<dyn Runner>, deliveries: Vec<Delivery>) -> Verdict {
        deliveries.iter().take(1).for_each(|first| self.begin(first, deliveries.len() > 1));
        let _guards: Vec<_> = deliveries.iter().map(|delivery| delivery.guard.clone()).collect();
        let spans = Spans::begin(&deliveries);
        let call = Self::caught(async { runner.run_batch(deliveries).await });
        let verdict = if let Some(spans) = spans { Box::pin(spans.around(call)).await } else { call.await };
        self.end();
        verdict
    }

    /// Handles events one after the other, as [`Runner::run_ahead`] says.
    pub(crate) async fn handle_ahead(&self, runner: &Arc<dyn Runner>, deliveries: Vec<Delivery>) -> Ahead {
        deliveries.iter().take(1).for_each(|first| self.begin(first, deliveries.len() > 1));
        let mut guards: Vec<_> = deliveries.iter().map(|it| (it.guard.clone(), it.stored.clone())).collect();
        let spans = Spans::begin(&deliveries);
        let mut row = runner.run_ahead(deliveries).await;
        if let Some(running) = row.running.take() {
            let (guard, event) = guards.swap_remove(row.verdicts.len());
            self.continue_with(event);
            row.running = Some(Box::pin(running.inspect(move |_| drop(guard))));
        } else {
            self.end();
        }
        if let Some(spans) = spans {
            spans.end(&row.verdicts);
        }
        row
    }

    async fn caught(handling: impl Future<Output = Verdict>) -> Verdict {
        // Unwind safety: a handler shares state only through types that detect or tolerate a panic, such as locks.
        let handling = AssertUnwindSafe(handling).catch_unwind().await;
        handling.unwrap_or_else(|panic| Verdict::retry(format!("the handler panicked: {}", message(&*panic))))
    }
}

/// A running handler. Dropping it cancels the handler.
#[derive(Debug)]
#[must_use = "dropping this ends the handler"]
pub struct Running(AbortOnDropHandle<Verdict>);

impl Future for Running {
    type Output = Verdict;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Verdict> {
        let ended = Pin::new(&mut self.0).poll(cx);
        ended.map(|joined| joined.unwrap_or_else(|_| Verdict::retry("the handler was ended with the node")))
    }
}
