//! One result line: a number of writers, each with one append in flight.

use std::{sync::Arc, time::Duration};

use evener::Node;
use parking_lot::Mutex;
use rand::{SeedableRng, rngs::SmallRng};
use serde::Serialize;
use tokio::{task::JoinSet, time::Instant};

use super::{
    Baseline, Options,
    load::{Load, failed, read_back},
    meter::{Latencies, Meter, rounded},
};
use crate::harness::{Nodes, TimeShares};

/// How long the load runs before the measurement starts.
const WARM_UP: Duration = Duration::from_millis(500);

/// The measurements of one line.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct Row {
    /// Server processes; 0 for a node in the process of the writers.
    pub nodes: usize,
    /// Writers, each with one append in flight.
    pub writers: usize,
    /// Events per append.
    pub batch: usize,
    /// Events acknowledged after a quorum had synced them, per second.
    pub events_per_s: f64,
    /// Appends per second, relative to the disk's `fdatasync` rate in the same run.
    pub appends_per_fdatasync: f64,
    /// The median latency of an append.
    pub p50_us: u64,
    /// The 99th percentile of the latency.
    pub p99_us: u64,
    /// Processor time of all processes, including the load generator, per million events.
    pub cpu_s_per_million: f64,
    /// Bytes that each node made the disk write, per byte of payloads and attributes.
    pub written_per_byte: f64,
    /// How busy the machine was meanwhile.
    #[serde(flatten)]
    pub machine: TimeShares,
    /// Events acknowledged, including the warm-up.
    pub acked: u64,
    /// Events that were read back.
    pub stored: u64,
}

/// What the writers append to.
pub(super) struct Target {
    /// The handles that they share.
    handles: Vec<Node>,
    processes: Vec<u32>,
    /// The events of earlier lines.
    head: u64,
}

impl Target {
    pub(super) fn embedded(node: Node) -> Self {
        Self { handles: vec![node], processes: Vec::new(), head: 0 }
    }

    /// Returns clients that are spread over all nodes, each with connections of its own.
    pub(super) async fn remote(nodes: &Nodes, clients: usize) -> Result<Self, String> {
        let credentials = nodes.writer_credentials("writer").await?;
        let mut urls: Vec<_> = nodes.each_url().into_iter().map(|(_, url)| url).collect();
        let handles = (0..clients).map(|_| {
            let client = Node::connect_with(&urls.join(","), credentials.clone()).map_err(failed);
            urls.rotate_left(1);
            client
        });
        Ok(Self { handles: handles.collect::<Result<_, _>>()?, processes: nodes.process_ids(), head: 0 })
    }

    /// Measures one line.
    pub(super) async fn measure(
        &mut self,
        options: &Options,
        writers: usize,
        batch: usize,
        baseline: &Baseline,
    ) -> Result<Row, String> {
        let load = Load { events: 0, streams: options.streams, batch: batch as u64, bytes: options.bytes };
        let (from, times) = (Instant::now() + WARM_UP, Arc::new(Mutex::new(Latencies::new())));
        let until = from + options.time;
        let nodes = self.handles.iter().cycle().take(writers);
        let tasks: JoinSet<_> = nodes.map(|node| write(node.clone(), load, times.clone(), from, until)).collect();
        tokio::time::sleep_until(from).await;
        let meter = Meter::start(&self.processes);
        tokio::time::sleep_until(until).await;
        let spent = meter.stop();
        let acked = tasks.join_all().await.into_iter().sum::<Result<u64, _>>()?;
        let stored = read_back(&self.handles[0], self.head, acked).await?;
        self.head += stored;
        let times = times.lock();
        let (events, appends_per_s) = (times.0.len() * load.batch, times.0.len() as f64 / options.time.as_secs_f64());
        let bytes = events.max(1) * load.event_bytes() * self.processes.len().max(1) as u64;
        Ok(Row {
            nodes: self.processes.len(),
            writers,
            batch,
            events_per_s: (appends_per_s * batch as f64).round(),
            appends_per_fdatasync: rounded(appends_per_s / baseline.fdatasync_per_s),
            p50_us: times.p50(),
            p99_us: times.p99(),
            cpu_s_per_million: spent.cpu_s_per_million(events),
            written_per_byte: rounded(spent.written as f64 / bytes as f64),
            machine: spent.machine,
            acked,
            stored,
        })
    }
}

/// Appends until `until`, and records the appends that end within the measured time; returns the number of events.
async fn write(
    node: Node,
    load: Load,
    times: Arc<Mutex<Latencies>>,
    from: Instant,
    until: Instant,
) -> Result<u64, String> {
    let (mut random, mut acked) = (SmallRng::seed_from_u64(rand::random()), 0);
    loop {
        let append = node.append_raw((acked..acked + load.batch).map(|nth| load.event(nth, &mut random)));
        let at = Instant::now();
        append.await.map_err(|error| format!("an append failed: {error}"))?;
        acked += load.batch;
        match Instant::now() {
            now if now > until => return Ok(acked),
            now if now >= from => times.lock().record(now - at),
            _ => {}
        }
    }
}
