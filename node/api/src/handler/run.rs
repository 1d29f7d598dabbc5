//! A run: the events that a worker passes to its handler at once, handled in one task.

mod shared;

use std::{
    collections::{BTreeMap, BTreeSet, btree_map::Entry},
    future::Future,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed},
    },
    time::Duration,
};

use evener_core::{
    common::Position,
    effects::checkpoint::{conflict_wait, next_shared},
    processor::OnError,
    segment_worker::{Fault, FaultKind, Work},
};
use futures::{StreamExt, stream::FuturesUnordered};
use tokio::{
    task::coop::consume_budget,
    time::{Instant, sleep},
};

use super::{
    Delivery, HandlerTimer, OwnStream, Row, Runner, SegmentCheckpoint, SequenceGuard, SequenceLocks, Timing, Verdict,
    stubs,
};
use crate::event::LogEvent;

/// How long a run lasts before its results are reported, unless a single event takes longer: if the process is killed,
/// unreported events are handled again.
const RUN_MAX: Duration = Duration::from_millis(5);
/// How many times as long as the last row the next one is at most. Its events should take no longer than a run.
const ROW_GROWTH: usize = 4;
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

/// The results of a run: of as many events from the first one on, and of those that follow if one failed.
#[derive(Debug, Default, PartialEq)]
pub struct Ran {
    /// The number of events before the first one that failed or was not handled.
    pub handled: usize,
    /// The fault of the next one, if it failed.
    pub fault: Option<Fault>,
    /// The results of the events after that one which were handled at the same time.
    pub later: Vec<Option<Fault>>,
}

impl Ran {
    const fn until(handled: usize, fault: Option<Fault>) -> Self {
        Self { handled, fault, later: Vec::new() }
    }
}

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
    /// The length of the next row or of a halved batch, kept from run to run.
    pub row_length: Arc<AtomicUsize>,
    /// Set to end the run after the event that is being handled.
    pub stop: Arc<AtomicBool>,
    /// That of its deliveries. Nothing is begun after one of them was abandoned.
    pub timing: Timing,
    /// That of its deliveries, which knows of their lock conflicts.
    pub checkpoint: Arc<SegmentCheckpoint>,
    /// Makes the delivery of an event from its attempt and whether it is a replay.
    pub deliver: D,
}

impl<H: Host, D: Fn(Arc<LogEvent>, u32, bool, SequenceGuard) -> Delivery> Run<H, D> {
    /// Handles the events, the first at this attempt, until one fails or the run is to end. Adds the events that they
    /// emitted.
    pub async fn handle(
        &self,
        timer: &HandlerTimer,
        works: Vec<Work<Arc<LogEvent>>>,
        mut attempt: u32,
        emitted: &mut Emitted,
    ) -> Ran {
        if !self.host.may_begin().await {
            return Ran::default();
        }
        if self.runner.batch_events_max() > 1 {
            return self.handle_batches(timer, works, attempt, emitted).await;
        }
        if self.runner.shares_transactions() {
            return self.handle_shared(timer, &works, attempt, emitted).await;
        }
        // An event that fails may block the segment, so that no later one may be handled beside it.
        let stops_at_failures = self.on_error == OnError::Stop;
        if self.runner.concurrency() > 1 && !stops_at_failures {
            return self.handle_concurrently(timer, &works, attempt, emitted).await;
        }
        if self.runner.row_max() > 1 && (!stops_at_failures || self.runner.row_fails_whole()) {
            return self.handle_rows(timer, &works, attempt, emitted).await;
        }
        let (begun, mut handled, mut checked) = (Instant::now(), 0, None);
        let mut now = begun;
        for work in works {
            if self.is_over() || (handled > 0 && !self.continues(now - begun)) {
                break;
            }
            let guard = match self.lock(&work).await {
                Ok(guard) => guard,
                Err(verdict) => {
                    return Ran::until(handled, self.host.accept(&work.event, work.replaying, verdict, emitted));
                }
            };
            if checked.is_none_or(|checked| now - checked > LEASE_CHECK) {
                self.host.lease_held().await;
                now = Instant::now();
                checked = Some(now);
            }
            let delivery = (self.deliver)(work.event.clone(), attempt, work.replaying, guard);
            let verdict = stubs::one(&self.host, delivery, |delivery| timer.handle(&self.runner, delivery)).await;
            let verdict = unless_unwanted(&self.host, &work.event, verdict);
            let ended = Instant::now();
            self.host.observe(ended - now);
            now = ended;
            if self.backs_off(&verdict).await {
                break;
            }
            if let Some(fault) = self.host.accept(&work.event, work.replaying, verdict, emitted) {
                return Ran::until(handled, Some(fault));
            }
            handled += 1;
            attempt = 1;
            // Handlers that never wait would keep the thread from other tasks.
            consume_budget().await;
        }
        Ran::until(handled, None)
    }

    /// Returns whether a run without batches goes on. A worker that takes batches may have connected since it began.
    fn continues(&self, elapsed: Duration) -> bool {
        elapsed <= RUN_MAX && self.runner.batch_events_max() <= 1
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

    fn is_over(&self) -> bool {
        self.stop.load(Relaxed) || self.timing.is_abandoned()
    }

    /// Handles several events at the same time, in order within each sequence. They are begun in order, and all that
    /// were begun are finished, so that none has to be handled again.
    async fn handle_concurrently(
        &self,
        timer: &HandlerTimer,
        works: &[Work<Arc<LogEvent>>],
        attempt: u32,
        emitted: &mut Emitted,
    ) -> Ran {
        let (begun, mut next, mut failed) = (Instant::now(), 0, false);
        let (mut running, mut sequences) = (FuturesUnordered::new(), BTreeSet::new());
        let mut faults = vec![None; works.len()];
        loop {
            while let Some(work) = works.get(next)
                && !failed
                && running.len() < self.runner.concurrency()
                // Until the first one ends, as many are begun as the handler takes.
                && (next == running.len() || begun.elapsed() <= RUN_MAX)
                && !self.is_over()
                // An event that the program has no handler for blocks the segment, so it is alone.
                && (running.is_empty() || self.runner.knows(&work.event))
                && sequences.insert(work.hash)
            {
                running.push(self.handle_one(timer, next, work, if next == 0 { attempt } else { 1 }));
                next += 1;
                if !self.runner.knows(&work.event) {
                    break;
                }
            }
            let Some((nth, verdict)) = running.next().await else { break };
            let work = &works[nth];
            sequences.remove(&work.hash);
            faults[nth] = self.host.accept(&work.event, work.replaying, verdict, emitted);
            failed |= faults[nth].is_some();
        }
        emitted.sort_by_key(|(position, _)| *position);
        faults.truncate(next);
        // An event that blocks the segment is handled again with all that follow it. If one of them is done, it
        // becomes a dead letter instead.
        let done = faults.iter().rposition(Option::is_none).unwrap_or(0);
        for fault in faults[..done].iter_mut().flatten().filter(|fault| fault.kind == FaultKind::Unable) {
            fault.kind = FaultKind::Deferred;
        }
        let handled = faults.iter().position(Option::is_some).unwrap_or(next);
        let mut rest = faults.into_iter().skip(handled);
        Ran { handled, fault: rest.next().flatten(), later: rest.collect() }
    }

    /// Handles an event, and returns its verdict with its number.
    async fn handle_one(
        &self,
        timer: &HandlerTimer,
        nth: usize,
        work: &Work<Arc<LogEvent>>,
        attempt: u32,
    ) -> (usize, Verdict) {
        let guard = match self.lock(work).await {
            Ok(guard) => guard,
            Err(verdict) => return (nth, verdict),
        };
        self.host.lease_held().await;
        let (begun, delivery) = (Instant::now(), (self.deliver)(work.event.clone(), attempt, work.replaying, guard));
        let call = |delivery| timer.concurrently(delivery, |delivery| timer.handle(&self.runner, delivery));
        let verdict = stubs::one(&self.host, delivery, call).await;
        self.host.observe(begun.elapsed());
        (nth, unless_unwanted(&self.host, &work.event, verdict))
    }

    /// Passes events to the handler in rows, which are longer the faster it is. If one fails, those after it in its row
    /// are of other sequences, or the worker leaves them.
    async fn handle_rows(
        &self,
        timer: &HandlerTimer,
        works: &[Work<Arc<LogEvent>>],
        mut attempt: u32,
        emitted: &mut Emitted,
    ) -> Ran {
        let (begun, mut handled, row_min) = (Instant::now(), 0, self.runner.row_min());
        while handled < works.len() && !self.is_over() && (handled == 0 || self.continues(begun.elapsed())) {
            let size = self.row_length.load(Relaxed).clamp(row_min, self.runner.row_max().max(row_min));
            // An event that is tried again is alone, since the others are not.
            let fails_whole = self.runner.row_fails_whole();
            let is_alone = attempt > 1 || (fails_whole && self.checkpoint.is_suspect(works[handled].position));
            let row = self.row(&works[handled..], if is_alone { 1 } else { size });
            let Row { verdicts, took } = self.handle_row(timer, row, attempt).await;
            let accept = |(work, verdict): (&Work<Arc<LogEvent>>, Verdict)| {
                let verdict = unless_unwanted(&self.host, &work.event, verdict);
                self.host.accept(&work.event, work.replaying, verdict, emitted)
            };
            let faults: Vec<Option<Fault>> = row.iter().zip(verdicts).map(accept).collect();
            if let Some(failed) = faults.iter().position(Option::is_some) {
                let mut rest = faults.into_iter().skip(failed);
                if fails_whole && let unhandled @ [_, _, ..] = &row[failed..] {
                    self.checkpoint.suspect(unhandled);
                    return Ran::until(
                        handled + failed,
                        rest.next().flatten().map(|it| shared::of_one_among(unhandled, it)),
                    );
                }
                return Ran { handled: handled + failed, fault: rest.next().flatten(), later: rest.collect() };
            }
            let next = if faults.len() < row.len() {
                row_min
            } else {
                let each = (took.as_nanos() / row.len() as u128).max(1);
                let in_time = usize::try_from(RUN_MAX.as_nanos() / each).unwrap_or(usize::MAX);
                // A row with one acknowledgement may take long for its commit, however few events it has.
                let shared = if fails_whole { next_shared(row.len(), took, self.host.deadline()) } else { 0 };
                in_time.max(shared).clamp(row_min, (size * ROW_GROWTH).min(self.runner.row_max()))
            };
            self.row_length.store(next, Relaxed);
            (handled, attempt) = (handled + faults.len(), 1);
        }
        Ran::until(handled, None)
    }

    /// Returns the next events for a row. An event that the program has no handler for is alone.
    fn row<'w>(&self, works: &'w [Work<Arc<LogEvent>>], size: usize) -> &'w [Work<Arc<LogEvent>>] {
        // The next event of a sequence is handled although one was skipped, and the program does not know that.
        let repeats = self.runner.row_repeats() && self.on_error != OnError::Skip;
        let mut sequences = BTreeSet::new();
        let fits =
            |work: &&Work<Arc<LogEvent>>| self.runner.knows(&work.event) && (repeats || sequences.insert(work.hash));
        &works[..works.iter().take(size).take_while(fits).count().max(1)]
    }

    async fn handle_row(&self, timer: &HandlerTimer, row: &[Work<Arc<LogEvent>>], attempt: u32) -> Row {
        let deliveries = match self.deliveries(row, attempt).await {
            Ok(deliveries) => deliveries,
            Err(verdict) => return Row { verdicts: vec![verdict], took: Duration::ZERO },
        };
        let begun = Instant::now();
        let row = stubs::row(&self.host, deliveries, |row| timer.handle_row(&self.runner, row)).await;
        let one_by_one = if self.runner.row_min() > 1 { 1 } else { row.verdicts.len().max(1) };
        let each = begun.elapsed() / u32::try_from(one_by_one).unwrap_or(u32::MAX);
        row.verdicts.iter().for_each(|_| self.host.observe(each));
        row
    }

    /// Handles the events in batches. A batch that fails is halved until the event that fails is alone, unless no event
    /// is at fault.
    async fn handle_batches(
        &self,
        timer: &HandlerTimer,
        works: Vec<Work<Arc<LogEvent>>>,
        mut attempt: u32,
        emitted: &mut Emitted,
    ) -> Ran {
        let (begun, events_max) = (Instant::now(), self.runner.batch_events_max());
        let halved = self.row_length.load(Relaxed);
        let (mut handled, mut size) = (0, if halved > 0 { halved.min(events_max) } else { events_max });
        while handled < works.len() && !self.is_over() && (handled == 0 || begun.elapsed() <= RUN_MAX) {
            let next = &works[handled..works.len().min(handled + size.min(self.checkpoint.batch_events_max()))];
            // A request says once for all of its events whether they are replays.
            let batch = next.chunk_by(|a, b| a.replaying == b.replaying).next().unwrap_or(next);
            // An event that the program has no handler for is alone in its batch.
            let known = batch.iter().position(|work| !self.runner.knows(&work.event)).unwrap_or(batch.len());
            let batch = &batch[..known.max(1)];
            let (count, verdict) = self.handle_batch(timer, batch, attempt).await;
            if self.backs_off(&verdict).await {
                break;
            }
            let batch = &batch[..count];
            let verdict = unless_unwanted(&self.host, &batch[0].event, verdict);
            let mut accept =
                |work: &Work<Arc<LogEvent>>, verdict| self.host.accept(&work.event, work.replaying, verdict, emitted);
            match accept(&batch[0], verdict) {
                None => {
                    batch[1..].iter().for_each(|work| drop(accept(work, Verdict::Handled)));
                    (handled, attempt) = (handled + batch.len(), 1);
                    if batch.len() == size {
                        self.row_length.store(2 * size, Relaxed);
                    }
                    size = (2 * size).min(events_max);
                }
                // A program that hangs or has ended cannot take the half now: a later run continues to halve.
                Some(fault) if fault.kind.is_unable() => {
                    self.row_length.store(size, Relaxed);
                    return Ran::until(handled, Some(fault));
                }
                Some(fault) if batch.len() == 1 => return Ran::until(handled, Some(fault)),
                // The half must not run beside the batch. The worker that resumes the stall begins with small batches.
                Some(fault) if self.timing.is_abandoned() => {
                    self.row_length.store(batch.len() / 2, Relaxed);
                    let after = Some(Duration::ZERO);
                    return Ran::until(handled, Some(Fault { kind: FaultKind::Unable, after, ..fault }));
                }
                // The handler asks to be left alone for a while, and it is not known which event failed.
                Some(fault) if fault.after.is_some() => {
                    return Ran::until(handled, Some(Fault { kind: FaultKind::Unable, ..fault }));
                }
                Some(_) => size = batch.len() / 2,
            }
        }
        Ran::until(handled, None)
    }

    async fn handle_batch(
        &self,
        timer: &HandlerTimer,
        batch: &[Work<Arc<LogEvent>>],
        attempt: u32,
    ) -> (usize, Verdict) {
        let deliveries = match self.deliveries(batch, attempt).await {
            Ok(deliveries) => deliveries,
            Err(verdict) => return (1, verdict),
        };
        let begun = Instant::now();
        let handled = stubs::batch(&self.host, deliveries, |batch| timer.handle_batch(&self.runner, batch)).await;
        self.host.observe(begun.elapsed());
        handled
    }

    /// Waits until no event of these sequences is being handled, and returns the deliveries. They end before an event
    /// that waits too long; the error is the verdict on that event if it is the first one.
    async fn deliveries(&self, works: &[Work<Arc<LogEvent>>], attempt: u32) -> Result<Vec<Delivery>, Verdict> {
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
