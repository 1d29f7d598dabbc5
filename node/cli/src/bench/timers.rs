//! What pending timers cost, and how punctually they fire, against the same cluster without timers.

use std::{
    path::Path,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use evener::{
    ContextId, Criteria, Position, RawEvent,
    client::Client,
    engine::{Consistency, ListTimers, Read, TimedAppend},
};
use evener_core::{
    common::Timestamp,
    events::{
        DataKind,
        append::{Condition, Request},
        timer::{Due, NewTimer, TimerChange},
    },
};
use futures::{StreamExt, TryStreamExt, stream};
use serde::Serialize;
use tokio::time::{Instant, interval, sleep};
use uuid::Uuid;

use super::{
    load::failed,
    meter::{Latencies, memory_mb, rounded},
    with_command,
};
use crate::harness::Nodes;

/// The events or timers of one request, and the requests in flight.
const BATCH: usize = 500;
const IN_FLIGHT: usize = 4;
const PAYLOAD_BYTES: usize = 200;
/// The delay of the timers that stay pending.
const FAR: Duration = Duration::from_secs(365 * 86_400);
/// The time between two of the appends whose latency is measured, and between two steady firings.
const APPEND_INTERVAL: Duration = Duration::from_millis(2);
const FIRING_INTERVAL: Duration = Duration::from_millis(1);

/// The measurements with a number of pending timers.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct TimersRow {
    /// The pending timers.
    pub pending: usize,
    /// How many of them were set per second.
    pub set_per_s: f64,
    /// The most memory that a node has.
    pub memory_mb: u64,
    /// The time until a killed node is ready again.
    pub restart_s: f64,
    /// The median latency of 500 appends per second.
    pub append_p50_ms: f64,
    /// Its 99th percentile.
    pub append_p99_ms: f64,
    /// The median time from the due time until a tail has the event, at 1,000 firings per second.
    pub late_p50_ms: f64,
    /// Its 99th percentile.
    pub late_p99_ms: f64,
    /// The rate at which timers fire that are due together.
    pub burst_per_s: f64,
    /// The rate at which as many events are appended in batches.
    pub batched_per_s: f64,
}

/// Measures three nodes without pending timers, and then with each of these numbers. Returns `None` if interrupted.
pub(crate) async fn run_timers(
    program: &Path,
    pending: &[usize],
    burst: usize,
    time: Duration,
) -> Result<Option<Vec<TimersRow>>, String> {
    let run = async |nodes: &mut Nodes| {
        let (client, mut rows, mut set) = (Client::connect(&nodes.urls()).map_err(failed)?, Vec::new(), 0);
        for pending in [0].iter().chain(pending).copied() {
            let begun = Instant::now();
            set_timers(&client, "pending", set..pending, |_| Due::After(FAR)).await?;
            let set_per_s = (pending.saturating_sub(set) as f64 / begun.elapsed().as_secs_f64()).round();
            set = set.max(pending);
            // The nodes write their index files and a checkpoint after so many events.
            sleep(time).await;
            let appends = append_latencies(&client, time).await?;
            let memory_mb = nodes.process_ids().into_iter().map(memory_mb).max().unwrap_or_default();
            let late = lateness(&client, time).await?;
            let (burst_per_s, batched_per_s) = rates(&client, burst).await?;
            let [append_p50_ms, append_p99_ms, late_p50_ms, late_p99_ms] =
                [appends.p50(), appends.p99(), late.p50(), late.p99()].map(|us| us as f64 / 1_000.0);
            let (name, begun) = (nodes.name(2), Instant::now());
            nodes.kill(&name);
            nodes.restart(&name).await?;
            let ready = Client::connect(&nodes.each_url()[2].1).map_err(failed)?.within(Duration::from_secs(600));
            ready.get(ListTimers::default()).await.map_err(failed)?;
            let restart_s = rounded(begun.elapsed().as_secs_f64());
            rows.push(TimersRow {
                pending: set,
                set_per_s,
                memory_mb,
                restart_s,
                append_p50_ms,
                append_p99_ms,
                late_p50_ms,
                late_p99_ms,
                burst_per_s,
                batched_per_s,
            });
        }
        Ok(rows)
    };
    with_command(program, 3, vec!["serve".into()], run).await
}

fn event(kind: &str, nth: usize) -> RawEvent {
    let mut data = nth.to_le_bytes().to_vec();
    data.resize(PAYLOAD_BYTES, 0);
    let (source, stream) = ("/evener/bench".into(), Some(format!("order-{nth}")));
    RawEvent {
        id: Uuid::new_v4(),
        source,
        kind: kind.into(),
        stream,
        data_kind: DataKind::Binary,
        data,
        ..Default::default()
    }
}

/// Sets timers, each with a condition that holds.
async fn set_timers(
    client: &Client,
    kind: &str,
    numbers: std::ops::Range<usize>,
    due: impl Fn(usize) -> Due,
) -> Result<(), String> {
    let change = |nth| {
        let conditions = vec![Condition { criteria: Criteria::tags([format!("paid={nth}")]), marker: Position(0) }];
        let timer = NewTimer { due: due(nth), event: event(kind, nth), conditions, expect: Vec::new() };
        TimerChange::new(format!("{kind}-{nth}"), Some(timer))
    };
    let requests = stream::iter(numbers)
        .map(change)
        .chunks(BATCH)
        .map(async |timers| client.get(TimedAppend { append: Request::default(), timers }.prepared()?).await.map(drop));
    requests.buffered(IN_FLIGHT).try_collect().await.map_err(failed)
}

async fn append_latencies(client: &Client, time: Duration) -> Result<Latencies, String> {
    let (mut latencies, mut ticks, end) = (Latencies::new(), interval(APPEND_INTERVAL), Instant::now() + time);
    // Each latency counts from when its append was due, so that a stall counts for all that it has delayed.
    while let Some(due) = Some(ticks.tick().await).filter(|due| *due < end) {
        client.append(&Request { events: vec![event("plain", 0)], ..Request::default() }).await.map_err(failed)?;
        latencies.record(due.elapsed());
    }
    Ok(latencies)
}

fn now() -> Duration {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default()
}

async fn lateness(client: &Client, time: Duration) -> Result<Latencies, String> {
    let count = time.div_duration_f64(FIRING_INTERVAL) as usize;
    let first = Timestamp(0).after(now() + Duration::from_secs(1) + time / 4);
    let (due, from) = (|nth: usize| first.after(FIRING_INTERVAL * nth as u32), head(client).await?);
    set_timers(client, "steady", 0..count, |nth| Due::At(due(nth))).await?;
    let (mut tail, mut latencies) = (client.tail(Read { from: Position(from), ..Read::default() }), Latencies::new());
    while latencies.0.len() < count as u64 {
        let page = tail.page().await.map_err(failed)?.ok_or("the tail has ended")?;
        for stored in page.unpack().map_err(failed)?.events.iter() {
            let nth = usize::from_le_bytes(*stored.event.data.first_chunk().ok_or("an event has lost its data")?);
            latencies.record(now().saturating_sub(due(nth).since(Timestamp(0))));
        }
    }
    Ok(latencies)
}

async fn head(client: &Client) -> Result<u64, String> {
    Ok(client.head(ContextId::DEFAULT, Consistency::Linearizable).await.map_err(failed)?.0)
}

/// Returns the rate of a burst of timers, and that of as many events in batches.
async fn rates(client: &Client, count: usize) -> Result<(f64, f64), String> {
    let per_s = |begun: Instant| (count as f64 / begun.elapsed().as_secs_f64()).round();
    let begun = Instant::now();
    let appends = stream::iter(0..count).map(|nth| event("batched", nth)).chunks(BATCH);
    let appends = appends.map(async |events| client.append(&Request { events, ..Request::default() }).await.map(drop));
    appends.buffered(IN_FLIGHT).try_collect::<()>().await.map_err(failed)?;
    let (batched, end) = (per_s(begun), head(client).await? + count as u64);
    client.get(evener::engine::PauseTimers::default()).await.map_err(failed)?;
    set_timers(client, "burst", 0..count, |_| Due::At(Timestamp(0))).await?;
    let begun = Instant::now();
    client.get(evener::engine::ResumeTimers::default()).await.map_err(failed)?;
    while head(client).await? < end {
        sleep(Duration::from_millis(5)).await;
    }
    Ok((per_s(begun), batched))
}
