//! Stops all tasks of a process while time passes, as `SIGSTOP` or a paused virtual machine does.
//!
//! All processes share one runtime, which cannot suspend tasks. But before each poll of a frozen task, a hook uses up
//! its [cooperative budget](tokio::task::coop), so that timers, channels and `select!` are pending, and it is polled
//! again later. The runtime is then never idle, so the freezer advances the clock itself.
//!
//! A task belongs to the process whose task spawned it. Clients call into a node on their own tasks, so
//! [its connections](Freezer::gate) are frozen too.

use std::{
    cell::RefCell,
    collections::BTreeMap,
    io,
    pin::Pin,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    task::{Context, Poll, Waker},
    time::Duration,
};

use evener_cluster::transport::BoxedStream;
use tokio::{
    io::{AsyncRead, AsyncWrite, ReadBuf},
    runtime::Builder,
    task::{self, coop},
    time::{Instant, advance},
};

/// The resolution of the clock during a freeze. Each step polls all frozen tasks that are due.
const STEP: Duration = Duration::from_millis(10);

thread_local! {
    static OWNERS: RefCell<BTreeMap<task::Id, Freezer>> = RefCell::default();
}

/// Freezes the processes of one machine. Clones refer to the same one.
#[derive(Clone, Default)]
pub struct Freezer(Arc<AtomicBool>);

impl Freezer {
    /// Adds the hooks that freezers need to a runtime with one thread.
    pub fn install(runtime: &mut Builder) -> &mut Builder {
        runtime
            // All other tasks run until they wait, before frozen ones are polled again and the clock advances.
            .event_interval(u32::MAX)
            .on_task_spawn(|task| {
                OWNERS.with_borrow_mut(|owners| {
                    let owner = task::try_id().and_then(|parent| owners.get(&parent)).cloned();
                    owners.extend(owner.map(|owner| (task.id(), owner)));
                });
            })
            .on_task_terminate(|task| drop(OWNERS.with_borrow_mut(|owners| owners.remove(&task.id()))))
            .on_before_task_poll(|task| {
                if OWNERS.with_borrow(|owners| owners.get(&task.id()).is_some_and(Self::is_frozen)) {
                    while let Poll::Ready(unit) = coop::poll_proceed(&mut Context::from_waker(Waker::noop())) {
                        unit.made_progress();
                    }
                }
            })
    }

    /// Spawns the first task of a process.
    pub fn spawn(&self, process: impl Future<Output = ()> + Send + 'static) {
        let task = tokio::spawn(process).id();
        OWNERS.with_borrow_mut(|owners| owners.insert(task, self.clone()));
    }

    /// Returns a connection that is neither read nor written during a freeze.
    #[must_use]
    pub fn gate(&self, stream: BoxedStream) -> BoxedStream {
        Box::new(Gated { stream, freezer: self.clone() })
    }

    /// Freezes the process for some time.
    pub async fn freeze(&self, duration: Duration) {
        let end = Instant::now() + duration;
        self.0.store(true, Relaxed);
        while Instant::now() < end {
            advance(STEP).await;
        }
        self.0.store(false, Relaxed);
    }

    fn is_frozen(&self) -> bool {
        self.0.load(Relaxed)
    }
}

struct Gated {
    stream: BoxedStream,
    freezer: Freezer,
}

impl Gated {
    fn poll<T>(
        &mut self,
        cx: &mut Context<'_>,
        operation: impl FnOnce(Pin<&mut BoxedStream>, &mut Context<'_>) -> Poll<T>,
    ) -> Poll<T> {
        if self.freezer.is_frozen() {
            // This wakes the task at the next step.
            let _ = std::pin::pin!(task::yield_now()).poll(cx);
            return Poll::Pending;
        }
        operation(Pin::new(&mut self.stream), cx)
    }
}

impl AsyncRead for Gated {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, to: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        self.poll(cx, |stream, cx| stream.poll_read(cx, to))
    }
}

impl AsyncWrite for Gated {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.poll(cx, |stream, cx| stream.poll_write(cx, bytes))
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.poll(cx, |stream, cx| stream.poll_flush(cx))
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.poll(cx, |stream, cx| stream.poll_shutdown(cx))
    }
}

#[cfg(test)]
mod tests {
    use tokio::{io::AsyncWriteExt, sync::oneshot, time::sleep};

    use super::*;

    #[test]
    fn the_timers_and_connections_of_a_frozen_process_wait_while_other_tasks_run() {
        let mut builder = Builder::new_current_thread();
        Freezer::install(&mut builder).enable_time().start_paused(true).build().unwrap().block_on(async {
            let (freezer, start, (sender, frozen)) = (Freezer::default(), Instant::now(), oneshot::channel());
            let timer = move || async move {
                sleep(Duration::from_secs(1)).await;
                start.elapsed().as_secs()
            };
            freezer.spawn(async move { sender.send(tokio::spawn(timer())).unwrap() });
            let (frozen, other) = (frozen.await.unwrap(), tokio::spawn(timer()));
            let mut stream = freezer.gate(Box::new(tokio::io::empty()));
            let write = tokio::spawn(async move { stream.write_u8(1).await.map(|()| start.elapsed().as_secs()) });
            freezer.freeze(Duration::from_secs(5)).await;
            assert_eq!([other.await.unwrap(), frozen.await.unwrap(), write.await.unwrap().unwrap()], [1, 5, 5]);
        });
    }
}
