//! A bounded queue for expensive work (P10): a few jobs run, a bounded number wait in order, and more are refused.

use std::sync::{
    Arc,
    atomic::{AtomicUsize, Ordering::SeqCst},
};

use tokio::{
    sync::{OwnedSemaphorePermit, Semaphore},
    task::JoinHandle,
};

use crate::error::Error;

/// A bounded queue for one kind of work. Clones share the bounds.
#[derive(Clone)]
pub(crate) struct WorkQueue {
    /// The name of `waiting_max` in errors and documents.
    limit: &'static str,
    waiting_max: usize,
    running: Arc<Semaphore>,
    waiting: Arc<AtomicUsize>,
}

impl WorkQueue {
    /// Returns an empty queue. `limit` is the name of `waiting_max`.
    pub(crate) fn new(running_max: usize, limit: &'static str, waiting_max: usize) -> Self {
        Self { limit, waiting_max, running: Arc::new(Semaphore::new(running_max)), waiting: Arc::default() }
    }

    /// Runs a job in its turn. If the caller gives up, a waiting job leaves the queue; a running one continues and
    /// counts until it ends, because the threads that it has started cannot be cancelled.
    ///
    /// # Errors
    ///
    /// The queue is full, or this node stops.
    pub(crate) async fn run<T: Send + 'static>(
        &self,
        job: impl Future<Output = T> + Send + 'static,
    ) -> Result<T, Error> {
        let permit = self.enter().await?;
        let task = tokio::spawn(async move {
            let _permit = permit;
            job.await
        });
        result_of(task).await
    }

    /// Waits for a turn, which lasts until the permit is dropped.
    ///
    /// # Errors
    ///
    /// The queue is full.
    pub(crate) async fn enter(&self) -> Result<OwnedSemaphorePermit, Error> {
        let _waits = WaitingCount::new(&self.waiting);
        if self.waiting.load(SeqCst) > self.waiting_max {
            return Err(Error::overloaded(self.limit, self.waiting_max));
        }
        Ok(self.permit().await)
    }

    /// Waits for a turn even if the queue is full. The caller bounds the number of such jobs.
    pub(crate) async fn enter_again(&self) -> OwnedSemaphorePermit {
        let _waits = WaitingCount::new(&self.waiting);
        self.permit().await
    }

    async fn permit(&self) -> OwnedSemaphorePermit {
        self.running.clone().acquire_owned().await.expect("the semaphore is never closed")
    }

    /// Keeps every job waiting until the result is dropped. No job may be running.
    #[cfg(test)]
    pub(crate) fn occupy(&self) -> impl Sized {
        self.running.try_acquire_many(self.running.available_permits() as u32).expect("the permits are available")
    }
}

/// Returns the result of a job, or resumes its panic.
pub(crate) async fn result_of<T>(job: JoinHandle<T>) -> Result<T, Error> {
    job.await.map_err(|error| match error.try_into_panic() {
        Ok(panic) => std::panic::resume_unwind(panic),
        Err(_) => Error::stopped("the node was shut down"),
    })
}

/// Counts one waiting job until it is dropped.
struct WaitingCount<'c>(&'c AtomicUsize);

impl<'c> WaitingCount<'c> {
    fn new(count: &'c AtomicUsize) -> Self {
        count.fetch_add(1, SeqCst);
        Self(count)
    }
}

impl Drop for WaitingCount<'_> {
    fn drop(&mut self) {
        let before = self.0.fetch_sub(1, SeqCst);
        debug_assert!(before > 0, "a job is counted until it leaves the queue");
    }
}

#[cfg(test)]
mod tests {
    use std::{future::ready, pin::pin, time::Duration};

    use futures::poll;
    use tokio::{sync::oneshot, time::timeout};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn p10_a_running_job_counts_until_it_ends_even_if_its_caller_has_given_up() {
        let queue = WorkQueue::new(1, "jobs_waiting_max", 1);
        let (end, ended) = oneshot::channel::<()>();
        timeout(Duration::from_secs(1), queue.run(ended)).await.expect_err("the caller gives up");
        let mut next = pin!(queue.run(ready(2)));
        timeout(Duration::from_secs(60), &mut next).await.expect_err("the next job waits");
        end.send(()).expect("the first job still runs");
        assert_eq!(next.await, Ok(2));
    }

    #[tokio::test]
    async fn p10_a_waiting_job_leaves_the_queue_if_its_caller_gives_up() {
        let queue = WorkQueue::new(1, "jobs_waiting_max", 1);
        let occupied = queue.occupy();
        let mut waiting = Box::pin(queue.run(ready(1)));
        assert!(poll!(&mut waiting).is_pending());
        assert_eq!(queue.run(ready(2)).await, Err(Error::overloaded("jobs_waiting_max", 1)));
        drop((waiting, occupied));
        assert_eq!(queue.run(ready(3)).await, Ok(3));
    }
}
