//! What more nodes or workers add to a processor with default options, and how its calls are [scheduled](calls).
//!
//! Handlers wait instead of computing, so that one machine can stand for many. A rate is that of a whole backlog, which
//! follows a longer one during which the cluster may adapt.

mod calls;
#[cfg(feature = "postgres")]
mod exact;
mod rates;

use std::{path::Path, time::Duration};

use serde::Serialize;

pub(crate) use rates::Pace;
use rates::{On, Setup};

/// A line of the table.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, clap::ValueEnum)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Situation {
    /// A handler waits 50 ms, in 1 worker and in 4
    Workers,
    /// A webhook takes 50 ms, with 1 node and with 5
    Webhook,
    /// The same for an embedded handler
    Embedded,
    /// The same for a handler program
    Exec,
    /// The same for a webhook that takes 500 ms for a batch of ten
    Batches,
    /// An exact projection waits 500 ms, in 1 worker and in 2; needs --postgres
    Exact,
    /// 12 and 24 workers, each of limited capacity
    Limited,
    /// 8 such workers, and 16 keys that have four fifths of the events
    BusyKeys,
    /// One of three such workers is 20 times slower
    SlowWorker,
    /// One worker has 1,000 slots, and its handler waits 50 ms
    Slots,
    /// One key's calls take 3 s, beside quick ones
    SlowKey,
    /// One segment with a concurrency of 8, and a key with a backlog of 60 events
    Backlog,
    /// A fast worker turns slow, and the processor is paused
    Pause,
    /// One of seven workers is replaced under a steady load
    Replace,
}

/// One measurement.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct ScaleRow {
    pub situation: Situation,
    /// What runs the handler: `nodes`, or `workers` of one node.
    pub on: &'static str,
    /// Their number.
    pub count: usize,
    #[serde(flatten)]
    pub result: Measured,
}

/// The result of a measurement.
#[derive(Clone, Debug, Serialize)]
#[serde(untagged)]
pub(crate) enum Measured {
    /// Events handled per second, and that rate relative to the sum of what each process can do.
    Rate { events_per_s: f64, of_linear: f64 },
    /// Another figure, and what it counts.
    Figure { figure: u64, of: &'static str },
}

/// Measures these situations, each for about `time`. The exact projection uses the database at the URL `postgres`.
/// Returns `None` if interrupted.
pub(crate) async fn run_scale(
    program: &Path,
    situations: &[Situation],
    postgres: &str,
    rate: u32,
    time: Duration,
) -> Result<Option<Vec<ScaleRow>>, String> {
    let waits = |on, count, ms| Setup::new(on, count, Pace::Waits(ms));
    let limited = |count| Setup::new(On::Workers, count, Pace::Limited(rate));
    // A database that cannot be used would otherwise end the run only after minutes.
    #[cfg(feature = "postgres")]
    if situations.contains(&Situation::Exact) {
        exact::Schema::create(postgres).await?.remove().await?;
    }
    let mut rows = Vec::new();
    for &situation in situations {
        let setups = match situation {
            Situation::Workers => vec![waits(On::Workers, 4, 50)],
            Situation::Webhook => vec![waits(On::Webhook(1), 5, 50)],
            Situation::Embedded => vec![waits(On::Embedded, 5, 50)],
            Situation::Exec => vec![waits(On::Exec, 5, 50)],
            Situation::Batches => vec![waits(On::Webhook(10), 5, 500)],
            Situation::Exact => vec![waits(On::Exact(postgres), 2, 500)],
            Situation::Limited => vec![limited(12), limited(24)],
            Situation::BusyKeys => vec![Setup { has_busy_keys: true, ..limited(8) }],
            Situation::SlowWorker => vec![Setup { has_slow_worker: true, ..limited(3) }],
            Situation::Slots => vec![Setup { slots: Some(1_000), ..waits(On::Workers, 1, 50) }],
            Situation::SlowKey | Situation::Backlog | Situation::Pause | Situation::Replace => {
                let Some(measured) = calls::measure(program, situation, time).await? else { return Ok(None) };
                rows.extend(measured);
                continue;
            }
        };
        let Some(measured) = rates::measure(program, situation, setups, time).await? else { return Ok(None) };
        rows.extend(measured);
    }
    Ok(Some(rows))
}

/// Measures each of these numbers of nodes, and of workers, of limited capacity. Returns `None` if interrupted.
pub(crate) async fn run_counts(
    program: &Path,
    counts: &[usize],
    rate: u32,
    time: Duration,
) -> Result<Option<Vec<ScaleRow>>, String> {
    let each = |on| counts.iter().map(move |count| Setup::new(on, *count, Pace::Limited(rate)));
    rates::measure(program, Situation::Limited, each(On::Embedded).chain(each(On::Workers)).collect(), time).await
}
