//! Workers in the process of a node, for tests in virtual time.

use std::{collections::VecDeque, mem::take, pin::pin, time::Duration};

use evener_api::internal::CREDITS_MAX;
use evener_core::{
    balance::Placed,
    processor::{blame::PlaceId, capacity::Capacity},
};
use futures::{StreamExt, future::OptionFuture, stream::FuturesUnordered};
use parking_lot::Mutex;
use tokio::{
    sync::mpsc,
    time::{Instant, timeout_at},
};

use super::{Abilities, RemoteWorkers, Reply, Task};
use crate::handler::{Delivery, Verdict};

/// The credits of a worker that follows only the required parts of the protocol.
const MINIMAL_CREDITS: u32 = 16;

/// What a worker sends to its node.
enum Message {
    /// The verdict on the task of this number.
    Answer(u64, Verdict),
    /// The answers with which a run ends, and its time.
    RunEnded(Vec<(u64, Reply)>, Duration),
}

impl RemoteWorkers {
    /// Connects a worker that passes each event to `handle`, until this future is dropped. With an instance number, it
    /// has the default capacity and takes runs, like the clients. Without one, it gets single deliveries, and one of
    /// each segment at a time.
    pub async fn work<F: Future<Output = Verdict>>(
        &self,
        processor: &str,
        instance: Option<u32>,
        handle: impl FnMut(Delivery) -> F,
    ) {
        let (credits, abilities) = match instance {
            Some(instance) => {
                let name = format!("worker-{instance}");
                (CREDITS_MAX, Abilities { instance, name, takes_runs: true, ..Abilities::default() })
            }
            None => (MINIMAL_CREDITS, Abilities { capacity: Capacity::SERIAL, ..Abilities::default() }),
        };
        let Some(mut connection) = self.connect(processor, credits, abilities) else { return };
        let (handle, (sender, mut messages)) = (Mutex::new(handle), mpsc::unbounded_channel());
        let mut running = FuturesUnordered::new();
        loop {
            tokio::select! {
                biased;
                Some(message) = messages.recv() => match message {
                    Message::Answer(number, verdict) => _ = connection.answer(number, Reply::Verdict(verdict)),
                    Message::RunEnded(replies, took) => connection.end_run(replies, took).expect("they are unanswered"),
                },
                Some(()) = running.next() => {}
                task = connection.next() => {
                    let Some((number, task)) = task else { return };
                    running.push(answer(number, task, &handle, &sender));
                }
            }
        }
    }

    /// Returns the segments of a processor that are placed on its workers by their load.
    #[must_use]
    pub fn placed_by_load(&self, processor: &str) -> Placed<PlaceId> {
        let pool = self.pools.lock().get(processor).cloned();
        pool.map(|pool| pool.placed.lock().clone()).unwrap_or_default()
    }
}

/// Does a task. Of a run, it returns the events that have not begun in time, or that follow a failure.
async fn answer<F: Future<Output = Verdict>, H: FnMut(Delivery) -> F>(
    number: u64,
    task: Task,
    handle: &Mutex<H>,
    sender: &mpsc::UnboundedSender<Message>,
) {
    let (mut waiting, within): (VecDeque<_>, _) = match task {
        Task::Run(tasks, within) => ((number..).zip(tasks).collect(), within),
        task => {
            let _ = sender.send(Message::Answer(number, call(handle, task).await.unwrap_or(Verdict::Handled)));
            return;
        }
    };
    let (begun, mut replies) = (Instant::now(), Vec::new());
    while let Some((number, task)) = waiting.pop_front() {
        let mut called = pin!(call(handle, task));
        let verdict = match timeout_at(begun + within, &mut called).await {
            Ok(verdict) => verdict,
            Err(_) => {
                end_run(take(&mut replies), take(&mut waiting), begun, sender);
                called.await
            }
        };
        let verdict = verdict.unwrap_or(Verdict::Handled);
        let has_failed = !matches!(verdict, Verdict::Handled | Verdict::Emitted { .. });
        replies.push((number, Reply::Verdict(verdict)));
        if has_failed || begun.elapsed() >= within {
            break;
        }
    }
    end_run(replies, waiting, begun, sender);
}

fn call<F: Future<Output = Verdict>, H: FnMut(Delivery) -> F>(handle: &Mutex<H>, task: Task) -> OptionFuture<F> {
    task.delivery().cloned().map(&mut *handle.lock()).into()
}

fn end_run(
    mut replies: Vec<(u64, Reply)>,
    returned: VecDeque<(u64, Task)>,
    begun: Instant,
    sender: &mpsc::UnboundedSender<Message>,
) {
    replies.extend(returned.into_iter().map(|(number, _)| (number, Reply::Returned)));
    if !replies.is_empty() {
        let _ = sender.send(Message::RunEnded(replies, begun.elapsed()));
    }
}
