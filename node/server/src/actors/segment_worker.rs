//! The actor around a worker: calls the handler, and reports the results.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use evener_api::internal::{MissingComponent, NextDeadLetter, SegmentCheckpoint};
use evener_core::{
    command::{DeadLetterMove, SequenceLease},
    common::{ComponentId, ContextId, Epoch, FeatureLevel, LogIndex, Moment, Position, ProcessorId, SegmentId},
    coordinator::{self, WorkerId},
    delivery::quarantine::Next,
    processor::{Sequencing, dead_letter::SequenceKey},
    segment::Segment,
    segment_worker::{Effect, FLOODED, Input, Overlap, Ran, RunId, Settings, Work},
    status::SegmentState,
};
use futures::FutureExt;
use ractor::{Actor, ActorProcessingErr, ActorRef};
use tokio_util::task::AbortOnDropHandle;

use super::support::{
    coordinator_message::CoordinatorMessage,
    status_row::StatusRow,
    task::{self, Tasks},
    timer::Timer,
};
use crate::{
    delivery::{
        NodeServices,
        emitter::HandlingNode,
        handling::{Handling, LatestReset},
        logging::failures,
        precautions::{self, FIRST_NOTED_MAX, Plan},
        reading,
    },
    event::LogEvent,
    handler::Runner,
    metrics::{HandlerMetrics, activity::Tally},
    status::LocalStall,
};

/// See the [module](self).
pub(super) struct WorkerActor;

/// The arguments of a segment worker.
pub(super) struct Arguments {
    pub services: Arc<NodeServices>,
    pub coordinator: ActorRef<CoordinatorMessage>,
    pub id: WorkerId,
    pub name: String,
    pub processor: Arc<str>,
    pub processor_id: ProcessorId,
    pub context: ContextId,
    pub reset: LatestReset,
    pub runner: Arc<dyn Runner>,
    pub version: u32,
    pub settings: Settings,
    /// The policy that names the sequences of the processor's events.
    pub sequencing: Sequencing,
}

impl Arguments {
    /// Makes the checkpoint of a claim on a segment.
    fn checkpoint(&self, segment: SegmentId, mask: u32, epoch: Epoch) -> Arc<SegmentCheckpoint> {
        let segment = Segment { id: segment.0, mask };
        self.services.checkpoint(self.processor.clone(), self.processor_id, segment, epoch)
    }
}

/// The most sequences of which a segment worker keeps the checkpoint.
const DEAD_LETTER_CHECKPOINTS_MAX: usize = 16;

/// How often the unfinished events are counted by their sequences, unless their number doubles or halves.
const DEMAND_EVERY: Duration = Duration::from_secs(1);

/// The state of a running segment worker.
pub(crate) struct State {
    handling: Handling,
    /// The last erasure that the state machine knows of.
    last_erasure: LogIndex,
    arguments: Arguments,
    handler_metrics: HandlerMetrics,
    tally: Arc<Tally>,
    tasks: Tasks,
    /// The checkpoints of the sequences tried last: each asks the database about all dead letters of the segment, once
    /// for a claim.
    dead_letter_checkpoints: BTreeMap<SequenceKey, (SequenceLease, u32, Arc<SegmentCheckpoint>)>,
    /// The segments of the dead letters that were lent to this node.
    lent: BTreeSet<SegmentId>,
    timer: Timer,
    /// When the next combined log line is due.
    log_at: Option<Moment>,
    row: StatusRow,
    /// When the unfinished events were last counted, and their number.
    counted: (Moment, usize),
    /// The most events of the next run, if it is noted.
    noted_max: usize,
    /// Ends the wait at a failed event once that is erased.
    erasure_watch: Option<AbortOnDropHandle<()>>,
}

impl Actor for WorkerActor {
    type Msg = Input<Arc<LogEvent>>;
    type State = State;
    type Arguments = Arguments;

    async fn pre_start(&self, me: ActorRef<Self::Msg>, arguments: Arguments) -> Result<State, ActorProcessingErr> {
        let Arguments { services, processor, sequencing, settings, reset, .. } = &arguments;
        let handler_metrics = services.metrics.handler_metrics(processor);
        let tally = services.metrics.activity.tally(arguments.processor_id, arguments.id.segment);
        let row = StatusRow::new(&services.board, &arguments.name, "worker", Some(processor), services.wall());
        let (segment, epoch) = settings.claim.unwrap_or_default();
        let (handlers, checkpoint) = (services.handlers.clone(), arguments.checkpoint(segment, settings.mask, epoch));
        let (reset, evidence) = (reset.clone(), services.evidence(arguments.processor_id));
        let handlers = (handlers, &arguments.runner);
        let handling = Handling::new(processor.clone(), sequencing, *settings, reset, handlers, checkpoint, evidence);
        let mut tasks = Tasks::new(me.get_cell());
        if let Some(mut available) = arguments.runner.available() {
            let runner = arguments.runner.clone();
            tasks.spawn(async move {
                loop {
                    available.await;
                    let Some(next) = runner.available().filter(|_| me.cast(Input::Available).is_ok()) else { break };
                    available = next;
                }
            });
        }
        Ok(State {
            last_erasure: arguments.services.look(|state, _| state.storage.last_and_hidden()).0,
            handling,
            arguments,
            handler_metrics,
            tally,
            tasks,
            dead_letter_checkpoints: BTreeMap::new(),
            lent: BTreeSet::new(),
            timer: Timer::default(),
            log_at: None,
            row,
            counted: (Moment(0), 0),
            noted_max: FIRST_NOTED_MAX,
            erasure_watch: None,
        })
    }

    async fn handle(
        &self,
        me: ActorRef<Self::Msg>,
        input: Self::Msg,
        state: &mut State,
    ) -> Result<(), ActorProcessingErr> {
        let now = state.arguments.services.now();
        let has_ran = matches!(input.result(), Input::Ran(_));
        state.follow_erasures(&me, now);
        state.step(&me, now, input);
        state.follow_erasures(&me, now);
        state.log_failures(&me, now);
        state.publish();
        state.publish_demand(now);
        if let Some(failed) = state.handling.machine.quoted().filter(|event| has_ran && !event.is_erased()) {
            state.watch_for_erasure(me, vec![LogEvent::clone(failed)]);
        }
        Ok(())
    }

    async fn post_stop(&self, _: ActorRef<Self::Msg>, state: &mut State) -> Result<(), ActorProcessingErr> {
        state.handling.cancel_runs();
        state.tally.set_waiting(0, state.handling.capacity());
        state.tally.set_demand(None);
        state.tasks.shutdown().await;
        state.handling.log(state.arguments.services.now(), true);
        state.close();
        Ok(())
    }
}

impl State {
    fn step(&mut self, me: &ActorRef<Input<Arc<LogEvent>>>, now: Moment, input: Input<Arc<LogEvent>>) {
        for effect in self.handling.step(now, input) {
            self.perform(me, effect);
        }
    }

    /// Keeps the results that are held from reaching the log after an erasure has searched it.
    fn follow_erasures(&mut self, me: &ActorRef<Input<Arc<LogEvent>>>, now: Moment) {
        if self.handling.machine.holds_results() {
            let (last, _) = self.arguments.services.look(|state, _| state.storage.last_and_hidden());
            if std::mem::replace(&mut self.last_erasure, last) != last {
                self.step(me, now, Input::Erased { has_processes: self.handling.has_processes });
            }
        }
    }

    fn perform(&mut self, me: &ActorRef<Input<Arc<LogEvent>>>, effect: Effect<Arc<LogEvent>>) {
        let me = me.clone();
        let answer = move |input| drop(me.cast(input));
        match effect {
            Effect::Run { run, works, attempt, overlap } => self.run((run, overlap), works, attempt, answer),
            Effect::StopRun => self.handling.stop_runs(),
            Effect::Try { sequence, position, attempt, lease, mask, replaying } => {
                self.try_dead_letters(sequence, NextDeadLetter { position, attempt, replaying }, (lease, mask), answer);
            }
            Effect::List { sequence, from, last } => {
                // The next one asks the database about the dead letters that are found.
                self.dead_letter_checkpoints.remove(&sequence);
                let (services, runner) = (self.arguments.services.clone(), self.arguments.runner.clone());
                let processor = self.arguments.processor_id;
                self.tasks.spawn(async move {
                    let (to, found) = reading::list(&services, processor, &*runner, &sequence, (from, last)).await;
                    answer(Input::Listed { sequence, to, found });
                });
            }
            Effect::Report(mut report) => {
                if report.dead_letters.iter().any(DeadLetterMove::has_excuse)
                    && self.arguments.services.look(|state, _| state.level) < FeatureLevel::SAFE_DEFAULTS
                {
                    report.dead_letters.iter_mut().for_each(DeadLetterMove::remove_excuse);
                }
                self.notify_coordinator(coordinator::Input::Report(self.arguments.id, report));
            }
            Effect::ReportPaused => {
                // A paused program is ended: the operator may install another version before resuming.
                self.close();
                self.notify_coordinator(coordinator::Input::WorkerPaused(self.arguments.id));
            }
            Effect::WakeAt(at) => self.timer.wake_at(self.arguments.services.now(), at, move || answer(Input::Woken)),
        }
    }

    fn run(
        &mut self,
        (run, overlap): (RunId, Overlap),
        mut works: Vec<Work<Arc<LogEvent>>>,
        attempt: u32,
        answer: impl Fn(Input<Arc<LogEvent>>) + Send + Sync + 'static,
    ) {
        let Arguments { services, processor_id, settings, sequencing, .. } = &self.arguments;
        let next = Next {
            first: (works[0].position, attempt),
            part: settings.segment(),
            sequence: None,
            events: &|| works.iter().map(|work| (work.hash, work.position)).collect(),
            noted_max: std::mem::replace(&mut self.noted_max, usize::MAX),
        };
        let (count, admission) = match precautions::plan(services, *processor_id, &next) {
            Plan::Call(count, _, admission) => (count, admission),
            Plan::Refuse(fault) => {
                return answer(Input::Ran(Ran { run, fault: Some(fault), ..Ran::default() }));
            }
        };
        works.truncate(count);
        let (runner, mut host) = self.host(sequencing.component_of(settings.segment()).0, None);
        let record = host.order_run(settings.claim.unwrap_or_default(), &mut works);
        self.handling.run((runner, host), (run, overlap), (works, attempt), admission, move |ran| {
            record.iter().for_each(|record| record(&ran));
            answer(ran);
        });
    }

    fn try_dead_letters(
        &mut self,
        sequence: SequenceKey,
        first: NextDeadLetter,
        (lease, mask): (SequenceLease, u32),
        answer: impl FnOnce(Input<Arc<LogEvent>>) + Send + 'static,
    ) {
        let next = Next {
            first: (first.position, first.attempt),
            part: Segment::of_hash(sequence.hash()),
            sequence: Some(&sequence),
            events: &Vec::new,
            noted_max: usize::MAX,
        };
        let (last, admission) = match precautions::plan(&self.arguments.services, self.arguments.processor_id, &next) {
            Plan::Call(_, last, admission) => (last, admission),
            Plan::Refuse(fault) => {
                let (positions, fault) = (vec![first.position], Some(fault));
                return answer(Input::Tried { sequence, positions, fault, emitted: Vec::new() });
            }
        };
        if self.arguments.id.segment.is_none() {
            self.lent.insert(lease.claim().0);
        }
        let checkpoint = self.checkpoint_of_dead_letters(&sequence, lease, mask);
        let (runner, host) = self.host(sequence.component, Some(&sequence.name));
        let host = (runner, HandlingNode { last_dead_letter: last, ..host });
        let tried = self.handling.try_dead_letters(host, (lease, mask), checkpoint, sequence, first, admission);
        self.tasks.spawn(tried.map(answer));
    }

    /// Logs failures, and schedules a wake-up for combined lines.
    fn log_failures(&mut self, me: &ActorRef<Input<Arc<LogEvent>>>, now: Moment) {
        self.log_at.take_if(|at| *at <= now);
        if self.handling.log(now, false) && self.log_at.is_none() {
            self.log_at = Some(now.after(failures::LINE_WAIT));
            me.send_after(failures::LINE_WAIT, || Input::Woken);
        }
    }

    /// Ties the cause in the status to the events that it may quote, and retries as soon as one of them is erased.
    fn watch_for_erasure(&mut self, me: ActorRef<Input<Arc<LogEvent>>>, mut failed: Vec<LogEvent>) {
        let Arguments { services, name, .. } = &self.arguments;
        services.board.set_quoted(name, failed.clone());
        // A handler that fails on a stub keeps its schedule.
        failed.retain(|event| event.stub().is_none());
        let mut changes = services.cluster().changes();
        self.erasure_watch = Some(task::spawn(me.get_cell(), async move {
            while changes.changed().await.is_ok() {
                if failed.iter().any(|event| event.stub().is_some()) {
                    return drop(me.cast(Input::Available));
                }
            }
        }));
    }

    fn close(&self) {
        for segment in self.arguments.id.segment.iter().chain(&self.lent) {
            drop(self.arguments.services.handlers.close(&self.arguments.runner, *segment));
        }
    }

    fn notify_coordinator(&self, input: coordinator::Input<Arc<LogEvent>>) {
        let _ = self.arguments.coordinator.cast(CoordinatorMessage::Input(input));
    }

    /// Returns what runs the handlers of a component: for its segment, or for the dead letters of a sequence.
    fn host(&self, component: ComponentId, sequence: Option<&str>) -> (Arc<dyn Runner>, HandlingNode) {
        let Arguments { services, processor, version, runner, sequencing, .. } = &self.arguments;
        let component_id = component;
        let (policy, component) = (sequencing.of_component(component), sequencing.component_name(component));
        let runner = match component {
            None => runner.clone(),
            Some(name) => runner.component(name).unwrap_or_else(|| Arc::new(MissingComponent)),
        };
        let mut host = HandlingNode {
            component: component.unwrap_or_default().to_owned(),
            services: services.clone(),
            processor: processor.clone(),
            processor_id: self.arguments.processor_id,
            version: *version,
            first_mark: services.look(|state, _| {
                let Arguments { processor_id, reset, .. } = &self.arguments;
                evener_api::internal::LatelyHandled::first_mark(
                    state,
                    *processor_id,
                    reset.generation,
                    component.unwrap_or_default(),
                )
            }),
            context: self.arguments.context,
            runner,
            metrics: self.handler_metrics.clone(),
            tally: self.tally.clone(),
            round: services.look(|state, _| state.storage.round),
            component_id,
            session: *services.session().borrow(),
            timers: evener_api::internal::TimerSink::open(),
            own_streams: None,
            awaited: None,
            last_dead_letter: Position(u64::MAX),
        };
        host.name_own_streams(policy, sequence);
        (host.runner.clone(), host)
    }

    /// Returns the checkpoint with which dead letters of a sequence are tried.
    fn checkpoint_of_dead_letters(
        &mut self,
        sequence: &SequenceKey,
        lease: SequenceLease,
        mask: u32,
    ) -> Arc<SegmentCheckpoint> {
        if let Some((of, under, known)) = self.dead_letter_checkpoints.get(sequence)
            && (*of, *under) == (lease, mask)
        {
            return known.clone();
        }
        if self.dead_letter_checkpoints.len() >= DEAD_LETTER_CHECKPOINTS_MAX {
            self.dead_letter_checkpoints.clear();
        }
        let (segment, epoch) = lease.claim();
        let checkpoint = self.arguments.checkpoint(segment, mask, epoch);
        self.dead_letter_checkpoints.insert(sequence.clone(), (lease, mask, checkpoint.clone()));
        checkpoint
    }

    fn publish_demand(&mut self, now: Moment) {
        let ((at, known), events) = (self.counted, self.handling.machine.unfinished());
        if now.since(at) >= DEMAND_EVERY || events > 2 * known || 2 * events < known {
            self.counted = (now, events);
            self.tally.set_demand(self.handling.machine.demand());
        }
    }

    fn publish(&mut self) {
        let status = self.handling.machine.status();
        self.tally.set_waiting(status.queue, self.handling.capacity());
        let services = &self.arguments.services;
        let flood = (status.phase == FLOODED).then_some(self.arguments.settings.claim).flatten();
        let stall = flood.map(|(segment, epoch)| LocalStall {
            processor: self.arguments.processor.to_string(),
            segment: segment.0,
            epoch: epoch.0,
            state: SegmentState::Flooded,
            reason: status.reason.clone().unwrap_or_default(),
            retry_at: status.retry_at.map(|at| services.wall_at(at)),
        });
        self.row.set_stalls(stall.into_iter().collect());
        self.row.set_phase(self.arguments.services.wall(), status.phase, status.queue as u64, status.reason);
    }
}
