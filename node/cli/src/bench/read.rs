//! The rate at which all events are read: inside the node's process, and over gRPC; beside reading the bytes of its
//! files.

use std::path::Path;

use evener::{Criteria, Node};
use serde::Serialize;

use super::{
    disk,
    load::{Load, failed, read_back, start},
    meter::{Meter, rounded},
};
use crate::harness::TimeShares;

/// Each reader reads everything this often, and the median counts.
const RUNS: usize = 5;

/// The measurement of one reader.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct ReadRow {
    /// What reads.
    pub reader: &'static str,
    /// Events per second.
    pub events_per_s: f64,
    /// The rate relative to reading the files of the log.
    pub of_files: f64,
    /// Processor time of the node and the reader, per million events.
    pub cpu_s_per_million: f64,
    /// How busy the machine was meanwhile.
    #[serde(flatten)]
    pub machine: TimeShares,
}

/// Runs the benchmark in `folder`.
///
/// # Errors
///
/// If the run fails, or events are missing.
pub(crate) async fn run_read(load: Load, folder: &Path) -> Result<Vec<ReadRow>, String> {
    let (node, events) = (start(folder).await?, load.events);
    load.append(&node, 0, events).await?;
    let client = Node::connect(node.url().ok_or("the node has no port for clients")?).map_err(failed)?;
    let files = async || disk::read_all(&folder.join("n1/chunks")).map(|()| events).map_err(|error| error.to_string());
    let rows = [
        median("the files of the log", files).await?,
        median("in process, packed", async || read_back(&node, 0, events).await).await?,
        median("in process, copied", async || read_copies(&node).await).await?,
        median("over gRPC, packed", async || read_back(&client, 0, events).await).await?,
        median("over gRPC, copied", async || read_copies(&client).await).await?,
    ];
    node.stop().await;
    let files = rows[0].events_per_s;
    Ok(rows.map(|row| ReadRow { of_files: rounded(row.events_per_s / files), ..row }).into())
}

async fn median(reader: &'static str, read: impl AsyncFn() -> Result<u64, String>) -> Result<ReadRow, String> {
    let mut rows = Vec::new();
    for _ in 0..RUNS {
        let meter = Meter::start(&[]);
        let (events, spent) = (read().await?, meter.stop());
        let (events_per_s, cpu_s_per_million) = (spent.per_second(events), spent.cpu_s_per_million(events));
        rows.push(ReadRow { reader, events_per_s, of_files: 1.0, cpu_s_per_million, machine: spent.machine });
    }
    rows.sort_by(|one, other| one.events_per_s.total_cmp(&other.events_per_s));
    Ok(rows.swap_remove(RUNS / 2))
}

async fn read_copies(node: &Node) -> Result<u64, String> {
    let (mut reading, mut events) = (node.read(Criteria::ANY), 0);
    while let Some(page) = reading.next_page().await.map_err(failed)? {
        events += page.events.len() as u64;
    }
    Ok(events)
}
