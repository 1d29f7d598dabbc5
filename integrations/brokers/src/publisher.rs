//! Publishes the messages of all handler calls in batches, and holds them during an outage.
//!
//! Only one message of a sequence is unconfirmed at a time, so the order of the messages here does not matter.

use std::{collections::VecDeque, fmt::Display};

use evener::error::ApiError;
use tokio::sync::{mpsc, oneshot};

use crate::{
    binding::Message,
    failure::{Failure, Result, Retry},
};

/// A batch is complete at this size, which is half of Kafka's default `message.max.bytes`.
const BATCH_BYTES: usize = 512 << 10;

/// A connection to a topic or an exchange.
pub(crate) trait Sink {
    /// Returns the broker's verdict on each message. After an error of the whole batch, the sink is not used again.
    async fn send(&mut self, messages: &[&Message]) -> Result<Vec<Result>>;
}

/// A message, and the handler call that waits for its confirmation or the reason of its refusal.
pub(crate) type Pending = (Message, oneshot::Sender<Result<(), String>>);

pub(crate) async fn publish<S: Sink, F: Future<Output = Result<S>>>(
    broker: &impl Display,
    connect: impl Fn() -> F,
    connected: impl Fn(),
    mut waiting: mpsc::Receiver<Pending>,
    retry: &Retry,
) -> Result<(), ApiError> {
    let (mut repeats, mut was_unreachable) = (VecDeque::new(), false);
    loop {
        let failure = match connect().await {
            Ok(mut sink) => {
                retry.connected(broker);
                connected();
                // A broker that has refused messages may well accept connections.
                if std::mem::take(&mut was_unreachable) {
                    retry.progress.resume();
                }
                loop {
                    let Some(mut batch) = next_batch(&mut repeats, &mut waiting).await else { return Ok(()) };
                    // A call that has ended is repeated by its node.
                    batch.retain(|(_, call)| !call.is_closed());
                    let count = batch.len() as u64;
                    if count == 0 {
                        continue;
                    }
                    match send(&mut sink, batch, &mut repeats).await {
                        Ok(()) => retry.progress.moved(count),
                        Err(failure) => break failure,
                    }
                }
            }
            Err(failure) => {
                was_unreachable = true;
                failure
            }
        };
        retry.wait(failure).await?;
    }
}

async fn next_batch(
    repeats: &mut VecDeque<Vec<Pending>>,
    waiting: &mut mpsc::Receiver<Pending>,
) -> Option<Vec<Pending>> {
    if let Some(batch) = repeats.pop_front() {
        return Some(batch);
    }
    let first = waiting.recv().await?;
    let (mut bytes, mut batch) = (first.0.size(), vec![first]);
    while bytes < BATCH_BYTES
        && let Ok(next) = waiting.try_recv()
    {
        bytes += next.0.size();
        batch.push(next);
    }
    Some(batch)
}

/// Sends a batch, and answers its calls or adds them to `repeats`. Fails if the sink must be replaced.
async fn send(sink: &mut impl Sink, batch: Vec<Pending>, repeats: &mut VecDeque<Vec<Pending>>) -> Result {
    let messages: Vec<_> = batch.iter().map(|pending| &pending.0).collect();
    let (verdicts, mut outcome) = match sink.send(&messages).await {
        Ok(verdicts) => (verdicts, Ok(())),
        Err(failure) => (vec![Err(failure.clone()); batch.len()], Err(failure)),
    };
    let (is_alone, mut refused, mut unconfirmed) = (batch.len() == 1, Vec::new(), Vec::new());
    for (pending, verdict) in batch.into_iter().zip(verdicts) {
        match verdict {
            Ok(()) => drop(pending.1.send(Ok(()))),
            Err(Failure::Refused(why)) if is_alone => drop(pending.1.send(Err(why))),
            Err(Failure::Refused(_)) => refused.push(pending),
            Err(failure) => {
                unconfirmed.push(pending);
                outcome = Err(failure);
            }
        }
    }
    // Brokers refuse a batch as a whole, so it is halved until the cause is alone.
    let half = refused.split_off(refused.len() / 2);
    // One message probes the broker: while one queue is full, the others receive every attempt.
    let rest = unconfirmed.split_off(unconfirmed.len().min(1));
    repeats.extend([rest, refused, half].into_iter().filter(|batch| !batch.is_empty()));
    if !unconfirmed.is_empty() {
        repeats.push_front(unconfirmed);
    }
    outcome
}
