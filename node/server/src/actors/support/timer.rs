//! The timer of an actor: it fires at the earliest requested moment.

use evener_core::common::Moment;
use tokio_util::task::AbortOnDropHandle;

/// The requested wake-up moment, and the task that wakes the actor.
#[derive(Debug, Default)]
pub(in crate::actors) struct Timer(Option<(Moment, AbortOnDropHandle<()>)>);

impl Timer {
    /// Calls `wake` at `at`, unless an earlier wake-up is scheduled.
    pub(in crate::actors) fn wake_at(&mut self, now: Moment, at: Moment, wake: impl FnOnce() + Send + 'static) {
        // A wake-up that is due has happened or is about to, even if its task has not ended yet.
        if self.0.as_ref().is_some_and(|(earlier, task)| !task.is_finished() && now < *earlier && *earlier <= at) {
            return;
        }
        let wait = at.since(now);
        let task = tokio::spawn(async move {
            tokio::time::sleep(wait).await;
            wake();
        });
        self.0 = Some((at, AbortOnDropHandle::new(task)));
    }
}

#[cfg(test)]
mod tests {
    use std::{
        sync::{
            Arc,
            atomic::{AtomicUsize, Ordering::Relaxed},
        },
        time::Duration,
    };

    use parking_lot::Mutex;

    use super::*;

    /// Advances virtual time, so that every task runs.
    async fn pass(ms: u64) {
        for _ in 0..ms {
            tokio::task::yield_now().await;
            tokio::time::advance(Duration::from_millis(1)).await;
        }
        tokio::task::yield_now().await;
    }

    #[tokio::test(start_paused = true)]
    async fn a_wake_up_that_is_happening_does_not_swallow_the_next() {
        let (woken, timer) = (Arc::new(AtomicUsize::new(0)), Arc::new(Mutex::new(Timer::default())));
        let (count, inside) = (woken.clone(), timer.clone());
        // The woken actor requests the next wake-up before the task that woke it has ended.
        timer.lock().wake_at(Moment(0), Moment(5), move || {
            inside.lock().wake_at(Moment(5), Moment(9), move || {
                count.fetch_add(1, Relaxed);
            });
        });
        pass(20).await;
        assert_eq!(woken.load(Relaxed), 1);
    }
}
