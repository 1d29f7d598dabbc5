//! Runs a bridge, in a build that has them.

use std::time::Duration;

use evener::{
    ContextId, Node, Processor, Start, codes,
    error::ApiError,
    internal::{logs, timers::context_of},
    settings::Sources,
};
use evener_brokers::{self as brokers, Broker, Inbound, Outbound, Rejected, Retried, Security};
use tokio::signal::unix::{SignalKind, signal};

use super::{Bridge, In, Mode, Out, Retry, Run, Sasl};
use crate::commands::{
    args::{ServerArgs, credentials},
    block_on,
    output::{Format, count, some},
};

/// How long a bridge that is stopped waits for what is in flight. During an outage, that would never end.
const STOP_WAIT: Duration = Duration::from_secs(5);

impl Run {
    pub(super) fn run(self) -> Result<(), ApiError> {
        let variables = ["EVENER_LOG", "EVENER_LOG_FORMAT"].into_iter();
        let variables = variables.filter_map(|name| Some((name.to_owned(), std::env::var(name).ok()?))).collect();
        let mut settings = Sources { flags: Vec::new(), variables, file: None }.load()?.settings;
        // The bridge logs each failure once, and lapin several times for each attempt.
        settings.log_filter.push_str(",lapin=off");
        let _log = logs::start(&settings)?;
        block_on(async {
            let running = async {
                match self {
                    Self::Out(args) => args.run().await,
                    Self::In(args) => args.run().await,
                    Self::Retry(args) => args.run().await,
                }
            };
            tokio::select! {
                ended = running => ended,
                () = async { stop_signal().await; tokio::time::sleep(STOP_WAIT).await } => Ok(()),
            }
        })
    }
}

impl Out {
    async fn run(self) -> Result<(), ApiError> {
        let (node, broker, target) = self.bridge.ends(self.exchange, "--exchange")?;
        let mut outbound = Outbound::new(broker, target);
        (outbound.routing_key, outbound.allow_unroutable) = (self.routing_key, self.allow_unroutable);
        outbound.mode = match self.mode {
            Mode::Structured => brokers::Mode::Structured,
            Mode::Binary => brokers::Mode::Binary,
            Mode::Plain => brokers::Mode::Plain,
        };
        let processor = Processor::new(&self.bridge.name)
            .in_context(self.bridge.context())
            .types(self.types)
            .tags(self.tags)
            .start(Start::of_word(&self.start)?);
        let processor = self.segments.into_iter().fold(processor, Processor::segments);
        outbound.run(&node, processor).await.map_err(|error| match error.cause().downcast_ref::<ApiError>() {
            Some(error) if error.is(&codes::EXISTS) => {
                let message = format!("processor {} exists with another filter or sequencing", self.bridge.name);
                let hint = "use its --type and --tag, change it with `evener processor edit`, or use another name";
                ApiError::new(&codes::EXISTS, message).hint(hint)
            }
            Some(error) => error.clone(),
            None => ApiError::new(&codes::START, error.to_string()),
        })
    }
}

impl In {
    async fn run(self) -> Result<(), ApiError> {
        let (node, broker, target) = self.bridge.ends(self.queue, "--queue")?;
        let mut inbound = Inbound::new(&self.bridge.name, broker, target);
        (inbound.context, inbound.source, inbound.kind) = (self.bridge.context(), self.source, self.kind);
        inbound.context_name = self.bridge.context;
        (inbound.only_new, inbound.skip_lost) = (self.only_new, self.skip_lost);
        (inbound.skip_unreadable, inbound.stream_port) = (self.skip_unreadable, self.stream_port);
        inbound.run(&node, stop_signal()).await
    }
}

impl Retry {
    async fn run(self) -> Result<(), ApiError> {
        let mut rejected = Rejected::new(&self.name);
        (rejected.context, rejected.source, rejected.kind) =
            (context_of(self.context.as_ref()), self.source, self.kind);
        let retried = rejected.retry(&connect(&self.server)?).await;
        let Retried { stored, repeated, rejected, .. } = retried.map_err(|error| error.doing("failed to retry"))?;
        let left = rejected.iter().map(|(position, why)| serde_json::json!({"position": position.0, "reason": why}));
        let answer =
            serde_json::json!({"stored": stored, "already_stored": repeated, "rejected": Vec::from_iter(left)});
        self.server.output.unwrap_or(Format::Table).show(&answer, || {
            if stored + repeated == 0 && rejected.is_empty() {
                let context = self.context.as_deref().unwrap_or("default");
                return format!("context {context} has no rejected messages of a bridge named {}\n", self.name);
            }
            let left: String =
                rejected.iter().map(|(position, why)| format!("  position {position}: {why}\n")).collect();
            let (stored, repeated, count) = (some(stored, "message"), count(repeated), count(rejected.len() as u64));
            format!("stored {stored}; {repeated} stored before, {count} still rejected\n{left}")
        })
    }
}

impl Bridge {
    /// Returns the cluster, the broker and the target there. `flag` is the one that names the AMQP target.
    fn ends(&self, amqp: Option<String>, flag: &str) -> Result<(Node, Broker, String), ApiError> {
        let mut security = Security::default();
        (security.ca, security.password_file) = (self.broker_ca.clone(), self.broker_password_file.clone());
        security.identity = self.broker_cert.clone().zip(self.broker_key.clone());
        security.sasl = match self.sasl {
            Sasl::Plain => brokers::Sasl::Plain,
            Sasl::ScramSha256 => brokers::Sasl::ScramSha256,
            Sasl::ScramSha512 => brokers::Sasl::ScramSha512,
        };
        let mut broker =
            self.kafka_properties.iter().try_fold(Broker::new(&self.url, &security)?, Broker::with_properties_file)?;
        for property in &self.kafka_property {
            let wrong = || ApiError::new(&codes::USAGE, "a --kafka-property has no `=`").hint("write NAME=VALUE");
            let (name, value) = property.split_once('=').ok_or_else(wrong)?;
            broker = broker.with_property(name, value)?;
        }
        let (target, flag) = if broker.is_kafka() { (self.topic.clone(), "--topic") } else { (amqp, flag) };
        let target = target.ok_or_else(|| {
            ApiError::new(&codes::USAGE, format!("this kind of broker needs {flag}")).hint("see `evener help bridge`")
        })?;
        Ok((connect(&self.server)?, broker, target))
    }

    fn context(&self) -> ContextId {
        context_of(self.context.as_ref())
    }
}

fn connect(server: &ServerArgs) -> Result<Node, ApiError> {
    Node::connect_with(server.servers(), credentials(server.ca.as_deref(), server.token_file.as_deref()))
}

async fn stop_signal() {
    let mut terminate = signal(SignalKind::terminate()).expect("a process may handle SIGTERM");
    tokio::select! {
        _ = terminate.recv() => {}
        _ = tokio::signal::ctrl_c() => {}
    }
}
