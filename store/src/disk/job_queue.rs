//! One thread that runs jobs in order.

use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
        mpsc::{Receiver, Sender, TryRecvError, channel},
    },
    thread::{self, JoinHandle},
    time::{Duration, Instant},
};

/// A job, which returns whether its write was short. The thread does not poll after a long write, because other
/// threads then need the processor.
type Job = Box<dyn FnOnce() -> bool + Send>;

/// Runs jobs until there are no more senders.
fn run_all(inbox: &Receiver<Job>, poll_micros: &AtomicU64) {
    let mut poll_time = Duration::ZERO;
    while let Some(job) = poll(inbox, poll_time).or_else(|| inbox.recv().ok()) {
        let mut are_short = true;
        for job in [job].into_iter().chain(inbox.try_iter()) {
            are_short &= job();
        }
        poll_time = Duration::from_micros(if are_short { poll_micros.load(Relaxed) } else { 0 });
    }
}

/// Returns the next job if it arrives within this time. Other threads have the processor whenever they need it.
fn poll(inbox: &Receiver<Job>, time: Duration) -> Option<Job> {
    let begun = Instant::now();
    while begun.elapsed() < time {
        match inbox.try_recv() {
            Err(TryRecvError::Empty) => thread::yield_now(),
            found => return found.ok(),
        }
    }
    None
}

/// Runs jobs one after the other. Dropping it waits for the last one.
pub(super) struct JobQueue {
    jobs: Option<Sender<Job>>,
    thread: Option<JoinHandle<()>>,
    poll_micros: Arc<AtomicU64>,
}

impl JobQueue {
    pub(super) fn start(name: &str) -> std::io::Result<Self> {
        let ((jobs, inbox), poll_micros) = (channel::<Job>(), Arc::<AtomicU64>::default());
        let micros = poll_micros.clone();
        let thread = thread::Builder::new().name(name.to_owned()).spawn(move || run_all(&inbox, &micros))?;
        Ok(Self { jobs: Some(jobs), thread: Some(thread), poll_micros })
    }

    /// Sets how long the thread polls for the next job before it sleeps.
    pub(super) fn set_poll_time(&self, time: Duration) {
        self.poll_micros.store(u64::try_from(time.as_micros()).unwrap_or(u64::MAX), Relaxed);
    }

    pub(super) fn run(&self, job: Job) {
        let jobs = self.jobs.as_ref().expect("only `drop` takes the sender");
        // If the thread has panicked, the job is dropped, which its waiters notice.
        let _ = jobs.send(job);
    }
}

impl Drop for JobQueue {
    fn drop(&mut self) {
        self.jobs = None;
        let thread = self.thread.take().expect("taken only here");
        // The last handle may be dropped by a job.
        if thread.thread().id() != thread::current().id() {
            let _ = thread.join();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn p1_all_jobs_run_in_order_whether_the_thread_polls_or_sleeps() {
        let (queue, (done, results)) = (JobQueue::start("test").unwrap(), channel());
        let poll_time = Duration::from_micros(200);
        queue.set_poll_time(poll_time);
        for nth in 0..600_u32 {
            let done = done.clone();
            queue.run(Box::new(move || done.send(nth).is_ok() && nth % 5 > 0));
            if nth < 500 {
                assert_eq!(results.recv(), Ok(nth));
                // The next job arrives before the end of the polling, about then, or after it.
                let next = Instant::now() + poll_time * (nth % 7) / 4;
                while Instant::now() < next {}
            }
        }
        drop(queue);
        assert!(results.try_iter().eq(500..600), "the last ones have run before the drop returns");
    }
}
