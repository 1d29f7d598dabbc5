//! A run: the events that the [scheduler](evener_core::segment_worker) passes to a handler in one slot and one task.

use std::{
    collections::{BTreeMap, BTreeSet, btree_map::Entry},
    future::Future,
    mem::take,
    pin::pin,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
    task::Poll,
    time::Duration,
};

use evener_core::{
    common::Position,
    delivery::grouping::{Grouping, Sizing},
    effects::checkpoint::conflict_wait,
    processor::OnError,
    segment_worker::{Fault, FaultKind, RUN_TIME, Ran, SLOW_CALL, Work},
};
use futures::{future::BoxFuture, poll};
use tokio::{
    task::coop::consume_budget,
    time::{Instant, sleep, timeout_at},
};
use tokio_util::sync::CancellationToken;

use super::{
    Ahead, Delivery, HandlerTimer, OwnStream, Runner, SegmentCheckpoint, SequenceGuard, SequenceLocks, Timing, Verdict,
    stubs,
};
use crate::event::LogEvent;

/// How often a run checks that its lease is held: a small part of the time that the lease leaves.
const LEASE_CHECK: Duration = Duration::from_millis(1);

/// Events to be appended, each with the position of the event that was handled.
pub type Emitted = evener_core::segment_worker::EmittedFor;

/// What a run needs of the node or program that handles the events.
pub trait Host: Send + Sync + 'static {
    /// Returns while the lease is held, which entitles to handle events. Otherwise it never returns: the caller is
    /// about to be cancelled.
    fn lease_held(&self) -> impl Future<Output = ()> + Send;

    /// Returns whether a run may begin, which may take a moment to find out. Otherwise it handles nothing.
    fn may_begin(&self) -> impl Future<Output = bool> + Send {
        std::future::ready(true)
    }

    /// Takes the verdict on an event. Adds what its handler emitted, and returns the fault if it failed.
    fn accept(&self, event: &LogEvent, replaying: bool, verdict: Verdict, emitted: &mut Emitted) -> Option<Fault>;

    /// Returns whether the processor gets events like this one now. It may have changed since the event was read.
    fn wants(&self, _event: &LogEvent) -> bool {
        true
    }

    /// Returns whether the processor gets the stubs of erased events.
    fn wants_stubs(&self) -> bool {
        false
    }

    /// Returns the deadline that the processor has in the log.
    fn deadline(&self) -> Option<Duration> {
        None
    }

    /// Returns its part of the rate limit that the program declares.
    fn part_of_limit(&self) -> f64 {
        1.0
    }

    /// Returns where the timers of its handlers go.
    fn timers(&self) -> super::TimerSink {
        super::TimerSink::default()
    }

    /// Returns what names the streams of process managers, if the runner has any.
    fn own_streams(&self) -> Option<Arc<super::OwnStreams>> {
        None
    }

    /// Prepares a delivery that has an own stream. Returns its verdict if no handler is to get it.
    fn before_process(&self, _delivery: &mut Delivery) -> impl Future<Output = Option<Verdict>> + Send {
        std::future::ready(None)
    }

    /// Completes the verdict on the event at a position, whose delivery had this own stream.
    fn after_process(&self, _: Arc<OwnStream>, _: Position, verdict: Verdict) -> impl Future<Output = Verdict> + Send {
        std::future::ready(verdict)
    }

    /// Reviews the verdict of a handler that has emitted something, which may [loop](evener_core::effects::feedback).
    fn after_emit(&self, _event: &LogEvent, verdict: Verdict) -> impl Future<Output = Verdict> + Send {
        std::future::ready(verdict)
    }

    /// Returns a random number, which varies the wait after a fault.
    fn random(&self) -> u16;

    /// Records how long a call of the handler took.
    fn observe(&self, _took: Duration) {}
}

/// Returns the verdict on an event of which only a program has a handler that no node runs any more: it is passed.
pub(crate) fn unless_unwanted(host: &impl Host, event: &LogEvent, verdict: Verdict) -> Verdict {
    match verdict {
        Verdict::NoHandler { .. } if !host.wants(event) => Verdict::Handled,
        verdict => verdict,
    }
}

type Works = [Work<Arc<LogEvent>>];

/// See the module.
pub struct Run<H, D> {
    /// The node or program that handles the events.
    pub host: H,
    /// The processor's handlers.
    pub runner: Arc<dyn Runner>,
    /// The locks of sequences.
    pub locks: SequenceLocks,
    /// The processor's part of these locks.
    pub processor: u64,
    /// What is done if an event fails for the last time.
    pub on_error: OnError,
    /// Whether it returns its other events if a call is slow.
    pub returns_rest: bool,
    /// Whether it ends after one batch, even one that is to be halved.
    pub is_one_call: bool,
    /// See [`Sizing::kept`].
    pub group_size: Arc<AtomicUsize>,
    /// Cancelled to end the run after the event that is being handled.
    pub stop: CancellationToken,
    /// That of its deliveries. Nothing is begun after one of them was abandoned.
    pub timing: Timing,
    /// That of its deliveries, which knows of their lock conflicts.
    pub checkpoint: Arc<SegmentCheckpoint>,
    /// Makes the delivery of an event from its attempt and whether it is a replay.
    pub deliver: D,
}

/// The answer to a group of events.
enum Called<'r> {
    /// One verdict on so many of them.
    Together(usize, Verdict),
    /// Like [`Ahead`].
    Each(Vec<Verdict>, Duration, Option<BoxFuture<'r, Verdict>>),
}

impl<H: Host, D: Fn(Arc<LogEvent>, u32, bool, SequenceGuard) -> Delivery + Sync> Run<H, D> {
    /// Handles the events, the first at this attempt, until one fails or the run is to end. If a call is slow,
    /// `continues` gets the results so far, and the run ends with that call.
    pub async fn handle(&self, timer: &HandlerTimer, works: &Works, mut attempt: u32, continues: impl Fn(Ran)) -> Ran {
        let mut ran = Ran::default();
        if !self.host.may_begin().await {
            return ran;
        }
        let (grouping, begun) = (self.grouping(), Instant::now());
        let mut sizing = Sizing::new(grouping, self.group_size.load(Relaxed));
        let returns_rest = self.returns_rest;
        let (mut now, mut checked, mut has_continued) = (begun, None, false);
        // A worker that takes other groups may have connected since the run began.
        while ran.handled < works.len()
            && !(self.stop.is_cancelled() || self.timing.is_abandoned() || has_continued || ran.fault.is_some())
            && (ran.handled == 0 || (now - begun <= RUN_TIME && self.grouping() == grouping))
        {
            let group = self.group(&works[ran.handled..], (grouping, sizing.size()), attempt);
            let checks_lease = checked.is_none_or(|checked| now - checked > LEASE_CHECK);
            checked = if checks_lease { Some(now) } else { checked };
            let mut go_on = |ran: &mut Ran, since: Instant| {
                // A worker states its own time, without the wait for its turn.
                let so_far = if matches!(grouping, Grouping::Ahead(_)) { Duration::ZERO } else { since.elapsed() };
                continues(Ran { took: ran.took + so_far, continues: true, ..take(ran) });
                has_continued = true;
            };
            let mut call = pin!(self.call(timer, grouping, group, (attempt, checks_lease)));
            let called = match poll!(&mut call) {
                Poll::Ready(called) => called,
                Poll::Pending if returns_rest && group.len() == 1 => match timeout_at(now + SLOW_CALL, &mut call).await
                {
                    Ok(called) => called,
                    Err(_) => {
                        go_on(&mut ran, now);
                        call.await
                    }
                },
                Poll::Pending => call.await,
            };
            let (started, handled) = (std::mem::replace(&mut now, Instant::now()), ran.handled);
            match called {
                Called::Together(_, verdict) if self.backs_off(&verdict).await => break,
                Called::Together(count, verdict) => {
                    ran.took += now - started;
                    self.take_together(&mut ran, (grouping, &mut sizing), &group[..count], (verdict, now - started));
                }
                Called::Each(verdicts, took, running) => {
                    let (answered, sent) = (verdicts.len(), group.len());
                    self.take_each(&mut ran, (grouping, &mut sizing), group, verdicts);
                    ran.took += took;
                    if let Some(running) = running {
                        if returns_rest && ran.fault.is_none() {
                            go_on(&mut ran, now);
                        }
                        let verdict = running.await;
                        now = Instant::now();
                        ran.took += now - started;
                        self.accept(&mut ran, &group[answered], verdict);
                    } else if answered == 0 {
                        break;
                    }
                    if ran.fault.is_none() {
                        sizing.handled((answered, sent), took, self.timing.allowed);
                    }
                }
            }
            if self.is_one_call {
                sizing.interrupt();
                break;
            }
            attempt = if ran.handled > handled { 1 } else { attempt };
            // Handlers that never wait would keep the thread from other tasks.
            consume_budget().await;
        }
        self.group_size.store(sizing.kept, Relaxed);
        ran
    }

    fn grouping(&self) -> Grouping {
        match self.runner.grouping() {
            // An event that fails may block the segment, so that no later one may be sent ahead.
            Grouping::Piped(_) | Grouping::Ahead(_) if self.on_error == OnError::Stop => Grouping::Single,
            grouping => grouping,
        }
    }

    /// Returns the next events that go to the handler together. An event that it has no handler for is alone.
    fn group<'w>(&self, works: &'w Works, (grouping, size): (Grouping, usize), attempt: u32) -> &'w Works {
        let first = &works[0];
        let is_suspect = || attempt > 1 || self.checkpoint.is_suspect(first.position);
        let size = match grouping {
            Grouping::Single => return &works[..1],
            Grouping::Batch(_) => size.min(self.checkpoint.batch_events_max()),
            Grouping::Piped(_) | Grouping::Ahead(_) if attempt > 1 => 1,
            Grouping::Acknowledged(_) if is_suspect() => 1,
            Grouping::Shared if is_suspect() || !self.checkpoint.allows_sharing() => 1,
            _ => size,
        };
        let mut sequences = BTreeSet::new();
        let mut fits = |work: &Work<Arc<LogEvent>>| match grouping {
            // A call says once for all of its events whether they are replays.
            Grouping::Batch(_) | Grouping::Shared => work.replaying == first.replaying,
            Grouping::Piped(_) => sequences.insert(work.hash),
            // The next event of a sequence is handled although one was skipped, and the worker does not know that.
            Grouping::Acknowledged(_) if self.on_error == OnError::Skip => sequences.insert(work.hash),
            _ => true,
        };
        &works[..works.iter().take(size).take_while(|work| fits(work) && self.runner.knows(&work.event)).count().max(1)]
    }

    async fn call<'r>(
        &'r self,
        timer: &HandlerTimer,
        grouping: Grouping,
        group: &Works,
        (attempt, checks_lease): (u32, bool),
    ) -> Called<'r> {
        let (Grouping::Single | Grouping::Shared, [work]) = (grouping, group) else {
            return Box::pin(self.call_group(timer, grouping, group, attempt)).await;
        };
        let guard = match self.lock(work).await {
            Ok(guard) => guard,
            Err(verdict) => return Called::Together(1, verdict),
        };
        if checks_lease {
            self.host.lease_held().await;
        }
        let delivery = (self.deliver)(work.event.clone(), attempt, work.replaying, guard);
        Called::Together(1, stubs::one(&self.host, delivery, |delivery| timer.handle(&self.runner, delivery)).await)
    }

    async fn call_group<'r>(
        &'r self,
        timer: &HandlerTimer,
        grouping: Grouping,
        group: &Works,
        attempt: u32,
    ) -> Called<'r> {
        let mut deliveries = match self.deliveries(group, attempt).await {
            Ok(deliveries) => deliveries,
            Err(verdict) => return Called::Together(1, verdict),
        };
        if matches!(grouping, Grouping::Batch(_) | Grouping::Shared) {
            let call = |batch| timer.handle_batch(&self.runner, batch);
            let (count, verdict) = stubs::batch(&self.host, deliveries, call).await;
            return Called::Together(count, verdict);
        }
        let mut prepared = match stubs::prepare_ahead(&self.host, &mut deliveries).await {
            Ok(prepared) => prepared.into_iter(),
            Err(verdicts) => return Called::Each(verdicts, Duration::ZERO, None),
        };
        let begun = Instant::now();
        let Ahead { verdicts, took, running } = timer.handle_ahead(&self.runner, deliveries).await;
        let (each, mut completed) =
            (begun.elapsed() / verdicts.len().max(1) as u32, Vec::with_capacity(verdicts.len()));
        for (verdict, event) in verdicts.into_iter().zip(prepared.by_ref()) {
            self.host.observe(each);
            completed.push(event.complete(&self.host, verdict).await);
        }
        let host = &self.host;
        let running = running.zip(prepared.next()).map(|(running, event)| -> BoxFuture<'r, _> {
            Box::pin(async move {
                let verdict = running.await;
                host.observe(begun.elapsed());
                event.complete(host, verdict).await
            })
        });
        Called::Each(completed, took, running)
    }

    /// Takes the verdict on events that succeed or fail together.
    fn take_together(
        &self,
        ran: &mut Ran,
        (grouping, sizing): (Grouping, &mut Sizing),
        group: &Works,
        (verdict, took): (Verdict, Duration),
    ) {
        self.host.observe(took);
        if grouping == Grouping::Shared && group.len() > 1 && verdict != Verdict::Handled {
            self.checkpoint.suspect(group);
            if !self.timing.is_abandoned() && !matches!(verdict, Verdict::Unable { .. }) {
                return;
            }
        }
        self.accept(ran, &group[0], verdict);
        match ran.fault.take() {
            Some(fault) => ran.fault = sizing.failed(group.len(), fault, self.timing.is_abandoned()),
            None => {
                group[1..].iter().for_each(|work| self.accept(ran, work, Verdict::Handled));
                sizing.handled((group.len(), group.len()), took, self.timing.allowed.or(self.runner.deadline()));
            }
        }
    }

    /// Takes the verdicts on the leading events of those that were sent ahead.
    fn take_each(&self, ran: &mut Ran, (grouping, sizing): (Grouping, &mut Sizing), group: &Works, all: Vec<Verdict>) {
        let before = ran.handled;
        group.iter().zip(all).for_each(|(work, verdict)| self.accept(ran, work, verdict));
        if let (Grouping::Acknowledged(_), unhandled @ [_, _, ..]) = (grouping, &group[ran.handled - before..])
            && let Some(fault) = ran.fault.take()
        {
            self.checkpoint.suspect(unhandled);
            (ran.fault, ran.later) = (sizing.failed(unhandled.len(), fault, self.timing.is_abandoned()), Vec::new());
        }
    }

    /// Adds the result of the next event.
    fn accept(&self, ran: &mut Ran, work: &Work<Arc<LogEvent>>, verdict: Verdict) {
        let verdict = unless_unwanted(&self.host, &work.event, verdict);
        match self.host.accept(&work.event, work.replaying, verdict, &mut ran.emitted) {
            result if ran.fault.is_some() => ran.later.push(result),
            None => ran.handled += 1,
            fault => ran.fault = fault,
        }
    }

    /// Waits briefly after a lock conflict, and returns whether there was one. The next run repeats its events.
    async fn backs_off(&self, verdict: &Verdict) -> bool {
        let Verdict::Unable { .. } = verdict else { return false };
        let Some(conflicts) = self.checkpoint.take_conflict() else { return false };
        sleep(conflict_wait(conflicts, self.host.random())).await;
        true
    }

    /// Waits until no event of the same sequence is being handled, or returns the verdict if that takes too long.
    async fn lock(&self, work: &Work<Arc<LogEvent>>) -> Result<SequenceGuard, Verdict> {
        let has_deadline = || self.timing.allowed.or(self.runner.deadline()).is_some();
        self.locks.lock_in_time(self.processor, work.hash, has_deadline).await
    }

    /// Waits until no event of these sequences is being handled, and returns the deliveries. They end before an event
    /// that waits too long; the error is the verdict on that event if it is the first one.
    async fn deliveries(&self, works: &Works, attempt: u32) -> Result<Vec<Delivery>, Verdict> {
        let (mut guards, mut deliveries) = (BTreeMap::new(), Vec::with_capacity(works.len()));
        for work in works {
            let guard = match guards.entry(work.hash) {
                Entry::Occupied(held) => held.into_mut(),
                Entry::Vacant(place) => match self.lock(work).await {
                    Ok(guard) => place.insert(guard),
                    Err(verdict) if deliveries.is_empty() => return Err(verdict),
                    Err(_) => break,
                },
            };
            deliveries.push((self.deliver)(work.event.clone(), attempt, work.replaying, guard.clone()));
        }
        self.host.lease_held().await;
        Ok(deliveries)
    }
}

/// Converts a verdict for the state machine; `None` means that the event is done. `random` varies its wait.
pub fn fault_of(verdict: Verdict, random: u16) -> Option<Fault> {
    let (cause, kind, after) = match verdict {
        Verdict::Handled | Verdict::Emitted { .. } => return None,
        Verdict::Retry { cause, after } => (cause, FaultKind::Retry, after),
        Verdict::SetAside { cause } => (cause, FaultKind::SetAside, None),
        Verdict::Skip { cause } => (cause, FaultKind::Skip, None),
        Verdict::Unable { cause, after } => (cause, FaultKind::Unable, after),
        Verdict::NoHandler { cause } => (cause, FaultKind::NoHandler, None),
        Verdict::Left { cause } => (cause, FaultKind::Left, None),
    };
    Some(Fault { cause, kind, after, random })
}

#[cfg(test)]
mod tests;
