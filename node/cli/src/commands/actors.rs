//! `evener actors`

use evener::{
    engine::{ListActors, NodeActors},
    error::ApiError,
};

use super::{Server, output::count, status::actors_table};

/// List the actors of all nodes, with their queues, restarts and last errors
#[derive(Debug, clap::Args)]
pub(super) struct Args {
    #[command(flatten)]
    server: Server,
}

impl Args {
    /// Shows the actors.
    pub(super) fn run(self) -> Result<(), ApiError> {
        let nodes = self.server.get("failed to list the actors", ListActors::default())?;
        self.server.format().show(&nodes, || nodes.iter().map(text).collect::<Vec<_>>().join("\n"))
    }
}

fn text(NodeActors { node, actors, omitted, .. }: &NodeActors) -> String {
    match (actors, omitted) {
        (None, _) => format!("{node} does not report its actors\n"),
        (Some(actors), 0) => format!("{node}\n{}", actors_table(actors)),
        (Some(actors), _) => {
            format!("{node}\n{}and {} more: run `evener status` on {node}\n", actors_table(actors), count(*omitted))
        }
    }
}
