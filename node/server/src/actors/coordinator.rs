//! The actor around a coordinator: follows the replicated state, reads the log, and starts segment workers.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use evener_api::internal::Blocker;
use evener_core::{
    backoff::doubled,
    balance::CHECK_EVERY,
    command::{Command, HandOver, Outcome},
    common::{Epoch, LogIndex, Moment, NodeId, Position, ProcessorId, SegmentId, SessionId},
    coordinator::{Coordinator, Effect, Halt, Hook, Input, PREPARING, ProcessorView, STALLED, SegmentStatus, WorkerId},
    processor::{Definition, Handler, Processor},
    segment::{Segment, SegmentSet},
    segment_worker,
    state::State as Replicated,
    status::SegmentState,
};
use ractor::{Actor, ActorProcessingErr, ActorRef, SupervisionEvent};
use tokio::time::{Instant, sleep, timeout};
use tokio_util::task::AbortOnDropHandle;

use super::{
    database_check::DatabaseCheck,
    ended,
    progress_sender::{self, PendingProgress},
    segment_worker::WorkerActor,
    stop_children,
    support::{
        coordinator_message::{CoordinatorMessage, SendError, SendResult},
        status_row::StatusRow,
        task::{self, Tasks},
        timer::Timer,
        watch::{Subscription, watch_log},
    },
};
use crate::{
    delivery::{
        NodeServices, TICK,
        handling::LatestReset,
        hook_wait::{hook_wait, pass_on_hook, replay_age},
        routing::{Unrouted, route_on},
        runners::Runners,
        services::{error_chain, is_archived},
        takeover::KnownOwners,
        tick::Tick,
    },
    event::LogEvent,
    handler::{Reset, Runner},
    status::LocalStall,
    text::describe,
};
use evener_store::events::BLOCK_BYTES_MAX;

/// The delay before progress with an unknown outcome is sent again.
const RETRY_DELAY: Duration = Duration::from_millis(100);
/// The delay before events that could not be read are read again.
const READ_AGAIN: Duration = Duration::from_secs(1);
/// The maximum delay before refused progress is sent again: it is unlikely to be accepted soon.
const RETRY_DELAY_MAX: Duration = Duration::from_secs(60);
/// How long progress is collected after a change of the processor, for each sequence that is set aside here. Every
/// change makes all of them be read again, so that changes have to be rarer the more there are.
const TICK_PER_SEQUENCE: Duration = Duration::from_micros(8);

/// See the [module](self).
pub(super) struct CoordinatorActor;

/// The arguments of a coordinator.
#[derive(Clone)]
pub(super) struct Arguments {
    pub services: Arc<NodeServices>,
    pub id: ProcessorId,
    pub name: Arc<str>,
    pub handler: Handler,
    /// How many events of a segment it handles at the same time.
    pub concurrency: u32,
    pub runner: Arc<dyn Runner>,
    /// Makes the runner of another handler, if an operator edits it.
    pub runners: Arc<Runners>,
    pub progress_sender: ActorRef<progress_sender::Message>,
    pub restarts: u64,
    pub last_error: Option<String>,
}

/// The state of a running coordinator.
pub(crate) struct State {
    machine: Coordinator,
    arguments: Arguments,
    workers: BTreeMap<WorkerId, ActorRef<segment_worker::Input<Arc<LogEvent>>>>,
    /// The processor's last change that was seen, the session, whether the node was stopping or waited after a
    /// crash, and whether the processor had workers: the first one ends the back-offs.
    seen: Option<(LogIndex, SessionId, bool, bool)>,
    /// The entry of the last repeated crash, and until when no handler is called after it.
    crash_wait: Option<(LogIndex, Moment)>,
    owners: KnownOwners,
    definition: Option<Arc<Definition>>,
    subscription: Subscription,
    /// The end of the events that the processor may have, as the coordinator knows it.
    head: Position,
    /// Whether [`CoordinatorMessage::Reported`] is in the mailbox.
    has_reports: bool,
    /// When the unread events of the segments are noted next.
    notes_unread_at: Moment,
    ticking: Tick,
    /// Whether the progress of the last tick was routine.
    is_routine: bool,
    /// The wait before the next tick.
    tick: Duration,
    /// Why the log refuses the progress, and the number of refusals.
    refusal: Option<(String, u32)>,
    /// Why nothing can name the sequences of the events that were read last, if it was logged.
    unnamed: Option<String>,
    /// The last usage of the set-aside limits, if this node reports it.
    limits: crate::delivery::logging::limits::LimitWatch,
    reset: LatestReset,
    /// The task of a replay's hook that runs on this node.
    hook: Option<AbortOnDropHandle<()>>,
    database: DatabaseCheck,
    tasks: Tasks,
    timer: Timer,
    row: StatusRow,
}

impl Actor for CoordinatorActor {
    type Msg = CoordinatorMessage;
    type State = State;
    type Arguments = Arguments;

    async fn pre_start(
        &self,
        me: ActorRef<CoordinatorMessage>,
        arguments: Arguments,
    ) -> Result<State, ActorProcessingErr> {
        let services = &arguments.services;
        let mut row = StatusRow::new(&services.board, &arguments.name, "coordinator", Some("node"), services.wall());
        row.restarted(arguments.restarts, arguments.last_error.clone());
        let mut tasks = Tasks::new(me.get_cell());
        let subscription = Subscription::new(services, arguments.id);
        tasks.spawn(watch_log(services.clone(), subscription.waker.clone(), me, CoordinatorMessage::Refresh));
        Ok(State {
            machine: Coordinator::new(arguments.id, arguments.runners.settings.bounds),
            arguments,
            workers: BTreeMap::new(),
            seen: None,
            crash_wait: None,
            owners: KnownOwners::default(),
            definition: None,
            subscription,
            head: Position(0),
            has_reports: false,
            notes_unread_at: Moment(0),
            ticking: Tick::default(),
            is_routine: false,
            tick: TICK,
            refusal: None,
            unnamed: None,
            limits: crate::delivery::logging::limits::LimitWatch::default(),
            reset: LatestReset::default(),
            hook: None,
            database: DatabaseCheck::default(),
            tasks,
            timer: Timer::default(),
            row,
        })
    }

    async fn handle(
        &self,
        me: ActorRef<CoordinatorMessage>,
        message: CoordinatorMessage,
        state: &mut State,
    ) -> Result<(), ActorProcessingErr> {
        match message {
            CoordinatorMessage::Refresh(_credit) => state.refresh(&me).await,
            CoordinatorMessage::ProgressAnswered(answer) => state.on_progress_answered(&me, answer).await,
            CoordinatorMessage::RetrySend => {
                state.refresh(&me).await;
                state.step(&me, Input::ProgressAnswered(Err(()))).await;
            }
            CoordinatorMessage::Input(Input::Report(worker, report)) => {
                state.machine.report(worker, report);
                if !std::mem::replace(&mut state.has_reports, true) {
                    let _ = me.cast(CoordinatorMessage::Reported);
                }
                return Ok(());
            }
            CoordinatorMessage::Reported => {
                state.has_reports = false;
                state.step(&me, Input::Woken).await;
            }
            CoordinatorMessage::Input(input) => {
                match &input {
                    Input::Tick => (state.ticking, state.tick) = (Tick::default(), TICK),
                    Input::Unnamed { cause, .. } => state.log_unnamed(cause),
                    Input::Block { from, to, .. } if from < to => state.unnamed = None,
                    Input::Woken => state.refresh(&me).await,
                    _ => {}
                }
                state.step(&me, input).await;
            }
        }
        if let Some(events) = state.machine.foreign_events_wanted() {
            state.subscription.wake_after(events);
        }
        state.publish();
        Ok(())
    }

    async fn handle_supervisor_evt(
        &self,
        me: ActorRef<CoordinatorMessage>,
        event: SupervisionEvent,
        state: &mut State,
    ) -> Result<(), ActorProcessingErr> {
        // A segment worker that the coordinator has stopped is no longer listed.
        if let Some((actor, error)) = ended(event)
            && let Some((&id, _)) = state.workers.iter().find(|(_, worker)| worker.get_id() == actor)
        {
            state.workers.remove(&id);
            tracing::error!(processor = %state.arguments.name, %error, "a segment worker failed; restarting it");
            state.step(&me, Input::WorkerFailed(id, error)).await;
        }
        Ok(())
    }

    async fn post_stop(&self, me: ActorRef<CoordinatorMessage>, _: &mut State) -> Result<(), ActorProcessingErr> {
        stop_children(me.get_cell()).await;
        Ok(())
    }
}

impl Drop for State {
    /// Ends what a node that stops waits for, however the coordinator ended.
    fn drop(&mut self) {
        self.arguments.services.set_busy(self.arguments.id, false);
    }
}

impl State {
    /// Reads the current applied state and session.
    async fn refresh(&mut self, me: &ActorRef<CoordinatorMessage>) {
        let services = self.arguments.services.clone();
        let (node, id) = (services.me(), self.arguments.id);
        self.subscription.mark_seen();
        let (stopping, clocks) = (*services.stopping.borrow(), (services.now(), services.log_time()));
        let session = *services.session().borrow();
        let Some(session) = session else {
            if self.seen.take().is_some() {
                self.step(me, Input::SessionLost).await;
            }
            return;
        };
        let (seen, owners, crash_wait) = (self.seen, &mut self.owners, &mut self.crash_wait);
        let (table, lost, head, usage) = services.look(|state, index| {
            let Some(processor) = state.processors.get(&id) else { return (None, Vec::new(), Position(0), None) };
            if let Some((crash, wait)) = state.troubles.get(&id).and_then(|it| it.suspects.wait(clocks.1))
                && crash_wait.is_none_or(|(known, _)| known != crash)
            {
                *crash_wait = Some((crash, clocks.0.after(wait)));
                me.send_after(wait, || CoordinatorMessage::Input(Input::Woken));
            }
            let is_held = stopping || crash_wait.is_some_and(|(_, until)| clocks.0 < until);
            let now = (processor.changed, session, is_held, state.workers(id).next().is_some());
            // Draining a node changes the claims without changing a processor, and so does progress the parts of its
            // nodes in a limited rate.
            let draining = state.sessions.get(&node).is_some_and(|session| session.draining);
            let always = draining || processor.rate.is_some();
            let is_current_session = state.sessions.get(&node).is_some_and(|live| live.session == session);
            let has_changed = is_current_session && (seen != Some(now) || always);
            let table = has_changed.then(|| ProcessorView::of(state, index, id, node)).flatten();
            let lost = if has_changed { taken_over(owners, state, processor, node) } else { Vec::new() };
            // Only the owner of the first segment reports this.
            let reports_limits = has_changed
                && processor.segments.values().next().is_some_and(|record| record.claim.owner == Some(node));
            let usage = reports_limits.then(|| processor.sequences_usage(&state.limits));
            (table.map(|table| (now, table)), lost, state.readable_until(processor), usage)
        });
        if let Some(usage) = usage {
            self.limits.update(&self.arguments.name, usage);
        }
        if let Some((now, mut table)) = table {
            if seen.is_some_and(|(_, before, ..)| before != session) {
                self.step(me, Input::SessionLost).await;
            }
            self.seen = Some(now);
            table.paused |= now.2;
            if self.definition.as_deref() != Some(&table.definition) {
                self.definition = Some(Arc::new(table.definition.clone()));
                self.subscription.select(&services, id, &table.definition);
                self.update_runner(&table.definition);
            }
            self.reset = LatestReset::from(&table);
            self.tick = TICK.max(TICK_PER_SEQUENCE.mul_f64(table.set_aside.len() as f64));
            self.database.update(&services, (id, &table), &self.arguments.runner, me);
            self.step(me, Input::ProcessorView(table)).await;
        }
        for owner in lost {
            services.metrics.takeover.observe(services.missed_for(owner).as_secs_f64());
        }
        self.head = head;
        self.step(me, Input::Head(head)).await;
    }

    /// Takes the runner of another handler, if an operator has edited it. Segment workers that run keep theirs until
    /// they are replaced.
    fn update_runner(&mut self, definition: &Definition) {
        let Arguments { services, id, handler, concurrency, runner, runners, .. } = &mut self.arguments;
        if (&*handler, *concurrency) != (&definition.handler, definition.concurrency)
            && let Some(wanted) = runners.runner(services, *id, definition)
        {
            (*handler, *concurrency, *runner) = (definition.handler.clone(), definition.concurrency, wanted);
        }
    }

    /// Handles the log's answer to sent progress. Progress without an answer is sent again after a delay; a refusal is
    /// logged once.
    async fn on_progress_answered(&mut self, me: &ActorRef<CoordinatorMessage>, answer: SendResult) {
        let processor = &self.arguments.name;
        let wait = match answer {
            Ok(stale) => {
                if self.refusal.take().is_some() {
                    tracing::info!(%processor, "the log accepts the progress of a processor again");
                }
                self.refresh(me).await;
                return self.step(me, Input::ProgressAnswered(Ok(stale))).await;
            }
            Err(SendError::Unknown) => RETRY_DELAY,
            Err(SendError::Refused(cause)) => {
                let times = self.refusal.take().filter(|(known, _)| *known == cause).map_or(0, |(_, times)| times + 1);
                if times == 0 {
                    tracing::error!(
                        %processor, cause,
                        "the log refuses the progress of a processor; its segments are stalled, and it is sent again"
                    );
                }
                self.refusal = Some((cause, times));
                doubled(RETRY_DELAY, times, RETRY_DELAY_MAX)
            }
        };
        me.send_after(wait, || CoordinatorMessage::RetrySend);
    }

    async fn step(&mut self, me: &ActorRef<CoordinatorMessage>, input: Input<Arc<LogEvent>>) {
        if let Input::WorkerFailed(..) = input {
            self.arguments.services.board.count_restart();
        }
        let now = self.arguments.services.now();
        for effect in self.machine.step(now, input) {
            self.perform(me, effect).await;
        }
    }

    async fn perform(&mut self, me: &ActorRef<CoordinatorMessage>, effect: Effect<Arc<LogEvent>>) {
        match effect {
            Effect::Read { from, events_max, segments } => self.read(me.clone(), from, events_max, segments),
            Effect::Start(id, settings) => self.start(me, id, settings).await,
            Effect::Feed(id, works) => self.cast(id, segment_worker::Input::Feed(works)),
            Effect::UpdateSetAside(id, settled, sequences) => {
                self.cast(id, segment_worker::Input::SetAside { settled, sequences })
            }
            Effect::SetPaused(id, paused) => self.cast(id, segment_worker::Input::SetPaused(paused)),
            Effect::Drain(id) => self.cast(id, segment_worker::Input::Drain),
            Effect::Stop(id) => {
                if let Some(worker) = self.workers.remove(&id) {
                    // Immediately: its further messages are ignored, and its handler is cancelled.
                    worker.stop(None);
                }
            }
            Effect::RequestTick => self.request_tick(me.clone()),
            Effect::SendProgress { as_of, progress, emissions } => {
                let pending =
                    PendingProgress { as_of, progress, emissions, is_routine: self.is_routine, from: me.clone() };
                let _ = self.arguments.progress_sender.cast(progress_sender::Message::Send(pending));
            }
            Effect::HandOver { segment, epoch, next, to } => self.hand_over(me.clone(), (segment, epoch, next, to)),
            Effect::RunHook(hook) => self.run_hook(me.clone(), hook),
            Effect::StopHook => drop(self.hook.take()),
            Effect::WakeAt(at) => {
                let me = me.clone();
                self.timer.wake_at(self.arguments.services.now(), at, move || {
                    let _ = me.cast(CoordinatorMessage::Input(Input::Woken));
                });
            }
        }
    }

    fn request_tick(&mut self, me: ActorRef<CoordinatorMessage>) {
        let soon = Instant::now() + self.tick;
        if !self.ticking.comes_by(soon) {
            self.is_routine = self.machine.is_progress_routine();
            let at = if self.is_routine { self.arguments.services.routine_slot(soon) } else { soon };
            self.ticking.request(at, move || drop(me.cast(CoordinatorMessage::Input(Input::Tick))));
        }
    }

    fn cast(&self, id: WorkerId, input: segment_worker::Input<Arc<LogEvent>>) {
        if let Some(worker) = self.workers.get(&id) {
            let _ = worker.cast(input);
        }
    }

    fn read(&mut self, me: ActorRef<CoordinatorMessage>, from: Position, events_max: usize, segments: SegmentSet) {
        let Some(definition) = self.definition.clone() else { return };
        let to = self.subscription.skip(from).min(self.head);
        if to > from {
            return drop(me.cast(CoordinatorMessage::Input(Input::Block { from, to, works: Vec::new() })));
        }
        let (services, runner) = (self.arguments.services.clone(), self.arguments.runner.clone());
        self.tasks.spawn(async move {
            let block = services.cluster().events().block(definition.context, from, events_max, BLOCK_BYTES_MAX);
            let read = match block {
                Ok(block) => route_on(&services, &definition, &*runner, &segments, (from, events_max), block).await,
                Err(error) if is_archived(&error) => {
                    let _ = me.cast(CoordinatorMessage::Input(Input::Fetching(from)));
                    // This caches the block. The health verdict reports why it fails.
                    if services.block(definition.context, from, events_max, BLOCK_BYTES_MAX).await.is_err() {
                        sleep(READ_AGAIN).await;
                    }
                    return drop(me.cast(CoordinatorMessage::Input(Input::Fetched(from))));
                }
                Err(error) => Err(Unrouted::Unreadable(error_chain(&error))),
            };
            let input = match read {
                Ok((to, works)) => Input::Block { from, to, works },
                Err(Unrouted::Unnamed(position, cause)) => {
                    sleep(READ_AGAIN).await;
                    Input::Unnamed { position, cause }
                }
                Err(Unrouted::Unreadable(error)) => {
                    tracing::error!(error, position = from.0, "failed to read the log; retrying");
                    sleep(READ_AGAIN).await;
                    Input::Block { from, to: from, works: Vec::new() }
                }
            };
            let _ = me.cast(CoordinatorMessage::Input(input));
        });
    }

    /// Logs once that the segments of this node wait for names of sequences.
    fn log_unnamed(&mut self, cause: &str) {
        if self.unnamed.as_deref() != Some(cause) {
            let processor = &self.arguments.name;
            tracing::warn!(%processor, cause, "the segments of this node move or wait: their events have no names");
            self.unnamed = Some(cause.to_owned());
        }
    }

    async fn start(&mut self, me: &ActorRef<CoordinatorMessage>, id: WorkerId, settings: segment_worker::Settings) {
        let Some(definition) = &self.definition else { return };
        let (processor, id_in_log) = (self.arguments.name.clone(), self.arguments.id);
        let version = |state: &Replicated| state.processors.get(&id_in_log).map_or(1, |processor| processor.version);
        let suffix = id.segment.map_or_else(|| "loans".to_owned(), |segment| segment.to_string());
        let arguments = super::segment_worker::Arguments {
            services: self.arguments.services.clone(),
            coordinator: me.clone(),
            id,
            name: format!("{processor}/{suffix}"),
            processor,
            processor_id: self.arguments.id,
            context: definition.context,
            reset: self.reset.clone(),
            runner: self.arguments.runner.clone(),
            version: self.arguments.services.look(|state, _| version(state)),
            settings,
            sequencing: definition.sequencing.clone(),
        };
        match Actor::spawn_linked(None, WorkerActor, arguments, me.get_cell()).await {
            Ok((worker, _)) => {
                self.workers.insert(id, worker);
            }
            Err(error) => {
                let why = format!("failed to start a segment worker: {error}");
                let _ = me.cast(CoordinatorMessage::Input(Input::WorkerFailed(id, why)));
            }
        }
    }

    /// Runs a hook of a replay and records in the log that it has succeeded.
    fn run_hook(&mut self, me: ActorRef<CoordinatorMessage>, hook: Hook) {
        let Some((_, session, ..)) = self.seen else { return };
        let (services, runner) = (self.arguments.services.clone(), self.arguments.runner.clone());
        let (processor, name) = (self.arguments.id, self.arguments.name.clone());
        self.hook = Some(task::spawn(me.get_cell(), async move {
            let phase = hook.phase;
            tracing::info!(processor = %name, ?phase, "running a replay hook");
            let segment = Segment { id: hook.segment.0, mask: hook.mask };
            let result = loop {
                let checkpoint = services.checkpoint(name.clone(), processor, segment, hook.epoch);
                let reset = Reset::new(name.clone(), &hook, checkpoint);
                let result = services.handlers.end_phase(runner.clone(), phase, reset).await;
                let available = runner.available().filter(|_| result.is_err() && !runner.is_reachable());
                let Some(mut available) = available else { break result.map_err(|error| error.to_string()) };
                // No worker is connected to this node. One may be to the next.
                if timeout(hook_wait(replay_age(&services, processor)), &mut available).await.is_err() {
                    pass_on_hook(&services, processor, session, &hook).await;
                    available.await;
                }
            };
            if let Err(cause) = &result {
                tracing::warn!(processor = %name, ?phase, cause, "a replay hook failed; retrying");
            }
            let reports = result.as_ref().map(|committed| hook.reports(services.me(), session, processor, committed));
            for report in reports.unwrap_or_default() {
                // A refusal means that the log has another state by now, which the view shows.
                while services.propose(report.clone()).await.is_err() {
                    sleep(RETRY_DELAY).await;
                }
            }
            let _ = me.cast(CoordinatorMessage::Input(Input::HookRan(hook, result.map(drop))));
        }));
    }

    fn hand_over(
        &mut self,
        me: ActorRef<CoordinatorMessage>,
        (segment, epoch, next, to): (SegmentId, Epoch, Position, Option<NodeId>),
    ) {
        let Some((_, session, ..)) = self.seen else { return };
        let (services, processor) = (self.arguments.services.clone(), self.arguments.id);
        self.tasks.spawn(async move {
            let node = services.me();
            let dead_letters = Vec::new();
            let hand_over = HandOver { node, session, processor, segment, epoch, next, to, dead_letters };
            let answer = match services.propose(Command::HandOver(hand_over)).await {
                // Fenced: the applied state has another owner by now.
                Ok(Outcome::Advanced(_) | Outcome::Refused(_)) => Ok(()),
                Ok(_) | Err(_) => Err(()),
            };
            let _ = me.cast(CoordinatorMessage::Input(Input::HandOverAnswered(segment, answer)));
        });
    }

    fn publish(&mut self) {
        let Arguments { services, id, .. } = &self.arguments;
        if services.now() >= self.notes_unread_at {
            self.notes_unread_at = services.now().after(CHECK_EVERY / 4);
            let tally = |segment| services.metrics.activity.tally(*id, Some(segment));
            self.machine.unread().for_each(|(segment, events)| tally(segment).set_unread(events));
        }
        let (mut busy, mut open, mut count, mut reason, mut stalls) = (false, 0, 0, None, Vec::new());
        let (mut blockers, slowed_by) = (Vec::new(), self.database.slowed_by());
        for segment in self.machine.segments() {
            count += 1;
            open += segment.unfinished as u64;
            busy |= segment.unfinished > 0;
            let why = segment.reason.as_ref().map(describe::halt);
            let (blocker, of_database) = self.database.problem(segment.segment).unzip();
            let limit = matches!(segment.reason, Some(Halt::Limit(_))).then_some(Blocker::Limit);
            blockers.extend(blocker.or(limit).or(slowed_by).map(|blocker| (segment.epoch.0, blocker)));
            if [STALLED, PREPARING].contains(&segment.phase) {
                stalls.push(self.local_stall(&segment, why.clone().unwrap_or_default(), segment.until));
            } else if let Some(reason) = of_database {
                stalls.push(self.local_stall(&segment, reason, None));
            } else if let Some((cause, _)) = &self.refusal {
                stalls.push(self.local_stall(&segment, format!("the log refuses its progress: {cause}"), None));
            }
            reason = reason.or(why.map(|why| format!("segment {}: {why}", segment.segment)));
        }
        let phase = match count {
            _ if self.seen.is_none() => "without a session",
            0 => "without segments",
            _ if busy => "handling",
            _ => "idle",
        };
        self.arguments.services.set_busy(self.arguments.id, !self.machine.is_settled());
        let refusal = self.refusal.as_ref().map(|(cause, _)| format!("the log refuses its progress: {cause}"));
        let reason = refusal.or(reason);
        self.row.set_blockers(blockers);
        self.row.set_stalls(stalls);
        self.row.set_phase(self.arguments.services.wall(), phase, open, reason);
    }

    fn local_stall(&self, segment: &SegmentStatus, reason: String, until: Option<Moment>) -> LocalStall {
        LocalStall {
            processor: self.arguments.name.to_string(),
            segment: segment.segment.0,
            epoch: segment.epoch.0,
            state: if segment.phase == PREPARING { SegmentState::Preparing } else { SegmentState::Stalled },
            reason,
            retry_at: until.map(|until| self.arguments.services.wall_at(until)),
        }
    }
}

/// Returns the previous owners of the segments that this node has taken over since the last call.
fn taken_over(owners: &mut KnownOwners, state: &Replicated, processor: &Processor, node: NodeId) -> Vec<NodeId> {
    let now = processor.segments.iter().map(|(segment, record)| (*segment, record.claim.owner)).collect();
    owners.update(node, &now, |node| state.sessions.get(&node).map(|live| live.session))
}
