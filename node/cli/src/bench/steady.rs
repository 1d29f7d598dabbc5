//! What an event costs at an everyday rate: CPU time, log entries, and the time until its handler is called,
//! or a tail has it.

use std::{collections::BTreeMap, path::Path, time::Duration};

use evener::{client::Client, engine::ask, handler::SEGMENTS};
use serde::Serialize;
use tokio::time::{Instant, sleep};

use super::{
    process::wait_passed,
    programs,
    stalls::{Probe, Stalls},
    temporary_folder,
    timed_load::{self, PROCESSOR, TimedLoad, TimedTail, now_us},
    with_command, with_nodes,
};
use crate::harness::{MachineTime, Nodes, TimeShares, cpu_seconds};

/// The time under load before the measurement.
const WARM_UP: Duration = Duration::from_secs(1);

/// Who gets the events.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Consumer {
    /// This many processors. The first is embedded and timed, and the others are programs.
    Processors(usize),
    /// A client, over the network.
    Tail,
}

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
    /// The median time from append to consumer.
    pub p50_ms: f64,
    /// Its 99th percentile.
    pub p99_ms: f64,
    /// The stalls, if the disk was probed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub stalls: Option<Stalls>,
    /// How busy the machine was.
    #[serde(flatten)]
    pub machine: TimeShares,
}

/// Appends single events at `rate`. Returns `None` if interrupted.
pub(crate) async fn run_steady(
    program: &Path,
    nodes: usize,
    consumer: Consumer,
    rate: u64,
    time: Duration,
    probes: bool,
) -> Result<Option<SteadyResults>, String> {
    let records = temporary_folder()?;
    let run = async |nodes: &mut Nodes| {
        let connect = || Client::connect(&nodes.urls()).map_err(|error| error.to_string());
        let (client, mut tail) = (connect()?, None);
        match consumer {
            Consumer::Processors(count) => {
                for nth in 1..count {
                    programs::create(&client, program, &format!("program-{nth}"), SEGMENTS).await?;
                }
            }
            Consumer::Tail => tail = Some(TimedTail::start(&connect()?)),
        }
        measure(nodes, &client, records.path(), tail, rate, time, probes).await
    };
    match consumer {
        Consumer::Processors(_) => with_nodes(program, nodes, &["--records".into(), records.path().into()], run).await,
        Consumer::Tail => with_command(program, nodes, vec!["serve".into()], run).await,
    }
}

async fn measure(
    nodes: &Nodes,
    client: &Client,
    records: &Path,
    tail: Option<TimedTail>,
    rate: u64,
    time: Duration,
    probes: bool,
) -> Result<SteadyResults, String> {
    let probe = probes.then(|| Probe::start(records)).transpose()?;
    let status = async || client.get(ask::Status).await.map_err(|error| error.to_string());
    let (load, processes) = (TimedLoad::with_interval(client.clone(), 1_000_000 / rate), nodes.process_ids());
    sleep(WARM_UP).await;
    let before = status().await?;
    let (machine, cpu, begun, from_us) = (MachineTime::start(), cpu_seconds(&processes), Instant::now(), now_us());
    sleep(time).await;
    let (machine, cpu, time) = (machine.shares(), cpu_seconds(&processes) - cpu, begun.elapsed());
    let (acknowledged, after) = (load.stop(), status().await?);
    let consumed: BTreeMap<u64, u64> = match tail {
        Some(tail) => tail.stop_at(after.head).await?,
        None => {
            wait_passed(after.head, client, PROCESSOR).await?;
            timed_load::read(records)?.into_iter().map(|(number, record)| (number, record.latencies[0])).collect()
        }
    };
    let timings =
        acknowledged.iter().filter(|it| it.due >= from_us).map(|it| Some((it.due, *consumed.get(&it.number)?)));
    let timings = timings.collect::<Option<Vec<_>>>().ok_or("an acknowledged event was not consumed")?;
    let stalls = probe.map(|probe| probe.stop(&timings)).transpose()?;
    let mut latencies: Vec<_> = timings.iter().map(|(_, latency)| *latency).collect();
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
        stalls,
        machine,
    })
}
