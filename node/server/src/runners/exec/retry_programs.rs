//! The programs that retry set-aside events, in addition to the programs of their segments. Their number is bounded,
//! including idle ones, and all segments share them.

use std::{
    sync::{Arc, Weak},
    time::Duration,
};

use evener_core::common::SegmentId;
use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio_util::task::TaskTracker;

use super::program::Program;

pub(super) struct RetryPrograms {
    free: Arc<Semaphore>,
    idle: Mutex<IdlePrograms>,
    ending: TaskTracker,
}

#[derive(Default)]
struct IdlePrograms {
    /// The idle programs, each with the segment of its latest event; the one that answered last comes last.
    programs: Vec<(SegmentId, Program)>,
    /// Whether a task is running that ends programs that are idle for too long.
    has_ender: bool,
}

impl RetryPrograms {
    /// Allows this many programs. Those that are being ended are tracked.
    pub(super) fn new(max: usize, ending: TaskTracker) -> Arc<Self> {
        Arc::new(Self { free: Arc::new(Semaphore::new(max)), idle: Mutex::default(), ending })
    }

    /// Waits until one more program may run, and returns an idle one, if there is one.
    pub(super) async fn take(&self) -> (Option<OwnedSemaphorePermit>, Option<Program>) {
        // It is never closed.
        let permit = self.free.clone().acquire_owned().await.ok();
        (permit, self.idle.lock().programs.pop().map(|(_, program)| program))
    }

    /// Returns a program that has answered, and ends it once it has been idle for `idle_wait`.
    pub(super) fn put_back(self: &Arc<Self>, segment: SegmentId, program: Program, idle_wait: Duration) {
        let mut idle = self.idle.lock();
        if !std::mem::replace(&mut idle.has_ender, true) {
            tokio::spawn(end_when_idle(Arc::downgrade(self), idle_wait));
        }
        idle.programs.push((segment, program));
    }

    /// Removes and returns the idle programs of a segment.
    pub(super) fn remove(&self, segment: SegmentId) -> Vec<Program> {
        self.idle.lock().programs.extract_if(.., |(of, _)| *of == segment).map(|(_, program)| program).collect()
    }

    /// Removes the programs that have been idle for `idle_wait`. Also returns the time until the next one expires;
    /// `None` if none is idle.
    fn expired(&self, idle_wait: Duration) -> (Vec<Program>, Option<Duration>) {
        let mut idle = self.idle.lock();
        let expired = idle.programs.extract_if(.., |(_, program)| program.idle_time() >= idle_wait);
        let expired = expired.map(|(_, program)| program).collect();
        let next = idle.programs.iter().map(|(_, program)| idle_wait.saturating_sub(program.idle_time())).min();
        idle.has_ender = next.is_some();
        (expired, next)
    }
}

/// Ends programs that have been idle for `idle_wait`, until no idle program is left.
async fn end_when_idle(programs: Weak<RetryPrograms>, idle_wait: Duration) {
    let mut wait = Some(idle_wait);
    while let Some(length) = wait {
        tokio::time::sleep(length).await;
        let Some(programs) = programs.upgrade() else { return };
        let (expired, next) = programs.expired(idle_wait);
        let end = |program: Program| programs.ending.track_future(program.end());
        let ends = futures::future::join_all(expired.into_iter().map(end));
        drop(programs);
        ends.await;
        wait = next;
    }
}
