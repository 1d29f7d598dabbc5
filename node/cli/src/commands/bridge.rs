//! `evener bridge …`

#[cfg(feature = "brokers")]
mod run;

use std::path::PathBuf;

use clap::{ArgGroup, Args, Subcommand, ValueEnum};

use evener::{
    engine::{self, ForgetBridge, ListBridges},
    error::ApiError,
};

use super::{
    Server,
    args::{ServerArgs, name, number_from_1},
    output::{count, maybe, span, table, wrapped},
    token::Common,
};

const EXAMPLES: &str = "Examples:
evener bridge out orders-out kafka://kafka-1:9092 --topic orders --type order.placed.v1
evener bridge in payments-in amqps://shop@rabbit --queue payments --broker-password-file password";

/// Exchange events with Kafka or an AMQP broker
///
/// A bridge runs until it is interrupted. It needs a build with --features brokers.
#[derive(Debug, Subcommand)]
#[command(after_help = EXAMPLES)]
pub(super) enum Command {
    #[command(flatten)]
    Run(Run),
    /// List the bridges, with their lag and what they wait for
    List(Server),
    /// Remove a stopped inbound bridge from the status and the verdict; its offsets are kept
    Forget {
        /// Name of the bridge
        #[arg(value_parser = name())]
        name: String,
        /// Context of the bridge [default: default]
        #[arg(long, value_name = "NAME")]
        context: Option<String>,
        #[command(flatten)]
        common: Common,
    },
}

/// The commands that need a build with brokers.
#[derive(Debug, Subcommand)]
pub(super) enum Run {
    Out(Out),
    In(In),
    Retry(Retry),
}

/// Store the messages that an inbound bridge has rejected, if they are acceptable now
///
/// Use it after you have raised a limit, or upgraded. Repeating it stores no message twice. It needs no broker.
#[derive(Debug, Args)]
pub(super) struct Retry {
    /// Name of the bridge
    #[arg(value_parser = name())]
    name: String,
    /// Context of the bridge [default: default]
    #[arg(long, value_name = "NAME")]
    context: Option<String>,
    /// Source of messages that are not CloudEvents [default: the one that the bridge had]
    #[arg(long, value_name = "URI")]
    source: Option<String>,
    /// Type of messages that are not CloudEvents [default: the one that the bridge would have used]
    #[arg(long = "type", value_name = "TYPE")]
    kind: Option<String>,
    #[command(flatten)]
    server: ServerArgs,
}

/// Publish events to a topic or an exchange, at least once and in the order of each key
///
/// The bridge is a processor, which is created if it does not exist. Name all nodes in --server.
#[derive(Debug, Args)]
#[command(group = ArgGroup::new("target").required(true))]
pub(super) struct Out {
    #[command(flatten)]
    bridge: Bridge,
    /// AMQP exchange; '' is the default exchange
    #[arg(long, value_name = "NAME", group = "target")]
    exchange: Option<String>,
    /// AMQP routing key [default: the type of each event]
    #[arg(long, value_name = "KEY", conflicts_with = "topic")]
    routing_key: Option<String>,
    /// Count an AMQP message that reaches no queue as published, instead of setting its event aside
    #[arg(long, conflicts_with = "topic")]
    allow_unroutable: bool,
    /// How a message carries its event
    #[arg(long, default_value = "structured")]
    mode: Mode,
    /// Only events of this type (repeatable: any of the types)
    #[arg(long = "type", value_name = "TYPE")]
    types: Vec<String>,
    /// Only events with this tag (repeatable: all of the tags)
    #[arg(long = "tag", value_name = "TAG")]
    tags: Vec<String>,
    /// Where a new bridge starts: beginning, head, a position or a time
    #[arg(long, value_name = "WHERE", default_value = "beginning")]
    start: String,
    /// Number of segments of a new bridge [default: 16]
    #[arg(long, value_name = "N", value_parser = number_from_1::<u32>)]
    segments: Option<u32>,
}

/// Store the messages of a topic or a queue as events
///
/// Messages that cannot be stored are logged, and kept in the stream NAME-rejected.
#[derive(Debug, Args)]
#[command(group = ArgGroup::new("target").required(true))]
pub(super) struct In {
    #[command(flatten)]
    bridge: Bridge,
    /// AMQP queue, or RabbitMQ stream
    #[arg(long, value_name = "NAME", group = "target", value_parser = name())]
    queue: Option<String>,
    /// Source of messages that are not CloudEvents [default: /kafka/TOPIC or /amqp/QUEUE]
    #[arg(long, value_name = "URI")]
    source: Option<String>,
    /// Type of messages that are not CloudEvents [default: the topic, or the AMQP type or routing key]
    #[arg(long = "type", value_name = "TYPE")]
    kind: Option<String>,
    /// Start a new bridge at the end of the topic or stream
    #[arg(long)]
    only_new: bool,
    /// Continue with a warning if the topic or stream has deleted messages before they were stored
    #[arg(long)]
    skip_lost: bool,
    /// Continue with a warning past offsets of a stream that AMQP does not deliver, such as compressed batches
    #[arg(long, conflicts_with = "topic")]
    skip_unreadable: bool,
    /// Port of RabbitMQ's stream protocol, to check undelivered offsets [default: 5552 beside 5672, 5551 beside 5671]
    #[arg(long, value_name = "PORT", conflicts_with = "topic", value_parser = clap::value_parser!(u16).range(1..))]
    stream_port: Option<u16>,
}

#[derive(Debug, Args)]
#[command(mut_arg("output", |output| output.hide(true)))]
struct Bridge {
    /// Name under which the cluster stores the progress of the bridge
    #[arg(value_parser = name())]
    name: String,
    /// kafka://USER@HOST:PORT,… or amqp://USER@HOST:PORT,…/VHOST; kafkas:// and amqps:// use TLS
    url: String,
    /// Kafka topic
    #[arg(long, value_name = "NAME", group = "target", value_parser = name())]
    topic: Option<String>,
    /// Context (a separate event store): see `evener context list` [default: default]
    #[arg(long, value_name = "NAME")]
    context: Option<String>,
    /// Log in with the password in this file
    #[arg(long, value_name = "FILE")]
    broker_password_file: Option<PathBuf>,
    /// Mechanism of the login
    #[arg(long, value_name = "MECHANISM", default_value = "plain")]
    sasl: Sasl,
    /// Trust the CA in this PEM file for the broker [default: the CAs of this machine]
    #[arg(long, value_name = "FILE")]
    broker_ca: Option<PathBuf>,
    /// Present the client certificate in this PEM file to the broker
    #[arg(long, value_name = "FILE", requires = "broker_key")]
    broker_cert: Option<PathBuf>,
    /// Private key of --broker-cert, in PEM format
    #[arg(long, value_name = "FILE", requires = "broker_cert")]
    broker_key: Option<PathBuf>,
    /// Set a property of librdkafka (repeatable); it overrides --kafka-properties
    #[arg(long, value_name = "NAME=VALUE")]
    kafka_property: Vec<String>,
    /// Set the properties of librdkafka in this file, one NAME=VALUE on each line
    #[arg(long, value_name = "FILE")]
    kafka_properties: Option<PathBuf>,
    #[command(flatten)]
    server: ServerArgs,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum Mode {
    /// The whole CloudEvent as JSON
    Structured,
    /// The data, with the attributes as headers
    Binary,
    /// Only the data
    Plain,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum Sasl {
    Plain,
    #[value(name = "scram-sha-256")]
    ScramSha256,
    #[value(name = "scram-sha-512")]
    ScramSha512,
}

impl Command {
    pub(super) fn run(self) -> Result<(), ApiError> {
        match self {
            Self::Run(command) => command.run(),
            Self::List(server) => {
                let bridges = server.get("failed to list the bridges", ListBridges::default())?;
                server
                    .format()
                    .show(&bridges, || if bridges.is_empty() { "no bridges\n".into() } else { text(&bridges) })
            }
            Self::Forget { name, context, common: Common { reason, dry_run, server } } => {
                let request = |dry_run| {
                    let mut request = ForgetBridge::default();
                    (request.name, request.context) = (name.clone(), context.clone());
                    (request.reason, request.dry_run) = (reason.clone(), dry_run);
                    request
                };
                let is_done = |error: &ApiError| error.message.contains("has no inbound bridge");
                let bridge = server.get_once("failed to forget a bridge", dry_run, request, is_done)?;
                let done = if dry_run { "would be forgotten; nothing was changed" } else { "is forgotten" };
                server.format().show_done(&bridge, || format!("bridge {} {done}\n", bridge.name))
            }
        }
    }
}

/// Formats bridges as a table, followed by what they wait for.
pub(super) fn text(bridges: &[engine::Bridge]) -> String {
    let row = |it: &engine::Bridge| {
        let since =
            if it.state == "running" { String::new() } else { format!(" for {}", span(it.state_seconds as u64)) };
        let (lag, age) =
            (maybe(it.lag_messages.map(count)), maybe((it.direction == "in").then(|| span(it.lag_seconds as u64))));
        [
            it.name.clone(),
            it.context.clone(),
            it.direction.clone(),
            it.target.clone(),
            it.state.clone() + &since,
            lag,
            age,
        ]
    };
    let waits = bridges.iter().filter_map(|it| Some(format!("{} waits: {}\n", it.name, it.waits_for.as_ref()?)));
    table(["bridge", "context", "direction", "target", "state", "lag", "oldest"], bridges.iter().map(row))
        + &wrapped(&waits.collect::<String>())
}

#[cfg(not(feature = "brokers"))]
impl Run {
    fn run(self) -> Result<(), ApiError> {
        let message = "this program was built without support for brokers";
        let error = ApiError::new(&evener::codes::USAGE, message);
        Err(error.hint(
            "use the archive, Debian package, container image or `linux` wheel of a release, or install it from a \
             checkout with `cargo install --locked --path node/cli --features brokers`",
        ))
    }
}
