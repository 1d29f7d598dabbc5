//! Reports handlers that block their thread: an `async fn` that computes or blocks for long delays others and cannot be
//! interrupted. Waiting at an `.await` does not block the thread.

use std::{
    collections::{BTreeMap, VecDeque},
    fmt,
    future::Future,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};

use evener_core::{id::SegmentId, time::Timestamp};
use parking_lot::Mutex;
use serde::Serialize;
use tokio::{sync::Notify, time::Instant};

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
    /// The event that is being handled.
    current: Mutex<Option<Arc<LogEvent>>>,
    /// When the current poll began, or the current event if that was later, in milliseconds since the start plus one; 0
    /// between polls.
    since: AtomicU64,
    /// The `since` of the block that was last logged.
    logged: AtomicU64,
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
                crate::log::warn!(
                    "{held}; if it is a Rust function in this process, register it with `.on_blocking(…)` or add an \
                     `.await`; otherwise check whether this machine is overloaded"
                );
            }
        }
    }

    /// Registers a task that calls handlers of this segment.
    pub(crate) fn register(&self, processor: Arc<str>, segment: SegmentId) -> HandlerTimer {
        let (current, since, logged) = (Mutex::default(), AtomicU64::new(0), AtomicU64::new(0));
        let row = Arc::new(RunningHandler { processor, segment, current, since, logged });
        let mut table = self.0.running.lock();
        let number = table.next;
        table.next += 1;
        table.rows.insert(number, row.clone());
        drop(table);
        self.0.some_running.notify_one();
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
        let stored = self.current.lock().clone()?;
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
    /// Begins with the next event.
    pub(crate) fn begin(&self, stored: &Arc<LogEvent>) {
        let now = self.watch.now();
        self.end_block(now);
        *self.row.current.lock() = Some(stored.clone());
        self.row.since.store(now + 1, Relaxed);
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
