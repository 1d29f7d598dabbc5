//! Runs the state machines of a processor in this program: its coordinator, and a worker for each segment that has
//! work. Everything that takes time is done by other tasks, which answer with a [`Message`].

use std::{
    collections::{BTreeMap, VecDeque},
    mem,
    sync::Arc,
    time::Duration,
};

use evener_api::internal::sequence_of;
use evener_core::{
    common::{Position, hash},
    coordinator::{Bounds, Coordinator, Effect, Hook, Input, ProcessorView, WorkerId},
    processor::Sequencing,
    segment::{Segment, SegmentSet},
    segment_worker::{self, EventNames as _, Work},
};
use tokio::{
    sync::{mpsc, watch},
    task::JoinSet,
    time::{Instant, sleep, sleep_until, timeout},
};
use tokio_util::{sync::CancellationToken, task::AbortOnDropHandle};

use super::{
    message::Message,
    program::Program,
    progress::Request,
    table::Known,
    timers::{Target, Timers},
    worker::RunningWorker,
};
use crate::{
    api::Read,
    delivery::{TICK, handling::LatestReset},
    error::ApiError,
    event::LogEvent,
    handler::Reset,
    stores::database::{events::failure, page},
};

/// The wait after a read that failed.
const READ_RETRY_DELAY: Duration = Duration::from_secs(1);
/// How long a read may take.
const READ_WAIT: Duration = Duration::from_secs(30);
/// How often the head is read although no notification came: one may be lost with its connection.
const HEAD_WAIT: Duration = Duration::from_secs(5);
/// How often the next version of a processor looks how far the present one has come, which has no notifications.
const FOLLOW_WAIT: Duration = Duration::from_millis(100);
/// How long running handlers are waited for when the program ends.
const STOP_WAIT: Duration = Duration::from_secs(5);

/// Why a session ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum End {
    /// The program asked for it, and the results of its handlers are stored.
    Stopped,
    /// The lease has ended, or another program has ended the session.
    Lost,
}

/// See the [module](self).
pub(super) struct Driver {
    program: Arc<Program>,
    machine: Coordinator,
    workers: BTreeMap<WorkerId, RunningWorker>,
    /// Inputs that follow from earlier ones.
    queue: VecDeque<Message>,
    timers: Timers,
    requests: mpsc::UnboundedSender<Request>,
    tasks: JoinSet<()>,
    /// The hook of a replay that runs in this program.
    hook: Option<AbortOnDropHandle<()>>,
    reset: LatestReset,
    known: Option<Known>,
    /// The head of the store.
    head: Position,
    /// A head that arrived between a pause by this program and the state that has it.
    early_head: Option<Message>,
    /// Whether the coordinator believes that the processor follows the present version, as at first. Until it knows
    /// better, it gets no event that this one has not handled, since it would take that for a replay.
    follows: bool,
    is_stopping: bool,
    has_session: bool,
}

impl Driver {
    pub(super) fn new(program: Arc<Program>, requests: mpsc::UnboundedSender<Request>) -> Self {
        Self {
            machine: Coordinator::new(program.id, Bounds::default()),
            program,
            workers: BTreeMap::new(),
            queue: VecDeque::new(),
            timers: Timers::default(),
            requests,
            tasks: JoinSet::new(),
            hook: None,
            reset: LatestReset::default(),
            known: None,
            head: Position(0),
            early_head: None,
            follows: true,
            is_stopping: false,
            has_session: true,
        }
    }

    /// Handles events until `stop` is cancelled or the session is lost. `appended` changes when there are new events.
    pub(super) async fn run(
        mut self,
        mut inbox: mpsc::UnboundedReceiver<Message>,
        appended: watch::Receiver<()>,
        stop: CancellationToken,
    ) -> End {
        self.tasks.spawn(watch_head(self.program.clone(), appended));
        let program = self.program.clone();
        let mut stop_at = None;
        while self.has_session {
            if let Some(until) = stop_at
                && (self.machine.is_settled() || until <= Instant::now())
            {
                return End::Stopped;
            }
            let wake = self.timers.next().map(|at| program.instant(at)).into_iter().chain(stop_at).min();
            tokio::select! {
                Some(message) = inbox.recv() => self.take(message),
                () = sleep_until(wake.unwrap_or_else(Instant::now)), if wake.is_some() => self.wake(),
                () = program.lease.lost() => return End::Lost,
                () = stop.cancelled(), if stop_at.is_none() => {
                    stop_at = Some(Instant::now() + STOP_WAIT);
                    self.is_stopping = true;
                    // Paused workers end their runs and report the results.
                    self.queue.extend(self.known.clone().map(Message::State));
                    self.take_queued();
                }
            }
            while self.tasks.try_join_next().is_some() {}
        }
        End::Lost
    }

    fn wake(&mut self) {
        for target in self.timers.due(self.program.now()) {
            self.queue.push_back(match target {
                Target::Coordinator => Message::Coordinator(Input::Woken),
                Target::Tick => Message::Coordinator(Input::Tick),
                Target::Worker(id) => Message::Worker(id, segment_worker::Input::Woken),
            });
        }
        self.take_queued();
    }

    fn take(&mut self, message: Message) {
        self.queue.push_back(message);
        self.take_queued();
    }

    /// Takes inputs in order. All effects of one are performed before the next.
    fn take_queued(&mut self) {
        while let Some(message) = self.queue.pop_front() {
            match message {
                Message::Coordinator(input) => self.step(input),
                Message::Worker(id, input) => self.step_worker(id, input),
                Message::State(known) => {
                    let view = ProcessorView::of(&known.state, known.index, self.program.id, self.program.me);
                    self.known = Some(known);
                    self.queue.extend(self.early_head.take());
                    let Some(mut view) = view else {
                        self.has_session = false;
                        return;
                    };
                    view.paused |= self.is_stopping;
                    self.reset = LatestReset::from(&view);
                    let has_followed = mem::replace(&mut self.follows, view.follows);
                    self.step(Input::ProcessorView(view));
                    if has_followed && !self.follows {
                        self.step(Input::Head(self.head));
                    }
                }
                Message::Head(..) if self.misses_pause() => self.early_head = Some(message),
                Message::Head(head, passed) => {
                    self.head = self.head.max(head);
                    // Without `passed`, it was promoted, which the coordinator is about to learn.
                    if let Some(readable) = if self.follows { passed } else { Some(head) } {
                        self.step(Input::Head(readable.min(head)));
                    }
                }
            }
        }
    }

    /// Returns whether this program has paused the processor, and the coordinator does not know that yet.
    fn misses_pause(&self) -> bool {
        let is_paused = |known: &Known| known.state.processors.get(&self.program.id).is_some_and(|it| it.paused);
        is_paused(&self.program.known.borrow()) && !self.known.as_ref().is_some_and(is_paused)
    }

    fn step(&mut self, input: Input<Arc<LogEvent>>) {
        for effect in self.machine.step(self.program.now(), input) {
            self.perform(effect);
        }
    }

    fn step_worker(&mut self, id: WorkerId, input: segment_worker::Input<Arc<LogEvent>>) {
        if let Some(worker) = self.workers.get_mut(&id) {
            worker.step(input, &mut self.queue, &mut self.timers);
        }
    }

    fn perform(&mut self, effect: Effect<Arc<LogEvent>>) {
        match effect {
            Effect::Read { from, events_max, segments } => {
                // One query holds all its events in memory.
                let events_max = events_max.min(Bounds::default().block_events_max);
                // The log may continue beyond the events that it may have yet.
                let to = self.follows.then(|| Position(from.0 + events_max as u64));
                self.tasks.spawn(read(self.program.clone(), (from, to), events_max, segments));
            }
            Effect::Start(id, settings) => {
                let worker = RunningWorker::new(id, settings, self.reset.clone(), self.program.clone());
                self.workers.insert(id, worker);
            }
            Effect::Feed(id, works) => self.step_worker(id, segment_worker::Input::Feed(works)),
            Effect::UpdateSetAside(id, settled, sequences) => {
                self.step_worker(id, segment_worker::Input::SetAside { settled, sequences });
            }
            Effect::SetPaused(id, paused) => self.step_worker(id, segment_worker::Input::SetPaused(paused)),
            Effect::Drain(id) => self.step_worker(id, segment_worker::Input::Drain),
            // Its handlers are cancelled.
            Effect::Stop(id) => drop(self.workers.remove(&id)),
            Effect::RequestTick => self.timers.wake_at(Target::Tick, self.program.now().after(TICK)),
            Effect::SendProgress { as_of, progress, emissions } => {
                let _ = self.requests.send(Request::Send { as_of, progress, emissions });
            }
            Effect::HandOver { segment, epoch, next, to } => {
                let _ = self.requests.send(Request::HandOver { segment, epoch, next, to });
            }
            Effect::RunHook(hook) => {
                let running = run_hook(self.program.clone(), self.requests.clone(), hook);
                self.hook = Some(AbortOnDropHandle::new(tokio::spawn(running)));
            }
            Effect::StopHook => drop(self.hook.take()),
            Effect::WakeAt(at) => self.timers.wake_at(Target::Coordinator, at),
        }
    }
}

/// Runs a hook of a replay, and records that it has run.
async fn run_hook(program: Arc<Program>, requests: mpsc::UnboundedSender<Request>, hook: Hook) {
    let checkpoint = program.checkpoint(Segment { id: hook.segment.0, mask: hook.mask }, hook.epoch);
    let reset = Reset::new(program.name.clone(), &hook, checkpoint);
    match program.handlers.end_phase(program.runner.clone(), hook.phase, reset).await {
        Ok(committed) => drop(requests.send(Request::HookDone(hook, committed))),
        Err(error) => {
            let (cause, phase) = (error.to_string(), hook.phase);
            tracing::warn!(processor = %program.name, ?phase, cause, "a hook of a replay failed; retrying");
            let _ = program.messages.send(Message::Coordinator(Input::HookRan(hook, Err(cause))));
        }
    }
}

/// Informs the coordinator of new events.
async fn watch_head(program: Arc<Program>, mut appended: watch::Receiver<()>) {
    loop {
        appended.borrow_and_update();
        let followed = program.followed();
        let heads = async {
            let passed = match &followed {
                Some(present) => Some(program.database.passed(present, false).await?.unwrap_or_default()),
                None => None,
            };
            // Events may wait for a handler that no program has any more, and nothing else may be read.
            let (head, _) = program.read_wanted().await?;
            Ok::<_, ApiError>((head, passed))
        };
        match heads.await {
            Ok((head, passed)) => {
                let _ = program.messages.send(Message::Head(head, passed));
                // The watch lives as long as the store.
                let wait = if followed.is_some() { FOLLOW_WAIT } else { HEAD_WAIT };
                let _ = timeout(wait, appended.changed()).await;
            }
            Err(error) => {
                tracing::warn!(processor = %program.name, %error, "failed to read the head of the store; retrying");
                sleep(READ_RETRY_DELAY).await;
            }
        }
    }
}

/// Reads the next events that the processor wants and that these segments hold.
async fn read(
    program: Arc<Program>,
    (from, to): (Position, Option<Position>),
    events_max: usize,
    segments: SegmentSet,
) {
    let definition = &program.definition;
    let reading = async {
        let (head, criteria) = program.read_wanted().await?;
        let (context, to, limit) = (definition.context, to.unwrap_or(head).min(head), Some(events_max as u64));
        let read = Read { context, from, to: Some(to), criteria, limit, ..Read::default() };
        page::read(&*program.database, &read).await
    };
    // A connection that is lost without a notice would hold up the processor.
    let read = timeout(READ_WAIT, reading).await.unwrap_or_else(|_| Err(failure("it did not answer in time")));
    let (to, events) = match read {
        Ok(page) => (page.next, page.events),
        Err(error) => {
            tracing::warn!(processor = %program.name, %error, position = from.0, "failed to read events; retrying");
            sleep(READ_RETRY_DELAY).await;
            (from, Vec::new())
        }
    };
    let mut works = Vec::new();
    for stored in events.into_iter().filter(|stored| !stored.event.is_erased()) {
        let mut event = LogEvent::from(stored);
        if matches!(definition.sequencing, Sequencing::Function(_)) {
            event = event.in_sequence(&sequence_of(&*program.runner, &event));
        }
        let hash = hash::sequence(event.sequence(&definition.sequencing).as_bytes());
        if segments.find(hash).is_some() {
            works.push(Work { position: event.position, hash, replaying: false, event: Arc::new(event) });
        }
    }
    let _ = program.messages.send(Message::Coordinator(Input::Block { from, to, works }));
}

#[cfg(test)]
#[cfg(feature = "postgres")]
mod tests;
