//! The outbound bridge: a processor whose handler returns once the broker has confirmed its event.

use evener::{Error, Node, Processor, Raw};
use tokio::sync::{Notify, mpsc, oneshot};

use crate::{
    amqp,
    binding::{AMQP_PREFIX, KAFKA_PREFIX, Message, Mode},
    broker::Broker,
    inbox::REJECTED_TYPE,
    kafka,
    publisher::{Pending, publish},
};

/// Unconfirmed events of each segment. A crash sets their sequences aside for one retry, so with 16 segments they stay
/// well below the default of `sequences_max`.
const CONCURRENCY: usize = 32;
const WAITING_MAX: usize = 1_024;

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
        let connection = Notify::new();
        let handler = move |event: Raw| handle(event, mode, prefix, queue.clone());
        let working = async {
            // A wrong URL must not leave a processor behind.
            connection.notified().await;
            node.work(processor.on_any(handler).concurrency(CONCURRENCY)).await
        };
        let connected = || connection.notify_one();
        let publishing = async {
            if broker.is_kafka() {
                return publish(broker, || kafka::Producer::connect(broker, target), connected, waiting).await;
            }
            let connect = || amqp::Producer::connect(broker, target, routing_key.as_deref(), !allow_unroutable);
            publish(broker, connect, connected, waiting).await
        };
        tokio::select! {
            ended = working => ended,
            Err(error) = publishing => Err(error.into()),
        }
    }
}

async fn handle(event: Raw, mode: Mode, prefix: &str, queue: mpsc::Sender<Pending>) -> evener::Result {
    // Two bridges that form a cycle would reject each other's rejections without end.
    if event.event.kind == REJECTED_TYPE {
        return Ok(());
    }
    let (call, answer) = oneshot::channel();
    let message = Message::of(&event, mode, prefix)?;
    queue.send((message, call)).await?;
    answer.await?.map_err(Error::retry)
}
