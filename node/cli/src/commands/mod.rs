//! The command line: one file per command. Commands send requests and show replies; the requests are defined by
//! `engine`, the errors by `codes`.

mod args;
mod bucket;
mod help;
mod init;
mod leaderless;
mod output;
mod usage;

mod demo;
mod serve;
mod snapshot;

mod append;
mod bridge;
mod copy;
mod erase;
mod erasures;
mod export;
mod fold;
mod import;
mod left_out;
mod listing;
mod read;
mod tail;
mod telemetry;
mod timeline;
mod timer;
mod token;
mod token_recover;
mod tracking;
mod tree;

mod context;
mod dead_letter;
mod operations;
mod processor;
mod retention;

mod actors;
mod bundle;
mod cluster;
mod doctor;
mod exact_json;
mod status;
mod storage;
mod top;
mod wait;
mod why;

mod accept_loss;
mod backup;
mod restore;
mod verify;

mod bench;

mod completions;
mod config;
mod explain;
mod man;

#[cfg(test)]
mod tests;

#[cfg(feature = "testing")]
pub use import::fuzz;

use std::process::ExitCode;

use clap::{FromArgMatches, Parser, Subcommand};

use evener::{codes, error::ApiError};

pub(crate) use args::Server;
pub(crate) use output::Format;

/// An event store and event processor in one
#[derive(Debug, Parser)]
#[command(name = "evener", version = evener::VERSION, after_help = exit_codes(), max_term_width = 110)]
pub(crate) struct Cli {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    Demo(demo::Args),
    #[command(hide = true)]
    DemoHandler(demo::HandlerArgs),
    #[command(hide = true)]
    BenchNode(bench::NodeArgs),
    /// A handler program of the benchmark
    #[command(hide = true)]
    BenchHandler {
        /// How long each event takes
        #[arg(long, default_value_t)]
        wait_ms: u64,
    },
    Serve(serve::Args),
    Import(import::Args),
    Export(export::Args),
    Copy(copy::Args),
    #[command(subcommand)]
    Bridge(bridge::Command),
    Append(append::Args),
    Read(read::Args),
    Tail(tail::Args),
    /// List the streams of a context, with their revisions
    Streams(listing::Args),
    /// List the event types of a context, with their counts
    Types(listing::Args),
    Snapshot(snapshot::Args),
    #[command(subcommand)]
    Timer(timer::Command),
    Tracking(tracking::Args),
    Tree(tree::Args),
    Erase(erase::Args),
    /// List erasures with their progress, and retention periods
    Erasures(Server),
    #[command(subcommand)]
    Token(token::Command),
    /// Manage processors
    #[command(subcommand)]
    Processor(processor::Command),
    /// Manage contexts, which are separate event stores
    #[command(subcommand)]
    Context(context::Command),
    /// Manage the events that processors have set aside
    #[command(subcommand)]
    DeadLetter(dead_letter::Command),
    /// Manage the members of the cluster
    #[command(subcommand)]
    Cluster(cluster::Command),
    Operations(operations::Command),
    /// Wait for a condition
    #[command(subcommand)]
    Wait(wait::Command),
    /// Show the verdict on the cluster, and a remedy for each finding
    ///
    /// Any node answers, also without a leader. The exit status is 0 only if the verdict is `ok`.
    Doctor(Server),
    Top(top::Args),
    Why(why::Args),
    /// Show the status of a node and its actors
    Status(Server),
    Actors(actors::Args),
    Timeline(timeline::Args),
    Bundle(bundle::Args),
    Storage(storage::Args),
    Backup(backup::Args),
    Restore(restore::Args),
    Verify(verify::Args),
    AcceptLoss(accept_loss::Args),
    /// Benchmark against the machine's own limits
    #[command(subcommand)]
    Bench(bench::Command),
    Config(config::Args),
    Explain(explain::Args),
    Completions(completions::Args),
    Man(man::Args),
}

/// Returns the description of all commands, from which the reference is generated.
#[must_use]
pub fn command() -> clap::Command {
    usage::command()
}

/// Runs the command that this process was started with.
pub fn main() -> ExitCode {
    let matches = match usage::command().try_get_matches() {
        Ok(matches) => matches,
        Err(error) => return usage::print_usage_error(error, std::env::args()),
    };
    let cli = Cli::from_arg_matches(&matches).expect("the matches are of this command");
    let ended = if std::process::id() == 1 { init::run() } else { cli.command.run().map(|()| ExitCode::SUCCESS) };
    match ended {
        Ok(code) => code,
        Err(error) => {
            output::print_error(&error);
            ExitCode::from(error.exit_code())
        }
    }
}

impl Command {
    fn run(self) -> Result<(), ApiError> {
        match self {
            Self::Demo(args) => args.run(),
            Self::DemoHandler(args) => args.run(),
            Self::BenchNode(args) => args.run(),
            Self::BenchHandler { wait_ms } => bench::run_handler(wait_ms),
            Self::Serve(args) => args.run(),
            Self::Import(args) => args.run(),
            Self::Export(args) => args.run(),
            Self::Copy(args) => args.run(),
            Self::Bridge(command) => command.run(),
            Self::Append(args) => args.run(),
            Self::Read(args) => args.run(),
            Self::Tail(args) => args.run(),
            Self::Streams(args) => args.streams(),
            Self::Types(args) => args.types(),
            Self::Snapshot(args) => args.run(),
            Self::Timer(command) => command.run(),
            Self::Token(command) => command.run(),
            Self::Tree(args) => args.run(),
            Self::Tracking(args) => args.run(),
            Self::Erase(args) => args.run(),
            Self::Erasures(server) => erasures::list(&server),
            Self::Processor(command) => command.run(),
            Self::Context(command) => command.run(),
            Self::DeadLetter(command) => command.run(),
            Self::Cluster(command) => command.run(),
            Self::Operations(command) => command.run(),
            Self::Wait(command) => command.run(),
            Self::Status(server) => status::show(&server),
            Self::Storage(args) => args.run(),
            Self::Backup(args) => args.run(),
            Self::Restore(args) => args.run(),
            Self::Verify(args) => args.run(),
            Self::AcceptLoss(args) => args.run(),
            Self::Bench(command) => command.run(),
            Self::Config(args) => args.run(),
            Self::Explain(args) => args.run(),
            Self::Completions(args) => args.run(),
            Self::Man(args) => args.run(),
            Self::Doctor(server) => doctor::show(&server),
            Self::Top(args) => args.run(),
            Self::Why(args) => args.run(),
            Self::Actors(args) => args.run(),
            Self::Timeline(args) => args.run(),
            Self::Bundle(args) => args.run(),
        }
    }
}

fn exit_codes() -> String {
    let codes = codes::EXIT_CODES.iter().map(|(code, meaning)| format!("\n  {code}  {meaning}"));
    format!("Exit status:{}", codes.collect::<String>())
}

/// Runs a client's work to completion; Ctrl-C ends the process.
fn block_on<T>(work: impl Future<Output = Result<T, ApiError>>) -> Result<T, ApiError> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let runtime = runtime.map_err(|error| ApiError::new(&codes::START, format!("failed to start: {error}")))?;
    runtime.block_on(work)
}
