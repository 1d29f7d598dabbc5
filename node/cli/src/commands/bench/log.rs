//! The benchmarks that fill a log first: `evener bench growth`, `condition`, `read` and `join`.

use std::{
    path::{Path, PathBuf},
    time::Duration,
};

use evener::{
    codes,
    error::ApiError,
    settings::{Size, Value},
};
use serde::Serialize;
use tempfile::TempDir;

use super::{bounded, check_append_size, on_all_threads, rounded};
use crate::{
    bench::{
        ConditionResults, GrowthResults, GrowthRow, JoinResults, Load, ReadRow, run_condition, run_growth, run_join,
        run_read,
    },
    commands::{
        args::measured_time,
        demo::program,
        output::{Format, count, say, table},
    },
    harness::Interrupt,
};

/// The arguments of these benchmarks.
#[derive(Debug, clap::Args)]
pub(in crate::commands) struct Args {
    /// Number of events to append first; three million take up a gigabyte
    #[arg(long, value_name = "N", default_value_t = 3_000_000, value_parser = bounded::<1_000_000_000>)]
    events: usize,
    /// Number of streams
    #[arg(long, value_name = "N", default_value_t = 100_000, value_parser = bounded::<1_000_000_000>)]
    streams: usize,
    /// Events per append
    #[arg(long, value_name = "N", default_value_t = 500, value_parser = bounded::<1_000>)]
    batch: usize,
    /// Payload size in bytes
    #[arg(long, value_name = "N", default_value_t = 200, value_parser = bounded::<1_000>)]
    bytes: usize,
    /// Duration of each latency measurement, if the benchmark has any
    #[arg(long = "for", value_name = "TIME", default_value = "5s", value_parser = measured_time)]
    time: Duration,
    /// Directory in which to create the log, which is removed at the end [default: the temporary directory]
    #[arg(long, value_name = "DIR")]
    folder: Option<PathBuf>,
    /// Output format
    #[arg(short, long, value_name = "FORMAT")]
    output: Option<Format>,
}

/// The arguments of the benchmark of a new node.
#[derive(Debug, clap::Args)]
pub(in crate::commands) struct JoinArgs {
    #[command(flatten)]
    log: Args,
    /// Directory on another disk for the data of the new node, whose writes otherwise delay the syncs of the others
    #[arg(long, value_name = "DIR")]
    new_folder: Option<PathBuf>,
}

impl JoinArgs {
    pub(super) fn run(self) -> Result<(), ApiError> {
        let (program, new_folder) = (program()?, self.new_folder.as_deref().map(temporary_in).transpose()?);
        let new_folder = new_folder.as_ref().map(TempDir::path);
        self.log.run(async |load, folder| run_join(load, self.log.time, &program, folder, new_folder).await, join_text)
    }
}

/// The arguments of the benchmark of a growing log.
#[derive(Debug, clap::Args)]
pub(in crate::commands) struct GrowthArgs {
    #[command(flatten)]
    log: Args,
    /// Memory for the filters of the index [default: that of `store.filter_bytes`]
    #[arg(long, value_name = "SIZE", value_parser = Size::parse)]
    filter_bytes: Option<Size>,
}

impl GrowthArgs {
    pub(super) fn run(self) -> Result<(), ApiError> {
        let (Self { log, filter_bytes }, program, mut is_first) = (self, program()?, true);
        let report = |row: &GrowthRow| {
            if matches!(log.output, None | Some(Format::Table)) {
                let _ = say(&growth_line(row, std::mem::take(&mut is_first)));
            }
        };
        log.run(
            async |load, folder| run_growth(load, filter_bytes, log.time, &program, folder, report).await,
            growth_text,
        )
    }
}

impl Args {
    pub(super) fn condition(self) -> Result<(), ApiError> {
        self.run(async |load, folder| run_condition(load, self.time, folder).await, condition_text)
    }

    pub(super) fn read(self) -> Result<(), ApiError> {
        self.run(run_read, |rows| read_text(rows))
    }

    /// Measures in a folder that is removed afterwards, also after Ctrl-C, and shows the results.
    fn run<T: Serialize>(
        &self,
        measure: impl AsyncFnOnce(Load, &Path) -> Result<T, String>,
        text: impl FnOnce(&T) -> String,
    ) -> Result<(), ApiError> {
        let Self { events, streams, batch, bytes, .. } = *self;
        check_append_size(batch, bytes)?;
        let load = Load { events: events as u64, streams: streams as u64, batch: batch as u64, bytes };
        let folder = temporary_in(&self.folder.clone().unwrap_or_else(std::env::temp_dir))?;
        let results = on_all_threads(async { Interrupt::listen().race(measure(load, folder.path())).await })?;
        self.output.unwrap_or(Format::Table).show(&results, || text(&results))
    }
}

/// Creates a folder that is removed when it is dropped.
fn temporary_in(parent: &Path) -> Result<TempDir, ApiError> {
    let folder = std::path::absolute(parent).and_then(|parent| {
        std::fs::create_dir_all(&parent)?;
        tempfile::Builder::new().prefix("evener-bench-").tempdir_in(parent)
    });
    folder.map_err(|error| {
        ApiError::new(&codes::FILE, format!("failed to create a directory in {}: {error}", parent.display()))
    })
}

fn condition_text(ConditionResults { baseline, rows }: &ConditionResults) -> String {
    let rows = rows.iter().map(|row| {
        let conditions = serde_json::to_value(row.conditions).unwrap_or_default();
        let [idle, steal] = row.machine.cells();
        [
            conditions.as_str().unwrap_or_default().to_owned(),
            count(row.appends_per_s as u64),
            count(row.other_p50_us),
            count(row.other_p99_us),
            rounded(row.cpu_s_per_million),
            idle,
            steal,
        ]
    });
    let table = table(["CONDITIONS", "APPENDS/S", "ANOTHER WRITER P50 US", "P99 US", "CPU S/M", "IDLE", "STEAL"], rows);
    format!("{table}\nfdatasync baseline: p50 {} us, p99 {} us.\n", baseline.p50_us, baseline.p99_us)
}

fn read_text(rows: &[ReadRow]) -> String {
    let rows = rows.iter().map(|row| {
        let [of_files, cpu] = [row.of_files, row.cpu_s_per_million].map(|it| format!("{it:.2}"));
        let [idle, steal] = row.machine.cells();
        [row.reader.to_owned(), count(row.events_per_s as u64), of_files, cpu, idle, steal]
    });
    let legend =
        "Each event is decoded: in place if packed (`next_packed_page`), or into an owned value (`next_page`).";
    format!("{}\n{legend}\n", table(["READ", "EVENTS/S", "OF THE FILES", "CPU S/M", "IDLE", "STEAL"], rows))
}

fn join_text(results: &JoinResults) -> String {
    let rows = [
        ["before".to_owned(), count(results.before_p50_us), count(results.before_p99_us)],
        ["while it joins".to_owned(), count(results.joining_p50_us), count(results.joining_p99_us)],
    ];
    format!(
        "{}\nThe new node caught up with {} MB in {:.1} s.\n{}\n",
        table(["APPENDS", "P50 US", "P99 US"], rows),
        count(results.log_mb),
        results.caught_up_s,
        results.machine
    )
}

/// Returns a line of the table, the first one after the heads.
fn growth_line(row: &GrowthRow, with_heads: bool) -> String {
    let heads = "      EVENTS  APPENDED/S  CPU S/M  IDLE  STEAL  RARE TAG  + FREQUENT  NO TYPE  \
                 CONDITION  MEMORY  OVERHEAD  WRITTEN\n";
    let line = format!(
        "{:>12}  {:>10}  {:>7.1}  {:>4.2}  {:>5.2}  \
         {:>5} us  {:>7} us  {:>4} us  {:>6} us  {:>3} MB  {:>6} B  {:>6.2}x\n",
        count(row.events),
        count(row.appended_per_s as u64),
        row.cpu_s_per_million,
        row.machine.idle_share,
        row.machine.steal_share,
        row.rare_us,
        row.rare_and_frequent_us,
        row.absent_us,
        row.condition_us,
        row.memory_mb,
        row.overhead_bytes,
        row.written_per_byte,
    );
    if with_heads { format!("{heads}{line}") } else { line }
}

fn growth_text(results: &GrowthResults) -> String {
    let GrowthResults { last_to_first, peak_memory_mb, at_end, cold, restarted, .. } = results;
    let cold = cold.iter().map(|row| {
        [row.events, row.cold_rare_us, row.cold_rare_and_frequent_us, row.cold_absent_us, row.cold_read_us].map(count)
    });
    let cold = table(["EVENTS, NO FILE CACHED", "RARE TAG US", "+ FREQUENT US", "NO TYPE US", "RAW 4 KIB US"], cold);
    format!(
        "\n{cold}\n\n\
         {}The last tenth was appended {last_to_first:.2} times as fast as the first.\n\
         The node and its load used at most {peak_memory_mb} MB of memory.\n\
         Restarted in {} ms, with {} MB of memory; {} MB under load; ready {} ms after it was killed.\n",
        condition_text(at_end),
        restarted.start_ms,
        restarted.started_memory_mb,
        restarted.loaded_memory_mb,
        restarted.start_after_kill_ms,
    )
}
