//! `evener actors`

use evener::{
    engine::{ListActors, NodeActors, RemoteWorker, SegmentWorker},
    error::ApiError,
};

use super::{
    Server,
    args::name,
    output::{count, maybe, some, table, wrapped},
    status::actors_table,
};
use crate::activity::words::{Trouble, doing, duration, rate, troubles};

/// Show what the coordinators and segment workers of all nodes are doing
///
/// What needs attention comes first. `evener top` shows the same live, and `evener timeline` what has happened.
#[derive(Debug, clap::Args)]
pub(super) struct Args {
    /// Only the actors of this processor
    #[arg(value_name = "PROCESSOR", value_parser = name())]
    processor: Option<String>,
    /// Show each node's supervision tree instead, with queues and restarts
    #[arg(long, conflicts_with = "processor")]
    tree: bool,
    #[command(flatten)]
    server: Server,
}

impl Args {
    /// Shows the actors.
    pub(super) fn run(self) -> Result<(), ApiError> {
        let mut request = ListActors::default();
        request.processor = self.processor;
        let nodes = self.server.get("failed to list the actors", request)?;
        let trees = || nodes.iter().map(tree).collect::<Vec<_>>().join("\n");
        self.server.format().show(&nodes, || if self.tree { trees() } else { text(&nodes) })
    }
}

fn tree(NodeActors { node, actors, omitted, .. }: &NodeActors) -> String {
    match (actors, omitted) {
        (None, _) => format!("{node} does not report its actors\n"),
        (Some(actors), 0) => format!("{node}\n{}", actors_table(actors)),
        (Some(actors), _) => {
            format!("{node}\n{}and {} more: run `evener status` on {node}\n", actors_table(actors), count(*omitted))
        }
    }
}

fn text(nodes: &[NodeActors]) -> String {
    let mut workers: Vec<_> = nodes.iter().flat_map(|node| node.workers.iter().map(move |it| (node, it))).collect();
    workers.sort_by_key(|(_, it)| (it.severity == "ok", it.severity != "critical", &it.processor, it.segment));
    let mut parts = vec![attention(nodes), coordinators(nodes), remote_workers(nodes)];
    if !workers.is_empty() {
        let heads = ["segment", "node", "state", "handled/s", "failed/s", "now"];
        parts.push(table(heads, workers.iter().map(|(node, worker)| worker_row(node, worker))));
    }
    let omitted: u64 = nodes.iter().map(|node| node.segments.saturating_sub(node.workers.len() as u64)).sum();
    if omitted > 0 {
        parts.push(format!("and {} that need attention less (actors_max)\n", some(omitted, "more segment")));
    }
    parts.retain(|part| !part.is_empty());
    parts.join("\n")
}

/// Lists what needs attention with its errors, for which the tables have no room.
fn attention(nodes: &[NodeActors]) -> String {
    let lines =
        |Trouble { what, error, .. }| format!("{what}\n{}", error.map(|it| format!("  {it}\n")).unwrap_or_default());
    wrapped(&troubles(nodes).into_iter().map(lines).collect::<String>())
}

fn coordinators(nodes: &[NodeActors]) -> String {
    let mut rows = Vec::new();
    for node in nodes {
        let name = if node.leader { format!("{} (leader)", node.node) } else { node.node.clone() };
        rows.extend(node.coordinators.iter().map(|it| {
            let (segments, call) = (count(it.segments.values().sum()), maybe(it.rates.duration_ms.map(duration)));
            let (handled, failed) = (rate(it.rates.handled), rate(it.rates.failed));
            [
                name.clone(),
                it.processor.clone(),
                it.state.clone(),
                segments,
                slots(it.slots_used, it.slots),
                handled,
                failed,
                call,
            ]
        }));
        if node.coordinators.is_empty() {
            rows.push([&name, "-", &node.state, "0", "-", "-", "-", "-"].map(String::from));
        }
    }
    table(["node", "processor", "state", "segments", "slots", "handled/s", "failed/s", "call"], rows)
}

fn remote_workers(nodes: &[NodeActors]) -> String {
    let row = |it: &RemoteWorker| {
        let release = it.release.as_ref().map(|label| format!(" ({label})")).unwrap_or_default();
        let (name, rates) = (format!("{}{release}", it.name), it.rates);
        let (handled, failed, call) = (rate(rates.handled), rate(rates.failed), maybe(rates.duration_ms.map(duration)));
        let (segments, slots) = (count(it.segments), slots(it.slots_used, it.slots));
        [name, it.processor.clone(), it.state.clone(), segments, slots, handled, failed, call]
    };
    let rows: Vec<_> = nodes.iter().flat_map(|node| &node.remote_workers).map(row).collect();
    let heads = ["worker", "processor", "state", "segments", "slots", "handled/s", "failed/s", "call"];
    if rows.is_empty() { String::new() } else { table(heads, rows) }
}

/// Formats the slots that are in use, of all.
fn slots(used: u32, all: Option<u32>) -> String {
    maybe(all.map(|all| format!("{used}/{all}")))
}

fn worker_row(node: &NodeActors, worker: &SegmentWorker) -> [String; 6] {
    let SegmentWorker { processor, segment, state, rates, .. } = worker;
    let (name, now) = (format!("{processor}/{segment}"), Some(doing(worker)).filter(|it| !it.is_empty()));
    [name, node.node.clone(), state.to_string(), rate(rates.handled), rate(rates.failed), maybe(now)]
}
