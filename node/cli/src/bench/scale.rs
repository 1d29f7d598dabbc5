//! What more nodes or workers add: the rate at which a processor works off a backlog, if its handler is limited to a
//! fixed rate in each process, as by a database connection. The time ends with the slowest segment.

use std::{path::Path, sync::Arc, time::Duration};

use evener::{
    client::Client,
    engine::{Cluster, What, ask},
    prelude::{Node, Processor, Raw, State},
};
use parking_lot::Mutex;
use serde::Serialize;
use tokio::{
    task::JoinSet,
    time::{Instant, sleep, sleep_until},
};

use super::{
    process::{Load, append_all, change, handled_events, wait_created, wait_passed},
    with_nodes,
};
use crate::harness::Nodes;

/// The processor that the nodes embed, and the one that workers handle.
const ON_NODES: &str = "nodes";
const ON_WORKERS: &str = "workers";
/// So many that nine shares differ by little.
const SEGMENTS: u32 = 256;
/// How long the nodes or workers may take to get their shares, and the polling interval.
const SHARES_WAIT: Duration = Duration::from_secs(60);
const SHARES_POLL: Duration = Duration::from_millis(50);

/// One measurement.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct ScaleRow {
    /// What runs the handler: `nodes`, or `workers` of one node.
    pub on: &'static str,
    /// Their number.
    pub count: usize,
    /// Events handled per second.
    pub events_per_s: f64,
    /// That rate relative to the sum of their limits.
    pub of_linear: f64,
}

/// Returns the processor that each node embeds.
pub(crate) fn limited_processor(rate: u32) -> Processor {
    limited(ON_NODES, rate)
}

fn limited(name: &str, rate: u32) -> Processor {
    async fn take_turn(_: Raw, State((last, interval)): State<(Arc<Mutex<Instant>>, Duration)>) {
        let done = {
            let mut last = last.lock();
            *last = Instant::now().max(*last) + interval;
            *last
        };
        sleep_until(done).await;
    }
    let state = (Arc::new(Mutex::new(Instant::now())), Duration::from_secs(1) / rate);
    Processor::new(name).segments(SEGMENTS).on_any(take_turn).with_state(state)
}

/// Measures each of these numbers of nodes, and of workers, with a backlog for `time`. Returns `None` if interrupted.
pub(crate) async fn run_scale(
    program: &Path,
    counts: &[usize],
    rate: u32,
    time: Duration,
) -> Result<Option<Vec<ScaleRow>>, String> {
    let (mut rows, flags) = (Vec::new(), ["--limited-to".into(), rate.to_string().into()]);
    for (on, count) in [ON_NODES, ON_WORKERS].into_iter().flat_map(|on| counts.iter().map(move |count| (on, *count))) {
        let (nodes, workers) = if on == ON_NODES { (count, 0) } else { (1, count) };
        let linear = f64::from(rate) * count as f64;
        let events = (linear * time.as_secs_f64()).ceil() as u64;
        let measured =
            with_nodes(program, nodes, &flags, async |nodes| measure(nodes, on, workers, rate, events).await);
        let Some(rate) = measured.await? else { return Ok(None) };
        rows.push(ScaleRow {
            on,
            count,
            events_per_s: rate.round(),
            of_linear: (rate / linear * 100.0).round() / 100.0,
        });
    }
    Ok(Some(rows))
}

async fn measure(nodes: &Nodes, name: &str, workers: usize, rate: u32, events: u64) -> Result<f64, String> {
    let (client, mut working) = (Client::connect(&nodes.urls()).map_err(|error| error.to_string())?, JoinSet::new());
    for _ in 0..workers {
        let cluster = Node::connect(&nodes.urls()).map_err(|error| error.to_string())?;
        working.spawn(async move { cluster.work(limited(ON_WORKERS, rate)).await });
    }
    wait_created(&client, name).await?;
    for name in [ON_NODES, name] {
        change(&client, What::Pause(name.into())).await?;
    }
    let load = Load { only: None, events, keys: events, bytes: 100 };
    append_all(&load, &client).await?;
    wait_shared(&client, workers).await?;
    let begun = Instant::now();
    change(&client, What::Resume(name.into())).await?;
    wait_passed(events, &client, name).await?;
    let time = begun.elapsed();
    match handled_events(nodes, name).await? {
        handled if handled < events => Err(format!("expected {events} events to be handled, but only {handled} were")),
        _ => Ok(events as f64 / time.as_secs_f64()),
    }
}

/// Waits until all nodes and this many workers have their shares, so that the time does not include moves.
async fn wait_shared(client: &Client, workers: usize) -> Result<(), String> {
    let is_shared = |report: &Cluster| {
        let owned = || report.members.iter().map(|member| member.segments);
        report.unowned.is_empty()
            && owned().max() <= owned().min().map(|least| least + 1)
            && report.workers.len() == workers
            && (workers == 0 || report.workers_balanced.get(ON_WORKERS) == Some(&true))
    };
    let deadline = Instant::now() + SHARES_WAIT;
    while !is_shared(&*client.get(ask::ClusterStatus).await.map_err(|error| error.to_string())?) {
        if Instant::now() > deadline {
            return Err(format!("the segments were not balanced within {SHARES_WAIT:?}"));
        }
        sleep(SHARES_POLL).await;
    }
    Ok(())
}
