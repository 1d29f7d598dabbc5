//! The oracle of [blame](evener_core::processor::blame). At the end of a run, a processor gets two events a second
//! while an event ends its process, one node fails at every call, or all nodes do. One more event always fails.
//!
//! The verdict must name the culprit, no good sequence may stay dead, no healthy node may be ejected, and after the
//! repair every event must be handled in order. In half of these runs, nodes are also killed or lose their power.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use evener::{
    engine::{Ask, GetHealth},
    handler::{Delivery, Runner, Verdict},
    internal::actors::Embedded,
};
use evener_core::{
    backoff::Backoff,
    command::{Change, DeadLetterChange, Selection},
    common::{NodeId, SegmentId, hash},
    events::{Event, append::Request, context},
    processor::{Definition, OnError, Processor, capacity::Capacity, dead_letter::WaitsFor},
    state::State,
};
use futures::future::BoxFuture;
use parking_lot::Mutex;
use tokio::{
    sync::Notify,
    time::{Instant, sleep, timeout},
};
use tokio_util::{sync::CancellationToken, task::AbortOnDropHandle};

use super::{
    client::RunContext,
    fault_kind::FaultKind,
    handlers, operators,
    sim_cluster::{SimCluster, poll},
    sim_rng::SimRng,
};
use crate::oracle::Violation;

/// The name of the processor, and of its context.
pub(super) const NAME: &str = "blamed";
const SEGMENTS: u64 = 16;
const EVENT_EVERY: Duration = Duration::from_millis(500);
/// The positions of the event that always fails, and of the one that ends the process.
const FAILING: u64 = 2;
const CRASHING: u64 = 9;
/// The most crashes that one event may cause.
const CRASHES_MAX: u32 = 6;
/// The time within which a failing node loses its segments, unless other faults strike.
const EJECTION_TIME: Duration = Duration::from_secs(30);
/// The time for any other step. It exceeds the longest wait for a trial, and the 243 s of the default retries.
const STEP_TIME: Duration = Duration::from_secs(360);

/// What the handlers do and have done. Clones share it.
#[derive(Clone, Default)]
pub(super) struct Culprits {
    book: Arc<Mutex<Book>>,
    crashed: Arc<Notify>,
}

#[derive(Default)]
struct Book {
    /// The fault and the bad node, until the repair.
    fault: Option<(FaultKind, NodeId)>,
    is_one_failing: bool,
    /// The positions of each key that were handled.
    handled: BTreeMap<String, BTreeSet<u64>>,
    /// The keys of the events, by their positions.
    appended: Vec<String>,
    crashing: Vec<NodeId>,
    crashes: u32,
    violations: Vec<String>,
}

struct Handler(Culprits, NodeId, CancellationToken);

impl Runner for Handler {
    fn capacity(&self) -> Capacity {
        Capacity::default()
    }

    fn run(&self, delivery: Delivery) -> BoxFuture<'static, Verdict> {
        let (Culprits { book, crashed }, node, killed) = (self.0.clone(), self.1, self.2.clone());
        Box::pin(async move {
            let (position, key) = (delivery.stored.position.0, delivery.stored.event.key.clone().unwrap_or_default());
            // Some calls are long, so that they are in flight when another one ends the process.
            sleep(Duration::from_millis(if position % 4 == 0 { 1_500 } else { 20 })).await;
            let (fault, is_one_failing) = book.lock().faults();
            let crashes = position == CRASHING && fault.is_some_and(|(kind, _)| kind == FaultKind::CrashingEvent);
            if crashes && !killed.is_cancelled() {
                book.lock().crashing.push(node);
                crashed.notify_one();
            }
            if crashes || killed.is_cancelled() {
                return std::future::pending().await;
            }
            match fault {
                Some((FaultKind::Outage, _)) => Verdict::retry("the database is down"),
                Some((FaultKind::BadPlace, bad)) if bad == node => Verdict::retry("the password is wrong"),
                _ if position == FAILING && is_one_failing => Verdict::retry("the event is bad"),
                _ => book.lock().handle(key, position),
            }
        })
    }
}

impl Book {
    const fn faults(&self) -> (Option<(FaultKind, NodeId)>, bool) {
        (self.fault, self.is_one_failing)
    }

    fn handle(&mut self, key: String, position: u64) -> Verdict {
        let handled = self.handled.entry(key.clone()).or_default();
        let mut earlier = (0..position).filter(|earlier| self.appended[*earlier as usize] == key);
        if let Some(missing) = earlier.find(|earlier| !handled.contains(earlier)) {
            self.violations.push(format!("the event at {position} was handled before the one at {missing}"));
        }
        handled.insert(position);
        Verdict::Handled
    }
}

fn definition() -> Definition {
    Definition { context: context::of(NAME), segments: SEGMENTS as u32, ..handlers::definition(NAME) }
}

/// Returns the key of the event at a position. Each segment gets one in sixteen, and each key several.
fn key_of(position: u64) -> String {
    let (segment, nth) = (position * 7 % SEGMENTS, (position / SEGMENTS % 2) as usize);
    let mut keys =
        (0..).map(|number| format!("k{number}")).filter(|key| hash::sequence(key.as_bytes()) % SEGMENTS == segment);
    keys.nth(nth).expect("the keys never end")
}

impl Culprits {
    pub(super) fn embedded(&self, node: NodeId, killed: &CancellationToken) -> Embedded {
        (definition(), Arc::new(Handler(self.clone(), node, killed.clone())))
    }
}

/// One trial of the rule.
struct Trial<'r> {
    cluster: &'r SimCluster,
    context: &'r RunContext,
    book: &'r Mutex<Book>,
    kind: FaultKind,
    /// Whether nodes are killed meanwhile.
    is_disturbed: bool,
    on_error: OnError,
}

/// Lets the handlers fail in this way, and returns the violations of the rule.
pub(super) async fn run(
    cluster: &SimCluster,
    context: &RunContext,
    kind: FaultKind,
    mut rng: SimRng,
) -> Vec<Violation> {
    let book = &*cluster.handler_context.culprits.book;
    let on_error = rng.pick(&[OnError::SetAside, OnError::SetAside, OnError::Stop]);
    let trial = Trial { cluster, context, book, kind, is_disturbed: rng.once_in(2), on_error };
    cluster.trace.record(format_args!("{kind:?} with {on_error:?}; other faults: {}", trial.is_disturbed));
    let error = trial.run(&mut rng).await.err();
    let all = std::mem::take(&mut book.lock().violations).into_iter().chain(error);
    all.map(|what| Violation { promise: "blame", what: format!("{kind:?} with {on_error:?}: {what}") }).collect()
}

impl Trial<'_> {
    async fn run(&self, rng: &mut SimRng) -> Result<(), String> {
        // Quick retries use up the attempts before there is any evidence.
        let is_quick = self.kind != FaultKind::BadPlace || rng.once_in(3);
        let backoff = if is_quick { Backoff { first_ms: 100, max_ms: 1_000, attempts: 4 } } else { Backoff::default() };
        let create = Change::Create(Box::new(Definition { on_error: self.on_error, backoff, ..definition() }));
        for change in [Change::CreateContext(NAME.into()), create] {
            operators::propose(self.context, rng, change, u64::MAX).await;
        }
        let bad = rng.pick(&self.cluster.members()).1.cluster.me();
        self.until("the node to get segments", |_, it| owned_by(it, bad) > 0).await?;
        // A stalled segment gets no further events, and so would be no test of a place.
        let is_one_failing = self.on_error != OnError::Stop && self.kind != FaultKind::Outage;
        (self.book.lock().fault, self.book.lock().is_one_failing) = (Some((self.kind, bad)), is_one_failing);
        let stop = CancellationToken::new();
        let appending = tokio::spawn(append(self.cluster.clone(), rng.derive("events"), stop.clone()));
        let _supervisor = AbortOnDropHandle::new(tokio::spawn(supervise(self.cluster.clone(), rng.derive("restarts"))));
        let culprit = (self.kind == FaultKind::BadPlace).then_some(bad);
        let _watch = AbortOnDropHandle::new(tokio::spawn(watch_ejections(self.cluster.clone(), culprit)));
        let begun = Instant::now();
        if self.is_disturbed {
            self.disturb(rng).await;
        }
        match self.kind {
            FaultKind::BadPlace => self.check_place(bad, begun).await?,
            FaultKind::CrashingEvent => self.check_crashes().await?,
            _ => {
                sleep(Duration::from_secs(20)).await;
                self.finding("outage", "").await?;
                self.until("the dead to be retried", |_, it| it.dead() == 0).await?;
            }
        }
        self.book.lock().fault = None;
        if self.kind == FaultKind::CrashingEvent {
            let hash = hash::sequence(key_of(CRASHING).as_bytes());
            // The segment of an automatic processor may have been split.
            let present = self.look(|_, it| it.segment_of(hash).map(|(id, _)| *id)).flatten();
            let segment = present.unwrap_or(SegmentId((hash % SEGMENTS) as u32));
            let change =
                if self.on_error == OnError::Stop { Change::Release(NAME.into(), segment) } else { retry(CRASHING) };
            operators::propose(self.context, rng, change, u64::MAX).await;
        }
        let is_back = |state: &State, it: &Processor| {
            owned_by(it, bad) > 0
                && state.troubles.get(&it.id).is_none_or(|it| it.nodes.values().all(|it| !it.is_ejected))
        };
        self.until("the node to return", is_back).await?;
        if is_one_failing {
            self.until("the bad event to die", |_, it| dead(it).contains(&FAILING)).await?;
            self.book.lock().is_one_failing = false;
            operators::propose(self.context, rng, retry(FAILING), u64::MAX).await;
        }
        stop.cancel();
        appending.await.expect("the client does not panic");
        let head = self.book.lock().appended.len() as u64;
        self.until("all events", |_, it| it.low().is_some_and(|low| low.0 == head) && it.set_aside.is_empty()).await?;
        let handled: usize = self.book.lock().handled.values().map(BTreeSet::len).sum();
        if handled as u64 == head { Ok(()) } else { Err(format!("{handled} of {head} events were handled")) }
    }

    /// Kills a node, or cuts the power of one or all, while calls are in flight.
    async fn disturb(&self, rng: &mut SimRng) {
        sleep(rng.time(Duration::ZERO, Duration::from_secs(12))).await;
        let members: Vec<_> = self.cluster.members().into_iter().map(|(machine, _)| machine).collect();
        let Some(one) = (!members.is_empty()).then(|| [rng.pick(&members)]) else { return };
        let (targets, is_kill) =
            if rng.once_in(3) { (&members[..], rng.once_in(2)) } else { (&one[..], rng.once_in(2)) };
        for machine in targets {
            let _ = if is_kill { machine.kill() } else { machine.cut_power() };
        }
        sleep(rng.time(Duration::from_millis(100), Duration::from_secs(3))).await;
        targets.iter().for_each(|machine| self.cluster.start(machine));
    }

    async fn check_place(&self, bad: NodeId, begun: Instant) -> Result<(), String> {
        let is_ejected = |state: &State, it: &Processor| state.is_ejected(bad, it) && owned_by(it, bad) == 0;
        self.until("the node to lose its segments", is_ejected).await?;
        if begun.elapsed() > EJECTION_TIME && !self.is_disturbed {
            return Err(format!("the node lost its segments only after {:?}", begun.elapsed()));
        }
        let name = self.look(|state, _| state.name_of(bad)).unwrap_or_default();
        self.finding("place-failing", &format!("node {name},")).await?;
        // It fails a trial, and is ejected again.
        self.until("a trial", |_, it| owned_by(it, bad) > 0).await?;
        self.until("the end of the trial", is_ejected).await?;
        self.until("good sequences to live", |_, it| dead(it).iter().all(|position| *position == FAILING)).await
    }

    async fn check_crashes(&self) -> Result<(), String> {
        self.finding("event-crashes", &format!("position {CRASHING},")).await?;
        let crashes = self.book.lock().crashes;
        sleep(Duration::from_secs(15)).await;
        // A power cut may take the notes of crashes with it.
        let allowed = CRASHES_MAX + if self.is_disturbed { 2 } else { 0 };
        if self.book.lock().crashes != crashes || crashes > allowed {
            return Err(format!("the event has caused {crashes} crashes, and then {}", self.book.lock().crashes));
        }
        let dead = self.look(|_, it| dead(it)).unwrap_or_default();
        match dead.iter().find(|position| ![FAILING, CRASHING].contains(position)) {
            Some(position) => Err(format!("the good event at {position} is dead")),
            None => Ok(()),
        }
    }

    /// Waits until the verdict has a finding about the processor whose message contains this text.
    async fn finding(&self, code: &str, text: &str) -> Result<(), String> {
        let (until, subject) = (Instant::now() + STEP_TIME, format!("processor/{NAME}"));
        while Instant::now() < until {
            if let Some((_, process)) = self.cluster.members().pop()
                && let Some(Ok(health)) =
                    process.killed.run_until_cancelled(GetHealth::default().send(&process.engine)).await
                && health
                    .findings
                    .iter()
                    .any(|it| it.code == code && it.subject == subject && it.message.contains(text))
            {
                return Ok(());
            }
            sleep(Duration::from_secs(1)).await;
        }
        Err(format!("there is no finding {code} after {} crashes", self.book.lock().crashes))
    }

    fn look<R>(&self, look: impl FnOnce(&State, &Processor) -> R) -> Option<R> {
        let (_, process) = self.cluster.members().into_iter().max_by_key(|(_, it)| it.cluster.status().applied)?;
        process.cluster.with_state(|state, _| Some(look(state, state.processor(NAME)?)))
    }

    async fn until(&self, what: &str, holds: impl Fn(&State, &Processor) -> bool) -> Result<(), String> {
        self.cluster.trace.record(format_args!("waiting for {what}"));
        let held = poll(Duration::from_millis(200), || self.look(&holds).filter(|holds| *holds));
        timeout(STEP_TIME, held).await.map(drop).map_err(|_| {
            let found = self.look(|state, it| format!("{:?} {:?}", state.troubles.get(&it.id), dead(it)));
            format!("timed out waiting for {what}: {found:?}")
        })
    }
}

fn owned_by(processor: &Processor, node: NodeId) -> usize {
    processor.segments.values().filter(|record| record.claim.owner == Some(node)).count()
}

fn dead(processor: &Processor) -> Vec<u64> {
    let dead = processor.set_aside.values().filter(|it| it.waits_for == WaitsFor::Operator);
    dead.map(|it| it.first().position.0).collect()
}

fn retry(position: u64) -> Change {
    Change::DeadLetters(NAME.into(), Selection::Sequence(Default::default(), key_of(position)), DeadLetterChange::Retry)
}

/// Appends events until it is stopped.
async fn append(cluster: SimCluster, mut rng: SimRng, stop: CancellationToken) {
    let book = &cluster.handler_context.culprits.book;
    for position in (0..).take_while(|_| !stop.is_cancelled()) {
        book.lock().appended.push(key_of(position));
        let event = Event { id: rng.uuid(), kind: "t".into(), key: Some(key_of(position)), ..Event::default() };
        let request = Request { context: context::of(NAME), events: vec![event], ..Request::default() };
        loop {
            sleep(EVENT_EVERY).await;
            if let Some(process) = rng.pick(&cluster.machines).process()
                && let Some(Ok(_)) = process.killed.run_until_cancelled(process.cluster.append(&request)).await
            {
                break;
            }
        }
    }
}

/// Ends the processes whose handlers crash, and starts them again after a delay.
async fn supervise(cluster: SimCluster, mut rng: SimRng) {
    let (Culprits { book, crashed }, delay_max) = (&cluster.handler_context.culprits, rng.pick(&[200, 2_000, 8_000]));
    loop {
        crashed.notified().await;
        let nodes = std::mem::take(&mut book.lock().crashing);
        for machine in
            cluster.machines.iter().filter(|it| it.process().is_some_and(|it| nodes.contains(&it.cluster.me())))
        {
            machine.kill();
            book.lock().crashes += 1;
            let (cluster, machine, delay) = (cluster.clone(), machine.clone(), rng.between(delay_max / 2, delay_max));
            tokio::spawn(async move {
                sleep(Duration::from_millis(delay)).await;
                cluster.start(&machine);
            });
        }
    }
}

/// Reports the ejection of any node but the culprit.
async fn watch_ejections(cluster: SimCluster, culprit: Option<NodeId>) {
    let ejected = || {
        let (_, process) = cluster.members().pop()?;
        let state = process.cluster.state();
        let processor = state.processor(NAME)?;
        state.sessions.keys().copied().find(|node| Some(*node) != culprit && state.is_ejected(*node, processor))
    };
    let node = poll(Duration::from_millis(500), ejected).await;
    cluster.handler_context.culprits.book.lock().violations.push(format!("the healthy node {node} was ejected"));
}
