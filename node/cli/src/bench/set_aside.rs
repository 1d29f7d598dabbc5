//! What a healthy event costs while many sequences are set aside. Two processors handle the same events by turns, and
//! the handler of one of them has failed for some keys. The processor time of all nodes is compared.

use std::time::Duration;

use evener::{
    client::Client,
    engine::{What, ask},
    handler::encode,
    prelude::{Error, Event, Processor},
};
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep};
use uuid::Uuid;

use super::process::{append_batches, change};
use crate::harness::{MachineTime, Nodes, TimeShares, cpu_seconds};

/// The processor without failures, and the one with them.
const PROCESSORS: [&str; 2] = ["healthy", "failing"];
/// While sequences are set aside, one of this many keys fails: more would be a flood.
const SPREAD: u64 = 20;
/// In a measurement, one of this many events is queued in a sequence that is set aside.
const QUEUED: u64 = 100;
/// The healthy keys of a measurement.
const KEYS: u64 = 990;
/// Appends in flight.
const APPENDS: usize = 8;
/// Measurements of each processor; the median counts.
const ROUNDS: usize = 3;
/// The nodes are idle if they use less than a fifth of a core for this time.
const IDLE: Duration = Duration::from_millis(500);
/// How long the nodes may take to handle all events.
const CATCH_UP_MAX: Duration = Duration::from_secs(600);

/// An event of the benchmark.
#[derive(Event, Serialize, Deserialize)]
#[event(name = "bench.keyed.v1", key = key)]
struct Keyed {
    key: u64,
}

/// The results of a run.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct SetAsideResults {
    /// Sequences that were set aside.
    pub sequences: u64,
    /// Processor time for an event without them, in nanoseconds.
    pub baseline_ns: f64,
    /// Processor time for an event with them.
    pub set_aside_ns: f64,
    /// How busy the machine was meanwhile.
    #[serde(flatten)]
    pub machine: TimeShares,
}

/// Returns the processors that each node embeds.
pub(crate) fn set_aside_processors() -> Vec<Processor> {
    async fn ignore(event: Keyed) {
        std::hint::black_box(event);
    }
    async fn fail(event: Keyed) -> evener::Result {
        if event.key.is_multiple_of(SPREAD) { Err(Error::set_aside("this key always fails")) } else { Ok(()) }
    }
    vec![Processor::new(PROCESSORS[0]).on(ignore), Processor::new(PROCESSORS[1]).on(fail)]
}

/// Sets this many sequences aside, and measures with this many events in each round.
pub(super) async fn measure(nodes: &Nodes, sequences: u64, events: u64) -> Result<SetAsideResults, String> {
    let client = Client::connect(&nodes.urls()).map_err(|error| error.to_string())?;
    change(&client, What::SetLimit("sequences_max".into(), u32::try_from(sequences).unwrap_or(u32::MAX))).await?;
    append_all(&client, sequences * SPREAD, |nth| nth).await?;
    catch_up(nodes, &client, PROCESSORS[0]).await?;
    let (_, found) = catch_up(nodes, &client, PROCESSORS[1]).await?;
    if found != sequences {
        return Err(format!("expected {sequences} sequences to be set aside, but {found} were"));
    }
    let key =
        |nth: u64| if nth.is_multiple_of(QUEUED) { nth / QUEUED % sequences * SPREAD } else { nth % KEYS * SPREAD + 1 };
    let (mut times, machine) = ([Vec::new(), Vec::new()], MachineTime::start());
    for _ in 0..ROUNDS {
        append_all(&client, events, key).await?;
        for (name, times) in PROCESSORS.into_iter().zip(&mut times) {
            times.push(catch_up(nodes, &client, name).await?.0);
        }
    }
    let [baseline_ns, set_aside_ns] = times.map(|mut times| {
        times.sort_by(f64::total_cmp);
        (times[ROUNDS / 2] * 1e9 / events as f64).round()
    });
    Ok(SetAsideResults { sequences, baseline_ns, set_aside_ns, machine: machine.shares() })
}

/// Resumes a processor, and pauses it once it has passed all events. Returns the seconds of processor time that this
/// took, and the number of sequences that are set aside.
async fn catch_up(nodes: &Nodes, client: &Client, name: &str) -> Result<(f64, u64), String> {
    let (before, begun) = (wait_idle(nodes).await, Instant::now());
    change(client, What::Resume(name.into())).await?;
    while begun.elapsed() < CATCH_UP_MAX {
        // The status is not polled, since it takes time in proportion to what is set aside.
        let used = wait_idle(nodes).await - before;
        let shown = client.get(ask::Processor(name.into())).await.map_err(|error| error.to_string())?;
        if shown.segments.iter().all(|segment| segment.token >= shown.head) {
            change(client, What::Pause(name.into())).await?;
            return Ok((used, shown.set_aside.sequences));
        }
    }
    Err(format!("processor {name} did not catch up within {CATCH_UP_MAX:?}"))
}

/// Waits until the nodes are idle, and returns the seconds of processor time that they have used.
async fn wait_idle(nodes: &Nodes) -> f64 {
    let begun = Instant::now();
    loop {
        let before = cpu_seconds(&nodes.process_ids());
        sleep(IDLE).await;
        let after = cpu_seconds(&nodes.process_ids());
        if after - before < IDLE.as_secs_f64() / 5.0 || begun.elapsed() > CATCH_UP_MAX {
            return after;
        }
    }
}

async fn append_all(client: &Client, events: u64, key: impl Fn(u64) -> u64) -> Result<(), String> {
    let event = |nth| encode(&Keyed { key: key(nth) }, Uuid::new_v4(), "/evener/bench", None);
    append_batches(client, events, APPENDS, |nth| event(nth).map_err(|error| error.to_string())).await
}
