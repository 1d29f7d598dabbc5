//! The outbound bridge: a processor whose handler returns once the broker has confirmed its event.

use std::{sync::Arc, time::Duration};

use evener::{Deadline, Error, Node, Processor, Raw, engine::ReportBridge};
use tokio::{
    signal::unix::{SignalKind, signal},
    sync::{Notify, mpsc, oneshot},
    time::{sleep, timeout},
};
use tokio_util::sync::CancellationToken;

use crate::{
    amqp,
    binding::{AMQP_PREFIX, KAFKA_PREFIX, Message, Mode},
    broker::Broker,
    failure::Retry,
    inbox::REJECTED_TYPE,
    kafka,
    publisher::{Pending, publish},
};

/// Unconfirmed events of each segment. A crash sets their sequences aside for one retry, so with 16 segments they stay
/// well below the default of `sequences_max`.
const CONCURRENCY: usize = 32;
const WAITING_MAX: usize = 1_024;
/// How long an event waits for its confirmation before its segment stalls.
const CONFIRMATION_WAIT: Duration = Duration::from_secs(20);
/// The same during an outage or after a stop signal, and the pause until the next try.
const OUTAGE_WAIT: Duration = Duration::from_secs(3);
/// The least deadline of an event: its wait, and time for the answer. The default of 30 s needs no extension.
const DEADLINE_MIN: Duration = CONFIRMATION_WAIT.saturating_add(Duration::from_secs(8));

/// A bridge that publishes events to a Kafka topic or an AMQP exchange.
#[derive(Clone, Debug)]
pub struct Outbound {
    broker: Broker,
    target: String,
    /// How messages carry events.
    pub mode: Mode,
    /// The AMQP routing key; by default the type of each event.
    pub routing_key: Option<String>,
    /// Whether an AMQP message that reaches no queue counts as published. By default its event fails.
    pub allow_unroutable: bool,
}

impl Outbound {
    /// Describes a bridge to an existing topic or exchange.
    #[must_use]
    pub fn new(broker: Broker, target: impl Into<String>) -> Self {
        Self { broker, target: target.into(), mode: Mode::default(), routing_key: None, allow_unroutable: false }
    }

    /// Publishes the events of a processor, which has no handler yet, as [`Node::work`] handles them.
    ///
    /// # Errors
    /// If the broker refuses the first connection, or the cluster refuses the processor.
    pub async fn run(&self, node: &Node, processor: Processor) -> evener::Result {
        let Self { broker, target, routing_key, allow_unroutable, .. } = self;
        let (queue, waiting) = mpsc::channel(WAITING_MAX);
        let (mode, prefix) = (self.mode, if broker.is_kafka() { KAFKA_PREFIX } else { AMQP_PREFIX });
        let (retry, connection) = (Arc::new(Retry::default()), Notify::new());
        let mut report = ReportBridge::default();
        (report.name, report.target, report.outbound) = (processor.name().into(), target.clone(), true);
        let stop = CancellationToken::new();
        let (shared, stopping) = (retry.clone(), stop.clone());
        let handler = move |event: Raw, deadline: Deadline| {
            // A missed deadline would count as a failed attempt, although only the broker is at fault.
            deadline.extend(DEADLINE_MIN);
            handle(event, mode, prefix, queue.clone(), shared.clone(), stopping.clone())
        };
        let working = async {
            // A wrong URL must not leave a processor behind.
            connection.notified().await;
            let (mut terminate, mut interrupt) = (signal(SignalKind::terminate())?, signal(SignalKind::interrupt())?);
            let shutdown = async {
                tokio::select! {
                    _ = terminate.recv() => {}
                    _ = interrupt.recv() => {}
                }
                stop.cancel();
            };
            node.work_with_shutdown(processor.on_any(handler).concurrency(CONCURRENCY), shutdown).await
        };
        let connected = || connection.notify_one();
        let publishing = async {
            if broker.is_kafka() {
                return publish(broker, || kafka::Producer::connect(broker, target), connected, waiting, &retry).await;
            }
            let connect = || amqp::Producer::connect(broker, target, routing_key.as_deref(), !allow_unroutable);
            publish(broker, connect, connected, waiting, &retry).await
        };
        tokio::select! {
            ended = working => ended,
            Err(error) = publishing => Err(error.into()),
            never = retry.progress.report(node, report) => never,
        }
    }
}

async fn handle(
    event: Raw,
    mode: Mode,
    prefix: &str,
    queue: mpsc::Sender<Pending>,
    retry: Arc<Retry>,
    stop: CancellationToken,
) -> evener::Result {
    // Two bridges that form a cycle would reject each other's rejections without end.
    if event.event.kind == REJECTED_TYPE {
        return Ok(());
    }
    let (message, (call, answer)) = (Message::of(&event, mode, prefix)?, oneshot::channel());
    let confirmed = async {
        queue.send((message, call)).await?;
        answer.await?.map_err(Error::retry)
    };
    let wait = if retry.progress.waits_for().is_some() { OUTAGE_WAIT } else { CONFIRMATION_WAIT };
    let answer = tokio::select! {
        biased;
        answer = timeout(wait, confirmed) => answer,
        // An event that is unanswered when the process exits counts as failed too.
        () = async { stop.cancelled().await; sleep(OUTAGE_WAIT).await } => {
            return Err(Error::unavailable(OUTAGE_WAIT, "the bridge has stopped while it waited for the broker"));
        }
    };
    answer.unwrap_or_else(|_| {
        let why = retry.progress.waits_for().unwrap_or_else(|| format!("no confirmation within {wait:?}"));
        retry.progress.wait(&why);
        Err(Error::unavailable(OUTAGE_WAIT, format!("waiting for the broker: {why}")))
    })
}
