//! A bounded queue for expensive work (P10): a few jobs run, a bounded number wait, and more are refused. The tenants
//! take turns, and the jobs of each run in order.

use std::{
    collections::BTreeMap,
    sync::{Arc, Weak},
};

use evener_core::common::fairness::Tenant;
use parking_lot::Mutex;
use tokio::{
    sync::{OwnedSemaphorePermit, Semaphore},
    task::JoinHandle,
};

use crate::{
    error::Error,
    tenant::{self, Pool},
};

/// The right to run a job, until it is dropped.
pub(crate) type Turn = [OwnedSemaphorePermit; 2];

/// A bounded queue for one kind of work. Clones share the bounds.
#[derive(Clone)]
pub(crate) struct WorkQueue {
    /// The name of `waiting_max` in errors and documents.
    limit: &'static str,
    waiting_max: usize,
    running_max: usize,
    running: Arc<Semaphore>,
    waiting: Pool,
    /// For each tenant with a job, the permits to wait for `running`, so that its other jobs delay nobody else.
    lanes: Arc<Mutex<BTreeMap<Tenant, Weak<Semaphore>>>>,
}

impl WorkQueue {
    /// Returns an empty queue. `limit` is the name of `waiting_max`.
    pub(crate) fn new(running_max: usize, limit: &'static str, waiting_max: usize) -> Self {
        let running = Arc::new(Semaphore::new(running_max));
        Self { limit, waiting_max, running_max, running, waiting: Pool::default(), lanes: Arc::default() }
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
    pub(crate) async fn enter(&self) -> Result<Turn, Error> {
        let waits = self.waiting.admit(tenant::current(), 1, self.waiting_max);
        let _waits = waits.ok_or_else(|| Error::overloaded(self.limit, self.waiting_max))?;
        Ok(self.turn().await)
    }

    /// Waits for a turn even if the queue is full. The caller bounds the number of such jobs.
    pub(crate) async fn enter_again(&self) -> Turn {
        let _waits = self.waiting.force(tenant::current());
        self.turn().await
    }

    async fn turn(&self) -> Turn {
        let own = self.lane(tenant::current()).acquire_owned().await;
        [own, self.running.clone().acquire_owned().await].map(|permit| permit.expect("the semaphore is never closed"))
    }

    fn lane(&self, tenant: Tenant) -> Arc<Semaphore> {
        let mut lanes = self.lanes.lock();
        lanes.get(&tenant).and_then(Weak::upgrade).unwrap_or_else(|| {
            let lane = Arc::new(Semaphore::new(self.running_max));
            lanes.retain(|_, lane| lane.strong_count() > 0);
            lanes.insert(tenant, Arc::downgrade(&lane));
            lane
        })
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
    async fn p10_a_tenant_that_fills_the_queue_neither_locks_out_nor_delays_another() {
        let (queue, order) = (WorkQueue::new(1, "jobs_waiting_max", 32), Arc::new(Mutex::new(Vec::new())));
        let occupied = queue.occupy();
        let job = |nth| {
            let order = order.clone();
            tenant::work_for(Tenant::Token(nth), queue.run(async move { order.lock().push(nth) }))
        };
        let mut jobs: Vec<_> = [1; 32].into_iter().chain([2]).map(job).map(Box::pin).collect();
        for job in &mut jobs {
            assert!(poll!(job).is_pending());
        }
        assert_eq!(job(1).await, Err(Error::overloaded("jobs_waiting_max", 32)));
        drop(occupied);
        futures::future::try_join_all(jobs).await.unwrap();
        assert_eq!(order.lock()[..3], [1, 2, 1]);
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
