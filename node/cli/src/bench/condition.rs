//! The cost of conditions: appends without any, with one that begins at a recent marker, and with the worst ones on the
//! whole log. Beside each, the latency of another writer whose appends have no condition: none may wait for the others'
//! searches.

use std::{
    path::Path,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::{Duration, Instant},
};

use evener::{Criteria, Criterion, Node, Position, codes, error::ApiError};
use evener_core::common::CONDITIONS_BYTES_MAX;
use rand::{SeedableRng, rngs::SmallRng};
use serde::Serialize;
use tokio::task::JoinSet;

use super::{
    disk::{self, Baseline},
    load::{Load, failed, start},
    meter::{Latencies, Meter},
};
use crate::harness::TimeShares;

/// Writers with conditions, each with one append in flight.
const WRITERS: usize = 16;

/// The conditions of one measurement.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Conditions {
    /// Only the other writer appends.
    NoWriters,
    /// None.
    None,
    /// No event with the writer's tag since its last append.
    Recent,
    /// Two frequent tags that no event has together, on the whole log: a search compares all events with either.
    WholeLog,
    /// As many such items as a condition may have. On a long log they exceed the budget, and are refused in the end.
    Worst,
}

/// The results of a run.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct ConditionResults {
    /// The disk's own rate.
    pub baseline: Baseline,
    /// The measurements.
    pub rows: Vec<ConditionRow>,
}

/// The measurement with one kind of conditions.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct ConditionRow {
    /// The conditions.
    pub conditions: Conditions,
    /// Appends with them that were stored, per second.
    pub appends_per_s: f64,
    /// The median latency of another writer without conditions.
    pub other_p50_us: u64,
    /// The 99th percentile of its latency.
    pub other_p99_us: u64,
    /// Processor time per million events of all writers.
    pub cpu_s_per_million: f64,
    /// How busy the machine was meanwhile.
    #[serde(flatten)]
    pub machine: TimeShares,
}

/// Runs the benchmark in `folder`: on a log of `load.events` events, `time` for each measurement.
///
/// # Errors
///
/// If the run fails.
pub(crate) async fn run_condition(load: Load, time: Duration, folder: &Path) -> Result<ConditionResults, String> {
    let node = start(folder).await?;
    load.append(&node, 0, load.events).await?;
    let results = measure_all(&node, load, time, folder).await;
    node.stop().await;
    results
}

/// Measures each kind of conditions on a node that has the events of `load`.
pub(super) async fn measure_all(
    node: &Node,
    load: Load,
    time: Duration,
    folder: &Path,
) -> Result<ConditionResults, String> {
    let (baseline, mut rows) = (disk::measure(folder, load.bytes, time / 2)?, Vec::new());
    for kind in [Conditions::NoWriters, Conditions::None, Conditions::Recent, Conditions::WholeLog, Conditions::Worst] {
        rows.push(measure(node, load, kind, time).await.map_err(failed)?);
    }
    Ok(ConditionResults { baseline, rows })
}

async fn measure(node: &Node, load: Load, conditions: Conditions, time: Duration) -> Result<ConditionRow, ApiError> {
    let (appends, meter, began) = (Arc::new(AtomicU64::new(0)), Meter::start(&[]), Instant::now());
    let writers = (0..WRITERS).filter(|_| conditions != Conditions::NoWriters);
    let mut writers: JoinSet<_> =
        writers.map(|nth| write(node.clone(), load, conditions, nth, appends.clone())).collect();
    let (mut times, mut random) = (Latencies::new(), SmallRng::seed_from_u64(rand::random()));
    while began.elapsed() < time {
        let at = Instant::now();
        node.append_raw([load.event(1, &mut random)]).await?;
        times.record(at.elapsed());
    }
    let (spent, appends) = (meter.stop(), appends.load(Relaxed));
    if let Some(Ok(error)) = writers.try_join_next() {
        return Err(error);
    }
    writers.shutdown().await;
    Ok(ConditionRow {
        conditions,
        appends_per_s: spent.per_second(appends),
        other_p50_us: times.p50(),
        other_p99_us: times.p99(),
        cpu_s_per_million: spent.cpu_s_per_million(appends + times.0.len()),
        machine: spent.machine,
    })
}

/// Appends events under these conditions until it fails.
async fn write(node: Node, load: Load, conditions: Conditions, writer: usize, appends: Arc<AtomicU64>) -> ApiError {
    // No event has this tag before the measurement.
    let tag = format!("writer={conditions:?}-{writer}");
    let item = |tags| Criterion { types: vec![], tags };
    let never = |nth: u32| item(vec![format!("tenant={}", nth % 10), format!("tenant={}", (nth + 1) % 10)]);
    let items_max = CONDITIONS_BYTES_MAX / Criteria(vec![never(0)]).bytes() as u32;
    let (mut random, mut marker) = (SmallRng::seed_from_u64(rand::random()), Position(0));
    loop {
        let mut event = load.event(1, &mut random);
        event.tags.push(tag.clone());
        let append = node.append_raw([event]);
        let append = match conditions {
            Conditions::NoWriters | Conditions::None => append,
            Conditions::Recent => append.unless(Criteria(vec![item(vec![tag.clone()])]), marker),
            Conditions::WholeLog => append.unless(Criteria(vec![never(0)]), Position(0)),
            Conditions::Worst => append.unless(Criteria((0..items_max).map(never).collect()), Position(0)),
        };
        match append.await {
            Ok(appended) => marker = appended.next,
            // The criteria are sized to fit, so the limit that a search can exceed is `condition_probes_max`.
            Err(error) if error.is(&codes::OVERLOADED) || error.is(&codes::LIMIT) => continue,
            Err(error) => return error,
        }
        appends.fetch_add(1, Relaxed);
    }
}
