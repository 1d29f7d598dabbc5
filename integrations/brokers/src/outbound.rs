//! The outbound bridge: a processor whose handler returns once the broker has confirmed its batch.

use std::sync::Arc;

use evener::{Node, Processor, engine::ReportBridge};
use futures::FutureExt;
use tokio::{
    signal::unix::{SignalKind, signal},
    sync::{Notify, mpsc},
};
use tokio_util::sync::CancellationToken;

use crate::{
    amqp,
    batches::Batches,
    binding::{AMQP_PREFIX, KAFKA_PREFIX, Mode},
    broker::Broker,
    failure::Retry,
    kafka,
    publisher::publish,
};

const WAITING_MAX: usize = 4_096;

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
        let batches = Arc::new(Batches::new((mode, prefix), queue, retry.clone(), stop.clone()));
        let handler = move |events, claim, deadline| batches.clone().handle(events, claim, deadline).boxed();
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
            node.work_with_shutdown(processor.on_raw_batch(handler).concurrency(1).never_automatic(), shutdown).await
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
