//! An application whose timers race against cancellations, replacements, payments, erasures and retention.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use evener_cluster::{Class, Cluster, Error, Selector};
use evener_core::{
    command::Change,
    common::{ContextId, Position},
    erasure::{Erase, Stage, StorageChange},
    events::{
        Criteria, DataKind, Event,
        append::{Condition, Request},
        context,
        timer::{Due, NewTimer, Schedule, TimerChange},
    },
};
use futures::future::join_all;
use parking_lot::Mutex;
use tokio::time::{Instant, sleep, timeout};
use uuid::Uuid;

use super::{
    client::{RunContext, read_log},
    fault_kind::{FaultKind, Recovery},
    lifetimes,
    machine::CLOCK_OFFSET_MAX,
    managers, operators,
    plan::Plan,
    sim_cluster::{SimCluster, until},
    sim_rng::SimRng,
};
use crate::oracle::{
    Violation,
    erased::{canary, check_file},
    timed::{self, TimerOutcome, violation},
};

/// Its contexts. The events of the second expire before its timers are due.
pub(super) const CONTEXTS: [&str; 2] = ["deadlines", "fleeting"];
const RETENTION: Duration = Duration::from_secs(1);
/// The longest delay of a timer that is meant to fire.
const DELAY_MAX: Duration = Duration::from_secs(4);
/// The delay of a timer that outlasts the faults, and is shorter than most jumps of a clock.
const LONG: Duration = Duration::from_secs(150);
/// The time after which a request is repeated at another node.
const ANSWER_WAIT: Duration = Duration::from_secs(2);
const POLL: Duration = Duration::from_millis(50);

/// The timers of one context, by the ids of their events.
type TimerOutcomes = Vec<(Uuid, TimerOutcome)>;

/// The application. Clones refer to the same one.
#[derive(Clone)]
pub(super) struct Timers {
    pub run: RunContext,
    pub cluster: SimCluster,
    seed: u64,
    outcomes: Arc<Mutex<[TimerOutcomes; 2]>>,
    /// The events of timers that were erased before they were due, and the records of processes that have expired.
    pub erased: Arc<Mutex<BTreeSet<Uuid>>>,
}

/// One order, which has a stream, a tag and a timer of its own.
struct Order<'t> {
    app: &'t Timers,
    rng: &'t mut SimRng,
    /// The number of its context.
    nth: usize,
    name: String,
}

impl Timers {
    /// Returns whether a run has this application.
    pub(super) fn are_in(plan: &Plan) -> bool {
        let may_have = plan.scenario.is_none_or(|kind| kind == FaultKind::WrongYear) && !plan.erases;
        may_have && SimRng::new(plan.seed).derive("timers").once_in(2)
    }

    pub(super) fn new(run: &RunContext, cluster: &SimCluster, seed: u64) -> Self {
        let (outcomes, erased) = Default::default();
        Self {
            run: run.clone(),
            cluster: cluster.clone(),
            seed: SimRng::new(seed).derive("timed").number(),
            outcomes,
            erased,
        }
    }

    /// Works until the run stops, and then waits for its timers.
    pub(super) async fn run(self) {
        let rng = &mut SimRng::new(self.seed);
        for name in CONTEXTS {
            operators::propose(&self.run, rng, Change::CreateContext(name.into()), u64::MAX).await;
        }
        let retain = &StorageChange::Retain(context::of(CONTEXTS[1]), Some(RETENTION.as_millis() as u64));
        self.ask(rng, |node| async move { node.change_storage(retain.clone()).await }).await;
        let clients = (0..4).map(|client| self.place_orders(client));
        let manager = Box::pin(managers::feed(&self, rng.derive("manager")));
        let lasting = Box::pin(lifetimes::feed(&self, rng.derive("lifetimes")));
        let requests = Box::pin(super::requests::feed(&self, rng.derive("requests")));
        tokio::join!(join_all(clients), Box::pin(self.watch_long_timer(rng)), manager, lasting, requests);
        // If most clocks were wrong, a timer may be due in years.
        let horizon = DELAY_MAX + 2 * CLOCK_OFFSET_MAX;
        loop {
            let node = self.ask(rng, |node| async move { node.barrier().await.map(|_| node) }).await;
            let (first, now) = (node.state().timers.first_due(), node.time_for_firing());
            if first.is_none_or(|due| now.is_some_and(|now| due.since(now) > horizon) && !self.has_right_clocks()) {
                break;
            }
            sleep(4 * POLL).await;
        }
        let stop = &StorageChange::Retain(context::of(CONTEXTS[1]), None);
        self.ask(rng, |node| async move { node.change_storage(stop.clone()).await }).await;
    }

    async fn place_orders(&self, client: u32) {
        let rng = &mut SimRng::new(self.seed).derive(&format!("client {client}"));
        while !self.run.stop.is_cancelled() {
            Box::pin(self.order(rng, usize::from(client == 0)).play()).await;
        }
    }

    fn order<'t>(&'t self, rng: &'t mut SimRng, nth: usize) -> Order<'t> {
        Order { app: self, name: format!("order-{}", rng.number()), rng, nth }
    }

    /// Returns whether at most one of at least three clocks has ever been wrong. If fewer machines stay, only one votes,
    /// and nothing outvotes its clock.
    fn has_right_clocks(&self) -> bool {
        let machines = &self.run.machines;
        let wrong_max = usize::from(machines.iter().filter(|it| !it.is_leaving()).count() >= 3);
        machines.len() >= 3 && machines.iter().filter(|it| it.has_had_wrong_clock()).count() <= wrong_max
    }

    /// Keeps a timer pending during all faults, and checks that it has not fired early.
    async fn watch_long_timer(&self, rng: &mut SimRng) {
        let (mut order, sent) = (self.order(rng, 0), Instant::now());
        let (id, set) = order.timer(LONG, None);
        order.change(false, &set).await;
        self.run.stop.cancelled().await;
        let end = order.change(true, &order.cancellation()).await;
        let is_early = self.has_right_clocks() && sent.elapsed() + 2 * CLOCK_OFFSET_MAX < LONG;
        order.record(id, if is_early { TimerOutcome::Never } else { TimerOutcome::EndedBy(end) });
    }

    /// Sends a request to random nodes until it succeeds.
    pub(super) async fn ask<T, F: Future<Output = Result<T, Error>>>(
        &self,
        rng: &mut SimRng,
        send: impl Fn(Cluster) -> F,
    ) -> T {
        loop {
            if let Some(process) = rng.pick(&self.run.machines).process() {
                match process.killed.run_until_cancelled(timeout(ANSWER_WAIT, send(process.cluster))).await {
                    Some(Ok(Ok(answer))) => return answer,
                    Some(Ok(Err(error))) => self.run.trace.record(format_args!("a client of timers gets: {error}")),
                    Some(Err(_)) | None => {}
                }
            }
            sleep(POLL).await;
        }
    }

    /// Checks the members of a cluster that has settled.
    pub(super) async fn check(&self) -> Vec<Violation> {
        let (members, mut found) = (self.cluster.members(), Vec::new());
        for (_, process) in &members {
            found.extend(managers::check(&process.cluster).await.err().map(violation));
            found.extend(super::requests::check(process).await.err().map(violation));
        }
        let node = &members[0].1.cluster;
        let state = node.state().clone();
        if members.iter().any(|(_, process)| process.cluster.state().timers != state.timers) {
            found.push(violation("the nodes have different timers".into()));
        }
        for (name, outcomes) in
            CONTEXTS.iter().zip(self.outcomes.lock().iter()).filter(|(_, outcomes)| !outcomes.is_empty())
        {
            let log = read_log(node, context::of(name)).unwrap_or_default();
            let has_fired = |id: &Uuid| log.iter().any(|it| it.event.id == *id);
            let fired = outcomes.iter().filter(|(id, _)| has_fired(id)).count();
            self.cluster.recoveries.lock().add(Recovery::Fired, fired as u64);
            // Each timer that a wrong time has left pending accounts for one that has not fired.
            let pending = state.timers.contexts.get(&context::of(name)).map_or(0, |it| it.count());
            let lost =
                outcomes.iter().filter(|(id, outcome)| *outcome == TimerOutcome::Fires && !has_fired(id)).take(pending);
            let lost: Vec<_> = lost.collect();
            found.extend(timed::check(&Vec::from_iter(outcomes.iter().filter(|it| !lost.contains(it)).copied()), &log));
        }
        if state.storage.erasures.iter().all(|erasure| matches!(erasure.stage, Stage::Complete(_))) {
            let files = members.iter().flat_map(|(machine, _)| machine.disk().image().files());
            let objects = self.cluster.monitor.bucket.objects.lock().clone();
            let files = files.chain(objects.into_iter().map(|(name, bytes)| (name, bytes.to_vec())));
            found.extend(files.filter_map(|(file, bytes)| check_file(&file, &bytes, &self.erased.lock())));
        }
        found
    }
}

impl Order<'_> {
    async fn play(mut self) {
        let (delay, with_event) = (self.rng.time(Duration::ZERO, DELAY_MAX), self.rng.once_in(2));
        let paid = Condition { criteria: Criteria::tags([format!("paid={}", self.name)]), marker: Position(0) };
        let kind = self.rng.between(0, if self.nth == 0 { 8 } else { 3 });
        let (id, set) = self.timer(if kind >= 7 { LONG } else { delay }, (kind == 2 || kind == 0).then_some(paid));
        let request = self.request(with_event);
        self.send(&request, &set).await;
        sleep(self.rng.time(Duration::ZERO, DELAY_MAX / 2)).await;
        let outcome = match kind {
            0 => TimerOutcome::Fires,
            1 => TimerOutcome::EndedBy(self.change(true, &self.cancellation()).await),
            2 => TimerOutcome::EndedBy(self.append(Some(format!("paid={}", self.name))).await),
            3 => {
                let (next, set) = self.timer(delay, None);
                self.record(next, TimerOutcome::Fires);
                TimerOutcome::EndedBy(self.change(true, &set).await)
            }
            4 => {
                let now = self.app.ask(self.rng, |node| async move { Ok(node.log_time()) }).await;
                self.erase(Selector::Before(now)).await;
                TimerOutcome::Fires
            }
            5 | 7 => {
                let (stream, tag) = (Selector::Stream(self.name.clone()), Selector::Tag(self.name.clone()));
                let selector = self.rng.pick(&[stream, tag]);
                self.erase(selector).await;
                self.app.erased.lock().extend((kind == 7 && self.app.has_right_clocks()).then_some(id));
                let end = self.append(None).await;
                if kind == 7 {
                    self.change(false, &self.cancellation()).await;
                }
                TimerOutcome::EndedBy(end)
            }
            _ => {
                self.change(false, &self.cancellation()).await;
                TimerOutcome::EndedBy(self.append(None).await)
            }
        };
        // A repetition must not revive it.
        self.send(&request, &set).await;
        self.record(id, outcome);
    }

    fn context(&self) -> ContextId {
        context::of(CONTEXTS[self.nth])
    }

    fn record(&self, id: Uuid, outcome: TimerOutcome) {
        self.app.run.trace.record(format_args!("the timer of {} with the event {id} is {outcome:?}", self.name));
        self.app.outcomes.lock()[self.nth].push((id, outcome));
    }

    fn event(&mut self, kind: &str) -> Event {
        let (id, stream, tags) = (self.rng.uuid(), Some(self.name.clone()), vec![self.name.clone()]);
        let data = format!("\"{}\"", canary(id)).into_bytes();
        Event { id, kind: kind.into(), stream, tags, data_kind: DataKind::Json, data, ..Event::default() }
    }

    fn timer(&mut self, delay: Duration, unless: Option<Condition>) -> (Uuid, TimerChange) {
        let (event, conditions) = (self.event("expired"), Vec::from_iter(unless));
        let (id, timer) = (event.id, NewTimer { due: Due::After(delay), event, conditions, expect: Vec::new() });
        (id, TimerChange::new(self.name.clone(), Some(timer)))
    }

    fn cancellation(&self) -> TimerChange {
        TimerChange::new(self.name.clone(), None)
    }

    fn request(&mut self, with_event: bool) -> Request {
        let event = self.event("changed");
        let (context, request) = (self.context(), event.id);
        Request { context, request, events: Vec::from_iter(with_event.then_some(event)), ..Request::default() }
    }

    /// Makes a change, and returns the id of its request and of its event.
    async fn change(&mut self, with_event: bool, change: &TimerChange) -> Uuid {
        let request = self.request(with_event);
        self.send(&request, change).await;
        request.request
    }

    async fn send(&mut self, request: &Request, change: &TimerChange) {
        let changes = std::slice::from_ref(change);
        self.app.ask(self.rng, |node| async move { stored(node.append_timed(request, changes).await) }).await;
    }

    async fn append(&mut self, tag: Option<String>) -> Uuid {
        let mut request = self.request(true);
        request.events[0].tags.extend(tag);
        let request = &request;
        self.app.ask(self.rng, |node| async move { stored(node.append(request).await) }).await;
        request.request
    }

    async fn erase(&mut self, selector: Selector) {
        let (id, name, selector) = (self.rng.uuid(), CONTEXTS[self.nth], &selector);
        let erase = |node: Cluster| async move {
            let request = Erase { id, ..node.prepare_erasure(name, selector.clone()).await? };
            node.change_storage(StorageChange::Erase(request)).await
        };
        self.app.ask(self.rng, erase).await;
    }
}

/// Takes an append for stored if its event was erased since.
pub(super) fn stored<T>(answer: Result<T, Error>) -> Result<(), Error> {
    match answer {
        Err(error) if error.class == Class::Refused && error.refusal.is_some() => Ok(()),
        answer => answer.map(drop),
    }
}

/// Checks a node that was restored with `--paused`: no timer fires until they are resumed, and then each does once.
pub(super) async fn check_restored(node: &Cluster) -> Result<(), String> {
    let (context, count) = (context::of(CONTEXTS[0]), node.state().timers.count());
    if count == 0 {
        return Ok(());
    }
    let (pending, _) = node.timers(context, ("", None), count).await.map_err(|error| error.message)?;
    node.advance_timers(Duration::from_secs(100 * 366 * 86_400));
    sleep(Duration::from_secs(1)).await;
    if node.state().timers.count() != count {
        return Err("a timer has fired in a cluster that was restored with --paused".into());
    }
    node.pause_timers(false).await.map_err(|error| error.message)?;
    let is_done = |(id, it): (&ContextId, &Schedule)| it.count() == 0 || *id == context::of(lifetimes::NAME);
    let ended = timeout(Duration::from_secs(30), until(|| node.state().timers.contexts.iter().all(is_done))).await;
    ended.map_err(|_| "the timers of a restored cluster do not fire")?;
    let plain = pending
        .into_iter()
        .filter_map(|timer| Some(timer.stored?.append))
        .filter(|append| append.conditions.is_empty());
    let outcomes: Vec<_> = plain.map(|append| (append.events[0].id, TimerOutcome::Fires)).collect();
    timed::check(&outcomes, &read_log(node, context)?).pop().map_or(Ok(()), |violation| Err(violation.what))
}
