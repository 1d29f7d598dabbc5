//! `evener storage`

mod archive;

use evener::{
    engine::{GetOverview, NodeStorage, NodeSummary},
    error::ApiError,
};
use indicatif::HumanBytes;
use serde::Serialize;

use super::{
    Server,
    output::{maybe, some, table, wrapped},
};

/// Show how much of the log is on each node's disk and in the archive
///
/// LOG is the whole log as it was written. LOCAL is what its chunks take on the node, after erasures and archiving.
#[derive(Debug, clap::Args)]
#[command(args_conflicts_with_subcommands = true)]
pub(super) struct Args {
    #[command(subcommand)]
    command: Option<archive::Command>,
    #[command(flatten)]
    server: Server,
}

/// One node; without figures if it does not report them.
#[derive(Serialize)]
struct Row {
    node: String,
    free_bytes: Option<u64>,
    #[serde(flatten)]
    storage: Option<NodeStorage>,
}

impl Args {
    /// Shows the storage of all nodes.
    pub(super) fn run(self) -> Result<(), ApiError> {
        if let Some(command) = self.command {
            return command.run();
        }
        let overview = self.server.get("failed to read the storage of the nodes", GetOverview::default())?;
        let row = |NodeSummary { name, vitals, .. }| Row {
            node: name,
            free_bytes: vitals.as_ref().map(|vitals| vitals.disk.free_bytes),
            storage: vitals.and_then(|vitals| vitals.storage),
        };
        let rows: Vec<_> = overview.nodes.into_iter().map(row).collect();
        self.server.format().show(&rows, || text(&rows))
    }
}

fn text(rows: &[Row]) -> String {
    let cells = rows.iter().map(|Row { node, free_bytes, storage }| {
        let size = |bytes: fn(&NodeStorage) -> u64| maybe(storage.as_ref().map(bytes).map(HumanBytes));
        [
            node.clone(),
            size(|it| it.log_bytes),
            size(|it| it.local_bytes),
            size(|it| it.index_bytes),
            maybe(free_bytes.map(HumanBytes)),
            size(|it| it.archived_bytes),
            maybe(storage.as_ref().and_then(|it| it.archive.as_ref())),
        ]
    });
    let mut notes = String::new();
    for Row { node, storage, .. } in rows {
        match storage {
            Some(storage) => {
                let failures = storage.archive_failure.iter().chain(&storage.erasure_failure);
                notes.extend(failures.map(|why| format!("{node}: {why}\n")));
                notes.extend(
                    storage.archive_dispute.iter().map(|why| format!("{node}: the archive is disputed: {why}\n")),
                );
            }
            None => notes += &format!("{node} is down, or cannot write its log\n"),
        }
    }
    if let Some(damaged @ 1..) = rows.iter().filter_map(|row| Some(row.storage.as_ref()?.damaged_objects)).max() {
        notes += &format!("the archive lacks an intact copy of {}; see `evener doctor`\n", some(damaged, "chunk"));
    }
    table(["NODE", "LOG", "LOCAL", "INDEX", "FREE", "ARCHIVED", "ARCHIVE"], cells) + &wrapped(&notes)
}
