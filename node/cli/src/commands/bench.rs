//! `evener bench`

mod capacity;
mod log;
mod timers;

use std::{path::PathBuf, time::Duration};

use clap::ValueEnum;
use evener_core::common::Limits;

use super::{
    args::measured_time,
    block_on,
    demo::{program, runtime},
    output::{Format, count, say, table},
    serve,
};
use crate::bench::{
    Options, Pace, ProcessLoad, ProcessRow, ResultLine, Scenario, SegmentsResults, SetAsideResults, TakeoverResults,
    Work, answer_events, compare, processors, run, run_process, run_segments, run_set_aside, run_takeover,
    set_aside_processors, timed_processor,
};
use evener::{codes, error::ApiError};

/// Benchmark against the machine's own limits
#[derive(Debug, clap::Subcommand)]
pub(super) enum Command {
    /// Benchmark durable appends against the disk's own sync rate
    Append(Args),
    /// Benchmark how fast a processor catches up, replays and emits, against a thread that only decodes the events;
    /// also with handlers that are programs
    Process(ProcessArgs),
    /// Benchmark how fast a processor replays all events, against its first run
    Replay(ProcessArgs),
    /// Benchmark how fast a processor emits an event for each event, exactly once
    Emit(ProcessArgs),
    /// Benchmark how long events wait for their handler while the owners of segments are killed, frozen or changed
    Takeover(TakeoverArgs),
    /// Benchmark how long events wait for their handler while segments are handed over as planned
    Handover(TakeoverArgs),
    /// Benchmark what a healthy event costs while many sequences are set aside, against a processor without failures
    SetAside(SetAsideArgs),
    /// Benchmark what idle segments cost, against a cluster without them, and how fast a new node gets its share
    Segments(SegmentsArgs),
    /// Benchmark what more nodes and workers add to a processor with default options
    Scale(capacity::ScaleArgs),
    /// Benchmark the CPU time, log entries and latency of each event at a steady, low rate
    Steady(capacity::SteadyArgs),
    /// Benchmark many contexts, processors, tails and clients, each against a control
    Shapes(capacity::ShapesArgs),
    /// Benchmark commands, which load a stream of 20 events and append to it with a condition, against loads alone
    Commands(capacity::CommandsArgs),
    /// Benchmark what pending timers cost and how punctually they fire, against the same cluster without them
    Timers(timers::Args),
    /// Benchmark appends, queries, memory and startup time as a node's log grows
    ///
    /// OVERHEAD is the disk space for each event beyond its content; it includes a preallocated chunk, so it needs
    /// millions of events. CPU S/M is the CPU time in seconds for a million events.
    Growth(log::GrowthArgs),
    /// Benchmark appends with conditions, and the latency of concurrent appends
    ///
    /// 16 writers append without conditions (none), with one on events since their last append (recent), with one that
    /// searches all events (whole-log), and with the longest such condition (worst). Another writer appends without
    /// conditions, and its latency is shown, as well as its latency when it runs alone (no-writers).
    Condition(log::Args),
    /// Benchmark reading all events, against reading the files of the log
    Read(log::Args),
    /// Benchmark how long a new node takes to catch up, and the latency of 1,000 appends per second meanwhile
    Join(log::JoinArgs),
    /// Compare the saved results of two runs: `evener bench append -o json > before.json`
    Compare(CompareArgs),
}

/// The arguments of `bench compare`.
#[derive(Debug, clap::Args)]
pub(super) struct CompareArgs {
    /// Results of the first run
    #[arg(value_name = "FILE")]
    before: PathBuf,
    /// Results of the second run of the same benchmark
    #[arg(value_name = "FILE")]
    after: PathBuf,
    /// Output format
    #[arg(short, long, value_name = "FORMAT")]
    output: Option<Format>,
}

/// The arguments of a benchmark.
#[derive(Debug, clap::Args)]
pub(super) struct Args {
    /// Duration of each measurement
    #[arg(long = "for", value_name = "TIME", default_value = "5s", value_parser = measured_time)]
    time: Duration,
    /// Numbers of writers, each with one append of one event in flight
    #[arg(long, value_name = "N,…", default_value = "1,64,256,1024", value_delimiter = ',')]
    #[arg(value_parser = bounded::<16_384>)]
    writers: Vec<usize>,
    /// Events per append in the batch measurements (1 for none)
    #[arg(long, value_name = "N", default_value_t = 100, value_parser = bounded::<5_000>)]
    batch: usize,
    /// Numbers of server processes
    #[arg(long, value_name = "N,…", default_value = "1,3", value_delimiter = ',', value_parser = bounded::<9>)]
    nodes: Vec<usize>,
    /// Run one node in the writers' process instead of starting servers
    #[arg(long, conflicts_with_all = ["nodes", "clients"])]
    embedded: bool,
    /// Start secure nodes: TLS for clients and peers, and a token for the writers
    #[arg(long, conflicts_with = "embedded")]
    secure: bool,
    /// Number of clients that the writers share; they are spread over the nodes
    #[arg(long, value_name = "N", default_value_t = 32, value_parser = bounded::<512>)]
    clients: usize,
    /// Number of streams; each event also has three tags, one of which names its stream
    #[arg(long, value_name = "N", default_value_t = 10_000, value_parser = bounded::<1_000_000_000>)]
    streams: usize,
    /// Payload size in bytes
    #[arg(long, value_name = "N", default_value_t = 200, value_parser = bounded::<1_000_000>)]
    bytes: usize,
    /// Directory on the disk to measure; the data is removed at the end [default: the temporary directory]
    #[arg(long, value_name = "DIR")]
    folder: Option<PathBuf>,
    /// Output format
    #[arg(short, long, value_name = "FORMAT")]
    output: Option<Format>,
}

/// The arguments of `bench process`, `replay` and `emit`.
#[derive(Debug, clap::Args)]
pub(super) struct ProcessArgs {
    /// Number of events to handle
    #[arg(long, value_name = "N", default_value_t = 1_000_000, value_parser = bounded::<100_000_000>)]
    events: usize,
    /// Number of keys; the events of one key are handled in order
    #[arg(long, value_name = "N", default_value_t = 10_000, value_parser = bounded::<100_000_000>)]
    keys: usize,
    /// Numbers of processes that run the handler
    #[arg(long, value_name = "N,…", default_value = "1,3", value_delimiter = ',', value_parser = bounded::<9>)]
    nodes: Vec<usize>,
    /// Length of the text in each event, in bytes
    #[arg(long, value_name = "N", default_value_t = 100, value_parser = bounded::<1_000>)]
    bytes: usize,
    /// Output format
    #[arg(short, long, value_name = "FORMAT")]
    output: Option<Format>,
}

/// The arguments of `bench takeover` and `handover`.
#[derive(Debug, clap::Args)]
pub(super) struct TakeoverArgs {
    /// Number of rounds; each scenario takes 1 to 5 s
    #[arg(long, value_name = "N", default_value_t = 3, value_parser = bounded::<1_000>)]
    rounds: usize,
    /// Scenarios to run in each round [default: all]
    #[arg(long = "scenario", value_name = "SCENARIO,…", value_delimiter = ',')]
    scenarios: Vec<Scenario>,
    /// Output format
    #[arg(short, long, value_name = "FORMAT")]
    output: Option<Format>,
}

/// The arguments of `bench set-aside`.
#[derive(Debug, clap::Args)]
pub(super) struct SetAsideArgs {
    /// Number of sequences to set aside
    #[arg(long, value_name = "N", default_value_t = 100_000, value_parser = bounded::<131_072>)]
    sequences: usize,
    /// Number of events in each of three rounds; one in a hundred belongs to these sequences
    #[arg(long, value_name = "N", default_value_t = 1_000_000, value_parser = bounded::<100_000_000>)]
    events: usize,
    /// Output format
    #[arg(short, long, value_name = "FORMAT")]
    output: Option<Format>,
}

/// The arguments of `bench segments`.
#[derive(Debug, clap::Args)]
pub(super) struct SegmentsArgs {
    /// Number of segments
    #[arg(long, value_name = "N", default_value_t = 10_000, value_parser = bounded::<16_384>)]
    segments: usize,
    /// Duration of each measurement of the idle cluster
    #[arg(long = "for", value_name = "TIME", default_value = "10s", value_parser = measured_time)]
    time: Duration,
    /// Output format
    #[arg(short, long, value_name = "FORMAT")]
    output: Option<Format>,
}

/// A node with the handler of a benchmark
#[derive(Debug, clap::Args)]
pub(super) struct NodeArgs {
    /// The folder for the records of `bench takeover`; selects the handler of that benchmark
    #[arg(long)]
    records: Option<PathBuf>,
    /// Selects the handlers of `bench set-aside`
    #[arg(long)]
    failing: bool,
    /// The embedded handler of `bench scale` as JSON, or `null` for none
    #[arg(long)]
    paced: Option<String>,
    #[command(flatten)]
    serve: serve::Args,
}

impl NodeArgs {
    /// Runs the node until it is stopped.
    pub(super) fn run(self) -> Result<(), ApiError> {
        let processors = match &self.records {
            Some(folder) => {
                vec![timed_processor(folder).map_err(|error| ApiError::new(&codes::FILE, error.to_string()))?]
            }
            None if self.failing => set_aside_processors(),
            None => match self.paced.as_deref().map(serde_json::from_str::<Option<Pace>>) {
                Some(pace) => Vec::from_iter(pace.map_err(|error| failed(error.to_string()))?.map(Pace::processor)),
                None => processors(),
            },
        };
        self.serve.run_with(processors)
    }
}

/// Handles events as `bench process` needs it, until the input ends.
pub(super) fn run_handler(wait_ms: u64) -> Result<(), ApiError> {
    answer_events(Duration::from_millis(wait_ms)).map_err(|error| ApiError::new(&codes::FILE, error.to_string()))
}

impl Command {
    /// Runs the benchmark.
    pub(super) fn run(self) -> Result<(), ApiError> {
        match self {
            Self::Append(args) => args.run(),
            Self::Process(args) => args.run(None),
            Self::Replay(args) => args.run(Some(Work::Replay)),
            Self::Emit(args) => args.run(Some(Work::Emit)),
            Self::Takeover(args) => args.run(Scenario::value_variants()),
            Self::Handover(args) => args.run(&Scenario::PLANNED),
            Self::SetAside(args) => args.run(),
            Self::Segments(args) => args.run(),
            Self::Scale(args) => args.run(),
            Self::Steady(args) => args.run(),
            Self::Shapes(args) => args.run(),
            Self::Commands(args) => args.run(),
            Self::Timers(args) => args.run(),
            Self::Growth(args) => args.run(),
            Self::Condition(args) => args.condition(),
            Self::Read(args) => args.read(),
            Self::Join(args) => args.run(),
            Self::Compare(args) => args.run(),
        }
    }
}

impl CompareArgs {
    fn run(self) -> Result<(), ApiError> {
        let [before, after] = [&self.before, &self.after].map(|path| {
            let failed = |error: &dyn std::fmt::Display| {
                ApiError::new(&codes::FILE, format!("failed to read {}: {error}", path.display()))
            };
            let text = std::fs::read_to_string(path).map_err(|error| failed(&error))?;
            serde_json::from_str::<serde_json::Value>(&text).map_err(|error| failed(&error))
        });
        let compared = compare(&before?, &after?);
        if compared.is_empty() {
            let message = "the two files have no measurement in common";
            return Err(ApiError::new(&codes::USAGE, message).hint("pass the results of the same benchmark, as JSON"));
        }
        self.output.unwrap_or(Format::Table).show(&compared, || {
            let rows = compared.iter().map(|row| {
                let ratio = row.ratio.map_or_else(|| "-".to_owned(), |ratio| format!("{ratio:.2}"));
                [row.measure.clone(), rounded(row.before), rounded(row.after), ratio]
            });
            table(["MEASUREMENT", "BEFORE", "AFTER", "RATIO"], rows)
        })
    }
}

/// Formats a measurement with as many decimals as matter.
fn rounded(number: f64) -> String {
    match number.abs() {
        100.0.. => count(number.round() as u64),
        1.0.. => format!("{number:.1}"),
        _ => format!("{number:.3}"),
    }
}

impl TakeoverArgs {
    fn run(self, all: &[Scenario]) -> Result<(), ApiError> {
        let scenarios = if self.scenarios.is_empty() { all } else { &self.scenarios };
        // On one thread: the load should leave the processors to the nodes.
        let results = on_one_thread(run_takeover(&program()?, scenarios, self.rounds))?;
        self.output.unwrap_or(Format::Table).show(&results, || takeover_text(&results))
    }
}

impl SetAsideArgs {
    fn run(self) -> Result<(), ApiError> {
        let results = on_all_threads(run_set_aside(&program()?, self.sequences as u64, self.events as u64))?;
        self.output.unwrap_or(Format::Table).show(&results, || {
            let SetAsideResults { sequences, baseline_ns, set_aside_ns, machine } = results;
            let rows = [(0, baseline_ns), (sequences, set_aside_ns)].map(|(aside, time)| [count(aside), rounded(time)]);
            format!("{}\n{machine}\n", table(["SEQUENCES SET ASIDE", "CPU NS PER EVENT"], rows))
        })
    }
}

impl SegmentsArgs {
    fn run(self) -> Result<(), ApiError> {
        let results = on_one_thread(run_segments(&program()?, self.segments as u32, self.time))?;
        self.output.unwrap_or(Format::Table).show(&results, || segments_text(&results))
    }
}

fn segments_text(results: &SegmentsResults) -> String {
    let rows = results.rows.iter().map(|row| {
        let (cpu, memory) = (format!("{:.1} %", row.cpu_percent), format!("{} MB", row.memory_kib / 1_024));
        [count(row.segments.into()), cpu, count(row.wake_ups_per_s as u64), count(row.entries), memory]
    });
    format!(
        "{}\n\
         These are totals for three idle nodes. A segment adds {} bytes to each.\n\
         A fourth node had its share {:.1} s after its start; {} segments moved, and at least {} had to.\n\
         {}\n",
        table(["SEGMENTS", "OF A CORE", "WAKE-UPS/S", "LOG ENTRIES", "MEMORY"], rows),
        count(results.bytes_per_segment),
        results.even_s,
        count(results.moved as u64),
        count(results.moved_min.into()),
        results.machine
    )
}

fn takeover_text(TakeoverResults { rows, machine }: &TakeoverResults) -> String {
    let heads = ["SCENARIO", "ROUNDS", "P50", "P99", "LATE", "SLOWEST: P50", "P99", "MAX", "APPEND", "CLAIMS", "AGAIN"];
    let rows = rows.iter().map(|row| {
        let scenario = serde_json::to_value(row.scenario).unwrap_or_default();
        [
            scenario.as_str().unwrap_or_default().to_owned(),
            row.rounds.to_string(),
            row.p50_ms.to_string(),
            row.p99_ms.to_string(),
            row.late_p99_ms.to_string(),
            row.slowest_p50_ms.to_string(),
            row.slowest_p99_ms.to_string(),
            row.slowest_ms.to_string(),
            row.slowest_append_ms.to_string(),
            row.claims_changed.to_string(),
            row.handled_again.to_string(),
        ]
    });
    let legend = "Milliseconds from append to handler, of all events and of the slowest one of each round; the\n\
                  slowest append; claims that changed; events that were handled again. LATE is the P99 of\n\
                  how late the machine woke the load thread, which is part of each latency.";
    format!("{}\n{legend}\n{machine}\n", table(heads, rows))
}

impl ProcessArgs {
    fn run(self, only: Option<Work>) -> Result<(), ApiError> {
        let Self { events, keys, nodes, bytes, output } = self;
        let load = ProcessLoad { only, events: events as u64, keys: keys as u64, bytes };
        let (format, program) = (output.unwrap_or(Format::Table), program()?);
        let is_table = matches!(format, Format::Table);
        let report = |decoding: f64, row: Option<&ProcessRow>| {
            if is_table {
                let _ = say(&format!("{}\n", process_text(decoding, row)));
            }
        };
        let results = on_all_threads(run_process(&load, &nodes, &program, report))?;
        if is_table { Ok(()) } else { format.show(&results, String::new) }
    }
}

/// Runs a benchmark on this thread. A benchmark returns `None` if it is interrupted.
fn on_one_thread<T>(benchmark: impl Future<Output = Result<Option<T>, String>>) -> Result<T, ApiError> {
    block_on(async { benchmark.await.map_err(failed) })?.ok_or_else(interrupted)
}

/// Runs a benchmark as [`on_one_thread`] does, with a thread for each CPU.
fn on_all_threads<T>(benchmark: impl Future<Output = Result<Option<T>, String>>) -> Result<T, ApiError> {
    runtime()?.block_on(benchmark).map_err(failed)?.ok_or_else(interrupted)
}

fn failed(why: String) -> ApiError {
    ApiError::new(&codes::HARNESS, why)
}

fn interrupted() -> ApiError {
    ApiError::new(&codes::INTERRUPTED, "the benchmark was interrupted").hint("run it again, or choose a shorter run")
}

fn process_text(decoding: f64, row: Option<&ProcessRow>) -> String {
    match row {
        None => format!(
            "decoding baseline, one thread: {decoding:.0} events/s\n\n\
             nodes      work segments   events/s  per decoding thread  events/CPU s  idle steal   handled"
        ),
        Some(row) => format!(
            "{:>5} {:>9} {:>8} {:>10.0} {:>20.2} {:>13.0} {:>5.2} {:>5.2} {:>9}",
            row.nodes,
            serde_json::to_value(row.work).unwrap_or_default().as_str().unwrap_or_default(),
            row.segments,
            row.events_per_s,
            row.per_decoding_thread,
            row.events_per_cpu_s,
            row.machine.idle_share,
            row.machine.steal_share,
            row.handled
        ),
    }
}

impl Args {
    fn run(self) -> Result<(), ApiError> {
        let Self { time, writers, batch, nodes, embedded, secure, clients, streams, bytes, output, folder } = self;
        let (nodes, streams) = (if embedded { vec![0] } else { nodes }, streams as u64);
        check_append_size(batch, bytes)?;
        let folder = folder.unwrap_or_else(std::env::temp_dir);
        let options =
            Options { time, clients, streams, writers, batch, nodes, secure, bytes, folder, program: program()? };
        let format = output.unwrap_or(Format::Table);
        let is_table = matches!(format, Format::Table);
        let report = |line: &ResultLine| {
            if is_table {
                // If the pipe is closed, the next write exits the process.
                let _ = say(&format!("{}\n", text(line)));
            }
        };
        let measure = run(&options, report);
        // Clients have one thread: they should leave the processors to the nodes.
        let results = if embedded { on_all_threads(measure) } else { on_one_thread(measure) }?;
        if is_table { Ok(()) } else { format.show(&results, String::new) }
    }
}

/// Checks that an append of the batch measurement, with the overhead of each event, is within the limit.
fn check_append_size(batch: usize, bytes: usize) -> Result<(), ApiError> {
    const EVENT_OVERHEAD_BYTES: usize = 150;
    let max = Limits::DEFAULT.append_bytes_max as usize;
    if batch * (bytes + EVENT_OVERHEAD_BYTES) <= max {
        return Ok(());
    }
    let (batch, bytes, max) = (count(batch as u64), count(bytes as u64), count(max as u64));
    let message = format!("{batch} events of {bytes} bytes exceed the limit of one append, {max} bytes");
    Err(ApiError::new(&codes::USAGE, message)
        .hint("use smaller values for --bytes or --batch; --batch 1 omits the batch measurement"))
}

/// Parses a number from 1 to `MAX`.
fn bounded<const MAX: usize>(text: &str) -> Result<usize, String> {
    let number = text.parse().ok().filter(|number| (1..=MAX).contains(number));
    number.ok_or_else(|| format!("it must be an integer from 1 to {}", count(MAX as u64)))
}

fn text(line: &ResultLine) -> String {
    match line {
        ResultLine::Baseline(baseline) => format!(
            "fdatasync baseline, one at a time: {}/s, p50 {} us, p99 {} us\n\n\
             nodes writers batch   events/s  per fdatasync   p50 us   p99 us  CPU s/M  written  idle steal    stored",
            baseline.fdatasync_per_s, baseline.p50_us, baseline.p99_us
        ),
        ResultLine::Row(row) => format!(
            "{:>5} {:>7} {:>5} {:>10.0} {:>14.2} {:>8} {:>8} {:>8.1} {:>7.1}x {:>5.2} {:>5.2} {:>9}",
            row.nodes.max(1),
            row.writers,
            row.batch,
            row.events_per_s,
            row.appends_per_fdatasync,
            row.p50_us,
            row.p99_us,
            row.cpu_s_per_million,
            row.written_per_byte,
            row.machine.idle_share,
            row.machine.steal_share,
            row.stored
        ),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_append_over_the_limit_is_rejected_before_the_run() {
        assert!(check_append_size(100, 200).is_ok() && check_append_size(1, 999_850).is_ok());
        let refused = check_append_size(1_000, 6_000).unwrap_err();
        assert!(refused.message.starts_with("1,000 events of 6,000 bytes") && refused.hint.contains("--batch 1"));
        assert!(bounded::<9>("9").is_ok());
        for wrong in ["0", "10", "x", ""] {
            assert_eq!(bounded::<9>(wrong).unwrap_err(), "it must be an integer from 1 to 9");
        }
    }
}
