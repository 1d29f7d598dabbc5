//! Whole nodes with one automatic processor, its traffic, and the oracle that knows its bad events.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use evener::{
    engine::{Ask, Explain, GetHealth},
    handler::{Delivery, Runner, Verdict},
};
use evener_cluster::Config;
use evener_core::{
    backoff::Backoff,
    command::{Change, Operate},
    common::{ContextId, NodeId},
    events::{Event, append::Request},
    processor::{
        Definition, Handler, OnError, Processor,
        capacity::Capacity,
        dead_letter::{SetAside, WaitsFor},
    },
    state::State,
};
use evener_sim::{
    case::Case,
    handlers,
    machine::Process,
    operators,
    plan::{Plan, Turnover},
    sim_cluster::{SimCluster, poll},
    sim_rng::SimRng,
    trace::Trace,
};
use futures::future::BoxFuture;
use parking_lot::Mutex;
use tokio::time::{Instant, sleep, sleep_until, timeout};

use super::service::Service;

const NAME: &str = "judged";
const CALL: Duration = Duration::from_millis(20);
const TICK: Duration = Duration::from_millis(250);
/// The time in which nodes and workers get their segments, and that in which all events end once nothing fails.
const PLACEMENT_TIME: Duration = Duration::from_secs(4);
const SETTLE_TIME: Duration = Duration::from_secs(300);
/// The keys of bad events, which have no others.
const BAD: &str = "bad-";

#[derive(Clone, Copy, Debug)]
pub(super) struct Setup {
    pub seed: u64,
    pub nodes: usize,
    /// Each connects to all nodes. Without any, the nodes run the handler.
    pub workers: u32,
    pub on_error: OnError,
    pub backoff: Backoff,
    pub keys: u64,
    pub events_per_second: u64,
    pub bad_percent: u64,
}

impl Default for Setup {
    fn default() -> Self {
        let (on_error, backoff) = (OnError::SetAside, Backoff::default());
        Self { seed: 1, nodes: 3, workers: 0, on_error, backoff, keys: u64::MAX, events_per_second: 20, bad_percent: 0 }
    }
}

/// What the handlers have done.
#[derive(Default)]
struct Book {
    service: Service,
    /// The key of each event that is not handled, by its position.
    open: BTreeMap<u64, String>,
    /// The calls that have succeeded, and those that have failed.
    counts: [u64; 2],
    /// When the calls of each place have failed.
    failures: BTreeMap<u64, Vec<Instant>>,
    /// The keys of the good events that were dead.
    wrongly_dead: BTreeSet<String>,
}

#[derive(Clone)]
struct Calling(Arc<Mutex<Book>>, u64);

impl Runner for Calling {
    fn capacity(&self) -> Capacity {
        Capacity::default()
    }

    fn run(&self, delivery: Delivery) -> BoxFuture<'static, Verdict> {
        let Self(book, place) = self.clone();
        Box::pin(async move {
            sleep(CALL).await;
            let (key, book) = (delivery.stored.event.key.clone().unwrap(), &mut *book.lock());
            let verdict = match book.service.call(place, &key) {
                Verdict::Handled if key.starts_with(BAD) => Verdict::retry("the event is bad"),
                verdict => verdict,
            };
            let (failures, is_handled) = (book.failures.entry(place).or_default(), verdict == Verdict::Handled);
            failures.extend((!is_handled).then(Instant::now));
            book.counts[usize::from(!is_handled)] += 1;
            is_handled.then(|| book.open.remove(&delivery.stored.position.0));
            verdict
        })
    }
}

/// Something that an operator or a supervisor does.
#[derive(Clone, Copy, Debug)]
pub(super) enum Disturbance {
    Restart,
    Drain,
    NewLeader,
    Release,
}

impl Disturbance {
    pub(super) const ALL: [Self; 4] = [Self::Restart, Self::Drain, Self::NewLeader, Self::Release];
}

/// Acts on the nodes while the traffic runs.
#[derive(Clone)]
pub(super) struct Nodes(SimCluster);

impl Nodes {
    pub(super) async fn disturb(&self, disturbance: Disturbance, rng: &mut SimRng) {
        let (machine, process) = rng.pick(&poll(TICK, || Some(self.0.members()).filter(|it| !it.is_empty())).await);
        let (node, time) = (process.cluster.me(), rng.time(Duration::from_millis(100), Duration::from_secs(6)));
        match disturbance {
            Disturbance::Restart => {
                machine.kill();
                sleep(time).await;
                self.0.start(&machine);
            }
            Disturbance::Drain => {
                self.operate(Change::Drain(node, true), rng).await;
                sleep(time).await;
                self.operate(Change::Drain(node, false), rng).await;
            }
            Disturbance::NewLeader => {
                self.operate(Change::Lead(node, process.cluster.status().leadership.term), rng).await
            }
            Disturbance::Release => {
                let segments = self.look(|_, it| Vec::from_iter(it.segments.keys().copied())).unwrap();
                self.operate(Change::Release(NAME.into(), rng.pick(&segments)), rng).await;
            }
        }
    }

    async fn operate(&self, change: Change, rng: &mut SimRng) {
        let is_automatic = matches!(change, Change::Create(_));
        let operate = Operate { operation: rng.uuid(), principal: None, reason: None, change };
        self.ask(async |it| operators::submit(&it.cluster, operate.clone(), is_automatic).await.ok()).await;
    }

    /// Repeats a request until a node answers it.
    async fn ask<R>(&self, request: impl AsyncFn(&Process) -> Option<R>) -> R {
        loop {
            let process = poll(TICK, || self.latest()).await;
            if let Some(Some(answer)) = process.killed.run_until_cancelled(request(&process)).await {
                return answer;
            }
            sleep(TICK).await;
        }
    }

    fn latest(&self) -> Option<Process> {
        self.0.machines.iter().filter_map(|it| it.process()).max_by_key(|it| it.cluster.status().applied)
    }

    fn look<R>(&self, look: impl FnOnce(&State, &Processor) -> R) -> Option<R> {
        self.latest()?.cluster.with_state(|state, _| Some(look(state, state.processor(NAME)?)))
    }

    fn dead(&self) -> Vec<String> {
        let is_dead = |aside: &SetAside| aside.waits_for == WaitsFor::Operator;
        self.look(|_, it| it.set_aside.iter().filter(|it| is_dead(it.1)).map(|it| it.0.name.clone()).collect())
            .unwrap_or_default()
    }
}

pub(super) struct World {
    setup: Setup,
    nodes: Nodes,
    book: Arc<Mutex<Book>>,
    rng: SimRng,
    appended: u64,
    /// The bad events that the traffic is yet to have.
    pub bad_events: u64,
}

impl World {
    pub(super) async fn start(setup: Setup) -> Self {
        let plan = Plan {
            founders: setup.nodes,
            turnover: Turnover::Nobody,
            levels: Vec::new(),
            local_chunks: None,
            chunk_bytes: 1 << 20,
            recent_bytes_max: 8 << 20,
            ..Plan::new(Case::new(setup.seed, 0))
        };
        let (mut cluster, book) = (SimCluster::new(&plan, &Trace::new(false)), Arc::<Mutex<Book>>::default());
        let Setup { on_error, backoff, .. } = setup;
        let handler = if setup.workers > 0 { Handler::Remote } else { Handler::Embedded };
        let definition = Definition { handler, on_error, backoff, segments: 16, ..handlers::definition(NAME) };
        if setup.workers == 0 {
            let (book, definition) = (book.clone(), definition.clone());
            let embedded = move |node: NodeId| (definition.clone(), Arc::new(Calling(book.clone(), node.0)) as _);
            cluster.handler_context.custom = Some(Arc::new(embedded));
            cluster.config.capabilities.insert(NAME.into(), vec![1]);
        }
        cluster.handler_context.answer_wait = Duration::from_secs(30);
        cluster.config.checkpoint = Config::new("", "").checkpoint;
        cluster.monitor.disable();
        cluster.bootstrap(setup.nodes).await;
        let (nodes, mut rng) = (Nodes(cluster), SimRng::new(setup.seed));
        nodes.operate(Change::Create(Box::new(definition)), &mut rng).await;
        for (worker, machine) in (1..=setup.workers).flat_map(|it| nodes.0.machines.iter().map(move |of| (it, of))) {
            let (calling, machine) = (Calling(book.clone(), worker.into()), machine.clone());
            tokio::spawn(async move {
                loop {
                    let process = poll(TICK, || machine.process().filter(|it| !it.killed.is_cancelled())).await;
                    let working = process.settings.remote.work(NAME, Some(worker), |it| calling.run(it));
                    process.killed.run_until_cancelled(working).await;
                }
            });
        }
        let (watched, noted) = (nodes.clone(), book.clone());
        tokio::spawn(poll(TICK, move || -> Option<()> {
            noted.lock().wrongly_dead.extend(watched.dead().into_iter().filter(|key| !key.starts_with(BAD)));
            None
        }));
        sleep(PLACEMENT_TIME).await;
        Self { setup, nodes, book, rng, appended: 0, bad_events: 0 }
    }

    pub(super) fn helper(&self) -> Nodes {
        self.nodes.clone()
    }

    pub(super) fn set_service(&self, service: Service) {
        self.book.lock().service = service;
    }

    pub(super) async fn append(&mut self, count: u64) {
        for chunk in Vec::from_iter(0..count).chunks(500) {
            let events = Vec::from_iter(chunk.iter().map(|_| self.next_event()));
            let request = Request { context: ContextId::DEFAULT, events, ..Request::default() };
            self.nodes.ask(async |it| it.cluster.append(&request).await.ok()).await;
        }
    }

    fn next_event(&mut self) -> Event {
        let position = self.appended;
        let is_due = self.bad_events > 0 && self.rng.once_in(20);
        let is_bad = is_due || self.rng.between(1, 100) <= self.setup.bad_percent;
        (self.appended, self.bad_events) = (position + 1, self.bad_events - u64::from(is_due));
        // Every eighth event has the key that an outage may spare.
        let number =
            if position.is_multiple_of(8) && self.setup.keys < u64::MAX { 0 } else { position % self.setup.keys };
        let key = if is_bad { format!("{BAD}{position}") } else { format!("key-{number}") };
        self.book.lock().open.insert(position, key.clone());
        Event { id: self.rng.uuid(), kind: "t".into(), key: Some(key), ..Event::default() }
    }

    /// Appends events at the rate of the setup for some time.
    pub(super) async fn traffic(&mut self, time: Duration) {
        let (from, mut appended) = (Instant::now(), 0);
        for tick in 1..=time.div_duration_f64(TICK) as u32 {
            let due = (TICK * tick).as_millis() as u64 * self.setup.events_per_second / 1_000;
            self.append(due - std::mem::replace(&mut appended, due)).await;
            sleep_until(from + TICK * tick).await;
        }
    }

    /// Waits until each event is handled, dead or skipped, with some good traffic, and checks which ones are.
    pub(super) async fn settle(&mut self) -> Result<(), String> {
        (self.bad_events, self.setup.bad_percent) = (0, 0);
        let settling = async {
            loop {
                let head = self.appended;
                self.append(2).await;
                sleep(TICK * 2).await;
                let is_passed = |it: &Processor| {
                    let mut open = it.set_aside.values().filter(|it| it.waits_for != WaitsFor::Operator);
                    it.low().is_some_and(|low| low.0 >= head) && open.all(|it| it.first().position.0 >= head)
                };
                if self.nodes.look(|_, it| is_passed(it)) == Some(true) {
                    return head;
                }
            }
        };
        let Ok(head) = timeout(SETTLE_TIME, settling).await else {
            let open = self.nodes.look(|state, it| format!("{:?} {:?}", it.set_aside.iter().next(), state.troubles));
            return Err(format!("{} events do not end: {open:?}", self.book.lock().open.len()));
        };
        let book = self.book.lock();
        let lost = Vec::from_iter(book.open.range(..head).filter(|(_, key)| !key.starts_with(BAD)));
        match (&book.wrongly_dead, &lost) {
            (dead, lost) if dead.is_empty() && lost.is_empty() => Ok(()),
            (dead, lost) => {
                let (count, first) = (lost.len(), &lost[..lost.len().min(5)]);
                Err(format!("good keys were dead: {dead:?}; {count} good events are not handled: {first:?}"))
            }
        }
    }

    pub(super) fn places(&self) -> Vec<u64> {
        match self.setup.workers {
            0 => self.nodes.look(|state, _| state.members.keys().map(|node| node.0).collect()).unwrap(),
            workers => (1..=workers.into()).collect(),
        }
    }

    pub(super) fn places_with_calls(&self) -> Vec<u64> {
        self.book.lock().failures.keys().copied().collect()
    }

    pub(super) fn ejected(&self) -> Vec<u64> {
        let ejected = |state: &State, it: &Processor| {
            let nodes = state.troubles.get(&it.id).into_iter().flat_map(|troubles| &troubles.nodes);
            let workers = nodes.clone().flat_map(|(_, trouble)| &trouble.ejected_workers).map(|it| u64::from(*it));
            nodes.filter(|(_, trouble)| trouble.is_ejected).map(|(node, _)| node.0).chain(workers).collect()
        };
        self.nodes.look(ejected).unwrap()
    }

    pub(super) fn second_failure(&self, place: u64) -> Option<Instant> {
        self.book.lock().failures.get(&place)?.get(1).copied()
    }

    pub(super) fn wrongly_dead(&self) -> BTreeSet<String> {
        self.book.lock().wrongly_dead.clone()
    }

    pub(super) fn counts(&self) -> [u64; 2] {
        self.book.lock().counts
    }

    /// Returns the number of good events that are not handled.
    pub(super) fn unhandled(&self) -> usize {
        self.book.lock().open.values().filter(|key| !key.starts_with(BAD)).count()
    }

    /// Returns the codes of the findings about the processor.
    pub(super) async fn findings(&self) -> Vec<String> {
        let health = self.nodes.ask(async |it| GetHealth::default().send(&it.engine).await.ok()).await;
        health.findings.into_iter().filter(|it| it.subject.ends_with(NAME)).map(|it| it.code).collect()
    }

    /// Returns what its segments wait for.
    pub(super) async fn advice(&self) -> String {
        let mut explain = Explain::default();
        explain.name = NAME.into();
        let all = self.nodes.ask(async |it| explain.clone().send(&it.engine).await.ok()).await;
        all.into_iter().map(|it| it.waits_for).collect()
    }
}
