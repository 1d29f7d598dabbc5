//! A load at a steady rate, and a handler that records when it is called for each. A latency counts from the
//! moment at which the event was due to be appended.

use std::{
    collections::BTreeMap,
    fs::{File, OpenOptions},
    io::Write,
    path::Path,
    sync::Arc,
    time::{Duration, Instant, SystemTime, UNIX_EPOCH},
};

use evener::{
    client::Client,
    engine::Read,
    handler::encode,
    prelude::{Claim, Event, Processor, Result as HandlerResult, State},
};
use evener_core::events::append;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::{runtime::Handle, sync::watch, task::JoinHandle, time::timeout};
use uuid::Uuid;

/// The processor.
pub(super) const PROCESSOR: &str = "timed";
/// The usual interval between two events, in microseconds.
const INTERVAL_US: u64 = 1_000;
/// The number of keys.
const KEYS: u64 = 1_000;
/// How long a tail may take for the last events.
const TAIL_WAIT: Duration = Duration::from_secs(30);

/// A running load. It ends when it is dropped.
pub(super) struct TimedLoad(Arc<Mutex<Vec<Acknowledged>>>);

/// An append that was acknowledged.
pub(super) struct Acknowledged {
    /// The number of its event.
    pub number: u64,
    /// When it was due, in microseconds since 1970.
    pub due: u64,
    /// Its latency in microseconds.
    pub latency: u64,
    /// The part of it by which the thread of the load woke up late.
    pub late: u64,
}

impl TimedLoad {
    /// Appends an event each millisecond, whether or not earlier ones were acknowledged.
    pub(super) fn start(client: Client) -> Self {
        Self::with_interval(client, INTERVAL_US)
    }

    /// Does the same at another interval.
    pub(super) fn with_interval(client: Client, interval_us: u64) -> Self {
        let (load, runtime) = (Self(Arc::default()), Handle::current());
        let all = Arc::downgrade(&load.0);
        // The timers of the runtime fire up to two milliseconds late, which would count as latency.
        std::thread::spawn(move || {
            let (begun, start) = (now_us(), Instant::now());
            for number in (0..).take_while(|_| all.strong_count() > 0) {
                std::thread::sleep(Duration::from_micros(number * interval_us).saturating_sub(start.elapsed()));
                let (client, all, due) = (client.clone(), all.clone(), begun + number * interval_us);
                let late = now_us().saturating_sub(due);
                runtime.spawn(async move {
                    append(&client, &Timed { number, key: number % KEYS, due_us: due }).await;
                    if let Some(all) = all.upgrade() {
                        all.lock().push(Acknowledged { number, due, late, latency: now_us().saturating_sub(due) });
                    }
                });
            }
        });
        load
    }

    /// Ends the load, and returns what was acknowledged.
    pub(super) fn stop(self) -> Vec<Acknowledged> {
        std::mem::take(&mut self.0.lock())
    }
}

/// Repeats an append until its outcome is known.
async fn append(client: &Client, event: &Timed) {
    let stream = format!("key-{}", event.key);
    let events = vec![encode(event, Uuid::new_v4(), "/evener/bench", Some(&stream)).expect("it is plain JSON")];
    let request = append::Request { request: Uuid::new_v4(), events, ..append::Request::default() };
    while client.append(&request).await.is_err() {}
}

/// An event of the benchmark.
#[derive(Event, Serialize, Deserialize)]
#[event(name = "bench.timed.v1", key = key)]
struct Timed {
    number: u64,
    key: u64,
    /// When it was due to be appended, in microseconds since 1970.
    due_us: u64,
}

/// Returns the processor that each node embeds. It writes a line for each event into a file of its own in `folder`.
pub(crate) fn timed_processor(folder: &Path) -> std::io::Result<Processor> {
    async fn record(event: Timed, claim: Claim, State(file): State<Arc<Mutex<File>>>) -> HandlerResult {
        let line = format!("{} {} {} {}\n", event.number, event.due_us, now_us(), claim.segment);
        // One write per line, so that a kill can cut off only the last line.
        Ok(file.lock().write_all(line.as_bytes())?)
    }
    let path = folder.join(format!("{}.txt", std::process::id()));
    let file = OpenOptions::new().create(true).append(true).open(path)?;
    Ok(Processor::new(PROCESSOR).on(record).with_state(Arc::new(Mutex::new(file))))
}

/// A tail that records when it gets each event.
pub(super) struct TimedTail {
    /// The latencies by the numbers of the events, and the position after the last one.
    seen: watch::Receiver<(BTreeMap<u64, u64>, u64)>,
    task: JoinHandle<Result<(), String>>,
}

impl TimedTail {
    pub(super) fn start(client: &Client) -> Self {
        let (mut tail, (record, seen)) = (client.tail(Read::default()), watch::channel((BTreeMap::new(), 0)));
        let task = tokio::spawn(async move {
            while let Some(page) = tail.page().await.map_err(|error| error.to_string())? {
                for stored in page.unpack().map_err(|error| error.to_string())?.events {
                    let event: Timed = serde_json::from_slice(&stored.event.data).map_err(|error| error.to_string())?;
                    record.send_modify(|(latencies, next)| {
                        latencies.insert(event.number, now_us().saturating_sub(event.due_us));
                        *next = stored.position.0 + 1;
                    });
                }
            }
            Ok(())
        });
        Self { seen, task }
    }

    /// Waits for the events before `head`, and returns the latencies by the numbers of the events.
    pub(super) async fn stop_at(mut self, head: u64) -> Result<BTreeMap<u64, u64>, String> {
        let reached = timeout(TAIL_WAIT, self.seen.wait_for(|(_, next)| *next >= head)).await;
        let latencies = reached.ok().and_then(|seen| Some(seen.ok()?.0.clone()));
        self.task.abort();
        match (latencies, self.task.await) {
            (Some(latencies), _) => Ok(latencies),
            (None, Ok(Err(why))) => Err(format!("the tail has ended: {why}")),
            (None, _) => Err(format!("the tail did not get the last events within {TAIL_WAIT:?}")),
        }
    }
}

/// An event as the handlers have recorded it.
pub(super) struct Record {
    /// The segment in which it was handled first.
    pub segment: u32,
    /// Its latencies: more than one if it was handled again.
    pub latencies: Vec<u64>,
}

/// Returns the records by the numbers of the events.
pub(super) fn read(folder: &Path) -> Result<BTreeMap<u64, Record>, String> {
    let mut events = BTreeMap::<u64, Record>::new();
    for file in std::fs::read_dir(folder).map_err(|error| error.to_string())?.flatten() {
        let text = std::fs::read_to_string(file.path()).map_err(|error| error.to_string())?;
        for line in text.split_inclusive('\n').filter(|line| line.ends_with('\n')) {
            let numbers: Vec<u64> = line.split_whitespace().filter_map(|number| number.parse().ok()).collect();
            let [number, due, at, segment] = numbers[..] else { return Err(format!("a malformed record: {line}")) };
            let segment = u32::try_from(segment).map_err(|_| format!("a malformed record: {line}"))?;
            let record = events.entry(number).or_insert(Record { segment, latencies: Vec::new() });
            record.latencies.push(at.saturating_sub(due));
        }
    }
    Ok(events)
}

/// Returns the microseconds since 1970.
pub(super) fn now_us() -> u64 {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    u64::try_from(now.as_micros()).unwrap_or(u64::MAX)
}
