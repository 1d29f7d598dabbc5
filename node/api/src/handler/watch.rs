//! Reports handlers that block their thread: an `async fn` that computes or blocks for long delays others and cannot be
//! interrupted. Waiting at an `.await` does not block the thread. Also finds the calls that have run for long.

use std::{
    collections::{BTreeMap, VecDeque},
    fmt,
    future::Future,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};

use evener_core::common::{Epoch, SegmentId, Timestamp};
use parking_lot::Mutex;
use serde::Serialize;
use tokio::{sync::Notify, time::Instant};

use super::Delivery;
use crate::{
    event::LogEvent,
    status::{ActorStatus, StatusBoard},
};

/// A handler that blocks its thread for longer is reported in status.
pub(super) const BLOCKED_MAX: Duration = Duration::from_secs(1);

/// The number of ended blocks that are remembered.
pub(super) const BLOCKED_KEPT_MAX: usize = 16;

/// The running handlers of one node, and for how long each has blocked its thread. Cheap to clone.
#[derive(Clone)]
pub struct HandlerWatch(Arc<Inner>);

struct Inner {
    started: Instant,
    running: Mutex<RunningHandlers>,
    ended: Mutex<VecDeque<BlockedThread>>,
    some_running: Notify,
    /// The same for [`HandlerWatch::until_running`].
    some_calling: Notify,
}

#[derive(Default)]
struct RunningHandlers {
    next: u64,
    rows: BTreeMap<u64, Arc<RunningHandler>>,
}

/// Handlers that run one after the other in one task.
struct RunningHandler {
    processor: Arc<str>,
    segment: SegmentId,
    /// The latest call.
    current: Mutex<Option<Begun>>,
    /// Whether that call is running.
    is_calling: AtomicBool,
    /// When the current poll began, or the current event if that was later, in milliseconds since the start plus one; 0
    /// between polls.
    since: AtomicU64,
    /// The `since` of the block that was last logged.
    logged: AtomicU64,
}

/// A call of a handler.
#[derive(Clone)]
struct Begun {
    event: Arc<LogEvent>,
    /// In milliseconds since the start.
    at: u64,
    epoch: Epoch,
    allowed: Option<Duration>,
    is_batch: bool,
    is_lent: bool,
    attempt: u32,
}

impl Begun {
    fn new(delivery: &Delivery, at: u64, is_batch: bool) -> Self {
        let Delivery { ref stored, ref timing, epoch, lent: is_lent, attempt, .. } = *delivery;
        Self { event: stored.clone(), at, epoch, allowed: timing.allowed, is_batch, is_lent, attempt }
    }
}

/// A call that has not returned for long.
#[derive(Clone, Debug)]
pub struct LongCall {
    /// The processor.
    pub processor: Arc<str>,
    /// The segment.
    pub segment: SegmentId,
    /// The epoch that the handler has received.
    pub epoch: Epoch,
    /// Its event, or the first one of its batch.
    pub event: Arc<LogEvent>,
    /// Whether it has several events.
    pub is_batch: bool,
    /// Whether its event is lent to this node.
    pub is_lent: bool,
    /// The number of the attempt.
    pub attempt: u32,
    /// The deadline that the log had for it when it began.
    pub allowed: Option<Duration>,
    /// For how long it has run.
    pub elapsed: Duration,
    /// For how long it has blocked its thread.
    pub blocked: Duration,
}

/// A handler that blocks its thread, or did.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct BlockedThread {
    /// The processor.
    pub processor: String,
    /// The segment.
    pub segment: u32,
    /// The position of the event.
    pub position: u64,
    /// The event's type.
    #[serde(rename = "type")]
    pub kind: String,
    /// How long it has blocked the thread, in milliseconds.
    pub held_ms: u64,
    /// Whether it is still blocking the thread.
    pub holding: bool,
}

impl fmt::Display for BlockedThread {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { processor, segment, position, kind, held_ms, holding } = self;
        let holds = if *holding { "has blocked its thread for" } else { "blocked its thread for" };
        write!(f, "the handler of {processor}/{segment} {holds} {held_ms} ms, with event {position} ({kind})")
    }
}

impl Default for HandlerWatch {
    fn default() -> Self {
        Self(Arc::new(Inner {
            started: Instant::now(),
            running: Mutex::default(),
            ended: Mutex::default(),
            some_running: Notify::new(),
            some_calling: Notify::new(),
        }))
    }
}

impl HandlerWatch {
    /// Returns the handlers that have blocked their thread for longer than `BLOCKED_MAX`: current ones, longest first,
    /// then ended ones, latest first.
    #[must_use]
    pub fn blocked_threads(&self) -> Vec<BlockedThread> {
        let now = self.now();
        let rows: Vec<Arc<RunningHandler>> = self.0.running.lock().rows.values().cloned().collect();
        let mut held: Vec<BlockedThread> = rows.iter().filter_map(|row| row.blocked(now)).collect();
        held.sort_by_key(|held| std::cmp::Reverse(held.held_ms));
        held.extend(self.0.ended.lock().iter().rev().cloned());
        held
    }

    /// Returns the calls that have run for longer than this time, in the order in which their tasks began.
    #[must_use]
    pub fn long_calls(&self, longer_than: Duration) -> Vec<LongCall> {
        let (now, mut found) = (self.now(), Vec::new());
        let rows: Vec<Arc<RunningHandler>> = self.0.running.lock().rows.values().cloned().collect();
        for row in rows {
            let call = row.current.lock().clone().filter(|_| row.is_calling.load(Relaxed));
            let blocked = Duration::from_millis(row.blocked(now).map_or(0, |held| held.held_ms));
            if let Some(Begun { event, at, epoch, allowed, is_batch, is_lent, attempt }) = call {
                let (processor, segment) = (row.processor.clone(), row.segment);
                let elapsed = Duration::from_millis(now.saturating_sub(at));
                let call = LongCall {
                    processor,
                    segment,
                    epoch,
                    event,
                    is_batch,
                    is_lent,
                    attempt,
                    allowed,
                    elapsed,
                    blocked,
                };
                found.extend((elapsed >= longer_than).then_some(call));
            }
        }
        found
    }

    /// Returns whether a task that calls handlers is running.
    #[must_use]
    pub fn is_running(&self) -> bool {
        !self.0.running.lock().rows.is_empty()
    }

    /// Waits until such a task has begun since the last wait. Only one caller is woken.
    pub async fn until_running(&self) {
        self.0.some_calling.notified().await;
    }

    /// Publishes blocked threads on the status board and logs each once. Never returns; runs on other threads than the
    /// handlers' and sleeps while no handler runs.
    #[cfg(feature = "cluster")]
    pub async fn watch(self, board: StatusBoard, clock: Arc<dyn evener_cluster::transport::Clock>) {
        self.watch_by(board, || clock.wall()).await;
    }

    /// Does the same with any source of the time.
    pub async fn watch_by(self, board: StatusBoard, now: impl Fn() -> Timestamp) {
        let mut published = self.row(now());
        board.publish(published.clone());
        loop {
            let some = self.0.some_running.notified();
            if published.queue == 0 && self.0.running.lock().rows.is_empty() {
                some.await;
            }
            tokio::time::sleep(BLOCKED_MAX).await;
            self.log_new();
            let row = self.row(now());
            let since = if row.phase == published.phase { published.since } else { row.since };
            let row = ActorStatus { since, ..row };
            if row != published {
                published = row;
                board.publish(published.clone());
            }
        }
    }

    /// Returns the status row of all handlers together.
    fn row(&self, since: Timestamp) -> ActorStatus {
        let held = self.blocked_threads();
        let holding = held.first().is_some_and(|held| held.holding);
        ActorStatus {
            name: "handlers".into(),
            kind: "handlers".into(),
            phase: if holding { "held" } else { "free" }.into(),
            parent: Some("node".into()),
            queue: self.0.running.lock().rows.len() as u64,
            restarts: 0,
            last_error: held.first().map(ToString::to_string),
            since,
        }
    }

    fn log_new(&self) {
        let now = self.now();
        let rows: Vec<Arc<RunningHandler>> = self.0.running.lock().rows.values().cloned().collect();
        for row in rows {
            let since = row.since.load(Relaxed);
            if let Some(held) = row.blocked(now)
                && row.logged.swap(since, Relaxed) != since
            {
                tracing::warn!(
                    "{held}; if it is a Rust function in this process, register it with `.on_blocking(…)` or add an \
                     `.await`; otherwise check whether this machine is overloaded"
                );
            }
        }
    }

    /// Registers a task that calls handlers of this segment.
    pub(crate) fn register(&self, processor: Arc<str>, segment: SegmentId) -> HandlerTimer {
        let (current, is_calling, since, logged) = Default::default();
        let row = Arc::new(RunningHandler { processor, segment, current, is_calling, since, logged });
        let mut table = self.0.running.lock();
        let number = table.next;
        table.next += 1;
        table.rows.insert(number, row.clone());
        drop(table);
        self.0.some_running.notify_one();
        self.0.some_calling.notify_one();
        HandlerTimer { watch: self.clone(), row, number }
    }

    fn now(&self) -> u64 {
        u64::try_from(self.0.started.elapsed().as_millis()).unwrap_or(u64::MAX)
    }

    fn remember(&self, held: BlockedThread) {
        let mut ended = self.0.ended.lock();
        if ended.len() == BLOCKED_KEPT_MAX {
            ended.pop_front();
        }
        ended.push_back(BlockedThread { holding: false, ..held });
    }
}

impl RunningHandler {
    fn blocked(&self, now: u64) -> Option<BlockedThread> {
        let since = self.since.load(Relaxed).checked_sub(1)?;
        let held_ms = now.saturating_sub(since);
        if u128::from(held_ms) <= BLOCKED_MAX.as_millis() {
            return None;
        }
        let stored = self.current.lock().clone()?.event;
        Some(BlockedThread {
            processor: self.processor.to_string(),
            segment: self.segment.0,
            position: stored.position.0,
            kind: stored.kind().to_owned(),
            held_ms,
            holding: true,
        })
    }
}

/// Measures for how long the handlers of one task block its thread. Dropping it ends the registration.
pub struct HandlerTimer {
    watch: HandlerWatch,
    row: Arc<RunningHandler>,
    number: u64,
}

impl HandlerTimer {
    /// Begins the call of this event, or of the batch that begins with it.
    pub(crate) fn begin(&self, first: &Delivery, is_batch: bool) {
        let now = self.watch.now();
        self.end_block(now);
        *self.row.current.lock() = Some(Begun::new(first, now, is_batch));
        self.row.is_calling.store(true, Relaxed);
        self.row.since.store(now + 1, Relaxed);
    }

    /// Ends the latest call.
    pub(crate) fn end(&self) {
        self.row.is_calling.store(false, Relaxed);
    }

    /// Records that only this event of the latest call is left.
    pub(crate) fn continue_with(&self, event: Arc<LogEvent>) {
        if let Some(begun) = &mut *self.row.current.lock() {
            (begun.event, begun.is_batch) = (event, false);
        }
    }

    /// Returns a future that measures the polls of `task`, which calls the handlers.
    pub(crate) fn time<F: Future>(self: Arc<Self>, task: F) -> impl Future<Output = F::Output> {
        let mut task = Box::pin(task);
        std::future::poll_fn(move |context| {
            self.row.since.store(self.watch.now() + 1, Relaxed);
            let polled = task.as_mut().poll(context);
            self.end_block(self.watch.now());
            self.row.since.store(0, Relaxed);
            polled
        })
    }

    /// Remembers the block that ends now, if it is one.
    fn end_block(&self, now: u64) {
        if let Some(held) = self.row.blocked(now) {
            self.watch.remember(held);
        }
    }
}

impl Drop for HandlerTimer {
    fn drop(&mut self) {
        self.watch.0.running.lock().rows.remove(&self.number);
    }
}
