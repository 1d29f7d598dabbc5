//! `evener bench`: measurements, each compared in the same run with what the machine itself can do.
//!
//! Each module says what it measures, and beside what. A node runs in this process, or each server is a process of its
//! own and this one generates the load through the public client. Results are counted before a line is printed.

mod append;
mod compare;
mod condition;
mod disk;
mod growth;
mod join;
mod load;
mod meter;
mod process;
mod programs;
mod read;
mod scale;
mod segments;
mod set_aside;
mod shapes;
mod stalls;
mod steady;
mod takeover;
mod timed_load;
mod timers;

use std::{
    ffi::OsString,
    path::{Path, PathBuf},
    time::Duration,
};

use serde::Serialize;

use crate::harness::{Interrupt, Nodes};

pub(crate) use append::Row;
pub(crate) use compare::compare;
pub(crate) use condition::{ConditionResults, run_condition};
pub(crate) use disk::Baseline;
pub(crate) use growth::{GrowthResults, GrowthRow, run_growth};
pub(crate) use join::{JoinResults, run_join};
pub(crate) use load::Load;
pub(crate) use process::{Load as ProcessLoad, ProcessRow, Work, processors};
pub(crate) use programs::answer_events;
pub(crate) use read::{ReadRow, run_read};
pub(crate) use scale::{Measured, Pace, Situation, run_counts, run_scale};
pub(crate) use segments::SegmentsResults;
pub(crate) use set_aside::{SetAsideResults, set_aside_processors};
pub(crate) use shapes::{Shape, run_commands, run_shapes};
pub(crate) use steady::{Consumer, run_steady};
pub(crate) use takeover::{Scenario, TakeoverResults};
pub(crate) use timed_load::timed_processor;
pub(crate) use timers::run_timers;

/// The hidden subcommand that runs a node with a processor of a benchmark.
const NODE_COMMAND: &str = "bench-node";
/// The largest latency that the histograms hold: a minute, in microseconds.
const TIME_US_MAX: u64 = 60_000_000;

/// The options of a run.
#[derive(Clone, Debug)]
pub(crate) struct Options {
    /// How long each line is measured.
    pub time: Duration,
    /// Numbers of writers, one line each.
    pub writers: Vec<usize>,
    /// Events per append of the batch lines; 1 for no such lines.
    pub batch: usize,
    /// Clients that the writers share.
    pub clients: usize,
    /// Streams that the events belong to.
    pub streams: u64,
    /// Numbers of server processes; 0 for a node in this process.
    pub nodes: Vec<usize>,
    /// Whether the servers use TLS and tokens.
    pub secure: bool,
    /// Bytes of a payload.
    pub bytes: usize,
    /// The directory in which the data is created.
    pub folder: PathBuf,
    /// The program that provides `serve`: usually this one.
    pub program: PathBuf,
}

/// All lines of a run.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct Results {
    /// The disk's own rate.
    pub baseline: Baseline,
    /// The measurements.
    pub rows: Vec<Row>,
}

/// Runs the benchmark and passes each line to `report` as soon as it is measured. Returns `None` if interrupted.
///
/// # Errors
///
/// If the run fails, or acknowledged events are missing.
pub(crate) async fn run(options: &Options, mut report: impl FnMut(&ResultLine)) -> Result<Option<Results>, String> {
    let mut interrupt = Interrupt::listen();
    let mut results =
        Results { baseline: disk::measure(&options.folder, options.bytes, Duration::from_secs(2))?, rows: Vec::new() };
    report(&ResultLine::Baseline(results.baseline.clone()));
    for count in &options.nodes {
        let folder = tempfile::Builder::new().prefix("evener-bench-").tempdir_in(&options.folder);
        let folder = folder.map_err(|error| format!("failed to create a directory for the data: {error}"))?;
        let embedded = (*count == 0).then(|| folder.path());
        let mut nodes = Nodes::new(&options.program, folder.path(), *count)?.secure(options.secure);
        let measured = interrupt.race(measure_rows(options, &mut nodes, embedded, &mut results, &mut report)).await;
        nodes.stop().await;
        if measured?.is_none() {
            return Ok(None);
        }
    }
    Ok(Some(results))
}

/// Measures all lines with these nodes, or with one in this process that has its data in `embedded`.
async fn measure_rows(
    options: &Options,
    nodes: &mut Nodes,
    embedded: Option<&Path>,
    results: &mut Results,
    report: &mut impl FnMut(&ResultLine),
) -> Result<(), String> {
    nodes.start().await?;
    let embedded = match embedded {
        Some(folder) => Some(load::start(folder).await?),
        None => None,
    };
    let mut target = match &embedded {
        Some(node) => append::Target::embedded(node.clone()),
        None => append::Target::remote(nodes, options.clients).await?,
    };
    let singles = options.writers.iter().map(|writers| (*writers, 1));
    let batches = [(1, options.batch), (16, options.batch)].into_iter().filter(|_| options.batch > 1);
    for (writers, batch) in singles.chain(batches) {
        let row = target.measure(options, writers, batch, &results.baseline).await?;
        report(&ResultLine::Row(row.clone()));
        results.rows.push(row);
    }
    if let Some(node) = embedded {
        node.stop().await;
    }
    Ok(())
}

/// One line of the output.
#[derive(Clone, Debug)]
pub(crate) enum ResultLine {
    /// The disk's own rate.
    Baseline(Baseline),
    /// A measurement.
    Row(Row),
}

/// All lines of a run of `bench process`.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct ProcessResults {
    /// Payloads that one thread decodes per second.
    pub decoding_per_s: f64,
    /// The measurements.
    pub rows: Vec<ProcessRow>,
}

/// Measures how fast a processor catches up, with each of these numbers of processes, and passes each line to `report`
/// as soon as it is measured. Returns `None` if interrupted.
///
/// # Errors
///
/// If the run fails, or events were not handled.
pub(crate) async fn run_process(
    load: &ProcessLoad,
    counts: &[usize],
    program: &Path,
    mut report: impl FnMut(f64, Option<&ProcessRow>),
) -> Result<Option<ProcessResults>, String> {
    let decoding = process::decoding_rate(load)?;
    report(decoding, None);
    let mut results = ProcessResults { decoding_per_s: decoding.round(), rows: Vec::new() };
    for count in counts {
        let add = |row: ProcessRow| {
            report(decoding, Some(&row));
            results.rows.push(row);
        };
        let measure = async |nodes: &mut Nodes| process::measure(load, nodes, program, (*count, decoding), add).await;
        if with_nodes(program, *count, &[], measure).await?.is_none() {
            return Ok(None);
        }
    }
    Ok(Some(results))
}

/// Measures how long events wait for their handler while owners change, `rounds` times each: as planned, or also by
/// failures. Returns `None` if interrupted.
///
/// # Errors
///
/// If the run fails.
pub(crate) async fn run_takeover(
    program: &Path,
    scenarios: &[Scenario],
    rounds: usize,
) -> Result<Option<TakeoverResults>, String> {
    let records = temporary_folder()?;
    let flags = ["--records".into(), records.path().into()];
    with_nodes(program, 3, &flags, async |nodes| takeover::measure(nodes, records.path(), scenarios, rounds).await)
        .await
}

/// Measures what a healthy event costs while sequences are set aside. Returns `None` if interrupted.
///
/// # Errors
///
/// If the run fails.
pub(crate) async fn run_set_aside(
    program: &Path,
    sequences: u64,
    events: u64,
) -> Result<Option<SetAsideResults>, String> {
    with_nodes(program, 3, &["--failing".into()], async |nodes| set_aside::measure(nodes, sequences, events).await)
        .await
}

/// Measures what idle segments cost, each line for `time`, and how fast a new node gets its share of them. Returns
/// `None` if interrupted.
///
/// # Errors
///
/// If the run fails.
pub(crate) async fn run_segments(
    program: &Path,
    segments: u32,
    time: Duration,
) -> Result<Option<SegmentsResults>, String> {
    let (mut interrupt, folder) = (Interrupt::listen(), temporary_folder()?);
    let mut nodes = Nodes::new(program, folder.path(), 4)?;
    let measured = interrupt.race(segments::measure(&mut nodes, program, segments, time)).await;
    nodes.stop().await;
    measured
}

/// Starts nodes with the processors that `flags` select, measures, and stops them. Returns `None` if interrupted.
async fn with_nodes<T>(
    program: &Path,
    count: usize,
    flags: &[OsString],
    measure: impl AsyncFnOnce(&mut Nodes) -> Result<T, String>,
) -> Result<Option<T>, String> {
    with_command(program, count, [&[NODE_COMMAND.into()], flags].concat(), measure).await
}

/// Does the same with nodes that this subcommand runs.
async fn with_command<T>(
    program: &Path,
    count: usize,
    command: Vec<OsString>,
    measure: impl AsyncFnOnce(&mut Nodes) -> Result<T, String>,
) -> Result<Option<T>, String> {
    let (mut interrupt, folder) = (Interrupt::listen(), temporary_folder()?);
    let mut nodes = Nodes::with_command(program, folder.path(), count, command)?;
    let run = async {
        nodes.start().await?;
        measure(&mut nodes).await
    };
    let measured = interrupt.race(run).await;
    nodes.stop().await;
    measured
}

fn temporary_folder() -> Result<tempfile::TempDir, String> {
    let folder = tempfile::Builder::new().prefix("evener-bench-").tempdir();
    folder.map_err(|error| format!("failed to create a directory for the data: {error}"))
}
