//! `evener bridge out` and `evener bridge in`

#[cfg(feature = "brokers")]
mod run;

use std::path::PathBuf;

use clap::{ArgGroup, Args, Subcommand, ValueEnum};

use super::args::{ServerArgs, name, number_from_1};

const EXAMPLES: &str = "Examples:
evener bridge out orders-out kafka://kafka-1:9092 --topic orders --type order.placed.v1
evener bridge in payments-in amqps://shop@rabbit --queue payments --broker-password-file password";

/// Exchange events with Kafka or an AMQP broker
///
/// A bridge runs until it is interrupted. It needs a build with --features brokers.
#[derive(Debug, Subcommand)]
#[command(after_help = EXAMPLES)]
pub(super) enum Command {
    Out(Out),
    In(In),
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
    /// Number of segments of a new bridge
    #[arg(long, value_name = "N", default_value = "16", value_parser = number_from_1::<u32>)]
    segments: u32,
}

/// Store the messages of a topic or a queue as events
///
/// Messages that cannot be stored are logged, and kept in the stream NAME-rejected.
#[derive(Debug, Args)]
#[command(group = ArgGroup::new("target").required(true))]
pub(super) struct In {
    #[command(flatten)]
    bridge: Bridge,
    /// AMQP queue
    #[arg(long, value_name = "NAME", group = "target", value_parser = name())]
    queue: Option<String>,
    /// Source of messages that are not CloudEvents [default: /kafka/TOPIC or /amqp/QUEUE]
    #[arg(long, value_name = "URI")]
    source: Option<String>,
    /// Type of messages that are not CloudEvents [default: the topic, or the AMQP type or routing key]
    #[arg(long = "type", value_name = "TYPE")]
    kind: Option<String>,
    /// Start a new bridge at the end of the topic
    #[arg(long, conflicts_with = "queue")]
    only_new: bool,
    /// Continue with a warning if Kafka has deleted messages before they were stored
    #[arg(long, conflicts_with = "queue")]
    skip_lost: bool,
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

#[cfg(not(feature = "brokers"))]
impl Command {
    pub(super) fn run(self) -> Result<(), evener::error::ApiError> {
        let message = "this program was built without support for brokers";
        let error = evener::error::ApiError::new(&evener::codes::USAGE, message);
        Err(error.hint("install it with `cargo install --locked --path node/cli --features brokers`"))
    }
}
