//! What an event store does all day: load a stream, decide, and append unless the stream has changed.

use std::{path::Path, time::Duration};

use evener::Credentials;
use serde::Serialize;

use super::clients::{Clients, Work};
use crate::bench::with_command;

/// The measurements with one number of clients.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct CommandRow {
    /// The clients, each with a connection and one request in flight.
    pub clients: usize,
    /// The control: streams that they load per second, without appends.
    pub loads_per_s: f64,
    /// Commands per second.
    pub commands_per_s: f64,
    /// The median time of a command.
    pub p50_ms: f64,
    /// Commands per second if their functions are declared pure.
    pub pure_per_s: f64,
}

/// Measures each number of clients for `time`. Returns `None` if interrupted.
pub(crate) async fn run_commands(
    program: &Path,
    nodes: usize,
    streams: usize,
    counts: &[usize],
    time: Duration,
) -> Result<Option<Vec<CommandRow>>, String> {
    with_command(program, nodes, vec!["serve".into()], async |nodes| {
        let (connect, mut rows) = (|handles| Clients::with_handles(nodes, &Credentials::new(), handles), Vec::new());
        connect(1)?.fill(streams).await?;
        connect(nodes.each_url().len())?.warm(streams).await?;
        for &clients in counts {
            let all = connect(clients)?;
            let loads = all.run(&Work::Load(streams), clients, time).await;
            let commands = all.run(&Work::Command(streams, false), clients, time).await;
            let pure = all.run(&Work::Command(streams, true), clients, time).await;
            if let refusals @ 1.. = loads.refusals + commands.refusals + pure.refusals {
                return Err(format!("{refusals} requests of {clients} clients were refused; use fewer clients"));
            }
            let (loads_per_s, commands_per_s) = (loads.per_s, commands.per_s);
            rows.push(CommandRow {
                clients,
                loads_per_s,
                commands_per_s,
                p50_ms: commands.p50_ms,
                pure_per_s: pure.per_s,
            });
        }
        Ok(rows)
    })
    .await
}
