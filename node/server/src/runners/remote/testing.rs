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
    /// The task of this number is handled.
    Handled(u64),
    /// The answers with which a run ends, and its time.
    RunEnded(Vec<(u64, Reply)>, Duration),
}

impl RemoteWorkers {
    /// Connects a worker that passes each event to `handle`, until this future is dropped. With an instance number, it
    /// has the default capacity and takes runs, like the clients. Without one, it gets single deliveries, and one of
    /// each segment at a time.
    pub async fn work<F: Future>(&self, processor: &str, instance: Option<u32>, handle: impl FnMut(Delivery) -> F) {
        let (credits, abilities) = match instance {
            Some(instance) => (CREDITS_MAX, Abilities { instance, takes_runs: true, ..Abilities::default() }),
            None => (MINIMAL_CREDITS, Abilities { capacity: Capacity::SERIAL, ..Abilities::default() }),
        };
        let Some(mut connection) = self.connect(processor, credits, abilities) else { return };
        let (handle, (sender, mut messages)) = (Mutex::new(handle), mpsc::unbounded_channel());
        let mut running = FuturesUnordered::new();
        loop {
            tokio::select! {
                biased;
                Some(message) = messages.recv() => match message {
                    Message::Handled(number) => _ = connection.answer(number, Reply::Verdict(Verdict::Handled)),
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

/// Does a task. Of a run, it returns the events that have not begun in time.
async fn answer<F: Future, H: FnMut(Delivery) -> F>(
    number: u64,
    task: Task,
    handle: &Mutex<H>,
    sender: &mpsc::UnboundedSender<Message>,
) {
    let (mut waiting, within): (VecDeque<_>, _) = match task {
        Task::Run(tasks, within) => ((number..).zip(tasks).collect(), within),
        task => {
            call(handle, task).await;
            let _ = sender.send(Message::Handled(number));
            return;
        }
    };
    let (begun, mut replies) = (Instant::now(), Vec::new());
    while let Some((number, task)) = waiting.pop_front() {
        let mut called = pin!(call(handle, task));
        let is_slow = timeout_at(begun + within, &mut called).await.is_err();
        if is_slow {
            end_run(take(&mut replies), take(&mut waiting), begun, sender);
            called.await;
        }
        replies.push((number, Reply::Verdict(Verdict::Handled)));
        if begun.elapsed() >= within {
            break;
        }
    }
    end_run(replies, waiting, begun, sender);
}

fn call<F: Future, H: FnMut(Delivery) -> F>(handle: &Mutex<H>, task: Task) -> OptionFuture<F> {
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
