//! The load: writers that each append events to streams of their own, one after the other, and record the
//! acknowledgements.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU32, Ordering::Relaxed},
    },
    time::Duration,
};

use evener_core::events::{DataKind, Event, append};
use parking_lot::Mutex;
use tokio::{
    sync::watch,
    task::JoinSet,
    time::{Instant, MissedTickBehavior},
};
use uuid::Uuid;

use super::records::Acked;
use evener::client::Client;

/// The number of concurrent writers.
const WRITERS: usize = 16;
/// Streams per writer: the demo's accounts.
const STREAMS: usize = 8;
/// The same once the load is widened: enough that each of 128 segments has events.
const WIDE_STREAMS: usize = 64;
/// The interval of each writer's appends, if the cluster keeps up: 1,000 events a second in total.
const APPEND_INTERVAL: Duration = Duration::from_millis(16);

/// A running load.
pub(super) struct Load {
    started: Instant,
    end: watch::Sender<bool>,
    shared: Arc<Shared>,
    writers: JoinSet<()>,
}

#[derive(Default)]
struct Shared {
    acked: Mutex<Vec<Acked>>,
    /// The number of attempts at the next event that are to fail.
    fails: AtomicU32,
    is_wide: AtomicBool,
}

impl Load {
    /// Starts the load. Times are measured from `start`.
    pub(super) fn start(client: &Client, start: Instant) -> Self {
        let (end, ended) = watch::channel(false);
        let shared = Arc::<Shared>::default();
        let mut writers = JoinSet::new();
        for writer in 0..WRITERS {
            writers.spawn(write(client.clone(), writer, start, shared.clone(), ended.clone()));
        }
        Self { started: Instant::now(), end, shared, writers }
    }

    /// Returns when the load was started.
    pub(super) const fn started(&self) -> Instant {
        self.started
    }

    /// Returns the number of acknowledged events so far.
    pub(super) fn acked(&self) -> u64 {
        self.shared.acked.lock().len() as u64
    }

    /// Makes the handler fail this many times at the next event.
    pub(super) fn fail_next(&self, attempts: u32) {
        self.shared.fails.store(attempts, Relaxed);
    }

    /// Spreads the further events over more streams.
    pub(super) fn widen(&self) {
        self.shared.is_wide.store(true, Relaxed);
    }

    /// Ends the load, and returns the acknowledgements in order. Each append is repeated until it has one: with an
    /// unknown outcome, it might be stored while the logs are compared.
    pub(super) async fn end(mut self) -> Vec<Acked> {
        self.end.send_replace(true);
        while self.writers.join_next().await.is_some() {}
        std::mem::take(&mut self.shared.acked.lock())
    }
}

async fn write(client: Client, writer: usize, start: Instant, shared: Arc<Shared>, mut ended: watch::Receiver<bool>) {
    let mut interval = tokio::time::interval(APPEND_INTERVAL);
    interval.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut numbers = [0_u64; WIDE_STREAMS];
    for nth_append in 0_usize.. {
        tokio::select! {
            biased;
            _ = ended.changed() => return,
            _ = interval.tick() => {}
        }
        let streams = if shared.is_wide.load(Relaxed) { WIDE_STREAMS } else { STREAMS };
        let nth = nth_append % streams;
        let (stream, number) = (format!("account-{writer}-{nth}"), numbers[nth]);
        numbers[nth] += 1;
        let event = event(&stream, number, shared.fails.swap(0, Relaxed));
        let id = event.id;
        let request = append::Request { request: Uuid::new_v4(), events: vec![event], ..append::Request::default() };
        // The same append is repeated until it is acknowledged: only then is the next event of the stream sent.
        let position = loop {
            match client.append(&request).await {
                Ok(appended) => break appended.first.0,
                Err(error) => tracing::warn!(%error, "append failed; retrying"),
            }
            tokio::time::sleep(APPEND_INTERVAL).await;
        };
        let at_ms = u64::try_from(start.elapsed().as_millis()).unwrap_or(u64::MAX);
        shared.acked.lock().push(Acked { id, stream, number, position, at_ms });
    }
}

fn event(stream: &str, number: u64, fails: u32) -> Event {
    let mut data =
        serde_json::json!({ "number": number, "account": stream, "cents": number * 100, "memo": "a demo's deposit" });
    if fails > 0 {
        data["fails"] = fails.into();
    }
    Event {
        id: Uuid::new_v4(),
        source: "evener/demo".into(),
        kind: "account.credited.v1".into(),
        stream: Some(stream.into()),
        tags: vec![format!("account={stream}")],
        data_kind: DataKind::Json,
        data: data.to_string().into_bytes(),
        ..Event::default()
    }
}
