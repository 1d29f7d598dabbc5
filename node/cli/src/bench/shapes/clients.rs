//! The clients of the shapes. Each has one request in flight, and repeats a refused one at once.

use std::{sync::Arc, time::Duration};

use evener::{
    ContextId, Credentials, Criteria, Position, RawEvent, Revision,
    client::{Client, Reading},
    codes,
    engine::Read,
    error::ApiError,
    internal::ReadEvents,
};
use evener_core::events::{
    DataKind, ReadVersion,
    append::{Expect, Expected, Request},
};
use futures::{StreamExt, TryStreamExt, stream};
use parking_lot::Mutex;
use tokio::{
    runtime::Builder,
    task::{JoinSet, spawn_blocking},
    time::{Instant, sleep_until},
};
use uuid::Uuid;

use crate::{
    bench::{load::failed, meter::Latencies},
    harness::Nodes,
};

/// The handles that the clients share, as the threads of that many programs would.
const HANDLES: usize = 24;
const STREAM_EVENTS: usize = 20;
const PAYLOAD_BYTES: usize = 200;
/// A prime. Streams that follow each other have neighbouring events, which would flatter the caches.
const STRIDE: usize = 7_919;
/// The events of one scan.
const SCAN_EVENTS: u64 = 5_000;
/// The most time under load before a measurement.
const WARM_UP: Duration = Duration::from_secs(1);

/// What a client does.
#[derive(Clone)]
pub(super) enum Work {
    /// Appends an event to each of these contexts in turn.
    Append(Arc<[ContextId]>),
    /// Reads one of this many streams.
    Load(usize),
    /// Reads one of this many streams, and appends to it unless it has changed. A conflict counts as an answer.
    /// With `true`, the read is that of a pure decision.
    Command(usize, bool),
    /// Reads the first events of the log.
    Scan,
}

/// What the clients have achieved.
#[derive(Clone, Copy)]
pub(super) struct Outcome {
    pub per_s: f64,
    pub p50_ms: f64,
    pub refusals: u64,
}

/// Handles that are spread over the nodes.
pub(super) struct Clients {
    handles: Vec<Client>,
    urls: Vec<String>,
    credentials: Credentials,
}

impl Clients {
    pub(super) fn new(nodes: &Nodes, credentials: &Credentials) -> Result<Self, String> {
        Self::with_handles(nodes, credentials, HANDLES)
    }

    pub(super) fn with_handles(nodes: &Nodes, credentials: &Credentials, handles: usize) -> Result<Self, String> {
        let urls = nodes.each_url().into_iter().map(|(_, url)| url).cycle().take(handles);
        Self::connect(urls.collect(), credentials.clone())
    }

    fn connect(urls: Vec<String>, credentials: Credentials) -> Result<Self, String> {
        let handles = urls.iter().map(|url| Client::connect_with(url, credentials.clone()).map_err(failed));
        Ok(Self { handles: handles.collect::<Result<_, _>>()?, urls, credentials })
    }

    /// Returns clients of which each uses the next node.
    pub(super) fn of_next_nodes(&self) -> Result<Self, String> {
        Self::connect(self.urls[1..].to_vec(), self.credentials.clone())
    }

    /// Appends the events of this many streams, interleaved, and returns that number.
    pub(super) async fn fill(&self, streams: usize) -> Result<usize, String> {
        let appends = stream::iter(0..streams * STREAM_EVENTS).chunks(500).map(async |numbers| {
            let events = numbers.into_iter().map(|nth| event(nth % streams)).collect();
            self.handles[0].append(&Request { events, ..Request::default() }).await.map(drop)
        });
        appends.buffered(4).try_collect::<()>().await.map(|()| streams).map_err(failed)
    }

    /// Reads each stream once through each handle.
    pub(super) async fn warm(&self, streams: usize) -> Result<(), String> {
        let all = self.handles.iter().flat_map(|client| (0..streams).map(move |nth| load(client, nth, true)));
        stream::iter(all).buffer_unordered(8).map_ok(drop).try_collect().await.map_err(failed)
    }

    /// Opens the tail of a stream without events. The future follows it until it fails.
    pub(super) async fn idle_tail(&self, nth: usize) -> Result<impl Future<Output = ApiError> + use<>, String> {
        let mut tail = self.handles[nth % self.handles.len()]
            .tail(Read { stream: Some(format!("idle-{nth}")), ..Read::default() });
        tail.page().await.map_err(failed)?;
        Ok(async move {
            loop {
                if let Err(error) = tail.page().await {
                    return error;
                }
            }
        })
    }

    /// Does what [`run`](Self::run) does on a thread and connections of its own, so that these clients do not queue
    /// behind others in this process.
    pub(super) async fn run_apart(&self, work: &Work, clients: usize, time: Duration) -> Result<Outcome, String> {
        let (urls, credentials, work) = (self.urls.clone(), self.credentials.clone(), work.clone());
        let run = move || {
            let runtime = Builder::new_current_thread().enable_all().build().map_err(|error| error.to_string())?;
            runtime.block_on(async { Ok(Self::connect(urls, credentials)?.run(&work, clients, time).await) })
        };
        spawn_blocking(run).await.map_err(|error| error.to_string())?
    }

    /// Runs this many clients, and measures for `time`.
    pub(super) async fn run(&self, work: &Work, clients: usize, time: Duration) -> Outcome {
        let (from, counts) = (Instant::now() + WARM_UP.min(time), Arc::new(Mutex::new((Latencies::new(), 0))));
        let handles: Vec<_> =
            self.handles.iter().map(|client| client.clone().with_retry_time(Duration::ZERO)).collect();
        let start = |first: usize| {
            let (client, work, counts) = (handles[first % handles.len()].clone(), work.clone(), counts.clone());
            async move {
                for nth in (first..).step_by(clients) {
                    let begun = Instant::now();
                    match (work.once(&client, nth).await, Instant::now()) {
                        (_, now) if now >= from + time => return,
                        (_, now) if now < from => {}
                        (Ok(()), now) => counts.lock().0.record(now - begun),
                        (Err(_), _) => counts.lock().1 += 1,
                    }
                }
            }
        };
        let running: JoinSet<_> = (0..clients).map(start).collect();
        sleep_until(from + time).await;
        running.join_all().await;
        let (latencies, refusals) = &*counts.lock();
        let per_s = (latencies.0.len() as f64 / time.as_secs_f64()).round();
        Outcome { per_s, p50_ms: latencies.p50() as f64 / 1_000.0, refusals: *refusals }
    }
}

impl Work {
    async fn once(&self, client: &Client, nth: usize) -> Result<(), ApiError> {
        match self {
            Self::Append(contexts) => {
                let (context, events) = (contexts[nth % contexts.len()], vec![event(nth % 1_000)]);
                client.append(&Request { context, events, ..Request::default() }).await.map(drop)
            }
            Self::Load(streams) => load(client, nth * STRIDE % streams, false).await.map(drop),
            Self::Command(streams, is_pure) => {
                let ((revision, read_version), event) =
                    (load(client, nth * STRIDE % streams, *is_pure).await?, event(nth * STRIDE % streams));
                let at = revision.map_or(Expected::NoStream, Expected::At);
                let expect = vec![Expect { stream: event.stream.clone().unwrap_or_default(), at }];
                match client
                    .append_on(read_version, &Request { expect, events: vec![event], ..Request::default() })
                    .await
                {
                    Err(error) if error.is(&codes::REVISION) => Ok(()),
                    appended => appended.map(drop),
                }
            }
            Self::Scan => {
                let read = Read { criteria: Criteria::ANY, to: Some(Position(SCAN_EVENTS)), ..Read::default() };
                let mut reading = client.read(read);
                while reading.page().await?.is_some() {}
                Ok(())
            }
        }
    }
}

/// Reads and decodes a stream as `load` and `decide` do. Returns its revision, and the read version if there is one.
async fn load(
    client: &Client,
    stream: usize,
    for_decision: bool,
) -> Result<(Option<Revision>, Option<ReadVersion>), ApiError> {
    let request = ReadEvents::read(Read { stream: Some(name(stream)), ..Read::default() });
    let (mut reading, mut revision) =
        (Reading::new(client.clone(), ReadEvents { for_decision, ..request }).short(true), None);
    while let Some(page) = reading.page().await? {
        revision = page.unpack()?.events.last().map_or(revision, |last| last.revision);
    }
    Ok((revision, reading.read_version()))
}

fn name(stream: usize) -> String {
    format!("account-{stream}")
}

fn event(stream: usize) -> RawEvent {
    RawEvent {
        id: Uuid::new_v4(),
        source: "/evener/bench".into(),
        kind: "bench.shape.v1".into(),
        stream: Some(name(stream)),
        data_kind: DataKind::Binary,
        data: vec![0; PAYLOAD_BYTES],
        ..RawEvent::default()
    }
}
