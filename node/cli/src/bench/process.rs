//! The rate at which a processor catches up: embedded nodes with a handler that decodes each event and does nothing,
//! for the first time and in a replay, [programs](super::programs) that do nothing, and embedded nodes with a handler
//! that emits an event for each event.
//!
//! The events are appended while the embedded processors are paused. The time runs from the resumption of a processor,
//! or its creation, until every segment has passed the last event, and the handlers' own counts are compared with the
//! number of events.

use std::{path::Path, time::Duration};

use evener::{
    client::Client,
    codes,
    engine::{Change, What, ask},
    handler::{SEGMENTS, encode},
    internal::reset::{ResetAt, ResetRequest},
    prelude::{Emit, Event, Processor},
};
use evener_core::events::append;
use futures::{StreamExt, TryStreamExt, stream};
use serde::{Deserialize, Serialize};
use tokio::time::Instant;
use uuid::Uuid;

use super::{meter::metric, programs};
use crate::harness::{MachineTime, Nodes, TimeShares, cpu_seconds};

/// The processor whose handler does nothing.
const PROCESSOR: &str = "bench";
/// The processor whose handler emits an event for each event.
const EMITTING: &str = "bench-emitting";
/// Events per append of the load.
const BATCH: u64 = 500;
/// Appends of the load in flight.
pub(super) const APPENDS: usize = 16;
/// The pauses between two questions whether all events are handled.
const POLL_MIN: Duration = Duration::from_millis(2);
const POLL_MAX: Duration = Duration::from_millis(500);
/// How long the nodes may take to handle all events.
pub(super) const CATCH_UP_MAX: Duration = Duration::from_secs(600);

/// An event of the benchmark.
#[derive(Event, Serialize, Deserialize)]
#[event(name = "bench.credited.v1", key = account)]
pub(super) struct Credited {
    account: String,
    cents: i64,
    memo: String,
}

impl Credited {
    /// Returns the number that [`keyed_event`] got.
    pub(super) const fn key(&self) -> u64 {
        self.cents.cast_unsigned()
    }

    /// Emits the event that follows from it.
    pub(super) fn book(self, emit: &Emit) -> evener::Result {
        let Self { account, cents, .. } = self;
        emit.append(account.clone(), [Booked { account, cents }])
    }
}

/// The event that is emitted for each event of the benchmark.
#[derive(Event, Serialize, Deserialize)]
#[event(name = "bench.booked.v1", key = account)]
struct Booked {
    account: String,
    cents: i64,
}

/// What the handlers do in a measurement.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Work {
    /// They decode each event for the first time.
    Handle,
    /// They decode each event again, after a reset.
    Replay,
    /// They do nothing, in programs that the nodes start.
    Exec,
    /// They do nothing, in a program that is connected to the nodes.
    Connected,
    /// They emit an event for each event, exactly once.
    Emit,
}

/// The load of a measurement.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Load {
    /// The kind of work to measure; `None` for all.
    pub only: Option<Work>,
    /// Events to handle.
    pub events: u64,
    /// Accounts, each of which is a sequence.
    pub keys: u64,
    /// Bytes of the text in each event.
    pub bytes: usize,
}

/// The measurements of one line.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct ProcessRow {
    /// Processes, each with a node that runs the handler.
    pub nodes: usize,
    /// What the handlers do.
    pub work: Work,
    /// Segments of the processor.
    pub segments: u32,
    /// Events handled per second.
    pub events_per_s: f64,
    /// Events handled per second of processor time of all nodes.
    pub events_per_cpu_s: f64,
    /// The rate relative to one thread that only decodes the same payloads.
    pub per_decoding_thread: f64,
    /// How busy the machine was meanwhile.
    #[serde(flatten)]
    pub machine: TimeShares,
    /// Events in the log.
    pub events: u64,
    /// Events that the handlers of the processor finished since the start.
    pub handled: u64,
}

/// Returns the processors that each node embeds.
pub(crate) fn processors() -> Vec<Processor> {
    async fn ignore(event: Credited) {
        std::hint::black_box(event);
    }
    async fn book(event: Credited, emit: Emit) -> evener::Result {
        event.book(&emit)
    }
    vec![Processor::new(PROCESSOR).on(ignore), Processor::new(EMITTING).on(book)]
}

/// Returns how many payloads one thread decodes per second.
pub(super) fn decoding_rate(load: &Load) -> Result<f64, String> {
    let payloads = (0..10_000).map(|nth| event(load, nth).map(|event| event.data));
    let payloads = payloads.collect::<Result<Vec<_>, _>>()?;
    let (start, mut decoded) = (Instant::now(), 0_u64);
    while start.elapsed() < Duration::from_secs(1) {
        for payload in &payloads {
            let event: Credited = serde_json::from_slice(payload).map_err(|error| error.to_string())?;
            std::hint::black_box(event);
        }
        decoded += payloads.len() as u64;
    }
    Ok(decoded as f64 / start.elapsed().as_secs_f64())
}

/// Measures one line for each kind of work, and two for programs: with one segment, and with several. `program` is the
/// path of this program.
pub(super) async fn measure(
    load: &Load,
    nodes: &Nodes,
    program: &Path,
    (count, decoding): (usize, f64),
    mut report: impl FnMut(ProcessRow),
) -> Result<(), String> {
    let client = Client::connect(&nodes.urls()).map_err(|error| error.to_string())?;
    for name in [PROCESSOR, EMITTING] {
        change(&client, What::Pause(name.into())).await?;
    }
    append_all(load, &client).await?;
    let beginning = ResetRequest::to(ResetAt::Beginning);
    let works = [
        (Work::Handle, PROCESSOR, SEGMENTS, load.events),
        (Work::Replay, PROCESSOR, SEGMENTS, 2 * load.events),
        (Work::Exec, "bench-exec-1", 1, load.events),
        (Work::Exec, "bench-exec", SEGMENTS, load.events),
        (Work::Connected, "bench-connected-1", 1, load.events),
        (Work::Connected, "bench-connected", SEGMENTS, load.events),
        (Work::Emit, EMITTING, SEGMENTS, load.events),
    ];
    for (work, name, segments, handled) in works {
        // A replay is compared with the first time.
        if load.only.is_some_and(|only| only != work && (only, work) != (Work::Replay, Work::Handle)) {
            continue;
        }
        let processes = nodes.process_ids();
        let (machine, cpu, start) = (MachineTime::start(), cpu_seconds(&processes), Instant::now());
        let mut connected = None;
        match work {
            Work::Handle | Work::Emit => change(&client, What::Resume(name.into())).await?,
            Work::Replay => change(&client, What::Reset(name.into(), beginning.clone())).await?,
            Work::Exec => programs::create(&client, program, name, segments).await?,
            Work::Connected => {
                connected = Some(programs::connect(&nodes.urls(), name, segments)?);
                wait_created(&client, name).await?;
            }
        }
        wait_passed(load.events, &client, name).await?;
        let (time, machine) = (start.elapsed().as_secs_f64(), machine.shares());
        let cpu = cpu_seconds(&processes) - cpu;
        drop(connected);
        let found = handled_events(nodes, name).await?;
        if matches!(work, Work::Exec | Work::Connected) {
            // It would also handle what the next lines append.
            change(&client, What::Delete(name.into())).await?;
        }
        if found < handled {
            return Err(format!("expected {handled} events to be handled, but only {found} were"));
        }
        let rate = load.events as f64 / time;
        report(ProcessRow {
            nodes: count,
            work,
            segments,
            events_per_s: rate.round(),
            events_per_cpu_s: (load.events as f64 / cpu.max(0.01)).round(),
            per_decoding_thread: (rate / decoding * 100.0).round() / 100.0,
            machine,
            events: load.events,
            handled: found,
        });
    }
    Ok(())
}

/// Waits until a connected program has created its processor.
pub(super) async fn wait_created(client: &Client, name: &str) -> Result<(), String> {
    loop {
        match client.get(ask::Processor(name.into())).await {
            Err(error) if error.is(&codes::UNKNOWN_PROCESSOR) => tokio::time::sleep(POLL_MIN).await,
            found => return found.map(drop).map_err(|error| error.to_string()),
        }
    }
}

/// Waits until all segments have passed this many events.
pub(super) async fn wait_passed(events: u64, client: &Client, name: &str) -> Result<(), String> {
    let start = Instant::now();
    loop {
        let passed = passed(client, name).await?;
        if passed >= events {
            return Ok(());
        }
        if start.elapsed() > CATCH_UP_MAX {
            return Err(format!("the processor did not catch up within {CATCH_UP_MAX:?}"));
        }
        // Each question costs the node some milliseconds, so it is asked rarely until the end is near.
        let left = (events - passed) as f64 / passed.max(1) as f64;
        tokio::time::sleep(start.elapsed().mul_f64(left / 2.0).clamp(POLL_MIN, POLL_MAX)).await;
    }
}

/// Returns how many events of a processor the handlers of all nodes have finished.
pub(super) async fn handled_events(nodes: &Nodes, name: &str) -> Result<u64, String> {
    let mut handled = 0;
    for (node, url) in nodes.each_url() {
        let found = handled_by(&url, name).await;
        handled += found.map_err(|error| format!("failed to read the metrics of {node}: {error}"))?;
    }
    Ok(handled)
}

/// Appends the events of the load.
pub(super) async fn append_all(load: &Load, client: &Client) -> Result<(), String> {
    append_batches(client, load.events, APPENDS, |nth| event(load, nth)).await
}

/// Appends this many events in batches, with this many appends in flight.
pub(super) async fn append_batches(
    client: &Client,
    count: u64,
    in_flight: usize,
    event: impl Fn(u64) -> Result<evener::RawEvent, String>,
) -> Result<(), String> {
    let appends = (0..count).step_by(BATCH as usize).map(|first| {
        let events: Result<Vec<_>, String> = (first..count.min(first + BATCH)).map(&event).collect();
        async move {
            let request = append::Request { request: Uuid::new_v4(), events: events?, ..append::Request::default() };
            client.append(&request).await.map(drop).map_err(|error| format!("an append failed: {error}"))
        }
    });
    stream::iter(appends).buffer_unordered(in_flight).try_collect().await
}

fn credited(load: &Load, nth: u64) -> Credited {
    // A step that has no common factor with most numbers of keys: neighbours belong to different accounts.
    let account = format!("account-{}", nth.wrapping_mul(7_919) % load.keys);
    Credited { account, cents: (nth % 10_000) as i64, memo: "x".repeat(load.bytes) }
}

fn event(load: &Load, nth: u64) -> Result<evener::RawEvent, String> {
    encoded(&credited(load, nth))
}

/// Returns an event of the account with this number.
pub(super) fn keyed_event(key: u64) -> Result<evener::RawEvent, String> {
    encoded(&Credited { account: format!("account-{key}"), cents: key.cast_signed(), memo: String::new() })
}

fn encoded(credited: &Credited) -> Result<evener::RawEvent, String> {
    encode(credited, Uuid::new_v4(), "/evener/bench", Some(&credited.account)).map_err(|error| error.to_string())
}

/// Makes a change.
pub(super) async fn change(client: &Client, what: What) -> Result<(), String> {
    client.get(Change::new(what)).await.map(drop).map_err(|error| error.to_string())
}

/// Returns the position that all segments have passed.
async fn passed(client: &Client, name: &str) -> Result<u64, String> {
    let shown = client.get(ask::Processor(name.into())).await.map_err(|error| error.to_string())?;
    if shown.set_aside.letters > 0 {
        return Err("events were set aside".into());
    }
    Ok(shown.segments.iter().map(|segment| segment.token).min().unwrap_or_default())
}

/// Returns how many events of a processor the handlers of a node have finished, from its metrics.
async fn handled_by(url: &str, name: &str) -> Result<u64, String> {
    let counted = metric(url, &format!("evener_events_handled_total{{processor=\"{name}\"}}")).await?;
    // A node without a segment has handled nothing, and has no such line.
    Ok(counted.unwrap_or_default())
}
