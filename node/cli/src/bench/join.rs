//! How long a new node takes to catch up with a cluster of three, and the latency of appends meanwhile, beside that
//! before it was started.

use std::{
    os::unix::fs::symlink,
    path::Path,
    time::{Duration, Instant},
};

use evener::{Node, Position};
use futures::{StreamExt, stream::FuturesUnordered};
use rand::{SeedableRng, rngs::SmallRng};
use serde::Serialize;

use super::{
    disk,
    load::{Load, failed},
    meter::{Latencies, Meter, rounded},
};
use crate::harness::{Nodes, TimeShares};

/// The time between two appends, whether or not the first is answered.
const INTERVAL: Duration = Duration::from_millis(1);

/// The results of a run.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct JoinResults {
    /// Megabytes of the log.
    pub log_mb: u64,
    /// Seconds from the start of the new node until it has applied that log.
    pub caught_up_s: f64,
    /// The median latency of appends before.
    pub before_p50_us: u64,
    /// Its 99th percentile.
    pub before_p99_us: u64,
    /// The median latency of appends meanwhile.
    pub joining_p50_us: u64,
    /// Its 99th percentile.
    pub joining_p99_us: u64,
    /// How busy the machine was meanwhile.
    #[serde(flatten)]
    pub machine: TimeShares,
}

/// Runs the benchmark in `folder`; `time` is that of the measurement before the new node starts. That has
/// its data in `new_folder`, an absolute path, if one is given.
///
/// # Errors
///
/// If the run fails.
pub(crate) async fn run_join(
    load: Load,
    time: Duration,
    program: &Path,
    folder: &Path,
    new_folder: Option<&Path>,
) -> Result<JoinResults, String> {
    if let Some(new_folder) = new_folder {
        let link = folder.join("n4");
        symlink(new_folder, &link).map_err(|error| format!("cannot create {}: {error}", link.display()))?;
    }
    let mut nodes = Nodes::new(program, folder, 4)?;
    let results = measure(&mut nodes, load, time, folder).await;
    nodes.stop().await;
    results
}

async fn measure(nodes: &mut Nodes, load: Load, time: Duration, folder: &Path) -> Result<JoinResults, String> {
    for name in ["n1", "n2", "n3"] {
        nodes.restart(name).await?;
    }
    let client = Node::connect(&nodes.urls()).map_err(failed)?;
    load.append(&client, 0, load.events).await?;
    let wait = async || {
        tokio::time::sleep(time).await;
        Ok(())
    };
    // The nodes still write index files.
    wait().await?;
    let before = appending(&client, load, wait()).await?;
    let log_mb = disk::bytes_in(&folder.join("n1/chunks")) / 1_000_000;
    let (meter, began) = (Meter::start(&[]), Instant::now());
    let join = async {
        nodes.restart("n4").await?;
        let new = Node::connect(&nodes.each_url()[3].1).map_err(failed)?;
        new.tail(Position(load.events)).next().await.map(drop).map_err(failed)
    };
    let joining = appending(&client, load, join).await?;
    Ok(JoinResults {
        log_mb,
        caught_up_s: rounded(began.elapsed().as_secs_f64()),
        before_p50_us: before.p50(),
        before_p99_us: before.p99(),
        joining_p50_us: joining.p50(),
        joining_p99_us: joining.p99(),
        machine: meter.stop().machine,
    })
}

/// Appends at a constant rate until `work` ends.
async fn appending(
    client: &Node,
    load: Load,
    work: impl Future<Output = Result<(), String>>,
) -> Result<Latencies, String> {
    let (mut times, mut random) = (Latencies::new(), SmallRng::seed_from_u64(rand::random()));
    let (mut work, mut due, mut sent) =
        (std::pin::pin!(work), tokio::time::interval(INTERVAL), FuturesUnordered::new());
    loop {
        tokio::select! {
            ended = &mut work => break ended?,
            _ = due.tick() => {
                let (append, at) = (client.append_raw([load.event(1, &mut random)]), Instant::now());
                sent.push(async move { append.await.map(|_| at.elapsed()).map_err(failed) });
            }
            Some(time) = sent.next() => times.record(time?),
        }
    }
    while let Some(time) = sent.next().await {
        times.record(time?);
    }
    Ok(times)
}
