//! The loads that production has, each against a control on the same three nodes.

mod clients;
mod commands;

use std::{path::Path, time::Duration};

use evener::{
    Credentials, Criteria,
    client::Client,
    engine::{Change, What, ask},
    handler::SEGMENTS,
};
use evener_core::{common::ContextId, events::context};
use futures::{StreamExt, TryStreamExt, stream};
use serde::Serialize;
use tokio::{task::JoinSet, time::sleep};

use self::clients::{Clients, Outcome, Work};
pub(crate) use self::commands::run_commands;
use super::{
    load::failed,
    meter::{peak_memory_mb, rounded},
    programs, temporary_folder,
    timed_load::TimedLoad,
};
use crate::harness::{Interrupt, Nodes, cpu_seconds};

const NODES: usize = 3;
/// The round trip between zones.
const ROUND_TRIP: Duration = Duration::from_millis(10);
const TENANT_WRITERS: usize = 48;
/// The interval between the appends beside idle readers, in microseconds.
const APPEND_INTERVAL_US: u64 = 10_000;
/// The time in which new processors and tails become idle.
const SETTLE: Duration = Duration::from_secs(2);
/// The processor that shows whether the nodes keep their sessions.
const WITNESS: &str = "witness";

/// A kind of load.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, clap::ValueEnum)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Shape {
    /// 48 writers in 48 and in 1,000 contexts, with a round trip of 10 ms between nodes, against one context
    Contexts,
    /// 100 appends/s beside 100 processors of other event types, against none
    Processors,
    /// 100 appends/s beside 400 and 4,000 tails of other streams, against none
    Tails,
    /// 500 clients that load streams of 20 events, and 8 beside scans of the log, against 8 alone
    Loads,
    /// Ten times as many appends, loads, commands and scans in flight as keep the cluster busy, against that number
    Overload,
    /// Four clients of one token beside that overload by another, against beside the number that keeps it busy
    Tokens,
}

/// One load against its control.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct ShapeRow {
    /// What is measured.
    pub work: String,
    /// The unit of both values.
    pub unit: &'static str,
    /// The value of the control.
    pub control: f64,
    /// The value under the load.
    pub loaded: f64,
    /// How many times worse that is.
    pub factor: f64,
    /// The requests that were refused or failed under the load.
    pub refusals: u64,
    /// The elections since the nodes started.
    pub elections: u64,
    /// The claims of an idle processor that have changed since it started, as after a lost session; if one runs.
    pub claims_lost: Option<u64>,
    /// The most memory that a node has had since then.
    pub peak_memory_mb: u64,
}

/// Measures each line of these shapes for `time`, with their counts divided by `shrink`. Returns `None` if interrupted.
pub(crate) async fn run_shapes(
    program: &Path,
    shapes: &[Shape],
    time: Duration,
    shrink: usize,
) -> Result<Option<Vec<ShapeRow>>, String> {
    // Each tail and each load in flight has a connection.
    let files = rustix::process::getrlimit(rustix::process::Resource::Nofile);
    let files = rustix::process::Rlimit { current: files.maximum, ..files };
    let _ = rustix::process::setrlimit(rustix::process::Resource::Nofile, files);
    let (mut interrupt, mut rows) = (Interrupt::listen(), Vec::new());
    for shape in shapes {
        let folder = temporary_folder()?;
        let mut nodes = Nodes::new(program, folder.path(), NODES)?.secure(*shape == Shape::Tokens);
        let measure = async {
            if *shape == Shape::Contexts {
                nodes.separate(ROUND_TRIP).await?;
            }
            nodes.start().await?;
            let client = Client::connect_with(&nodes.urls(), nodes.admin_credentials()).map_err(failed)?;
            let term = client.get(ask::Status).await.map_err(failed)?.term;
            Run { nodes: &nodes, client, program, time, shrink, term, epochs: None, rows: &mut rows }
                .measure(*shape)
                .await
        };
        let measured = interrupt.race(measure).await;
        nodes.stop().await;
        if measured?.is_none() {
            return Ok(None);
        }
    }
    Ok(Some(rows))
}

/// The measurements on one cluster.
struct Run<'r> {
    nodes: &'r Nodes,
    client: Client,
    program: &'r Path,
    time: Duration,
    shrink: usize,
    /// The term in which the nodes started.
    term: u64,
    /// The epochs of the claims of the processor [`WITNESS`], if there is one.
    epochs: Option<Vec<u64>>,
    rows: &'r mut Vec<ShapeRow>,
}

impl Run<'_> {
    async fn measure(&mut self, shape: Shape) -> Result<(), String> {
        match shape {
            Shape::Contexts => self.contexts().await,
            Shape::Processors => self.processors().await,
            Shape::Tails => self.tails().await,
            Shape::Loads => self.loads().await,
            Shape::Overload => self.overload().await,
            Shape::Tokens => self.tokens().await,
        }
    }

    async fn contexts(&mut self) -> Result<(), String> {
        let (clients, writers) = (self.clients()?, self.count(TENANT_WRITERS));
        let control = clients.run(&Work::Append([ContextId::DEFAULT].into()), writers, self.time).await;
        self.change(What::SetLimit("contexts_max".into(), 1_024)).await?;
        let (mut created, name) = (0, |nth| format!("tenant-{nth}"));
        for count in [writers, self.count(1_000)] {
            let creations = stream::iter(created..count).map(|nth| self.change(What::CreateContext(name(nth))));
            creations.buffer_unordered(64).try_collect::<()>().await?;
            created = count;
            let work = Work::Append((0..count).map(|nth| context::of(&name(nth))).collect());
            let loaded = clients.run(&work, writers, self.time).await;
            self.add_rates(format!("{writers} writers in {count} contexts"), control, loaded).await?;
        }
        Ok(())
    }

    async fn processors(&mut self) -> Result<(), String> {
        let (control, count) = (self.cpu_per_append().await?, self.count(100));
        for nth in 0..count {
            let (name, criteria) = (format!("idle-{nth}"), Criteria::types([format!("other.{nth}")]));
            programs::create_for(&self.client, self.program, &name, SEGMENTS, criteria).await?;
        }
        self.add_cpu(format!("appends beside {count} processors"), control).await
    }

    async fn tails(&mut self) -> Result<(), String> {
        let (control, clients, mut tails) = (self.cpu_per_append().await?, self.clients()?, JoinSet::new());
        for count in [self.count(400), self.count(4_000)] {
            while tails.len() < count {
                tails.spawn(clients.idle_tail(tails.len()).await?);
            }
            self.add_cpu(format!("appends beside {count} tails"), control).await?;
            if let Some(Ok(error)) = tails.try_join_next() {
                return Err(format!("a tail has ended: {error}"));
            }
        }
        Ok(())
    }

    async fn loads(&mut self) -> Result<(), String> {
        let (clients, few, many) = (self.clients()?, self.count(8), self.count(500));
        let streams = clients.fill(self.count(10_000)).await?;
        let (load, scan) = (Work::Load(streams), Work::Scan);
        let control = clients.run(&load, few, self.time).await;
        let loaded = clients.run(&load, many, self.time).await;
        self.add_rates(format!("{many} clients load streams"), control, loaded).await?;
        // A scan of another node takes as much of this machine, so the difference is what a load waits for in its node.
        let (alone, others) = (clients.run(&load, 1, self.time).await, clients.of_next_nodes()?);
        let apart = tokio::join!(clients.run_apart(&load, 1, self.time), others.run(&scan, 1, self.time)).0?;
        for (name, count, control) in [
            ("a load beside a scan of its node, not another".into(), 1, apart),
            ("a load beside a scan".into(), 1, alone),
            (format!("loads beside {few} scans"), few, control),
        ] {
            let loaded =
                tokio::join!(clients.run_apart(&load, count, self.time), clients.run(&scan, count, self.time)).0?;
            self.add(name, "ms (p50)", [control.p50_ms, loaded.p50_ms], loaded.refusals).await?;
        }
        Ok(())
    }

    async fn overload(&mut self) -> Result<(), String> {
        let clients = self.clients()?;
        for (name, work, busy) in self.prepare_overload(&clients).await? {
            let control = clients.run(&work, busy, self.time).await;
            let loaded = clients.run(&work, 10 * busy, self.time).await;
            self.add_rates(format!("{} {name} in flight", 10 * busy), control, loaded).await?;
        }
        Ok(())
    }

    async fn tokens(&mut self) -> Result<(), String> {
        let of = async |token| Clients::new(self.nodes, &self.nodes.writer_credentials(token).await?);
        let (greedy, modest, few, time) = (of("greedy").await?, of("modest").await?, self.count(4), self.time);
        for (name, work, busy) in self.prepare_overload(&greedy).await? {
            let beside =
                async |count| tokio::join!(modest.run_apart(&work, few, time), greedy.run(&work, count, time)).0;
            let (control, loaded) = (beside(busy).await?, beside(10 * busy).await?);
            self.add_rates(format!("{few} {name} beside {} of another token", 10 * busy), control, loaded).await?;
        }
        Ok(())
    }

    /// Fills the log and starts the witness. Returns each kind of request, and how many keep the cluster busy.
    async fn prepare_overload(&mut self, clients: &Clients) -> Result<[(&'static str, Work, usize); 4], String> {
        let streams = clients.fill(self.count(10_000)).await?;
        programs::create_for(&self.client, self.program, WITNESS, SEGMENTS, Criteria::types(["other"])).await?;
        sleep(SETTLE).await;
        self.epochs = Some(self.witnessed_epochs().await?);
        Ok([
            ("loads", Work::Load(streams), self.count(128)),
            ("scans", Work::Scan, self.count(32)),
            ("commands", Work::Command(streams, false), self.count(128)),
            ("appends", Work::Append([ContextId::DEFAULT].into()), self.count(2_048)),
        ])
    }

    async fn witnessed_epochs(&self) -> Result<Vec<u64>, String> {
        let segments = self.client.get(ask::Processor(WITNESS.into())).await.map_err(failed)?.segments;
        Ok(segments.iter().map(|segment| segment.epoch).collect())
    }

    fn clients(&self) -> Result<Clients, String> {
        Clients::new(self.nodes, &Credentials::new())
    }

    /// Returns the milliseconds of CPU time that the nodes take for each append at a steady rate.
    async fn cpu_per_append(&self) -> Result<f64, String> {
        let (_load, processes) =
            (TimedLoad::with_interval(self.client.clone(), APPEND_INTERVAL_US), self.nodes.process_ids());
        let head = async || self.client.get(ask::Status).await.map(|status| status.head).map_err(failed);
        sleep(SETTLE).await;
        let (first, cpu) = (head().await?, cpu_seconds(&processes));
        sleep(self.time).await;
        let cpu = cpu_seconds(&processes) - cpu;
        Ok(cpu * 1_000.0 / (head().await? - first).max(1) as f64)
    }

    async fn add_cpu(&mut self, work: String, control: f64) -> Result<(), String> {
        let loaded = self.cpu_per_append().await?;
        self.add(work, "CPU ms", [control, loaded], 0).await
    }

    async fn add_rates(&mut self, work: String, control: Outcome, loaded: Outcome) -> Result<(), String> {
        self.add(work, "per second", [control.per_s, loaded.per_s], loaded.refusals).await?;
        self.rows.last_mut().into_iter().for_each(|row| row.factor = ratio(row.control, row.loaded));
        Ok(())
    }

    async fn add(&mut self, work: String, unit: &'static str, values: [f64; 2], refusals: u64) -> Result<(), String> {
        let [control, loaded] = values.map(rounded);
        let elections = self.client.get(ask::Status).await.map_err(failed)?.term.saturating_sub(self.term);
        let peak_memory_mb = self.nodes.process_ids().into_iter().map(peak_memory_mb).max().unwrap_or_default();
        let claims_lost = match &self.epochs {
            Some(before) => {
                Some(self.witnessed_epochs().await?.iter().zip(before).filter(|(a, b)| a != b).count() as u64)
            }
            None => None,
        };
        let factor = ratio(loaded, control);
        self.rows.push(ShapeRow {
            work,
            unit,
            control,
            loaded,
            factor,
            refusals,
            elections,
            claims_lost,
            peak_memory_mb,
        });
        Ok(())
    }

    async fn change(&self, what: What) -> Result<(), String> {
        self.client.get(Change::new(what)).await.map(drop).map_err(failed)
    }

    fn count(&self, full: usize) -> usize {
        full.div_ceil(self.shrink)
    }
}

/// Divides, with a result that JSON can hold if nothing was measured.
fn ratio(value: f64, by: f64) -> f64 {
    rounded(value / by.max(0.001))
}
