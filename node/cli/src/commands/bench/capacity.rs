//! `evener bench scale` and `steady`

use std::{path::PathBuf, time::Duration};

use evener::{codes, error::ApiError};

use super::{bounded, interrupted};
use crate::{
    bench::{run_scale, run_steady},
    commands::{
        args::measured_time,
        block_on,
        demo::{program, runtime},
        output::{Format, count, table},
    },
};

/// The arguments of `bench scale`.
#[derive(Debug, clap::Args)]
pub(in crate::commands) struct ScaleArgs {
    /// Numbers of nodes, and of workers
    #[arg(long, value_name = "N,…", default_value = "1,3,5,9", value_delimiter = ',', value_parser = bounded::<9>)]
    nodes: Vec<usize>,
    /// Events per second that the handler of each node or worker is limited to
    #[arg(long, value_name = "N", default_value_t = 500, value_parser = bounded::<100_000>)]
    rate: usize,
    /// Duration of each measurement, if scaling is linear
    #[arg(long = "for", value_name = "TIME", default_value = "5s", value_parser = measured_time)]
    time: Duration,
    /// Output format
    #[arg(short, long, value_name = "FORMAT")]
    output: Option<Format>,
}

/// The arguments of `bench steady`.
#[derive(Debug, clap::Args)]
pub(in crate::commands) struct SteadyArgs {
    /// Appends per second, each of one event
    #[arg(long, value_name = "N", default_value_t = 1_000, value_parser = bounded::<100_000>)]
    rate: usize,
    /// Number of nodes
    #[arg(long, value_name = "N", default_value_t = 3, value_parser = bounded::<9>)]
    nodes: usize,
    /// Number of processors; all but the first run handler programs
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = bounded::<16>)]
    processors: usize,
    /// Duration of the measurement
    #[arg(long = "for", value_name = "TIME", default_value = "10s", value_parser = measured_time)]
    time: Duration,
    /// Run the nodes with another build of evener, to compare with it
    #[arg(long, value_name = "FILE")]
    program: Option<PathBuf>,
    /// Output format
    #[arg(short, long, value_name = "FORMAT")]
    output: Option<Format>,
}

impl ScaleArgs {
    pub(super) fn run(self) -> Result<(), ApiError> {
        let rows = runtime()?.block_on(run_scale(&program()?, &self.nodes, self.rate as u32, self.time));
        let rows = rows.map_err(|error| ApiError::new(&codes::HARNESS, error))?.ok_or_else(interrupted)?;
        self.output.unwrap_or(Format::Table).show(&rows, || {
            let rows = rows.iter().map(|it| {
                [it.on.into(), it.count.to_string(), count(it.events_per_s as u64), format!("{:.2}", it.of_linear)]
            });
            table(["handler on", "count", "events/s", "of linear"], rows)
        })
    }
}

impl SteadyArgs {
    pub(super) fn run(self) -> Result<(), ApiError> {
        let program = self.program.map_or_else(program, Ok)?;
        let results = block_on(async {
            Ok(run_steady(&program, self.nodes, self.processors, self.rate as u64, self.time).await)
        })?;
        let it = results.map_err(|error| ApiError::new(&codes::HARNESS, error))?.ok_or_else(interrupted)?;
        self.output.unwrap_or(Format::Table).show(&it, || {
            let row = [it.cpu_us_per_event / 1_000.0, it.cores, it.entries_per_event, it.p50_ms, it.p99_ms];
            let heads = ["CPU ms/event", "cores", "entries/event", "to handler: p50 ms", "p99 ms"];
            format!("{}\n{}\n", table(heads, [row.map(|number| format!("{number:.2}"))]), it.machine)
        })
    }
}
