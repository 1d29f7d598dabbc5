//! One connected worker: the tasks that it has not answered, their deadlines, and its connection.

use std::{
    collections::{BTreeMap, VecDeque},
    ops::Range,
    sync::Arc,
    time::Duration,
};

use evener_api::internal::{Slots, TimerSink};
use evener_core::{
    command::DEADLINES,
    common::{Moment, Position, SegmentId},
    delivery::responsiveness::{Given, Responsiveness, WorkerStatus},
    processor::blame::PlaceId,
};
use parking_lot::Mutex;
use tokio::{
    sync::{Notify, OwnedSemaphorePermit, Semaphore, mpsc},
    time::{Instant, sleep_until},
};
use tokio_util::task::AbortOnDropHandle;

use super::{
    Abilities, CheckpointTables, Guard, Pool, Reply, SEGMENT_PERMITS, Task,
    answers::{AnswerSlot, Answers},
    task::{ROW_MAX, TABLE_ROWS_MAX},
};
use crate::{handler::Verdict, metrics::meter::Meter};

/// The time within which the events of a run begin, unless a quarter of their deadline is less.
const BEGIN_WITHIN: Duration = Duration::from_millis(50);

/// A connected worker.
pub(super) struct RemoteWorker {
    /// What the status calls it.
    pub name: String,
    pub place: PlaceId,
    pub abilities: Abilities,
    /// One for each call that it may have unanswered, which bounds `tasks`, too: for each event, there is at most one
    /// task of another kind, and one cancellation of each.
    pub credits: Arc<Semaphore>,
    /// The maximum number of unanswered calls.
    pub credits_max: u32,
    /// This node's part of its slots.
    pub slots: Slots,
    pub meter: Meter,
    tasks: mpsc::UnboundedSender<Numbered>,
    connected: Instant,
    ledger: Mutex<Ledger>,
    /// Notified if a deadline is before [`Ledger::wakes_at`].
    earlier_deadline: Notify,
}

#[derive(Default)]
struct Ledger {
    last_number: u64,
    unanswered: BTreeMap<u64, Unanswered>,
    /// The tasks whose deadline has passed, each with the time that it had.
    overdue: BTreeMap<u64, (Debt, Duration)>,
    responsiveness: Responsiveness,
    /// Whether it has left heartbeats unanswered.
    is_silent: bool,
    /// Whether it wants no more tasks.
    is_stopped: bool,
    /// When deadlines are checked next.
    wakes_at: Option<Instant>,
}

/// Tasks that are given together, each with its number.
type Numbered = VecDeque<(u64, Task)>;

/// Tasks that could not be given, with their guards.
pub(super) type Returned = (Vec<Task>, Vec<Option<Guard>>);

/// A task without an answer, before its deadline.
struct Unanswered {
    slot: AnswerSlot,
    debt: Debt,
    _guard: Option<Guard>,
    /// The parts of the answer that have arrived.
    tables: CheckpointTables,
    is_cancelled: bool,
    /// The events that its handler gets.
    events: u64,
    /// Where the timers of its event go.
    timers: (TimerSink, Position),
}

/// What is kept of a task until it is answered, however late.
struct Debt {
    /// The events of a run share one.
    _credit: Option<Arc<OwnedSemaphorePermit>>,
    given: Given,
    /// The segment that waits for it.
    segment: Option<SegmentId>,
    sequences: Vec<u64>,
}

/// The wait for the answers to tasks. Dropping it cancels those that are unanswered.
pub(super) struct Waiting {
    pub answers: Arc<Answers>,
    pub worker: Arc<RemoteWorker>,
    numbers: Range<u64>,
}

/// The connection of a worker, until it is dropped: its events, and its verdicts.
pub(crate) struct Connection {
    pool: Arc<Pool>,
    worker: Arc<RemoteWorker>,
    tasks: mpsc::UnboundedReceiver<Numbered>,
    /// Those of `tasks` that come next.
    next: Numbered,
    _deadlines: AbortOnDropHandle<()>,
}

impl RemoteWorker {
    /// Returns whether it handles the next event of a run before the node has the answer to the previous one.
    pub(super) fn answers_ahead(&self) -> bool {
        self.abilities.takes_runs && !self.abilities.checkpoint
    }

    /// Returns the part of the permits of a segment that one call takes.
    pub(super) fn permits(&self, is_automatic: bool) -> u32 {
        SEGMENT_PERMITS / self.abilities.capacity("").overlap(is_automatic)
    }

    /// Returns how far it can be used, as far as this connection shows.
    pub(super) fn status(&self) -> WorkerStatus {
        let ledger = self.ledger.lock();
        if ledger.is_silent { WorkerStatus::Silent } else { ledger.responsiveness.status(self.now()) }
    }

    /// Returns whether it has missed a deadline, and is not responsive since.
    pub(super) fn is_overdue(&self) -> bool {
        self.ledger.lock().responsiveness.status(self.now()) != WorkerStatus::Responsive
    }

    /// Returns whether a handler that has missed its deadline keeps it from handling these events.
    pub(super) fn is_stuck_at(&self, tasks: &[Task]) -> bool {
        // Only a worker that expects it runs an event beside a cancelled one of its segment.
        let takes_segment = self.abilities.cancels && !self.abilities.in_order;
        let blocks = |debt: &Debt, task: &Task| {
            (!takes_segment && debt.segment.is_some() && debt.segment == task.waiting_segment())
                || task.sequences().any(|sequence| debt.sequences.contains(&sequence))
        };
        self.ledger.lock().overdue.values().any(|(debt, _)| tasks.iter().any(|task| blocks(debt, task)))
    }

    /// Gives the worker a task or a run of events, and so much time for each. If it has stopped meanwhile, they are
    /// returned.
    pub(super) fn give(
        self: Arc<Self>,
        tasks: Vec<Task>,
        (credit, is_row): (Option<OwnedSemaphorePermit>, bool),
        guards: Vec<Option<Guard>>,
        allowed: Option<Duration>,
    ) -> Result<Waiting, Returned> {
        let mut ledger = self.ledger.lock();
        if ledger.is_stopped {
            return Err((tasks, guards));
        }
        let (answers, slots) = Answers::new(tasks.len(), allowed);
        let numbers = ledger.last_number + 1..ledger.last_number + 1 + tasks.len() as u64;
        ledger.last_number = numbers.end - 1;
        let mut numbered: Numbered = numbers.clone().zip(tasks).collect();
        let credit = credit.map(Arc::new);
        let (given, mut guards) = (ledger.responsiveness.give(), guards.into_iter());
        for ((number, task), slot) in numbered.iter().zip(slots) {
            let _credit = credit.clone();
            let debt = Debt { _credit, given, segment: task.waiting_segment(), sequences: task.sequences().collect() };
            let (_guard, tables) = (guards.next().flatten(), CheckpointTables::default());
            let timers = task.delivery().map(|it| (it.emitted.timers.clone(), it.stored.position)).unwrap_or_default();
            let events = if let Task::Batch { following, .. } = task {
                1 + following.len() as u64
            } else {
                task.delivery().is_some().into()
            };
            ledger
                .unanswered
                .insert(*number, Unanswered { slot, debt, _guard, tables, is_cancelled: false, events, timers });
        }
        self.wake_by(&mut ledger, answers.until());
        if is_row && self.answers_ahead() {
            let within = allowed.map_or(BEGIN_WITHIN, |allowed| BEGIN_WITHIN.min(allowed / 4));
            numbered =
                [(numbers.start, Task::Run(numbered.into_iter().map(|(_, task)| task).collect(), within))].into();
        }
        // Its receiver is closed only once it is stopped.
        let _ = self.tasks.send(numbered);
        drop(ledger);
        Ok(Waiting { answers, worker: self, numbers })
    }

    fn now(&self) -> Moment {
        Moment(0).after(self.connected.elapsed())
    }

    fn wake_by(&self, ledger: &mut Ledger, time: Option<Instant>) {
        if time.is_some_and(|time| ledger.wakes_at.is_none_or(|wakes_at| time < wakes_at)) {
            ledger.wakes_at = time;
            self.earlier_deadline.notify_one();
        }
    }

    fn cancel(&self, number: u64, task: &mut Unanswered, reason: &'static str) {
        if !std::mem::replace(&mut task.is_cancelled, true) && self.abilities.cancels {
            let _ = self.tasks.send([(number, Task::Cancel(reason))].into());
        }
    }

    /// Abandons the tasks whose deadline has passed, until the connection ends. Its stream cannot do that: it is not
    /// polled while a frozen worker reads nothing.
    async fn watch_deadlines(self: Arc<Self>, pool: Arc<Pool>) {
        loop {
            let Some(time) = self.ledger.lock().wakes_at else {
                self.earlier_deadline.notified().await;
                continue;
            };
            tokio::select! {
                biased;
                () = self.earlier_deadline.notified() => {}
                () = sleep_until(time) => {
                    let missed = self.take_missed();
                    // Before the waiting deliveries continue, so that none of them chooses this worker.
                    pool.update();
                    drop(missed);
                }
            }
        }
    }

    /// Records the missed deadlines, and returns the guards of their tasks.
    fn take_missed(&self) -> Vec<Option<Guard>> {
        let (ledger, now) = (&mut *self.ledger.lock(), Instant::now());
        let is_due = |_: &u64, task: &mut Unanswered| task.slot.until().is_some_and(|until| until <= now);
        let mut guards = Vec::new();
        for (number, mut task) in ledger.unanswered.extract_if(.., is_due) {
            self.cancel(number, &mut task, "its deadline has passed");
            self.count(&task, false);
            let allowed = task.slot.miss(ledger.responsiveness.missed(task.debt.given));
            ledger.overdue.insert(number, (task.debt, allowed));
            guards.push(task._guard);
        }
        let deadlines = ledger.unanswered.values().filter_map(|task| task.slot.until());
        ledger.wakes_at = deadlines.chain(self.rest_end(ledger)).min();
        guards
    }

    /// Counts the call of a task that has just ended.
    fn count(&self, task: &Unanswered, is_success: bool) {
        if task.events > 0 {
            self.meter.observe(task.slot.elapsed());
            if is_success { self.meter.handled(task.events) } else { self.meter.failed() }
        }
    }

    fn rest_end(&self, ledger: &Ledger) -> Option<Instant> {
        Some(self.connected + ledger.responsiveness.rest_end(self.now())?.since(Moment(0)))
    }
}

impl Drop for Waiting {
    fn drop(&mut self) {
        for (number, task) in self.worker.ledger.lock().unanswered.range_mut(self.numbers.clone()) {
            self.worker.cancel(*number, task, "its segment has a new epoch, or its node is stopping");
        }
    }
}

impl Connection {
    /// Returns the connection of a worker that has just joined this pool.
    pub(super) fn open(
        pool: Arc<Pool>,
        name: String,
        credits_max: u32,
        abilities: Abilities,
    ) -> (Self, Arc<RemoteWorker>) {
        let (sender, tasks) = mpsc::unbounded_channel();
        let worker = Arc::new(RemoteWorker {
            name,
            place: super::places::of_instance(abilities.instance),
            abilities,
            credits: Arc::new(Semaphore::new(credits_max as usize)),
            credits_max,
            slots: Slots::new(credits_max),
            meter: Meter::default(),
            tasks: sender,
            connected: Instant::now(),
            ledger: Mutex::default(),
            earlier_deadline: Notify::new(),
        });
        let _deadlines = AbortOnDropHandle::new(tokio::spawn(worker.clone().watch_deadlines(pool.clone())));
        (Self { pool, worker: worker.clone(), tasks, next: Numbered::new(), _deadlines }, worker)
    }

    /// Returns the next task for the worker, with its number.
    pub(crate) async fn next(&mut self) -> Option<(u64, Task)> {
        if self.next.is_empty() {
            self.next = self.tasks.recv().await?;
        }
        self.next.pop_front()
    }

    /// Returns the segments whose events the worker gets.
    pub(crate) fn segments(&self) -> Vec<SegmentId> {
        self.pool.segments_of(&self.worker)
    }

    /// Watches for possible changes of [`segments`](Self::segments).
    pub(crate) fn reassignments(&self) -> tokio::sync::watch::Receiver<()> {
        self.pool.dealt.subscribe()
    }

    /// Returns the maximum number of unanswered calls.
    pub(crate) fn credits(&self) -> u32 {
        self.worker.credits_max
    }

    /// Returns what the worker does beside handling events.
    pub(crate) fn abilities(&self) -> &Abilities {
        &self.worker.abilities
    }

    /// Passes the answer to the task of this number on, unless it is overdue. Returns whether the task was unanswered.
    pub(crate) fn answer(&self, number: u64, reply: Reply) -> bool {
        let (worker, now) = (&*self.worker, self.worker.now());
        let is_success = matches!(reply, Reply::Verdict(Verdict::Handled) | Reply::CommitBound | Reply::Emitted(_));
        let mut ledger = worker.ledger.lock();
        let before = ledger.responsiveness.status(now);
        let (next, is_late) = if let Some(task) = ledger.unanswered.remove(&number) {
            // A worker whose handlers hang still answers the checks of its database.
            let is_verdict = matches!(reply, Reply::Verdict(_) | Reply::CommitBound);
            if is_verdict || (task.slot.until().is_some() && !matches!(reply, Reply::Returned)) {
                ledger.responsiveness.answered(is_success);
            }
            if !matches!(reply, Reply::Returned) {
                worker.count(&task, is_success);
            }
            let reply = match (reply, task.timers) {
                (Reply::Emitted(output), (timers, position)) => Reply::Verdict(timers.verdict(position, output)),
                (reply, _) => reply.after(task.tables),
            };
            (task.slot.answer(reply), false)
        } else if let Some((debt, allowed)) = ledger.overdue.remove(&number) {
            ledger.responsiveness.answered_late(now, debt.given, allowed, is_success);
            (worker.rest_end(&ledger), true)
        } else {
            return false;
        };
        worker.wake_by(&mut ledger, next);
        let has_changed = is_late || ledger.responsiveness.status(now) != before;
        drop(ledger);
        if has_changed {
            self.pool.update();
            self.pool.available.send_replace(());
        }
        true
    }

    /// Passes on the answers with which the worker ends a run, after this time. Fails with the number of a task that
    /// was not unanswered.
    pub(crate) fn end_run(&self, replies: Vec<(u64, Reply)>, took: Duration) -> Result<(), u64> {
        let answers =
            |(number, _): &(u64, Reply)| Some(self.worker.ledger.lock().unanswered.get(number)?.slot.answers());
        let run = replies.first().and_then(answers);
        run.iter().for_each(|run| run.set_took(took));
        replies.into_iter().try_for_each(|(number, reply)| self.answer(number, reply).then_some(()).ok_or(number))?;
        run.iter().for_each(|run| run.end_run());
        Ok(())
    }

    /// Keeps a part of the answer to the task of this number. Returns whether the task is unanswered.
    pub(crate) fn add_part(&self, number: u64, part: CheckpointTables) -> bool {
        let Ledger { unanswered, overdue, .. } = &mut *self.worker.ledger.lock();
        let kept: usize = unanswered.values().map(|unanswered| unanswered.tables.len()).sum();
        let is_too_long = kept + part.len() > TABLE_ROWS_MAX;
        let part = if is_too_long { CheckpointTables { is_too_long, ..CheckpointTables::default() } } else { part };
        unanswered.get_mut(&number).map(|task| task.tables.extend(part)).is_some() || overdue.contains_key(&number)
    }

    /// Moves the deadline of a task to this time from now, unless it was cancelled.
    pub(crate) fn extend(&self, number: u64, time: Duration) {
        if let Some(task) = self.worker.ledger.lock().unanswered.get(&number).filter(|task| !task.is_cancelled) {
            task.slot.extend(Instant::now() + time.min(*DEADLINES.end()));
        }
    }

    /// Records whether the worker leaves heartbeats unanswered. It gets nothing meanwhile.
    pub(crate) fn set_silent(&self, is_silent: bool) {
        if std::mem::replace(&mut self.worker.ledger.lock().is_silent, is_silent) != is_silent {
            self.pool.update();
        }
    }

    /// Gives the worker no more events, because it has asked for that.
    pub(crate) fn stop(&self) {
        self.pool.stopped.lock().insert(self.worker.abilities.instance);
        self.close();
    }

    fn close(&self) {
        self.pool.remove(&self.worker);
        self.worker.ledger.lock().is_stopped = true;
        // Waiting deliveries use another worker.
        self.worker.credits.close();
    }

    /// Returns whether the worker has answered all its events.
    pub(crate) fn is_idle(&self) -> bool {
        let ledger = self.worker.ledger.lock();
        ledger.unanswered.is_empty() && ledger.overdue.is_empty()
    }

    #[cfg(test)]
    pub(super) fn rows_kept(&self, number: u64) -> usize {
        self.worker.ledger.lock().unanswered[&number].tables.len()
    }
}

impl Drop for Connection {
    /// Its unanswered events have failed.
    fn drop(&mut self) {
        let has_stopped = self.worker.ledger.lock().is_stopped;
        if self.worker.answers_ahead() && !(has_stopped && self.is_idle()) {
            self.pool.isolation.lock().lose_worker(ROW_MAX);
        }
        self.close();
        self.tasks.close();
        self.worker.ledger.lock().unanswered.clear();
    }
}
