//! A segment worker's state machine with its calls of the handler and its log lines: all that is the same in a cluster
//! and with a PostgreSQL store.

use std::{
    any::Any,
    collections::BTreeMap,
    panic::{AssertUnwindSafe, resume_unwind},
    sync::{Arc, atomic::AtomicUsize},
    time::Duration,
};

use evener_api::internal::{
    DeadLetterHost, DeadLetterRun, EmittedEvents, Handlers, Host, NextDeadLetter, OpenTransaction, Run,
    SegmentCheckpoint, SequenceGuard, SequenceLocks, Slot, Slots, Timing,
};
use evener_core::{
    command::SequenceLease,
    common::{Generation, Moment, Position, SegmentId},
    coordinator::ProcessorView,
    delivery::{grouping::Grouping, slots::Rank},
    processor::{Sequencing, blame::Attempted, capacity::Capacity, dead_letter::SequenceKey},
    segment_worker::{Effect, FaultKind, Input, Overlap, Ran, RunId, Settings, TRY_DEAD_LETTERS_MAX, Work, Worker},
};
use futures::{
    FutureExt,
    future::{BoxFuture, OptionFuture},
};
use parking_lot::Mutex;
use tokio::time::Instant;
use tokio_util::{sync::CancellationToken, task::AbortOnDropHandle};

use super::{
    evidence::SharedEvidence,
    logging::{failures::Failures, skips::Skips},
};
use crate::{
    event::LogEvent,
    handler::{Delivery, Runner},
};

/// How often a node's part of a rate limit is computed.
const PART_TIME: Duration = Duration::from_millis(100);

/// See the [module](self).
pub struct Handling {
    /// The state machine.
    pub machine: Worker<Arc<LogEvent>>,
    /// Whether a call has gone to a runner with process managers.
    pub(crate) has_processes: bool,
    settings: Settings,
    processor: Arc<str>,
    /// The component whose events the segment has, if there are several.
    component: Option<String>,
    reset: LatestReset,
    handlers: Handlers,
    /// The progress of the segment in the program's database, if its handlers write to one.
    checkpoint: Arc<SegmentCheckpoint>,
    /// The handlers of the segment's component.
    runner: Arc<dyn Runner>,
    /// The slots of this process, if they are limited.
    slots: Option<Slots>,
    /// Cancelled to end the runs after their current events, and to call off the calls that wait for a slot.
    stop: CancellationToken,
    /// Cancelled to call off the tries that wait for their turn under a rate limit, before a hand-over.
    drain: CancellationToken,
    /// The latest run with each id. Dropping it cancels its handler.
    runs: BTreeMap<RunId, AbortOnDropHandle<()>>,
    /// A panic in the task of a run, outside the handler. The next step resumes it.
    panic: Arc<Mutex<Option<Box<dyn Any + Send>>>>,
    /// See [`Run::group_size`].
    group_size: Arc<AtomicUsize>,
    skips: Skips,
    failures: Failures,
    evidence: Arc<SharedEvidence>,
    /// The runs and tries whose results are to be weighed.
    calls: BTreeMap<Call, (Timing, Attempted)>,
    /// This node's part of the declared rate limit, and since when it is known.
    part: Option<(Moment, f64)>,
    /// The time of the latest input.
    now: Moment,
}

#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Call {
    Run(RunId),
    Try(SequenceKey),
}

/// What a run or a try has to wait for before its handler is called. By default nothing.
#[derive(Default)]
pub struct Admission {
    /// Its result is held until the handler has returned.
    pub wait: Option<BoxFuture<'static, Box<dyn Send>>>,
    /// Whether no other suspect is in flight then.
    pub is_alone: bool,
    /// Whether that can be arranged for a later attempt.
    pub can_isolate: bool,
}

/// The latest reset of a processor. A reset starts all segment workers again.
#[derive(Clone, Default)]
pub struct LatestReset {
    pub(crate) generation: Generation,
    /// Its context, as JSON.
    context: Option<Arc<str>>,
}

impl From<&ProcessorView> for LatestReset {
    fn from(view: &ProcessorView) -> Self {
        Self { generation: view.generation, context: view.replay_context.as_deref().map(Arc::from) }
    }
}

impl Handling {
    /// Creates the state machine of one segment worker.
    pub fn new(
        processor: Arc<str>,
        sequencing: &Sequencing,
        settings: Settings,
        reset: LatestReset,
        (handlers, runner): (Handlers, &Arc<dyn Runner>),
        checkpoint: Arc<SegmentCheckpoint>,
        evidence: Arc<SharedEvidence>,
    ) -> Self {
        let component = sequencing.component_name(sequencing.component_of(settings.segment()).0);
        let runner = component.and_then(|name| runner.component(name)).unwrap_or_else(|| runner.clone());
        let slots = runner.capacity().slots(settings.is_automatic).map(|limit| handlers.slots(&processor, limit));
        Self {
            machine: Worker::new(settings, sequencing),
            has_processes: false,
            settings,
            processor,
            component: component.map(str::to_owned),
            reset,
            handlers,
            checkpoint,
            runner,
            slots,
            stop: CancellationToken::new(),
            drain: CancellationToken::new(),
            runs: BTreeMap::new(),
            panic: Arc::default(),
            // The stall may be that of a batch with an event that hangs or ends its handler.
            group_size: Arc::new(usize::from(settings.stalled.is_some()).into()),
            skips: Skips::default(),
            failures: Failures::new(&settings),
            evidence,
            calls: BTreeMap::new(),
            part: None,
            now: Moment(0),
        }
    }

    /// Takes one input, records its reports in the checkpoint and for the log, and returns all its effects.
    pub fn step(&mut self, now: Moment, mut input: Input<Arc<LogEvent>>) -> Vec<Effect<Arc<LogEvent>>> {
        if let Some(panic) = self.panic.lock().take() {
            resume_unwind(panic);
        }
        self.now = now;
        self.machine.set_capacity(self.capacity());
        let call = match input.result() {
            Input::Began(run) => {
                self.calls.entry(Call::Run(*run)).and_modify(|(_, call)| call.began = now);
                None
            }
            Input::Ran(Ran { run, continues: true, .. }) => self.calls.get(&Call::Run(*run)).cloned(),
            Input::Ran(Ran { run, .. }) => self.calls.remove(&Call::Run(*run)),
            Input::Tried { sequence, positions, .. } => {
                self.calls.remove(&Call::Try(sequence.clone())).filter(|_| !positions.is_empty())
            }
            Input::SetPaused(true) => {
                self.stop_runs();
                None
            }
            Input::Drain => {
                self.drain.cancel();
                None
            }
            _ => None,
        };
        if let Some((timing, mut call)) = call {
            timing.describe(&mut call);
            self.evidence.weigh(now, &self.machine, &call, &mut input);
        }
        if let Input::Ran(Ran { fault: Some(fault), .. }) | Input::Tried { fault: Some(fault), .. } = input.result()
            && fault.kind == FaultKind::Skip
        {
            self.skips.set_handler_cause(&fault.cause);
        }
        let effects = self.machine.step(now, input);
        for effect in &effects {
            let Effect::Report(report) = effect else { continue };
            // Before the next run begins: its transactions pass these events.
            self.checkpoint.report(report);
            if let Some(line) = self.skips.add(now, &self.settings, report) {
                line.log(&self.processor, self.component.as_deref(), self.segment());
            }
            self.failures.add(&self.settings, report);
        }
        effects
    }

    /// Returns how many calls the handler takes at the same time.
    pub fn capacity(&self) -> Capacity {
        self.runner.capacity()
    }

    /// Logs the lines that are due, or all if this is the `last` call. Returns whether failures wait to be logged.
    pub fn log(&mut self, now: Moment, last: bool) -> bool {
        if last && let Some(line) = self.skips.flush(now) {
            line.log(&self.processor, self.component.as_deref(), self.segment());
        }
        for line in self.failures.due(now, last) {
            line.log(&self.processor, self.component.as_deref(), self.segment());
        }
        self.failures.has_pending()
    }

    /// Waits for a slot, and calls the handler with one event after the other, until one fails or the run is to end.
    pub fn run(
        &mut self,
        (runner, host): (Arc<dyn Runner>, impl Host),
        (id, overlap): (RunId, Overlap),
        (mut works, attempt): (Vec<Work<Arc<LogEvent>>>, u32),
        admission: Admission,
        answer: impl Fn(Input<Arc<LogEvent>>) + Send + Sync + 'static,
    ) {
        let (segment, epoch) = self.settings.claim.unwrap_or_default();
        // An event that has blocked the segment is alone in its run.
        let repeated = if let [only] = &works[..] { Some((only.hash, only.position, attempt > 1)) } else { None };
        let slot = self.slot(&runner, segment, Rank { calls: self.calls.len(), position: works[0].position });
        let batch = if let Grouping::Batch(events_max) = runner.grouping() { events_max } else { 1 };
        let burst = self.burst(&host);
        let calls = burst.map(|burst| if batch > 1 { 1 } else { burst.min(works.len()) });
        works.truncate(calls.filter(|_| batch == 1).unwrap_or(usize::MAX));
        let paced = self.pace(calls);
        let timing = self.begin_call(Call::Run(id), (repeated, batch), &host, &admission);
        let deliver =
            self.delivery(&host, SequenceLease::Claim(segment, epoch), self.settings.mask, None, timing.clone());
        // An event without a handler fails at once, and blocks the segment unless a later one is handled meanwhile.
        let lets_others_begin = overlap == Overlap::Always && runner.knows(&works[0].event);
        let run = Run {
            host,
            runner,
            locks: self.handlers.sequence_locks().clone(),
            processor: SequenceLocks::of_processor(&self.processor),
            on_error: self.settings.on_error,
            returns_rest: self.machine.returns_rest(id),
            is_one_call: burst.is_some() && batch > 1,
            group_size: self.group_size.clone(),
            stop: self.stop.clone(),
            checkpoint: self.checkpoint.clone(),
            deliver,
            timing,
        };
        let panicked = self.panic.clone();
        let task = self.handlers.spawn(self.processor.clone(), segment, |timer| async move {
            let running = async {
                let (_admitted, slot) = (OptionFuture::from(admission.wait).await, slot.await);
                if slot.is_none() || paced.await == Some(None) {
                    return Ran::default();
                }
                if lets_others_begin {
                    answer(Input::Began(id));
                }
                run.handle(&timer, &works, attempt, |ran| answer(Input::Ran(Ran { run: id, ..ran }))).await
            };
            // Unwind safety: the owner of the state machine panics too, and drops all that the run has shared.
            answer(match AssertUnwindSafe(running).catch_unwind().await {
                Ok(ran) => marked(Input::Ran(Ran { run: id, ..ran }), &run.timing),
                Err(panic) => {
                    *panicked.lock() = Some(panic);
                    Input::Woken
                }
            });
        });
        self.runs.insert(id, task);
    }

    /// Ends the runs after their current events.
    pub fn stop_runs(&mut self) {
        std::mem::take(&mut self.stop).cancel();
    }

    /// Cancels the handlers of the runs.
    pub(crate) fn cancel_runs(&mut self) {
        if std::mem::take(&mut self.runs).values().any(|run| !run.is_finished()) {
            let (processor, segment) = (&self.processor, self.segment());
            tracing::info!(%processor, segment, "cancelled a handler that was running");
        }
    }

    /// Tries dead letters of a sequence, and returns one input for all of them.
    pub fn try_dead_letters<H: DeadLetterHost>(
        &mut self,
        (runner, host): (Arc<dyn Runner>, H),
        (lease, mask): (SequenceLease, u32),
        checkpoint: Arc<SegmentCheckpoint>,
        sequence: SequenceKey,
        first: NextDeadLetter,
        admission: Admission,
    ) -> impl Future<Output = Input<Arc<LogEvent>>> + Send + use<H> {
        let (handlers, processor) = (self.handlers.clone(), self.processor.clone());
        let repeated = Some((sequence.hash(), first.position, first.attempt > 1));
        let rank = Rank { calls: 0, position: first.position };
        let is_parked = self.machine.is_first_try(&sequence);
        let slot = is_parked.then(|| self.slot(&runner, lease.claim().0, rank));
        let calls = self.burst(&host).map(|_| 1);
        let (paced, calls_max) = (self.pace(calls), calls.unwrap_or(TRY_DEAD_LETTERS_MAX));
        let paced = self.drain.clone().run_until_cancelled_owned(paced).map(|it| it.flatten().flatten());
        let timing = self.begin_call(Call::Try(sequence.clone()), (repeated, 1), &host, &admission);
        let deliver = self.delivery(&host, lease, mask, Some((checkpoint, is_parked)), timing.clone());
        let run = DeadLetterRun { host, handlers, runner, processor, lease, calls_max, timing, deliver };
        async move {
            let (_admitted, mut emitted) = (OptionFuture::from(admission.wait).await, Vec::new());
            let (positions, fault) = match OptionFuture::from(slot).await {
                Some(None) => (Vec::new(), None),
                _ if calls.is_some() && paced.await.is_none() => (Vec::new(), None),
                _slot => run.handle(&sequence, first, &mut emitted).await,
            };
            marked(Input::Tried { sequence, positions, fault, emitted }, &run.timing)
        }
    }

    /// Waits for a slot. Returns none if the segment is to stop meanwhile.
    fn slot(
        &self,
        runner: &Arc<dyn Runner>,
        segment: SegmentId,
        rank: Rank,
    ) -> impl Future<Output = Option<Slot>> + Send + use<> {
        let (of_worker, own) = (runner.slot(segment, rank), self.slots.clone());
        self.stop.clone().run_until_cancelled_owned(async move {
            match (of_worker, own) {
                (Some(slot), _) => slot.await,
                (None, Some(slots)) => slots.acquire(rank).await,
                (None, None) => Slot::default(),
            }
        })
    }

    /// Returns how many calls may begin together; `None` if calls are not paced.
    fn burst(&mut self, host: &impl Host) -> Option<usize> {
        let (now, rate_limit) = (self.now, self.capacity().rate_limit);
        self.part.take_if(|(since, _)| now.since(*since) > PART_TIME);
        // A call that has to wait for a worker is paced once that has connected: see `begin_call`.
        if !self.runner.is_reachable() {
            return None;
        }
        let part = || (now, host.part_of_limit());
        let declared = rate_limit.map(|rate| f64::from(rate) * self.part.get_or_insert_with(part).1);
        let pressure = &mut self.evidence.lock().pressure;
        pressure.declared = declared;
        pressure.burst(self.now)
    }

    /// Waits until so many calls may begin, if they are paced. Returns none if the segment is to stop meanwhile.
    fn pace(&self, calls: Option<usize>) -> OptionFuture<BoxFuture<'static, Option<()>>> {
        let wait = |calls| {
            let (evidence, origin) = (self.evidence.clone(), (self.now, Instant::now()));
            self.stop.clone().run_until_cancelled_owned(async move { evidence.admit(origin, calls).await }).boxed()
        };
        calls.map(wait).into()
    }

    /// Records that a run begins, or a try of a sequence. `repeated` is its first event, if that may have failed
    /// before, with whether it is known to have; `batch` is the most events of a call.
    fn begin_call(
        &mut self,
        key: Call,
        (repeated, batch): (Option<(u64, Position, bool)>, usize),
        host: &impl Host,
        admission: &Admission,
    ) -> Timing {
        self.has_processes |= host.own_streams().is_some();
        let avoided = repeated.map(|(hash, position, is_retry)| self.evidence.lock().avoided(hash, position, is_retry));
        let timing = Timing::avoiding(host.deadline(), avoided.unwrap_or_default());
        if !self.runner.is_reachable() {
            let (evidence, origin, part) = (self.evidence.clone(), (self.now, Instant::now()), host.part_of_limit());
            timing.set_pacer(move |rate| {
                evidence.lock().pressure.declared = Some(f64::from(rate) * part);
                async move { evidence.admit(origin, 1).await }.boxed()
            });
        }
        let Admission { is_alone, can_isolate, .. } = *admission;
        let call = Attempted { began: self.now, batch, is_alone, can_isolate, ..Attempted::default() };
        self.calls.insert(key, (timing.clone(), call));
        timing
    }

    /// Returns the segment for log lines; the segment worker of lent dead letters has none.
    fn segment(&self) -> Option<u32> {
        self.settings.claim.map(|(segment, _)| segment.0)
    }

    /// `of_dead_letters` is the checkpoint of events that are set aside, and whether they are parked.
    fn delivery<H: Host>(
        &self,
        host: &H,
        lease: SequenceLease,
        mask: u32,
        of_dead_letters: Option<(Arc<SegmentCheckpoint>, bool)>,
        timing: Timing,
    ) -> impl Fn(Arc<LogEvent>, u32, bool, SequenceGuard) -> Delivery + Send + Sync + use<H> {
        let (timers, own_streams) = (host.timers(), host.own_streams());
        let ((segment, epoch), processor) = (lease.claim(), self.processor.clone());
        let LatestReset { generation, context } = self.reset.clone();
        let is_set_aside = of_dead_letters.is_some();
        let (checkpoint, is_parked) = of_dead_letters.unwrap_or_else(|| (self.checkpoint.clone(), false));
        move |stored: Arc<LogEvent>, attempt, replaying, guard| Delivery {
            processor: processor.clone(),
            segment,
            mask,
            epoch,
            lent: lease.is_lent(),
            attempt,
            is_set_aside,
            is_parked,
            replaying,
            generation,
            replay_context: context.clone().filter(|_| replaying),
            emitted: EmittedEvents::new(timers.clone(), own_streams.as_ref().map(|all| all.of(&stored))),
            stored,
            checkpoint: checkpoint.clone(),
            transaction: OpenTransaction::default(),
            guard,
            timing: timing.clone(),
        }
    }
}

/// Returns the result of a run or a try, marked if one of its handlers may still run.
fn marked<T>(result: Input<T>, timing: &Timing) -> Input<T> {
    if timing.is_abandoned() { Input::Abandoned(Box::new(result)) } else { result }
}
