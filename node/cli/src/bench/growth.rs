//! The cost of a growing log: an embedded node takes events in batches, and answers the same queries after a hundredth
//! and after each tenth of them. At the end it is started as a process of its own, and killed under load.

use std::{
    path::Path,
    time::{Duration, Instant},
};

use evener::{
    Criteria, Criterion, Node, Position,
    error::ApiError,
    node::Reading,
    settings::{Size, Value},
};
use rand::{SeedableRng, rngs::SmallRng};
use rustix::process::Signal;
use serde::Serialize;

use super::{
    condition::{self, ConditionResults},
    disk,
    load::{Load, RARE, failed, read_back, start_with},
    meter::{Latencies, Meter, memory_mb, metric, peak_memory_mb, rounded},
};
use crate::harness::{Nodes, TimeShares};

/// How often each query is repeated; its median counts.
const QUERIES: u64 = 21;

/// The results of a run.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct GrowthResults {
    /// The measurements, by the length of the log.
    pub rows: Vec<GrowthRow>,
    /// The rate of appends in the last tenth, relative to that in the first.
    pub last_to_first: f64,
    /// The most megabytes of memory that this process has had, including the load.
    pub peak_memory_mb: u64,
    /// What conditions cost at the end.
    pub at_end: ConditionResults,
    /// The queries while no file is cached, after the first line and after the last one.
    pub cold: Vec<ColdRow>,
    /// The node as a process of its own.
    pub restarted: Restarted,
}

/// The queries of a [`GrowthRow`] while no file is cached.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct ColdRow {
    /// Events in the log.
    pub events: u64,
    /// Microseconds to read ten events with a rare tag.
    pub cold_rare_us: u64,
    /// Microseconds to read ten events with a rare and a frequent tag.
    pub cold_rare_and_frequent_us: u64,
    /// Microseconds to search for a type that does not exist.
    pub cold_absent_us: u64,
    /// Microseconds to read 4 KiB of such a file.
    pub cold_read_us: u64,
}

/// The measurements of a process that is started with the whole log.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct Restarted {
    /// Milliseconds until it is ready.
    pub start_ms: u64,
    /// Its megabytes of memory then.
    pub started_memory_mb: u64,
    /// Its megabytes of memory while it takes in events as fast as it can.
    pub loaded_memory_mb: u64,
    /// Milliseconds until it is ready again after it was killed under that load.
    pub start_after_kill_ms: u64,
}

/// The measurements at one length of the log.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct GrowthRow {
    /// Events in the log.
    pub events: u64,
    /// Events appended per second since the previous line.
    pub appended_per_s: f64,
    /// Processor time per million of them.
    pub cpu_s_per_million: f64,
    /// How busy the machine was meanwhile.
    #[serde(flatten)]
    pub machine: TimeShares,
    /// Microseconds to read ten events with a rare tag, from anywhere in the log.
    pub rare_us: u64,
    /// Microseconds to read ten events with a rare and a frequent tag.
    pub rare_and_frequent_us: u64,
    /// Microseconds to search for a type that does not exist.
    pub absent_us: u64,
    /// Microseconds to append an event under a condition on the whole log.
    pub condition_us: u64,
    /// Megabytes of memory of this process, including the load.
    pub memory_mb: u64,
    /// Bytes on the disk for each event, beside its payload and attributes.
    pub overhead_bytes: u64,
    /// Bytes that the disk has written so far, per byte of payloads and attributes.
    pub written_per_byte: f64,
}

/// Runs the benchmark in `folder` and passes each line to `report` as soon as it is measured. `time` is that of each
/// measurement under load at the end.
///
/// # Errors
///
/// If the run fails, or events are missing.
pub(crate) async fn run_growth(
    load: Load,
    filter_bytes: Option<Size>,
    time: Duration,
    program: &Path,
    folder: &Path,
    mut report: impl FnMut(&GrowthRow),
) -> Result<GrowthResults, String> {
    let node = start_with(folder, |settings| {
        settings.filter_bytes = filter_bytes.unwrap_or(settings.filter_bytes);
        // The queries are repeated, so the node's cache would answer them without the index or the files.
        settings.cache_bytes = Size(0);
    })
    .await?;
    let (mut rows, mut cold, mut from, mut written) = (Vec::new(), Vec::new(), 0, 0);
    let mut random = SmallRng::seed_from_u64(u64::MAX);
    for percent in [1].into_iter().chain((10..=100).step_by(10)) {
        let (events, meter) = ((load.events * percent).div_ceil(100), Meter::start(&[]));
        load.append(&node, from, events).await?;
        let spent = meter.stop();
        written += spent.written;
        let guarded = |_| node.append_raw([load.event(1, &mut random)]).unless(absent(), Position(0));
        let row = GrowthRow {
            events,
            appended_per_s: spent.per_second(events - from),
            cpu_s_per_million: spent.cpu_s_per_million(events - from),
            machine: spent.machine,
            rare_us: warm(|nth| ten_with(&node, &["audited"], nth, events)).await?,
            rare_and_frequent_us: warm(|nth| ten_with(&node, &["tenant=0", "audited"], nth, events)).await?,
            absent_us: warm(|_| node.read(absent()).local()).await?,
            condition_us: median(guarded).await?,
            memory_mb: memory_mb(std::process::id()),
            overhead_bytes: (disk::bytes_in(folder) / events).saturating_sub(load.event_bytes()),
            written_per_byte: rounded(written as f64 / (events * load.event_bytes()) as f64),
        };
        report(&row);
        rows.push(row);
        if from == 0 {
            cold.push(measure_cold(&node, events, folder).await?);
        }
        from = events;
    }
    let peak_memory_mb = peak_memory_mb(std::process::id());
    let at_end = condition::measure_all(&node, load, time, folder).await?;
    read_back(&node, 0, load.events).await?;
    cold.push(measure_cold(&node, load.events, folder).await?);
    node.stop().await;
    let first = 10.0 / (1.0 / rows[0].appended_per_s + 9.0 / rows[1].appended_per_s);
    let last_to_first = rounded(rows[10].appended_per_s / first);
    let budget = filter_bytes.map(|size| format!("--filter-bytes={}", size.show()).into());
    let mut nodes = Nodes::with_command(program, folder, 1, ["serve".into()].into_iter().chain(budget).collect())?;
    let restarted = restart(&mut nodes, load, time).await;
    nodes.stop().await;
    Ok(GrowthResults { rows, last_to_first, peak_memory_mb, at_end, cold, restarted: restarted? })
}

async fn measure_cold(node: &Node, events: u64, folder: &Path) -> Result<ColdRow, String> {
    if metric(node.url().unwrap_or_default(), "evener_cache_bytes").await? != Some(0) {
        return Err("the node's cache is not empty, so the queries would not be cold".into());
    }
    let cold = async |query: &dyn Fn(u64) -> Reading| {
        let evicted = |nth| {
            disk::evict(folder);
            query(nth)
        };
        median(evicted).await
    };
    Ok(ColdRow {
        events,
        cold_rare_us: cold(&|nth| ten_with(node, &["audited"], nth, events)).await?,
        cold_rare_and_frequent_us: cold(&|nth| ten_with(node, &["tenant=0", "audited"], nth, events)).await?,
        cold_absent_us: cold(&|_| node.read(absent()).local()).await?,
        cold_read_us: disk::cold_read_us(&folder.join("n1/chunks")).map_err(|error| error.to_string())?,
    })
}

/// Returns criteria that no event matches.
fn absent() -> Criteria {
    Criteria(vec![Criterion { types: vec!["bench.absent.v1".into()], tags: vec![] }])
}

async fn restart(nodes: &mut Nodes, load: Load, time: Duration) -> Result<Restarted, String> {
    let start = async |nodes: &mut Nodes| {
        let began = Instant::now();
        nodes.start().await.map(|()| began.elapsed().as_millis() as u64)
    };
    let start_ms = start(nodes).await?;
    let (process, client) = (nodes.process_ids()[0], Node::connect(&nodes.urls()).map_err(failed)?);
    let started_memory_mb = memory_mb(process);
    let mut appending = Box::pin(load.append(&client, load.events, u64::MAX / 2));
    tokio::time::timeout(time, &mut appending).await.unwrap_or(Ok(()))?;
    let loaded_memory_mb = memory_mb(process);
    nodes.signal("n1", Signal::KILL);
    drop(appending);
    nodes.stop().await;
    Ok(Restarted { start_ms, started_memory_mb, loaded_memory_mb, start_after_kill_ms: start(nodes).await? })
}

/// Returns the n-th of the reads of ten events with these tags, which begin all over a log of this many events.
fn ten_with(node: &Node, tags: &[&str], nth: u64, events: u64) -> Reading {
    let tags = tags.iter().map(|tag| (*tag).to_owned()).collect();
    let from = Position(events.saturating_sub(11 * RARE) / QUERIES * nth);
    node.read(Criteria(vec![Criterion { types: vec![], tags }])).from(from).limit(10).local()
}

/// Returns the median microseconds of queries that were made before.
async fn warm(query: impl Fn(u64) -> Reading) -> Result<u64, String> {
    median(&query).await?;
    median(&query).await
}

async fn median<T, Q: IntoFuture<Output = Result<T, ApiError>>>(
    mut query: impl FnMut(u64) -> Q,
) -> Result<u64, String> {
    let mut times = Latencies::new();
    for nth in 0..QUERIES {
        let (query, began) = (query(nth), Instant::now());
        query.await.map_err(failed)?;
        times.record(began.elapsed());
    }
    Ok(times.p50())
}
