//! A run: the events that a worker passes to its handler at once, handled in one task.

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
    event::Event,
    id::Position,
    processor::OnError,
    worker::{Fault, FaultKind, Work},
};
use futures::{StreamExt, stream::FuturesUnordered};
use tokio::{task::coop::consume_budget, time::Instant};

use super::{Delivery, HandlerTimer, Row, Runner, SequenceGuard, SequenceLocks, Verdict, stubs};
use crate::event::LogEvent;

/// How long a run lasts before its results are reported, unless a single event takes longer: if the process is killed,
/// unreported events are handled again.
const RUN_MAX: Duration = Duration::from_millis(5);
/// How many times as long as the last row the next one is at most. Its events should take no longer than a run.
const ROW_GROWTH: usize = 4;
/// How often a run checks that its lease is held: a small part of the time that the lease leaves.
const LEASE_CHECK: Duration = Duration::from_millis(1);

/// Events to be appended, each with the position of the event that was handled.
#[doc(hidden)]
pub type Emitted = Vec<(Position, Vec<Event>)>;

/// What a run needs of the node or program that handles the events.
#[doc(hidden)]
pub trait Host: Send + Sync + 'static {
    /// Returns while the lease is held, which entitles to handle events. Otherwise it never returns: the caller is
    /// about to be cancelled.
    fn lease_held(&self) -> impl Future<Output = ()> + Send;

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
#[doc(hidden)]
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

/// See the [module](self).
#[doc(hidden)]
pub struct Run<H, D> {
    pub host: H,
    pub runner: Arc<dyn Runner>,
    pub locks: SequenceLocks,
    /// The processor's part of these locks.
    pub processor: u64,
    /// What is done if an event fails for the last time.
    pub on_error: OnError,
    /// The length of the next row or of a halved batch, kept from run to run.
    pub row_length: Arc<AtomicUsize>,
    /// Set to end the run after the event that is being handled.
    pub stop: Arc<AtomicBool>,
    /// Makes the delivery of an event from its attempt and whether it is a replay.
    pub deliver: D,
}

impl<H: Host, D: Fn(Arc<LogEvent>, u32, bool, SequenceGuard) -> Delivery> Run<H, D> {
    /// Handles the events, the first at this attempt, until one fails or the run is to end. Adds the events that they
    /// emitted.
    #[doc(hidden)]
    pub async fn handle(
        &self,
        timer: &HandlerTimer,
        works: Vec<Work<Arc<LogEvent>>>,
        mut attempt: u32,
        emitted: &mut Emitted,
    ) -> Ran {
        if self.runner.batch_events_max() > 1 {
            return self.handle_batches(timer, works, attempt, emitted).await;
        }
        // An event that fails may block the segment, so that no later one may be handled beside it.
        let stops_at_failures = self.on_error == OnError::Stop;
        if self.runner.concurrency() > 1 && !stops_at_failures {
            return self.handle_concurrently(timer, &works, attempt, emitted).await;
        }
        if self.runner.row_max() > 1 && !stops_at_failures {
            return self.handle_rows(timer, &works, attempt, emitted).await;
        }
        let (begun, mut handled, mut checked) = (Instant::now(), 0, None);
        let mut now = begun;
        for work in works {
            if self.stop.load(Relaxed) || (handled > 0 && now - begun > RUN_MAX) {
                break;
            }
            let guard = self.locks.lock(self.processor, work.hash).await;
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
                && !self.stop.load(Relaxed)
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
        // An event that blocks the segment is handled again with all that follow it. If one of them is done, it is set
        // aside instead.
        let done = faults.iter().rposition(Option::is_none).unwrap_or(0);
        for fault in faults[..done].iter_mut().flatten().filter(|fault| fault.kind == FaultKind::Unable) {
            fault.kind = FaultKind::Retry;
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
        let guard = self.locks.lock(self.processor, work.hash).await;
        self.host.lease_held().await;
        let (begun, delivery) = (Instant::now(), (self.deliver)(work.event.clone(), attempt, work.replaying, guard));
        let verdict = stubs::one(&self.host, delivery, |delivery| timer.handle(&self.runner, delivery)).await;
        self.host.observe(begun.elapsed());
        (nth, unless_unwanted(&self.host, &work.event, verdict))
    }

    /// Passes events to the handler in rows, which are longer the faster it is. If one fails, those after it in its row
    /// are of other sequences, or the program leaves them.
    async fn handle_rows(
        &self,
        timer: &HandlerTimer,
        works: &[Work<Arc<LogEvent>>],
        mut attempt: u32,
        emitted: &mut Emitted,
    ) -> Ran {
        let (begun, mut handled, row_min) = (Instant::now(), 0, self.runner.row_min());
        while handled < works.len() && !self.stop.load(Relaxed) && (handled == 0 || begun.elapsed() <= RUN_MAX) {
            let size = self.row_length.load(Relaxed).clamp(row_min, self.runner.row_max().max(row_min));
            // An event that is tried again is alone, since the others are not.
            let row = self.row(&works[handled..], if attempt > 1 { 1 } else { size });
            let Row { verdicts, took } = self.handle_row(timer, row, attempt).await;
            let accept = |(work, verdict): (&Work<Arc<LogEvent>>, Verdict)| {
                let verdict = unless_unwanted(&self.host, &work.event, verdict);
                self.host.accept(&work.event, work.replaying, verdict, emitted)
            };
            let faults: Vec<Option<Fault>> = row.iter().zip(verdicts).map(accept).collect();
            if let Some(failed) = faults.iter().position(Option::is_some) {
                let mut rest = faults.into_iter().skip(failed);
                return Ran { handled: handled + failed, fault: rest.next().flatten(), later: rest.collect() };
            }
            let next = if faults.len() < row.len() {
                row_min
            } else {
                let each = (took.as_nanos() / row.len() as u128).max(1);
                let in_time = usize::try_from(RUN_MAX.as_nanos() / each).unwrap_or(usize::MAX);
                in_time.clamp(row_min, (size * ROW_GROWTH).min(self.runner.row_max()))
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
        let deliveries = self.deliveries(row, attempt).await;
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
        while handled < works.len() && !self.stop.load(Relaxed) && (handled == 0 || begun.elapsed() <= RUN_MAX) {
            let next = &works[handled..works.len().min(handled + size)];
            // A request says once for all of its events whether they are replays.
            let batch = next.chunk_by(|a, b| a.replaying == b.replaying).next().unwrap_or(next);
            // An event that the program has no handler for is alone in its batch.
            let known = batch.iter().position(|work| !self.runner.knows(&work.event)).unwrap_or(batch.len());
            let batch = &batch[..known.max(1)];
            let (count, verdict) = self.handle_batch(timer, batch, attempt).await;
            let batch = &batch[..count];
            let verdict = unless_unwanted(&self.host, &batch[0].event, verdict);
            let mut accept =
                |work: &Work<Arc<LogEvent>>, verdict| self.host.accept(&work.event, work.replaying, verdict, emitted);
            match accept(&batch[0], verdict) {
                None => {
                    batch[1..].iter().for_each(|work| drop(accept(work, Verdict::Handled)));
                    (handled, attempt) = (handled + batch.len(), 1);
                    if batch.len() == size {
                        self.row_length.store(0, Relaxed);
                    }
                    size = (2 * size).min(events_max);
                }
                // A program that hangs or has ended cannot take the half now: a later run continues to halve.
                Some(fault) if fault.kind.is_unable() => {
                    self.row_length.store(size, Relaxed);
                    return Ran::until(handled, Some(fault));
                }
                Some(fault) if batch.len() == 1 => return Ran::until(handled, Some(fault)),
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
        let deliveries = self.deliveries(batch, attempt).await;
        let begun = Instant::now();
        let handled = stubs::batch(&self.host, deliveries, |batch| timer.handle_batch(&self.runner, batch)).await;
        self.host.observe(begun.elapsed());
        handled
    }

    /// Waits until no event of these sequences is being handled, and returns the deliveries.
    async fn deliveries(&self, works: &[Work<Arc<LogEvent>>], attempt: u32) -> Vec<Delivery> {
        let (mut guards, mut deliveries) = (BTreeMap::new(), Vec::with_capacity(works.len()));
        for work in works {
            let guard = match guards.entry(work.hash) {
                Entry::Occupied(held) => held.into_mut(),
                Entry::Vacant(place) => place.insert(self.locks.lock(self.processor, work.hash).await),
            };
            deliveries.push((self.deliver)(work.event.clone(), attempt, work.replaying, guard.clone()));
        }
        self.host.lease_held().await;
        deliveries
    }
}

/// Converts a verdict for the state machine; `None` means that the event is done. `random` varies its wait.
#[doc(hidden)]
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
mod tests {
    use evener_core::id::SegmentId;
    use futures::future::{BoxFuture, ready};
    use parking_lot::Mutex;

    use super::*;
    use crate::{handler::Handlers, handler::sample::delivery};

    struct Nowhere;

    impl Host for Nowhere {
        async fn lease_held(&self) {}

        fn accept(&self, _: &LogEvent, _: bool, verdict: Verdict, _: &mut Emitted) -> Option<Fault> {
            fault_of(verdict, self.random())
        }

        fn random(&self) -> u16 {
            0
        }
    }

    /// Answers a batch of this size in this way, and records the sizes.
    struct Receiver(fn(usize) -> Verdict, Arc<Mutex<Vec<usize>>>);

    impl Runner for Receiver {
        fn run(&self, _: Delivery) -> BoxFuture<'static, Verdict> {
            unreachable!("it takes batches")
        }

        fn batch_events_max(&self) -> usize {
            8
        }

        fn run_batch(&self, deliveries: Vec<Delivery>) -> BoxFuture<'static, Verdict> {
            self.1.lock().push(deliveries.len());
            Box::pin(ready(self.0(deliveries.len())))
        }
    }

    /// Returns the sizes of the batches of a run of eight events, and its result.
    async fn run(answer: fn(usize) -> Verdict) -> (Vec<usize>, usize, Option<FaultKind>) {
        let sizes = Arc::default();
        let Ran { handled, fault, .. } = run_by(Arc::new(Receiver(answer, Arc::clone(&sizes))), 8).await;
        let sizes = sizes.lock().clone();
        (sizes, handled, fault.map(|fault| fault.kind))
    }

    /// Returns the result of a run of eight events of this many sequences.
    async fn run_by(runner: Arc<dyn Runner>, sequences: u64) -> Ran {
        run_after(Arc::default(), runner, sequences).await
    }

    /// Does the same after a run that has left this length.
    async fn run_after(row_length: Arc<AtomicUsize>, runner: Arc<dyn Runner>, sequences: u64) -> Ran {
        let work = move |nth| {
            let event = delivery(0, nth).stored;
            Work { position: Position(nth), hash: nth % sequences, replaying: false, event }
        };
        let handlers = Handlers::current();
        let run = Run {
            host: Nowhere,
            runner,
            locks: handlers.sequence_locks().clone(),
            processor: 0,
            on_error: OnError::SetAside,
            row_length,
            stop: Arc::default(),
            deliver: |stored, _, _, guard| Delivery { stored, guard, ..delivery(0, 0) },
        };
        let (done, wait) = tokio::sync::oneshot::channel();
        let _task = handlers.spawn("p".into(), SegmentId(0), |timer| async move {
            let _ = done.send(run.handle(&timer, (0..8).map(work).collect(), 1, &mut Vec::new()).await);
        });
        wait.await.unwrap()
    }

    #[tokio::test(start_paused = true)]
    async fn a_batch_is_halved_only_if_one_of_its_events_may_be_at_fault() {
        let (sizes, handled, fault) = run(|_| Verdict::retry("no")).await;
        assert_eq!((&sizes[..], handled, fault), (&[8, 4, 2, 1][..], 0, Some(FaultKind::Retry)));
        assert_eq!(run(|_| Verdict::unable("overloaded")).await, (vec![8], 0, Some(FaultKind::Unable)));
        let later = |_| Verdict::Retry { cause: "later".into(), after: Some(Duration::from_secs(9)) };
        assert_eq!(run(later).await, (vec![8], 0, Some(FaultKind::Unable)));
        let (sizes, handled, fault) = run(|size| if size > 3 { Verdict::retry("no") } else { Verdict::Handled }).await;
        assert_eq!((&sizes[..3], handled, fault), (&[8, 4, 2][..], 8, None));
    }

    #[tokio::test(start_paused = true)]
    async fn p6_halving_continues_after_a_batch_has_ended_its_program() {
        let (sizes, length) = (Arc::default(), Arc::default());
        let ends = |size| if size == 8 { Verdict::retry("lost") } else { Verdict::unable("no program") };
        run_after(Arc::clone(&length), Arc::new(Receiver(ends, Arc::clone(&sizes))), 8).await;
        for _ in 0..2 {
            run_after(Arc::clone(&length), Arc::new(Receiver(|_| Verdict::Handled, Arc::clone(&sizes))), 8).await;
        }
        assert_eq!(*sizes.lock(), [8, 4, 4, 4, 8]);
    }

    /// Takes rows of up to eight events, and records them. Fails for these, and answers no more than three. May take
    /// several events of a sequence.
    struct Rows(&'static [u64], Arc<Mutex<Vec<Vec<u64>>>>, bool);

    impl Runner for Rows {
        fn run(&self, _: Delivery) -> BoxFuture<'static, Verdict> {
            unreachable!("it takes rows")
        }

        fn row_max(&self) -> usize {
            8
        }

        fn row_repeats(&self) -> bool {
            self.2
        }

        fn run_row(&self, deliveries: Vec<Delivery>) -> BoxFuture<'static, Row> {
            let row: Vec<u64> = deliveries.iter().map(|delivery| delivery.stored.position.0).collect();
            let answer = |position| if self.0.contains(position) { Verdict::retry("no") } else { Verdict::Handled };
            let verdicts = row.iter().take(3).map(answer).collect();
            self.1.lock().push(row);
            Box::pin(ready(Row { verdicts, took: Duration::ZERO }))
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_fast_program_gets_events_of_different_sequences_in_rows() {
        let run = async |fails, sequences, repeats| {
            let rows = Arc::default();
            let ran = run_by(Arc::new(Rows(fails, Arc::clone(&rows), repeats)), sequences).await;
            let later: Vec<bool> = ran.later.iter().map(Option::is_some).collect();
            let rows = rows.lock().clone();
            (rows, ran.handled, ran.fault.is_some(), later)
        };
        let rows = vec![vec![0], vec![1, 2, 3, 4], vec![4], vec![5, 6, 7]];
        assert_eq!(
            run(&[], 8, false).await,
            (rows.clone(), 8, false, vec![]),
            "what was not answered begins the next row"
        );
        assert_eq!(run(&[], 1, true).await, (rows, 8, false, vec![]), "of one sequence");
        let rows = vec![vec![0], vec![1, 2], vec![3, 4], vec![5, 6], vec![7]];
        assert_eq!(run(&[], 2, false).await, (rows, 8, false, vec![]), "a sequence has one event in a row");
        assert_eq!(run(&[1, 3], 8, false).await, (vec![vec![0], vec![1, 2, 3, 4]], 1, true, vec![false, true]));
    }

    /// Takes 2 ms for each event, several at a time, and fails for these in this way. Records when it begins and ends
    /// each.
    struct Slow(&'static [u64], fn() -> Verdict, Arc<Mutex<Vec<String>>>);

    impl Runner for Slow {
        fn run(&self, delivery: Delivery) -> BoxFuture<'static, Verdict> {
            let (position, log, failure) = (delivery.stored.position.0, self.2.clone(), self.1);
            let fails = self.0.contains(&position);
            Box::pin(async move {
                log.lock().push(format!("+{position}"));
                tokio::time::sleep(Duration::from_millis(2)).await;
                log.lock().push(format!("-{position}"));
                if fails { failure() } else { Verdict::Handled }
            })
        }

        fn concurrency(&self) -> usize {
            3
        }
    }

    #[tokio::test(start_paused = true)]
    async fn several_events_are_handled_at_a_time_in_order_within_each_sequence() {
        let run = async |fails, sequences| {
            let log = Arc::default();
            let ran = run_by(Arc::new(Slow(fails, || Verdict::retry("no"), Arc::clone(&log))), sequences).await;
            let faults: Vec<bool> = ran.later.iter().map(Option::is_some).collect();
            let log = log.lock().join(" ");
            (log, ran.handled, ran.fault.is_some(), faults)
        };
        let all = "+0 +1 +2 -0 -1 -2 +3 +4 +5 -3 -4 -5 +6 +7 -6 -7";
        assert_eq!(run(&[], 8).await, (all.into(), 8, false, vec![]));
        let pairs = "+0 +1 -0 -1 +2 +3 -2 -3 +4 +5 -4 -5";
        assert_eq!(run(&[], 2).await, (pairs.into(), 6, false, vec![]), "a run ends after 5 ms");
        // What was begun beside an event that fails is finished, and not handled again.
        let (log, handled, failed, later) = run(&[3, 5], 8).await;
        assert_eq!((&*log, handled, failed), ("+0 +1 +2 -0 -1 -2 +3 +4 +5 -3 -4 -5", 3, true));
        assert_eq!(later, [false, true]);
    }

    /// Handles three events at the same time, and records the numbers of those that it is given together.
    struct AtOnce(Arc<Mutex<Vec<usize>>>);

    impl Runner for AtOnce {
        fn run(&self, _: Delivery) -> BoxFuture<'static, Verdict> {
            unreachable!("it takes rows")
        }

        fn row_min(&self) -> usize {
            3
        }

        fn row_max(&self) -> usize {
            3
        }

        fn run_row(&self, deliveries: Vec<Delivery>) -> BoxFuture<'static, Row> {
            self.0.lock().push(deliveries.len());
            Box::pin(async move {
                tokio::time::sleep(Duration::from_millis(2)).await;
                Row { verdicts: vec![Verdict::Handled; deliveries.len()], took: Duration::from_millis(2) }
            })
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_program_that_handles_several_events_at_the_same_time_gets_them_however_slow_it_is() {
        let rows = Arc::default();
        let ran = run_by(Arc::new(AtOnce(Arc::clone(&rows))), 8).await;
        assert_eq!((ran.handled, &rows.lock()[..]), (8, &[3, 3, 2][..]));
    }

    #[tokio::test(start_paused = true)]
    async fn an_event_blocks_the_segment_only_if_no_later_one_is_done() {
        let kinds = async |fails| {
            let ran = run_by(Arc::new(Slow(fails, || Verdict::unable("no"), Arc::default())), 8).await;
            [ran.fault].into_iter().chain(ran.later).map(|fault| fault.map(|fault| fault.kind)).collect::<Vec<_>>()
        };
        assert_eq!(kinds(&[0, 2]).await, [Some(FaultKind::Retry), None, Some(FaultKind::Unable)]);
        assert_eq!(kinds(&[0, 1, 2]).await, [Some(FaultKind::Unable); 3]);
    }
}
