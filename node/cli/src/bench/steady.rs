//! What an event costs at an everyday rate: CPU time, log entries, and the time until its handler is called.

use std::{path::Path, time::Duration};

use evener::{client::Client, engine::ask, handler::SEGMENTS};
use serde::Serialize;
use tokio::time::{Instant, sleep};

use super::{
    process::{Load, wait_passed},
    programs, temporary_folder,
    timed_load::{self, PROCESSOR, TimedLoad, now_us},
    with_nodes,
};
use crate::harness::{MachineTime, Nodes, TimeShares, cpu_seconds};

/// The time under load before the measurement.
const WARM_UP: Duration = Duration::from_secs(1);

/// The measurements of a run.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct SteadyResults {
    /// The events that were stored meanwhile.
    pub events: u64,
    /// The CPU time of all nodes for each of them.
    pub cpu_us_per_event: f64,
    /// The cores that all nodes used.
    pub cores: f64,
    /// The log entries for each of them.
    pub entries_per_event: f64,
    /// The median time from append to handler.
    pub p50_ms: f64,
    /// Its 99th percentile.
    pub p99_ms: f64,
    /// How busy the machine was.
    #[serde(flatten)]
    pub machine: TimeShares,
}

/// Appends single events at `rate`. The first processor is embedded, and the others are programs. Returns `None` if
/// interrupted.
pub(crate) async fn run_steady(
    program: &Path,
    nodes: usize,
    processors: usize,
    rate: u64,
    time: Duration,
) -> Result<Option<SteadyResults>, String> {
    let records = temporary_folder()?;
    with_nodes(program, nodes, &["--records".into(), records.path().into()], async |nodes| {
        let client = Client::connect(&nodes.urls()).map_err(|error| error.to_string())?;
        for nth in 1..processors {
            programs::create(&client, program, &format!("program-{nth}"), SEGMENTS).await?;
        }
        measure(nodes, &client, records.path(), rate, time).await
    })
    .await
}

async fn measure(
    nodes: &Nodes,
    client: &Client,
    records: &Path,
    rate: u64,
    time: Duration,
) -> Result<SteadyResults, String> {
    let status = async || client.get(ask::Status).await.map_err(|error| error.to_string());
    let (load, processes) = (TimedLoad::with_interval(client.clone(), 1_000_000 / rate), nodes.process_ids());
    sleep(WARM_UP).await;
    let before = status().await?;
    let (machine, cpu, begun, from_us) = (MachineTime::start(), cpu_seconds(&processes), Instant::now(), now_us());
    sleep(time).await;
    let (machine, cpu, time) = (machine.shares(), cpu_seconds(&processes) - cpu, begun.elapsed());
    let (acknowledged, after) = (load.stop(), status().await?);
    wait_passed(&Load { only: None, events: after.head, keys: 0, bytes: 0 }, client, PROCESSOR).await?;
    let records = timed_load::read(records)?;
    let latencies =
        acknowledged.iter().filter(|it| it.due >= from_us).map(|it| Some(records.get(&it.number)?.latencies[0]));
    let mut latencies = latencies.collect::<Option<Vec<u64>>>().ok_or("an acknowledged event was not handled")?;
    latencies.sort_unstable();
    let percentile =
        |share: usize| latencies.get(latencies.len() * share / 100).ok_or("no event was stored: measure for longer");
    let events = after.head - before.head;
    Ok(SteadyResults {
        events,
        cpu_us_per_event: (cpu * 1e6 / events as f64).round(),
        cores: cpu / time.as_secs_f64(),
        entries_per_event: (after.applied - before.applied) as f64 / events as f64,
        p50_ms: *percentile(50)? as f64 / 1_000.0,
        p99_ms: *percentile(99)? as f64 / 1_000.0,
        machine,
    })
}
