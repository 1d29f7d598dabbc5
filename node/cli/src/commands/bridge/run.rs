//! Runs a bridge, in a build that has them.

use std::time::Duration;

use evener::{ContextId, Node, Processor, Start, codes, error::ApiError, logs, settings::Sources};
use evener_brokers::{self as brokers, Broker, Inbound, Outbound, Security};
use evener_core::context;
use tokio::signal::unix::{SignalKind, signal};

use super::{Bridge, Command, In, Mode, Out, Sasl};
use crate::commands::{args::credentials, block_on};

/// How long a bridge that is stopped waits for what is in flight. During an outage, that would never end.
const STOP_WAIT: Duration = Duration::from_secs(5);

impl Command {
    pub(in crate::commands) fn run(self) -> Result<(), ApiError> {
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
            .context(self.bridge.context())
            .types(self.types)
            .tags(self.tags)
            .start(Start::of_word(&self.start)?)
            .segments(self.segments);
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
        (inbound.only_new, inbound.skip_lost) = (self.only_new, self.skip_lost);
        inbound.run(&node, stop_signal()).await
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
        let broker = Broker::new(&self.url, &security)?;
        let (target, flag) = if broker.is_kafka() { (self.topic.clone(), "--topic") } else { (amqp, flag) };
        let target = target.ok_or_else(|| {
            ApiError::new(&codes::USAGE, format!("this kind of broker needs {flag}")).hint("see `evener help bridge`")
        })?;
        let credentials = credentials(self.server.ca.as_deref(), self.server.token_file.as_deref());
        Ok((Node::connect_with(self.server.servers(), credentials)?, broker, target))
    }

    fn context(&self) -> ContextId {
        self.context.as_deref().map_or(ContextId::DEFAULT, context::of)
    }
}

async fn stop_signal() {
    let mut terminate = signal(SignalKind::terminate()).expect("a process may handle SIGTERM");
    tokio::select! {
        _ = terminate.recv() => {}
        _ = tokio::signal::ctrl_c() => {}
    }
}
