//! One thread that runs jobs in order.

use std::{
    sync::{
        Mutex,
        mpsc::{Receiver, Sender, channel},
    },
    thread::{self, JoinHandle},
    time::{Duration, Instant},
};

/// How long the thread polls for the next job before it sleeps, if the last job arrived within this time.
/// Waking the thread takes a sixth of the time of a single writer's append.
const POLL_TIME: Duration = Duration::from_micros(180);

/// A job, which returns whether its write was short. The thread does not poll after a long write, because other
/// threads then need the processor.
type Job = Box<dyn FnOnce() -> bool + Send>;

/// Runs jobs until there are no more senders.
fn run_all(inbox: &Receiver<Job>) {
    let mut polls = false;
    loop {
        let idle = Instant::now();
        let polling = std::iter::repeat_with(|| inbox.try_recv().ok());
        let polled = polling.take_while(|job| job.is_some() || (polls && idle.elapsed() < POLL_TIME)).flatten().next();
        let Some(job) = polled.or_else(|| inbox.recv().ok()) else { return };
        polls = idle.elapsed() < POLL_TIME;
        for job in [job].into_iter().chain(inbox.try_iter()) {
            polls &= job();
        }
    }
}

/// Runs jobs one after the other. Dropping it waits for the last one.
pub(super) struct JobQueue {
    jobs: Option<Mutex<Sender<Job>>>,
    thread: Option<JoinHandle<()>>,
}

impl JobQueue {
    pub(super) fn start(name: &str) -> std::io::Result<Self> {
        let (jobs, inbox) = channel::<Job>();
        let thread = thread::Builder::new().name(name.to_owned()).spawn(move || run_all(&inbox))?;
        Ok(Self { jobs: Some(Mutex::new(jobs)), thread: Some(thread) })
    }

    pub(super) fn run(&self, job: Job) {
        let jobs = self.jobs.as_ref().expect("only `drop` takes the sender");
        // If the thread has panicked, the job is dropped, which its waiters notice.
        let _ = jobs.lock().unwrap_or_else(std::sync::PoisonError::into_inner).send(job);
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
        for nth in 0..600_u32 {
            let done = done.clone();
            queue.run(Box::new(move || done.send(nth).is_ok() && nth % 5 > 0));
            if nth < 500 {
                assert_eq!(results.recv(), Ok(nth));
                // The next job arrives before the end of the polling, about then, or after it.
                let next = Instant::now() + POLL_TIME * (nth % 7) / 4;
                while Instant::now() < next {}
            }
        }
        drop(queue);
        assert!(results.try_iter().eq(500..600), "the last ones have run before the drop returns");
    }
}
