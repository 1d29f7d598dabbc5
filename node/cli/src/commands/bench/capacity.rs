//! `evener bench scale`, `steady`, `shapes` and `commands`

use std::{path::PathBuf, time::Duration};

use clap::ValueEnum;
use evener::{codes, error::ApiError};

use super::{bounded, on_all_threads, on_one_thread, rounded};
use crate::{
    bench::{Consumer, Measured, Shape, Situation, run_commands, run_counts, run_scale, run_shapes, run_steady},
    commands::{
        args::{measured_time, missing_feature},
        demo::program,
        output::{Format, count, table},
    },
};

/// The arguments of `bench scale`.
#[derive(Debug, clap::Args)]
pub(in crate::commands) struct ScaleArgs {
    /// Situations to measure [default: all]
    #[arg(long = "situation", value_name = "NAME,…", value_delimiter = ',')]
    situations: Vec<Situation>,
    /// Measure these numbers of nodes, and of workers, of limited capacity instead
    #[arg(long, value_name = "N,…", value_delimiter = ',', value_parser = bounded::<9>, conflicts_with = "situations")]
    nodes: Vec<usize>,
    /// Database for the exact projection, which is left out otherwise; it gets a temporary schema
    #[arg(long, value_name = "URL", conflicts_with = "nodes")]
    postgres: Option<String>,
    /// Events per second of a node or worker of limited capacity
    #[arg(long, value_name = "N", default_value_t = 100, value_parser = bounded::<100_000>)]
    rate: usize,
    /// Duration of each measurement, if scaling is linear; the cluster adapts for three times as long before
    #[arg(long = "for", value_name = "TIME", default_value = "10s", value_parser = measured_time)]
    time: Duration,
    /// Output format
    #[arg(short, long, value_name = "FORMAT")]
    output: Option<Format>,
}

/// The arguments of `bench steady`.
#[derive(Debug, clap::Args)]
pub(in crate::commands) struct SteadyArgs {
    /// Appends per second, each of one event
    #[arg(long, value_name = "N", default_value_t = 1_000, value_parser = bounded::<100_000>)]
    rate: usize,
    /// Number of nodes
    #[arg(long, value_name = "N", default_value_t = 3, value_parser = bounded::<9>)]
    nodes: usize,
    /// Number of processors; all but the first run handler programs
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = bounded::<16>)]
    processors: usize,
    /// Run no processor, and measure the time until a client's tail has each event
    #[arg(long, conflicts_with = "processors")]
    tail: bool,
    /// Sync a file beside the nodes, to tell their stalls from those of the disk
    #[arg(long)]
    probe: bool,
    /// Duration of the measurement
    #[arg(long = "for", value_name = "TIME", default_value = "10s", value_parser = measured_time)]
    time: Duration,
    /// Run the nodes with another build of evener, to compare with it
    #[arg(long, value_name = "FILE")]
    program: Option<PathBuf>,
    /// Output format
    #[arg(short, long, value_name = "FORMAT")]
    output: Option<Format>,
}

/// The arguments of `bench shapes`.
#[derive(Debug, clap::Args)]
pub(in crate::commands) struct ShapesArgs {
    /// Shapes to run [default: all]
    #[arg(long = "shape", value_name = "SHAPE,…", value_delimiter = ',')]
    shapes: Vec<Shape>,
    /// Duration of each measurement; a tail is answered every 5 s, so use a multiple of that
    #[arg(long = "for", value_name = "TIME", default_value = "10s", value_parser = measured_time)]
    time: Duration,
    /// Divide all numbers of contexts, processors, tails and clients by this
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = bounded::<1_000>)]
    shrink: usize,
    /// Run the nodes with another build of evener, to compare with it
    #[arg(long, value_name = "FILE")]
    program: Option<PathBuf>,
    /// Output format
    #[arg(short, long, value_name = "FORMAT")]
    output: Option<Format>,
}

/// The arguments of `bench commands`.
#[derive(Debug, clap::Args)]
pub(in crate::commands) struct CommandsArgs {
    /// Number of nodes
    #[arg(long, value_name = "N", default_value_t = 3, value_parser = bounded::<9>)]
    nodes: usize,
    /// Numbers of clients, each with one request in flight
    #[arg(long, value_name = "N,…", default_value = "1,64", value_delimiter = ',', value_parser = bounded::<1_000>)]
    clients: Vec<usize>,
    /// Number of streams
    #[arg(long, value_name = "N", default_value_t = 10_000, value_parser = bounded::<1_000_000>)]
    streams: usize,
    /// Duration of each measurement
    #[arg(long = "for", value_name = "TIME", default_value = "3s", value_parser = measured_time)]
    time: Duration,
    /// Run the nodes with another build of evener, to compare with it
    #[arg(long, value_name = "FILE")]
    program: Option<PathBuf>,
    /// Output format
    #[arg(short, long, value_name = "FORMAT")]
    output: Option<Format>,
}

impl CommandsArgs {
    pub(super) fn run(self) -> Result<(), ApiError> {
        let program = self.program.map_or_else(program, Ok)?;
        let rows = on_all_threads(run_commands(&program, self.nodes, self.streams, &self.clients, self.time))?;
        self.output.unwrap_or(Format::Table).show(&rows, || {
            let rows = rows.iter().map(|it| {
                let [clients, loads, commands] =
                    [it.clients as u64, it.loads_per_s as u64, it.commands_per_s as u64].map(count);
                [clients, loads, commands, format!("{:.2}", it.p50_ms), count(it.pure_per_s as u64)]
            });
            table(["CLIENTS", "LOADS/S", "COMMANDS/S", "P50 MS", "PURE/S"], rows)
        })
    }
}

impl ShapesArgs {
    pub(super) fn run(self) -> Result<(), ApiError> {
        let program = self.program.map_or_else(program, Ok)?;
        let shapes = if self.shapes.is_empty() { Shape::value_variants() } else { &self.shapes };
        let rows = on_one_thread(run_shapes(&program, shapes, self.time, self.shrink))?;
        self.output.unwrap_or(Format::Table).show(&rows, || {
            let heads =
                ["LOAD", "UNIT", "CONTROL", "LOADED", "TIMES WORSE", "REFUSALS", "ELECTIONS", "CLAIMS LOST", "PEAK MB"];
            let rows = rows.iter().map(|it| {
                let (control, loaded, factor) = (rounded(it.control), rounded(it.loaded), format!("{:.2}", it.factor));
                let [refusals, elections, memory] = [it.refusals, it.elections, it.peak_memory_mb].map(count);
                let claims = it.claims_lost.map_or_else(|| "-".into(), count);
                [it.work.clone(), it.unit.into(), control, loaded, factor, refusals, elections, claims, memory]
            });
            table(heads, rows)
        })
    }
}

impl ScaleArgs {
    /// Returns the situations to measure, or why one of them cannot be.
    fn situations(&self) -> Result<Vec<Situation>, ApiError> {
        let has_database = self.postgres.is_some();
        if has_database && !cfg!(feature = "postgres") {
            return Err(missing_feature("postgres"));
        }
        if !has_database && self.situations.contains(&Situation::Exact) {
            let error = ApiError::new(&codes::USAGE, "the situation `exact` needs a database");
            return Err(error.hint("pass --postgres URL"));
        }
        let situations = if self.situations.is_empty() { Situation::value_variants() } else { &self.situations };
        Ok(situations.iter().copied().filter(|situation| has_database || *situation != Situation::Exact).collect())
    }

    pub(super) fn run(self) -> Result<(), ApiError> {
        let (program, rate) = (program()?, self.rate as u32);
        let rows = if self.nodes.is_empty() {
            on_all_threads(run_scale(
                &program,
                &self.situations()?,
                self.postgres.as_deref().unwrap_or_default(),
                rate,
                self.time,
            ))?
        } else {
            on_all_threads(run_counts(&program, &self.nodes, rate, self.time))?
        };
        self.output.unwrap_or(Format::Table).show(&rows, || {
            let rows = rows.iter().map(|it| {
                let (figure, of) = match it.result {
                    Measured::Rate { events_per_s, of_linear } => {
                        (events_per_s as u64, format!("events/s: {of_linear:.2} of linear"))
                    }
                    Measured::Figure { figure, of } => (figure, of.into()),
                };
                let situation = it.situation.to_possible_value().map(|it| it.get_name().into()).unwrap_or_default();
                [situation, it.on.into(), it.count.to_string(), count(figure), of]
            });
            table(["situation", "handler on", "count", "result", ""], rows)
        })
    }
}

impl SteadyArgs {
    pub(super) fn run(self) -> Result<(), ApiError> {
        let program = self.program.map_or_else(program, Ok)?;
        let consumer = if self.tail { Consumer::Tail } else { Consumer::Processors(self.processors) };
        let it = on_one_thread(run_steady(&program, self.nodes, consumer, self.rate as u64, self.time, self.probe))?;
        self.output.unwrap_or(Format::Table).show(&it, || {
            let row = [it.cpu_us_per_event / 1_000.0, it.cores, it.entries_per_event, it.p50_ms, it.p99_ms];
            let median = if self.tail { "to tail: p50 ms" } else { "to handler: p50 ms" };
            let heads = ["CPU ms/event", "cores", "entries/event", median, "p99 ms"];
            let stalls = it.stalls.as_ref().map_or_else(String::new, |it| {
                format!(
                    "seconds with an event slower than 50 ms: {}, of which the probe stalled in {}\n\
                     slowest event: {:.1} ms; slowest sync: {:.1} ms\n",
                    it.seconds, it.with_probe, it.slowest_event_ms, it.slowest_sync_ms
                )
            });
            format!("{}\n{stalls}{}\n", table(heads, [row.map(|number| format!("{number:.2}"))]), it.machine)
        })
    }
}
