//! The rate at which several processes work off a backlog.

use std::{ffi::OsString, path::Path, sync::Arc, time::Duration};

use evener::{
    Criteria,
    client::Client,
    engine::What,
    handler::SEGMENTS,
    internal::start::CreateRequest,
    prelude::{Node, Processor, Raw, State},
};
use evener_core::processor::{Definition, Handler, capacity::SLOTS};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::{
    net::TcpListener,
    task::JoinSet,
    time::{Instant, sleep, sleep_until},
};

use super::{Measured, ScaleRow, Situation};
use crate::{
    bench::{
        process::{APPENDS, CATCH_UP_MAX, append_batches, change, handled_events, keyed_event, wait_created},
        programs, with_nodes,
    },
    harness::{Nodes, exec_definition},
};

const PROCESSOR: &str = "scale";
/// How many times longer than the measurement the cluster may adapt.
const ADAPTING: u32 = 3;
/// How many times slower the slow worker is.
const SLOWDOWN: u32 = 20;
const BUSY_KEYS: u64 = 16;
const POLL: Duration = Duration::from_millis(50);

/// How long the calls of a handler take.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) enum Pace {
    /// Each takes this many milliseconds.
    Waits(u64),
    /// A process makes this many each second, as with one database connection.
    Limited(u32),
}

impl Pace {
    /// Returns the processor of one node or worker.
    pub(crate) fn processor(self) -> Processor {
        async fn call(_: Raw, State((pace, last)): State<(Pace, Arc<Mutex<Instant>>)>) {
            let done = match pace {
                Pace::Waits(ms) => Instant::now() + Duration::from_millis(ms),
                Pace::Limited(rate) => {
                    let mut last = last.lock();
                    *last = Instant::now().max(*last) + Duration::from_secs(1) / rate;
                    *last
                }
            };
            sleep_until(done).await;
        }
        Processor::new(PROCESSOR).on_any(call).with_state((self, Arc::new(Mutex::new(Instant::now()))))
    }
}

/// The kind of handler.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum On<'a> {
    Workers,
    /// Workers of an exact projection, with the URL of its database.
    Exact(&'a str),
    Embedded,
    Exec,
    /// With this many events in a request.
    Webhook(u32),
}

impl On<'_> {
    const fn is_workers(self) -> bool {
        matches!(self, Self::Workers | Self::Exact(_))
    }
}

/// What is measured.
#[derive(Clone, Copy, Debug)]
pub(super) struct Setup<'a> {
    pub on: On<'a>,
    /// The number of nodes, or of workers.
    pub count: usize,
    pub pace: Pace,
    /// The slots of each worker, unless it has the default.
    pub slots: Option<u32>,
    pub has_busy_keys: bool,
    pub has_slow_worker: bool,
}

impl<'a> Setup<'a> {
    pub(super) const fn new(on: On<'a>, count: usize, pace: Pace) -> Self {
        Self { on, count, pace, slots: None, has_busy_keys: false, has_slow_worker: false }
    }

    fn paces(self) -> impl Iterator<Item = Pace> {
        (0..self.count).map(move |nth| match self.pace {
            Pace::Limited(rate) if self.has_slow_worker && nth == 0 => Pace::Limited(rate.div_ceil(SLOWDOWN)),
            pace => pace,
        })
    }

    /// Returns the rate if Evener took no time, and kept all processes busy.
    fn ideal(self) -> f64 {
        let batch = if let On::Webhook(events) = self.on { events } else { 1 };
        let rate = |pace| match pace {
            Pace::Waits(ms) => f64::from(self.slots.unwrap_or(SLOTS) * batch) * 1_000.0 / ms as f64,
            Pace::Limited(rate) => f64::from(rate),
        };
        self.paces().map(rate).sum()
    }

    /// Returns the measured rate, or `None` if interrupted.
    async fn rate(self, program: &Path, time: Duration) -> Result<Option<f64>, String> {
        #[cfg(feature = "postgres")]
        if let (On::Exact(url), Pace::Waits(ms)) = (self.on, self.pace) {
            let schema = super::exact::Schema::create(url).await?;
            let rate = self.rate_of(program, time, |_| schema.projection(PROCESSOR, Duration::from_millis(ms))).await;
            let removed = schema.remove().await;
            return rate.and_then(|rate| removed.map(|()| rate));
        }
        assert!(!matches!(self.on, On::Exact(_)), "an exact projection needs PostgreSQL, and calls that wait");
        self.rate_of(program, time, Pace::processor).await
    }

    /// Does the same with a function that returns the processor of a worker.
    async fn rate_of(
        self,
        program: &Path,
        time: Duration,
        of_worker: impl Fn(Pace) -> Processor,
    ) -> Result<Option<f64>, String> {
        let mut flags: Vec<OsString> = vec!["--webhook-hosts".into(), "127.0.0.1".into(), "--paced".into()];
        let embedded = (self.on == On::Embedded).then_some(self.pace);
        flags.push(serde_json::to_string(&embedded).map_err(|error| error.to_string())?.into());
        let nodes = if self.on.is_workers() { 1 } else { self.count };
        with_nodes(program, nodes, &flags, async |nodes| {
            let client = Client::connect(&nodes.urls()).map_err(|error| error.to_string())?;
            let _handlers = self.start(program, nodes, &client, &of_worker).await?;
            wait_created(&client, PROCESSOR).await?;
            let events = (self.ideal() * time.as_secs_f64()).ceil() as u64;
            let first = if self.count > 1 { events * u64::from(ADAPTING) } else { events / 10 };
            self.work_off(nodes, &client, 0, first).await?;
            let begun = Instant::now();
            self.work_off(nodes, &client, first, events).await?;
            Ok(events as f64 / begun.elapsed().as_secs_f64())
        })
        .await
    }

    /// Creates the processor, and returns the tasks of its workers or its webhook.
    async fn start(
        self,
        program: &Path,
        nodes: &Nodes,
        client: &Client,
        of_worker: impl Fn(Pace) -> Processor,
    ) -> Result<JoinSet<()>, String> {
        let mut tasks = JoinSet::new();
        let handler = match (self.on, self.pace) {
            (On::Exec, Pace::Waits(ms)) => Handler::Exec(format!("{} --wait-ms {ms}", programs::command(program))),
            (On::Webhook(batch), Pace::Waits(ms)) => {
                let listener = TcpListener::bind("127.0.0.1:0").await.map_err(|error| error.to_string())?;
                let url = format!("http://{}", listener.local_addr().map_err(|error| error.to_string())?);
                let answer = move |_: axum::body::Bytes| sleep(Duration::from_millis(ms));
                tasks.spawn(async move { drop(axum::serve(listener, axum::Router::new().fallback(answer)).await) });
                if batch > 1 { Handler::WebhookBatch(url, batch) } else { Handler::Webhook(url) }
            }
            _ => {
                for pace in self.paces().filter(|_| self.on.is_workers()) {
                    let cluster = Node::connect(&nodes.urls()).map_err(|error| error.to_string())?;
                    let processor = self.slots.into_iter().fold(of_worker(pace), Processor::slots);
                    tasks.spawn(async move { drop(cluster.work(processor).await) });
                }
                return Ok(tasks);
            }
        };
        let definition = Definition { handler, ..exec_definition(PROCESSOR, String::new(), SEGMENTS, Criteria::ANY) };
        change(client, What::Create(Box::new(CreateRequest { is_automatic: true, ..definition.into() }))).await?;
        Ok(tasks)
    }

    /// Appends `events` after those `before`, and waits until all are handled.
    async fn work_off(self, nodes: &Nodes, client: &Client, before: u64, events: u64) -> Result<(), String> {
        let key =
            |nth: u64| if self.has_busy_keys && !nth.is_multiple_of(5) { nth % BUSY_KEYS } else { BUSY_KEYS + nth };
        let begun = Instant::now();
        append_batches(client, events, APPENDS, |nth| keyed_event(key(before + nth))).await?;
        loop {
            let left = (before + events).saturating_sub(handled_events(nodes, PROCESSOR).await?);
            if left == 0 {
                return Ok(());
            }
            if begun.elapsed() > CATCH_UP_MAX {
                return Err(format!("the processor did not catch up within {CATCH_UP_MAX:?}"));
            }
            sleep(Duration::from_secs_f64(left as f64 / self.ideal() / 2.0).max(POLL)).await;
        }
    }
}

/// Measures each setup. Several processes whose calls wait are compared with a single one, and all else with the
/// ideal. Returns `None` if interrupted.
pub(super) async fn measure(
    program: &Path,
    situation: Situation,
    setups: Vec<Setup<'_>>,
    time: Duration,
) -> Result<Option<Vec<ScaleRow>>, String> {
    let mut rows = Vec::new();
    let mut add = |Setup { on, count, .. }, rate: f64, linear: f64| {
        let result = Measured::Rate { events_per_s: rate.round(), of_linear: (rate / linear * 100.0).round() / 100.0 };
        rows.push(ScaleRow { situation, on: if on.is_workers() { "workers" } else { "nodes" }, count, result });
    };
    for setup in setups {
        let mut linear = setup.ideal();
        if setup.count > 1 && matches!(setup.pace, Pace::Waits(_)) {
            let single = Setup { count: 1, ..setup };
            let Some(rate) = single.rate(program, time).await? else { return Ok(None) };
            add(single, rate, rate);
            linear = rate * setup.count as f64;
        }
        let Some(rate) = setup.rate(program, time).await? else { return Ok(None) };
        add(setup, rate, linear);
    }
    Ok(Some(rows))
}
