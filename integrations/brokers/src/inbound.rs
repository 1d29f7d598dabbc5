//! The inbound bridge, which stores the messages of a topic or a queue.

use std::time::Duration;

use evener::{ContextId, Node, error::ApiError};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use tokio::{sync::Mutex, time::timeout};

use crate::{
    amqp,
    binding::Message,
    broker::Broker,
    failure::{Retry, usage},
    inbox::Inbox,
    kafka,
};

/// How long a bridge that stops waits for its append. The broker keeps what was not acknowledged.
const STOP_WAIT: Duration = Duration::from_secs(5);
const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_');

/// A bridge that stores the messages of a Kafka topic or an AMQP queue as events.
#[derive(Clone, Debug)]
pub struct Inbound {
    name: String,
    broker: Broker,
    target: String,
    /// The context that gets the events.
    pub context: ContextId,
    /// The source of plain messages; by default `/kafka/TOPIC` or `/amqp/QUEUE`.
    pub source: Option<String>,
    /// The type of plain messages; by default the topic, or the AMQP type or routing key.
    pub kind: Option<String>,
    /// Whether the first run on a Kafka topic leaves out the messages that exist already.
    pub only_new: bool,
    /// Whether to continue if Kafka has deleted messages before they were stored.
    pub skip_lost: bool,
}

impl Inbound {
    /// Describes a bridge from an existing topic or queue. Its offsets and rejected messages are stored under `name`.
    #[must_use]
    pub fn new(name: impl Into<String>, broker: Broker, target: impl Into<String>) -> Self {
        let (name, target, context) = (name.into(), target.into(), ContextId::DEFAULT);
        Self { name, broker, target, context, source: None, kind: None, only_new: false, skip_lost: false }
    }

    /// Stores messages until `stop` completes, and waits during outages of either side.
    ///
    /// # Errors
    /// If the broker refuses the first connection, the cluster refuses appends, or messages were lost.
    pub async fn run(&self, node: &Node, stop: impl Future<Output = ()>) -> Result<(), ApiError> {
        let busy = Mutex::new(());
        tokio::select! {
            failed = self.consume(node, &busy) => failed,
            _idle = async { stop.await; timeout(STOP_WAIT, busy.lock()).await } => Ok(()),
        }
    }

    async fn consume(&self, node: &Node, busy: &Mutex<()>) -> Result<(), ApiError> {
        let Self { broker, target, .. } = self;
        let protocol = if broker.is_kafka() { "kafka" } else { "amqp" };
        let source = self.source.clone();
        let source = source.unwrap_or_else(|| format!("/{protocol}/{}", utf8_percent_encode(target, ESCAPED)));
        let sample = Message { id: self.name.clone(), kind: target.clone(), ..Message::default() };
        sample.event(&source, self.kind.as_deref()).map_err(|why| usage(why, "check the name, --source and --type"))?;
        let (name, kind) = (self.name.clone(), self.kind.clone());
        let inbox = Inbox { node: node.clone(), context: self.context, name, source, kind };
        let mut retry = Retry::default();
        let consumer =
            kafka::Consumer { broker, name: target, inbox: &inbox, only_new: self.only_new, skip_lost: self.skip_lost };
        loop {
            let ended = if broker.is_kafka() {
                consumer.run(&mut retry).await
            } else {
                amqp::consume(broker, target, &inbox, busy, &mut retry).await
            };
            if let Err(failure) = ended {
                retry.wait(failure).await?;
            }
        }
    }
}
