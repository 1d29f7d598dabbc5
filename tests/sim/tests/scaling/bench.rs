//! Whole nodes without faults, with one processor whose calls are recorded.

use std::{collections::BTreeMap, ops::Range, panic::resume_unwind, sync::Arc, thread, time::Duration};

use evener::handler::{Delivery, Runner, Verdict};
use evener_cluster::{Cluster, Config};
use evener_core::{
    command::{Change, Operate, Outcome},
    common::{ContextId, Epoch, Position, SegmentId},
    events::{Criteria, Criterion, Event, append::Request},
    processor::{self, Definition, capacity::Capacity},
};
use evener_sim::{
    case::Case,
    handlers, operators,
    plan::{Plan, Turnover},
    sim_cluster::{SimCluster, poll},
    sim_rng::SimRng,
    trace::Trace,
};
use futures::future::BoxFuture;
use parking_lot::Mutex;
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;

pub(crate) const NAME: &str = "measured";
/// The type of the events that are handled, and of those that are emitted for them.
const TASK: &str = "task";
const DONE: &str = "done";
const SEED: u64 = 1;
/// The time in which nodes and workers get their segments.
const PLACEMENT_TIME: Duration = Duration::from_secs(5);
/// The time in which the cluster may adapt to a backlog, and that of the measured backlog, both at the ideal rate.
const ADAPTATION_SECONDS: f64 = 30.0;
const MEASURED_SECONDS: f64 = 40.0;
const DRAIN_TIME_MAX: Duration = Duration::from_secs(600);
const APPEND_EVENTS_MAX: usize = 500;
/// The futures of a node are large in an unoptimized build.
const STACK_BYTES: usize = 16 << 20;

/// Runs a test in virtual time.
pub(crate) fn simulate<T: Send, F: Future<Output = T>>(test: impl FnOnce() -> F + Send) -> T {
    let run = || evener_sim::run::runtime(SEED).block_on(Box::pin(test()));
    let ended =
        thread::scope(|scope| thread::Builder::new().stack_size(STACK_BYTES).spawn_scoped(scope, run).unwrap().join());
    ended.unwrap_or_else(|panic| resume_unwind(panic))
}

/// A call that has returned.
#[derive(Clone, Debug)]
pub(crate) struct Call {
    pub key: String,
    pub position: Position,
    pub segment: SegmentId,
    /// The instance number of its worker; 0 on a node.
    pub worker: u32,
    pub during: Range<Duration>,
}

/// A handler that waits.
#[derive(Clone)]
pub(crate) struct Handler {
    time: Arc<dyn Fn(&Delivery) -> Duration + Send + Sync>,
    /// The resource that its calls use in turn, if its capacity is limited.
    resource: Option<Arc<tokio::sync::Mutex<()>>>,
    pub capacity: Capacity,
    pub emits: bool,
}

impl Handler {
    pub(crate) fn new(time: impl Fn(&Delivery) -> Duration + Send + Sync + 'static) -> Self {
        Self { time: Arc::new(time), resource: None, capacity: Capacity::default(), emits: false }
    }

    pub(crate) fn waiting(millis: u64) -> Self {
        Self::new(move |_| Duration::from_millis(millis))
    }

    /// Returns a handler that takes so many events per second, however many calls it gets.
    pub(crate) fn limited(rate: u64) -> Self {
        Self { resource: Some(Arc::default()), ..Self::waiting(1_000 / rate) }
    }
}

#[derive(Clone)]
struct Recorded {
    handler: Handler,
    worker: u32,
    trace: Trace,
    calls: Arc<Mutex<Vec<Call>>>,
}

impl Runner for Recorded {
    fn capacity(&self) -> Capacity {
        self.handler.capacity
    }

    fn run(&self, delivery: Delivery) -> BoxFuture<'static, Verdict> {
        let Self { handler, worker, trace, calls } = self.clone();
        Box::pin(async move {
            let (began, time) = (trace.now(), (handler.time)(&delivery));
            let _turn = match &handler.resource {
                Some(resource) => Some(resource.lock().await),
                None => None,
            };
            if !time.is_zero() {
                sleep(time).await;
            }
            let (key, position) = (delivery.stored.event.key.clone().unwrap(), delivery.stored.position);
            let done = Event { kind: DONE.into(), key: Some(key.clone()), ..Event::default() };
            calls.lock().push(Call { key, position, segment: delivery.segment, worker, during: began..trace.now() });
            if handler.emits { Verdict::Emitted { events: vec![done] } } else { Verdict::Handled }
        })
    }
}

/// The nodes of a test.
pub(crate) struct Bench {
    pub cluster: SimCluster,
    node: Cluster,
    calls: Arc<Mutex<Vec<Call>>>,
    rng: SimRng,
}

impl Bench {
    /// Starts nodes that run a handler themselves. The processor is automatic unless it has `segments`.
    pub(crate) async fn embedded(nodes: usize, handler: Handler, segments: Option<u32>) -> Self {
        let bench = Self::start(nodes, Some(handler), segments).await;
        sleep(PLACEMENT_TIME).await;
        bench
    }

    /// Starts nodes with an automatic processor, and a worker for each handler that connects to all of them.
    pub(crate) async fn with_workers(nodes: usize, handlers: Vec<Handler>) -> Self {
        let bench = Self::start(nodes, None, None).await;
        (1..).zip(handlers).for_each(|(worker, handler)| drop(bench.add_worker(worker, handler)));
        sleep(PLACEMENT_TIME).await;
        bench
    }

    /// Connects a worker to all nodes, until the result is cancelled.
    pub(crate) fn add_worker(&self, worker: u32, handler: Handler) -> CancellationToken {
        let recorded = Recorded { handler, worker, trace: self.cluster.trace.clone(), calls: self.calls.clone() };
        let killed = CancellationToken::new();
        for (_, process) in self.cluster.members() {
            let (remote, recorded) = (process.settings.remote.clone(), recorded.clone());
            let working = async move { remote.work(NAME, Some(worker), move |it| recorded.run(it)).await };
            tokio::spawn(killed.clone().run_until_cancelled_owned(working));
        }
        killed
    }

    async fn start(nodes: usize, embedded: Option<Handler>, segments: Option<u32>) -> Self {
        let plan = Plan {
            founders: nodes,
            turnover: Turnover::Nobody,
            levels: Vec::new(),
            local_chunks: None,
            chunk_bytes: 1 << 20,
            recent_bytes_max: 8 << 20,
            ..Plan::new(Case::new(SEED, 0))
        };
        let (trace, calls) = (Trace::new(false), Arc::<Mutex<Vec<Call>>>::default());
        let mut cluster = SimCluster::new(&plan, &trace);
        let definition = Definition {
            handler: if embedded.is_some() { processor::Handler::Embedded } else { processor::Handler::Remote },
            segments: segments.unwrap_or(processor::capacity::SEGMENTS),
            criteria: Criteria(vec![Criterion { types: vec![TASK.into()], tags: Vec::new() }]),
            ..handlers::definition(NAME)
        };
        if let Some(handler) = embedded {
            let runner: Arc<dyn Runner> = Arc::new(Recorded { handler, worker: 0, trace, calls: calls.clone() });
            let embedded = (definition.clone(), runner);
            cluster.handler_context.custom = Some(Arc::new(move |_| embedded.clone()));
            cluster.config.capabilities.insert(NAME.into(), vec![1]);
        }
        // A run with faults has short deadlines, many small files and checks of the log, which would only cost time.
        cluster.handler_context.answer_wait = Duration::from_secs(60);
        cluster.config.checkpoint = Config::new("", "").checkpoint;
        cluster.monitor.disable();
        let node = cluster.bootstrap(nodes).await;
        let mut bench = Self { cluster, node, calls, rng: SimRng::new(SEED) };
        bench.operate(Change::Create(Box::new(definition)), segments.is_none()).await;
        bench
    }

    pub(crate) async fn operate(&mut self, change: Change, is_automatic: bool) {
        let operate = Operate { operation: self.rng.uuid(), principal: None, reason: None, change };
        assert_eq!(operators::submit(&self.node, operate, is_automatic).await.unwrap(), Outcome::Changed(1));
    }

    pub(crate) fn now(&self) -> Duration {
        self.cluster.trace.now()
    }

    pub(crate) fn calls(&self) -> Vec<Call> {
        self.calls.lock().clone()
    }

    /// Returns the epoch of each segment, which changes with its owner.
    pub(crate) fn epochs(&self) -> BTreeMap<SegmentId, Epoch> {
        self.node.with_state(|state, _| {
            state.processor(NAME).unwrap().segments.iter().map(|(id, record)| (*id, record.claim.epoch)).collect()
        })
    }

    /// Appends an event for each key.
    pub(crate) async fn append(&mut self, keys: impl IntoIterator<Item = String>) {
        let event = |key| Event { id: self.rng.uuid(), kind: TASK.into(), key: Some(key), ..Event::default() };
        let events: Vec<_> = keys.into_iter().map(event).collect();
        for events in events.chunks(APPEND_EVENTS_MAX) {
            let request = Request { context: ContextId::DEFAULT, events: events.into(), ..Request::default() };
            self.node.append(&request).await.unwrap();
        }
    }

    /// Appends the keys of a tick every 100 ms, and returns when the last append of each key began.
    pub(crate) async fn append_steadily(
        &mut self,
        ticks: Range<u32>,
        keys: impl Fn(u32) -> Vec<String>,
    ) -> BTreeMap<String, Duration> {
        let (mut appended, mut next) = (BTreeMap::new(), Instant::now());
        for keys in ticks.map(keys) {
            appended.extend(keys.iter().map(|key| (key.clone(), self.now())));
            self.append(keys).await;
            next += Duration::from_millis(100);
            tokio::time::sleep_until(next).await;
        }
        appended
    }

    /// Returns a map that gets the time at which the emitted event of each key can be read.
    pub(crate) fn watch_emits(&self) -> Arc<Mutex<BTreeMap<String, Duration>>> {
        let seen = Arc::<Mutex<BTreeMap<String, Duration>>>::default();
        let (node, trace, shared) = (self.node.clone(), self.cluster.trace.clone(), seen.clone());
        tokio::spawn(async move {
            for position in (0..u64::MAX).map(Position) {
                let read = || node.events().get(ContextId::DEFAULT, position).ok().flatten();
                let event = poll(Duration::from_millis(10), read).await.event;
                if event.kind == DONE {
                    shared.lock().insert(event.key.unwrap(), trace.now());
                }
            }
        });
        seen
    }

    /// Waits until the log has recorded all events as handled.
    pub(crate) async fn drain(&self) {
        let is_drained = || {
            let is_drained = self.node.with_state(|state, _| {
                let processor = state.processor(NAME).unwrap();
                processor.low() == Some(state.head(ContextId::DEFAULT)) && processor.set_aside.is_empty()
            });
            is_drained.then_some(())
        };
        self.node.barrier().await.unwrap();
        timeout(DRAIN_TIME_MAX, poll(Duration::from_millis(100), is_drained)).await.expect("the backlog is handled");
    }

    /// Returns the events per second of a whole backlog, after one to which the cluster may adapt. Only the calls of
    /// the measured backlog are kept.
    pub(crate) async fn rate(&mut self, ideal: f64, key: impl Fn(usize) -> String) -> f64 {
        let [first, measured] = [ADAPTATION_SECONDS, MEASURED_SECONDS].map(|seconds| (ideal * seconds) as usize);
        self.append((0..first).map(&key)).await;
        self.drain().await;
        let begun = self.now();
        self.append((first..first + measured).map(&key)).await;
        self.drain().await;
        let mut calls = self.calls.lock();
        assert_eq!(calls.len(), first + measured, "splits and moves repeat nothing");
        let mut latest = BTreeMap::new();
        for call in calls.iter() {
            let before = latest.insert(call.key.clone(), (call.position, call.during.end));
            let follows = before.is_none_or(|(position, end)| position < call.position && end <= call.during.start);
            assert!(follows, "{call:?} does not follow {before:?}");
        }
        calls.drain(..first);
        measured as f64 / (calls.last().unwrap().during.end - begun).as_secs_f64()
    }
}
