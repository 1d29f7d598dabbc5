//! What many idle segments cost, beside the same cluster without them, and how long a new node takes to get its share.

use std::{collections::BTreeMap, path::Path, time::Duration};

use evener::{client::Client, engine::ask};
use serde::Serialize;
use tokio::time::{Instant, sleep};

use super::{
    meter::{memory_kib, rounded, wake_ups},
    programs,
};
use crate::harness::{MachineTime, Nodes, TimeShares, cpu_seconds};

const PROCESSOR: &str = "idle";
/// The time for the nodes to finish what a change has begun.
const SETTLE: Duration = Duration::from_secs(3);
/// The pause between two questions about the owners.
const POLL: Duration = Duration::from_millis(50);
/// How long the cluster may take to distribute its segments evenly.
const EVEN_MAX: Duration = Duration::from_secs(120);

/// The results of a run.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct SegmentsResults {
    /// The cluster without segments, and with them.
    pub rows: [IdleRow; 2],
    /// The memory that a segment adds to a node, which has the state of all and owns a third of them.
    pub bytes_per_segment: u64,
    /// Seconds from the start of a fourth node until the segments are evenly distributed.
    pub even_s: f64,
    /// Segments that changed their owner meanwhile.
    pub moved: usize,
    /// The fewest that have to.
    pub moved_min: u32,
    /// How busy the machine was meanwhile.
    #[serde(flatten)]
    pub machine: TimeShares,
}

/// Three nodes without events.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct IdleRow {
    /// Their segments.
    pub segments: u32,
    /// Their processor time together, in percent of one core.
    pub cpu_percent: f64,
    /// How often their threads were woken per second.
    pub wake_ups_per_s: f64,
    /// Entries that were added to the log.
    pub entries: u64,
    /// Their memory together.
    pub memory_kib: u64,
}

/// Measures with four nodes, of which none runs yet; `time` is that of each row.
pub(super) async fn measure(
    nodes: &mut Nodes,
    program: &Path,
    segments: u32,
    time: Duration,
) -> Result<SegmentsResults, String> {
    for name in ["n1", "n2", "n3"] {
        nodes.restart(name).await?;
    }
    let (client, machine) = (Client::connect(&nodes.urls()).map_err(|error| error.to_string())?, MachineTime::start());
    let without = idle_row(nodes, &client, 0, time).await?;
    programs::create(&client, program, PROCESSOR, segments).await?;
    wait_even(&client, segments, 3).await?;
    let with = idle_row(nodes, &client, segments, time).await?;
    let (before, begun) = (epochs(&client).await?, Instant::now());
    nodes.restart("n4").await?;
    wait_even(&client, segments, 4).await?;
    let even_s = rounded(begun.elapsed().as_secs_f64());
    sleep(SETTLE).await;
    let moved = epochs(&client).await?.iter().filter(|(segment, epoch)| before.get(segment) != Some(epoch)).count();
    Ok(SegmentsResults {
        bytes_per_segment: with.memory_kib.saturating_sub(without.memory_kib) * 1_024 / 3 / u64::from(segments),
        rows: [without, with],
        even_s,
        moved,
        moved_min: segments / 4,
        machine: machine.shares(),
    })
}

async fn idle_row(nodes: &Nodes, client: &Client, segments: u32, time: Duration) -> Result<IdleRow, String> {
    sleep(SETTLE).await;
    let (processes, entries) = (nodes.process_ids(), applied(client).await?);
    let (cpu_s, woken) = (cpu_seconds(&processes), wake_ups(&processes));
    sleep(time).await;
    Ok(IdleRow {
        segments,
        cpu_percent: rounded((cpu_seconds(&processes) - cpu_s) * 100.0 / time.as_secs_f64()),
        wake_ups_per_s: (wake_ups(&processes).saturating_sub(woken) as f64 / time.as_secs_f64()).round(),
        memory_kib: processes.iter().copied().map(memory_kib).sum(),
        entries: applied(client).await? - entries,
    })
}

/// Waits until this many nodes own all segments, and their numbers differ by at most one.
async fn wait_even(client: &Client, segments: u32, nodes: u32) -> Result<(), String> {
    let (begun, share) = (Instant::now(), u64::from(segments / nodes)..=u64::from(segments.div_ceil(nodes)));
    loop {
        let cluster = get(client, ask::ClusterStatus).await?;
        let owned: Vec<u64> = cluster.members.iter().map(|member| member.segments).collect();
        let is_even = owned.len() == nodes as usize && owned.iter().all(|owned| share.contains(owned));
        if is_even && owned.iter().sum::<u64>() == u64::from(segments) {
            return Ok(());
        }
        if begun.elapsed() > EVEN_MAX {
            return Err(format!("the segments were not evenly distributed within {EVEN_MAX:?}: {owned:?}"));
        }
        sleep(POLL).await;
    }
}

async fn epochs(client: &Client) -> Result<BTreeMap<u32, u64>, String> {
    let shown = get(client, ask::Processor(PROCESSOR.into())).await?;
    Ok(shown.segments.iter().map(|segment| (segment.id, segment.epoch)).collect())
}

async fn applied(client: &Client) -> Result<u64, String> {
    let status = get(client, ask::Status).await?;
    Ok(status.applied)
}

async fn get<A: evener::engine::Ask>(client: &Client, request: A) -> Result<A::Reply, String> {
    client.get(request).await.map_err(|error| error.to_string())
}
