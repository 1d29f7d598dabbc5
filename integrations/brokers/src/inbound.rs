//! The inbound bridge, which stores the messages of a topic or a queue.

use std::time::Duration;

use evener::{ContextId, Node, engine::ReportBridge, error::ApiError};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use tokio::{sync::Mutex, time::timeout};

use crate::{
    amqp,
    binding::{Defaults, Fit, Message},
    broker::Broker,
    failure::{Retry, usage},
    inbox::Inbox,
    kafka,
    source::Source,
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
    /// Its name, for the status of a bridge whose context does not exist.
    pub context_name: Option<String>,
    /// The source of plain messages; by default `/kafka/TOPIC` or `/amqp/QUEUE`.
    pub source: Option<String>,
    /// The type of plain messages; by default the topic, or the AMQP type or routing key.
    pub kind: Option<String>,
    /// Whether the first run on a Kafka topic or a RabbitMQ stream leaves out the messages that exist already.
    pub only_new: bool,
    /// Whether to continue if the broker has deleted messages before they were stored.
    pub skip_lost: bool,
    /// Whether to pass the offsets of a RabbitMQ stream that AMQP does not deliver, such as compressed batches.
    pub skip_unreadable: bool,
    /// The port of RabbitMQ's stream protocol, which tells what such offsets hold. By default it is 5552 beside AMQP's
    /// 5672, and 5551 beside 5671.
    pub stream_port: Option<u16>,
}

impl Inbound {
    /// Describes a bridge from an existing topic or queue. Its offsets and rejected messages are stored under `name`.
    #[must_use]
    pub fn new(name: impl Into<String>, broker: Broker, target: impl Into<String>) -> Self {
        let (name, target, context) = (name.into(), target.into(), ContextId::DEFAULT);
        Self {
            name,
            broker,
            target,
            context,
            context_name: None,
            source: None,
            kind: None,
            only_new: false,
            skip_lost: false,
            skip_unreadable: false,
            stream_port: None,
        }
    }

    /// Stores messages until `stop` completes, and waits during outages of either side, and while the cluster refuses
    /// appends.
    ///
    /// # Errors
    /// If the broker refuses the first connection, has lost messages, or has messages that cannot be read.
    pub async fn run(&self, node: &Node, stop: impl Future<Output = ()>) -> Result<(), ApiError> {
        let (busy, retry, mut report) = (Mutex::new(()), Retry::default(), ReportBridge::default());
        (report.name, report.target) = (self.name.clone(), self.target.clone());
        report.context = Some(self.context_name.clone().unwrap_or_else(|| self.context.0.to_string()));
        tokio::select! {
            biased;
            failed = self.consume(node, &busy, &retry) => failed,
            _idle = async { stop.await; timeout(STOP_WAIT, busy.lock()).await } => Ok(()),
            never = retry.progress.report(node, report) => never,
        }
    }

    async fn consume(&self, node: &Node, busy: &Mutex<()>, retry: &Retry) -> Result<(), ApiError> {
        let Self { ref broker, ref target, only_new, skip_lost, skip_unreadable, stream_port, .. } = *self;
        let protocol = if broker.is_kafka() { "kafka" } else { "amqp" };
        let source = self.source.clone();
        let source = source.unwrap_or_else(|| format!("/{protocol}/{}", utf8_percent_encode(target, ESCAPED)));
        let defaults = Defaults { source, kind: self.kind.clone() };
        let sample = Message { id: self.name.clone(), kind: target.clone(), ..Message::default() };
        sample.event(&defaults, Fit::default()).map_err(|why| usage(why, "check the name, --source and --type"))?;
        let inbox = &Inbox::new(node, self.context, &self.name, defaults);
        let source = Source { broker, name: target, inbox, retry, only_new, skip_lost, skip_unreadable, stream_port };
        let mut may_be_stream = true;
        loop {
            let ended = if broker.is_kafka() {
                kafka::consume(&source).await
            } else {
                amqp::consume(&source, busy, &mut may_be_stream).await
            };
            if let Err(failure) = ended {
                retry.wait(failure).await?;
            }
        }
    }
}
