//! `evener bench timers`

use std::time::Duration;

use evener::error::ApiError;

use super::{bounded, on_one_thread};
use crate::{
    bench::run_timers,
    commands::{
        args::measured_time,
        demo::program,
        output::{Format, count, table},
    },
};

/// The arguments of `bench timers`.
#[derive(Debug, clap::Args)]
pub(in crate::commands) struct Args {
    /// Numbers of pending timers, in ascending order
    #[arg(long, value_name = "N,…", default_value = "100000,1000000", value_delimiter = ',')]
    #[arg(value_parser = bounded::<1_500_000>)]
    pending: Vec<usize>,
    /// Number of timers that are due at once
    #[arg(long, value_name = "N", default_value_t = 100_000, value_parser = bounded::<400_000>)]
    burst: usize,
    /// Duration of each measurement of latency
    #[arg(long = "for", value_name = "TIME", default_value = "5s", value_parser = measured_time)]
    time: Duration,
    /// Output format
    #[arg(short, long, value_name = "FORMAT")]
    output: Option<Format>,
}

impl Args {
    pub(super) fn run(self) -> Result<(), ApiError> {
        let program = program()?;
        let rows = on_one_thread(run_timers(&program, &self.pending, self.burst, self.time))?;
        self.output.unwrap_or(Format::Table).show(&rows, || {
            let heads = [
                "pending",
                "set/s",
                "MB",
                "restart s",
                "append p50 ms",
                "p99",
                "late p50 ms",
                "p99",
                "burst/s",
                "batched/s",
            ];
            let rows = rows.iter().map(|it| {
                let [pending, set, memory, burst, batched] = [
                    it.pending as u64,
                    it.set_per_s as u64,
                    it.memory_mb,
                    it.burst_per_s as u64,
                    it.batched_per_s as u64,
                ]
                .map(count);
                let [restart, append_p50, append_p99, late_p50, late_p99] =
                    [it.restart_s, it.append_p50_ms, it.append_p99_ms, it.late_p50_ms, it.late_p99_ms]
                        .map(|it| format!("{it:.1}"));
                [pending, set, memory, restart, append_p50, append_p99, late_p50, late_p99, burst, batched]
            });
            table(heads, rows)
        })
    }
}
