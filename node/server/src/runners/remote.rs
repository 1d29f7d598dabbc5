//! Handlers in programs that connect to this node, in any language: over the `Work` stream of gRPC. A program offers
//! itself for a processor, gets events of the segments that this node owns, and answers each with a verdict.
//!
//! A program has at most as many unanswered events as its credits, and one of each segment unless it offers to handle
//! several at the same time, or to keep them in order. If it is disconnected, its unanswered events have failed, since
//! one of them may be the cause. Segments go to the nodes that have programs: see `placement`.
//!
//! A program may write the progress to its own database, in the transactions of its handlers. Then this node decides
//! what is written, as for its own handlers, and the program only does it: see `checkpoint`.

mod answers;
mod batch;
mod checkpoint;
mod hook;
mod names;
mod placement;
mod task;

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque, btree_map::Entry},
    fmt,
    pin::pin,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};

use evener_core::{id::SegmentId, processor::CONCURRENCY_MAX, replay::ReplayPhase};
use futures::future::BoxFuture;
use parking_lot::Mutex;
use tokio::{
    sync::{OwnedSemaphorePermit, Semaphore, mpsc, watch},
    time::{Instant, timeout},
};

pub(crate) use self::task::{Abilities, CheckpointTables, Reply, Task};
use self::{
    answers::{Answers, Place},
    placement::Placement,
    task::{Needed, TABLE_ROWS_MAX},
};
use crate::{
    event::LogEvent,
    handler::{
        CREDITS_MAX, Delivery, Reset, Result as Handled, Row, Runner, SequenceGuard, SequenceLocks, SequenceNames,
        Tables, Verdict,
    },
};

/// The permits for the events of a segment. An event takes an equal part of them: all, if its program handles one at a
/// time. So programs that differ in that number can replace each other.
const SEGMENT_PERMITS: u32 = CONCURRENCY_MAX;
/// Maximum number of unanswered events of a segment if its program handles one after the other.
const ROW_MAX: u32 = 64;
/// Programs of one processor that may be connected to one node.
pub(crate) const PROGRAMS_MAX: usize = 256;
/// How long a segment waits for a program to connect, such as one that restarts, before it moves.
pub const CONNECT_WAIT: Duration = Duration::from_secs(5);

/// The programs that are connected to this node. Clones share them.
#[derive(Clone, Default)]
pub struct RemotePrograms {
    pools: Arc<Mutex<BTreeMap<String, Arc<Pool>>>>,
    /// The number of connections so far. Its receivers also learn when one ends.
    connections: watch::Sender<u64>,
}

impl fmt::Debug for RemotePrograms {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RemotePrograms").finish_non_exhaustive()
    }
}

/// The programs of one processor.
struct Pool {
    /// In the order in which they connected.
    programs: watch::Sender<Vec<Arc<Program>>>,
    /// Each has [`SEGMENT_PERMITS`].
    segments: Mutex<BTreeMap<SegmentId, Arc<Semaphore>>>,
    /// The sequences of unanswered events.
    sequences: SequenceLocks,
    /// Has one permit, for a hook of a replay.
    hook: Arc<Semaphore>,
    placement: watch::Sender<Placement>,
}

impl Pool {
    fn permits_of(&self, segment: SegmentId) -> Arc<Semaphore> {
        let all = || Arc::new(Semaphore::new(SEGMENT_PERMITS as usize));
        self.segments.lock().entry(segment).or_insert_with(all).clone()
    }
}

impl Default for Pool {
    fn default() -> Self {
        let (programs, segments, sequences, placement) = Default::default();
        Self { programs, segments, sequences, hook: Arc::new(Semaphore::new(1)), placement }
    }
}

/// A connected program.
struct Program {
    number: u64,
    abilities: Abilities,
    tasks: mpsc::UnboundedSender<Numbered>,
    /// The maximum number of unanswered events.
    credits_max: u32,
    /// One for each event that it may have unanswered, which bounds `tasks`, too: for each event, there is at most one
    /// task of another kind.
    credits: Arc<Semaphore>,
    unanswered: Mutex<BTreeMap<u64, Unanswered>>,
    last_number: AtomicU64,
    /// When it answered last, or connected.
    answered: Mutex<Instant>,
}

/// Tasks that are given together, each with its number.
type Numbered = VecDeque<(u64, Task)>;

/// Tasks that could not be given, with their guards.
type Returned = (Vec<Task>, Vec<Option<Guard>>);

/// A task without an answer.
struct Unanswered {
    place: Place,
    _credit: Option<OwnedSemaphorePermit>,
    guard: Option<Guard>,
    /// The parts of the answer that have arrived.
    tables: CheckpointTables,
}

/// Held while an event of a segment is unanswered, or a hook, even after its delivery was cancelled. There is none if
/// the sequence is set aside: its events are tried independently of their segment.
struct Guard {
    permits: OwnedSemaphorePermit,
    _sequence: SequenceGuard,
    /// The other sequences of a batch.
    _others: Vec<SequenceGuard>,
}

/// Why a program has not answered.
enum NoAnswer {
    /// None could be asked.
    Unable(String),
    /// It was disconnected, or is too slow.
    Lost(String),
}

/// The connection of a program, until it is dropped: its events, and its verdicts.
pub(crate) struct Connection {
    connections: watch::Sender<u64>,
    pool: Arc<Pool>,
    program: Arc<Program>,
    tasks: mpsc::UnboundedReceiver<Numbered>,
    /// Those of `tasks` that come next.
    next: Numbered,
}

impl RemotePrograms {
    fn pool(&self, processor: &str) -> Arc<Pool> {
        self.pools.lock().entry(processor.to_owned()).or_default().clone()
    }

    /// Connects a program for this processor; none if too many are connected.
    pub(crate) fn connect(&self, processor: &str, credits: u32, abilities: Abilities) -> Option<Connection> {
        let (pool, credits) = (self.pool(processor), credits.clamp(1, CREDITS_MAX));
        let (sender, tasks) = mpsc::unbounded_channel();
        let (connections, mut number) = (self.connections.clone(), 0);
        connections.send_modify(|count| (*count, number) = (*count + 1, *count + 1));
        let program = Arc::new(Program {
            number,
            abilities,
            tasks: sender,
            credits_max: credits,
            credits: Arc::new(Semaphore::new(credits as usize)),
            unanswered: Mutex::default(),
            last_number: AtomicU64::new(0),
            answered: Mutex::new(Instant::now()),
        });
        let added = pool.programs.send_if_modified(|programs| {
            let has_room = programs.len() < PROGRAMS_MAX;
            programs.extend(has_room.then(|| program.clone()));
            has_room
        });
        connections.send_modify(|_| ());
        added.then_some(Connection { connections, pool, program, tasks, next: Numbered::new() })
    }

    /// Returns the runner of a processor.
    pub(crate) fn runner(&self, processor: &str, node: &str, answer_wait: Duration) -> RemoteRunner {
        let (pool, processor, node) = (self.pool(processor), processor.to_owned(), node.to_owned());
        RemoteRunner { remote: Arc::new(Remote { pool, processor, node, answer_wait }), component: "".into() }
    }
}

impl Program {
    /// Returns how many events of a segment it handles at the same time. A `Checkpoint` records them in order.
    fn concurrency(&self) -> u32 {
        if self.abilities.checkpoint { 1 } else { self.abilities.concurrency.clamp(1, SEGMENT_PERMITS) }
    }

    /// Returns how many events of a segment it may have in a row.
    fn row_max(&self) -> u32 {
        let Abilities { checkpoint, in_order, .. } = self.abilities;
        if in_order && !checkpoint { ROW_MAX.min(self.credits_max) } else { 1 }
    }

    /// Returns how many of these events it may have in a row, at least one.
    fn takes(&self, row: &[Task]) -> usize {
        let mut sequences = BTreeSet::new();
        let mut fits = |task: &&Task| {
            let sequence = task.delivery().map(|delivery| delivery.guard.sequence());
            self.abilities.checks_after || sequences.insert(sequence)
        };
        row.iter().take(self.row_max() as usize).take_while(|task| fits(task)).count().max(1)
    }

    /// Returns the part of the permits of a segment that one event takes.
    fn permits(&self) -> u32 {
        SEGMENT_PERMITS / self.concurrency().max(self.row_max())
    }

    /// Gives the program tasks. If it was disconnected meanwhile, they are returned.
    fn give(
        &self,
        tasks: Vec<Task>,
        mut credits: Option<OwnedSemaphorePermit>,
        guards: Vec<Option<Guard>>,
    ) -> Result<Arc<Answers>, Returned> {
        let (answers, places) = Answers::new(tasks.len());
        let first = self.last_number.fetch_add(tasks.len() as u64, Relaxed) + 1;
        let mut numbered: Numbered = (first..).zip(tasks).collect();
        if numbered.len() > 1 {
            link(&mut numbered);
        }
        let unanswered = places.zip(guards).map(|(place, guard)| {
            let _credit = credits.as_mut().and_then(|credits| credits.split(1));
            Unanswered { place, _credit, guard, tables: CheckpointTables::default() }
        });
        self.unanswered.lock().extend((first..).zip(unanswered));
        self.tasks.send(numbered).map(|()| answers).map_err(|mpsc::error::SendError(numbered)| {
            let mut unanswered = self.unanswered.lock();
            let mut guard = |number| unanswered.remove(&number).and_then(|unanswered| unanswered.guard);
            numbered.into_iter().map(|(number, task)| (task, guard(number))).unzip()
        })
    }
}

/// Names in each event the one before it in its sequence.
fn link(row: &mut Numbered) {
    let mut last = BTreeMap::new();
    for (number, task) in row {
        if let Task::Handle(delivery, .., after) = task {
            *after = last.insert(delivery.guard.sequence(), *number).unwrap_or(0);
        }
    }
}

impl Connection {
    /// Returns the next task for the program, with its number.
    pub(crate) async fn next(&mut self) -> Option<(u64, Task)> {
        if self.next.is_empty() {
            self.next = self.tasks.recv().await?;
        }
        self.next.pop_front()
    }

    /// Returns the maximum number of unanswered events.
    pub(crate) fn credits(&self) -> u32 {
        self.program.credits_max
    }

    /// Returns what the program does beside handling events.
    pub(crate) fn abilities(&self) -> &Abilities {
        &self.program.abilities
    }

    /// Passes the answer to the task of this number on. Returns whether the task was unanswered.
    pub(crate) fn answer(&self, number: u64, reply: Reply) -> bool {
        *self.program.answered.lock() = Instant::now();
        let unanswered = self.program.unanswered.lock().remove(&number);
        // Nobody waits for it if the delivery was cancelled meanwhile.
        unanswered.map(|unanswered| unanswered.place.answer(reply.after(unanswered.tables))).is_some()
    }

    /// Keeps a part of the answer to the task of this number. Returns whether the task is unanswered.
    pub(crate) fn add_part(&self, number: u64, part: CheckpointTables) -> bool {
        let mut unanswered = self.program.unanswered.lock();
        let kept: usize = unanswered.values().map(|unanswered| unanswered.tables.len()).sum();
        let is_too_long = kept + part.len() > TABLE_ROWS_MAX;
        let part = if is_too_long { CheckpointTables { is_too_long, ..CheckpointTables::default() } } else { part };
        unanswered.get_mut(&number).map(|unanswered| unanswered.tables.extend(part)).is_some()
    }

    /// Gives the program no more events.
    pub(crate) fn stop(&self) {
        self.pool.programs.send_modify(|programs| programs.retain(|known| !Arc::ptr_eq(known, &self.program)));
        self.connections.send_modify(|_| ());
        // Waiting deliveries use another program.
        self.program.credits.close();
    }

    /// Returns whether the program has answered all its events.
    pub(crate) fn is_idle(&self) -> bool {
        self.program.unanswered.lock().is_empty()
    }
}

impl Drop for Connection {
    /// Its unanswered events have failed.
    fn drop(&mut self) {
        self.stop();
        self.tasks.close();
        self.program.unanswered.lock().clear();
    }
}

/// Handles events in connected programs. Clones share it.
#[derive(Clone)]
pub(crate) struct RemoteRunner {
    remote: Arc<Remote>,
    /// The component whose handlers are called; empty if the processor has no components.
    component: Arc<str>,
}

struct Remote {
    pool: Arc<Pool>,
    processor: String,
    node: String,
    answer_wait: Duration,
}

impl Remote {
    async fn run(&self, delivery: Delivery, component: Arc<str>) -> Verdict {
        let program = match self.connected(Needed::OfSegment(delivery.segment)).await {
            Ok(program) => program,
            Err(no_answer) => return verdict(Err(no_answer)),
        };
        if program.abilities.checkpoint {
            return match self.guards(&[&delivery], &program).await {
                Ok(mut guards) => self.run_with_checkpoint(vec![delivery], component, guards.pop().flatten()).await,
                Err(no_answer) => verdict(Err(no_answer)),
            };
        }
        verdict(self.ask(Task::Handle(delivery, component, None, 0), None).await)
    }

    /// Gives a program events of one segment, and returns its verdicts on the first ones.
    async fn run_row(&self, deliveries: Vec<Delivery>, component: Arc<str>) -> Row {
        let handle = |delivery| Task::Handle(delivery, component.clone(), None, 0);
        let answers = match self.give(deliveries.into_iter().map(handle).collect(), Vec::new()).await {
            Ok(answers) => answers,
            Err(no_answer) => {
                return Row { verdicts: vec![self.before_move(verdict(Err(no_answer)))], took: Duration::ZERO };
            }
        };
        let in_time = answers.wait(self.answer_wait).await;
        let took = answers.took();
        let mut replies = answers.take().into_iter();
        let mut verdicts: Vec<_> = replies.by_ref().map_while(|reply| Some(verdict(Ok(reply?)))).collect();
        // Only the first event can be what ended the program.
        if verdicts.is_empty() {
            verdicts.push(verdict(Err(self.no_answer(in_time))));
        }
        Row { verdicts, took }
    }

    /// Waits until this program can take these events of a segment, beside those that are unanswered.
    async fn guards(&self, deliveries: &[&Delivery], program: &Program) -> Result<Vec<Option<Guard>>, NoAnswer> {
        let Some(first) = deliveries.first().filter(|delivery| !delivery.is_set_aside) else {
            return Ok(deliveries.iter().map(|_| None).collect());
        };
        let segment = self.pool.permits_of(first.segment);
        let guards = async {
            let each = program.permits();
            let mut permits = segment.acquire_many_owned(each * deliveries.len() as u32).await.ok();
            let (mut sequences, mut guards) = (BTreeMap::new(), Vec::with_capacity(deliveries.len()));
            for delivery in deliveries {
                let sequence = match sequences.entry(delivery.guard.sequence()) {
                    Entry::Occupied(held) => held.into_mut(),
                    Entry::Vacant(place) => {
                        let sequence = *place.key();
                        place.insert(self.pool.sequences.lock(0, sequence).await)
                    }
                };
                let permits = permits.as_mut().and_then(|permits| permits.split(each as usize));
                guards.push(permits.map(|permits| Guard { permits, _sequence: sequence.clone(), _others: Vec::new() }));
            }
            guards
        };
        self.after_earlier_events(guards).await
    }

    /// Waits for guards that unanswered events hold, as long as an answer may take.
    async fn after_earlier_events<T>(&self, guards: impl Future<Output = T>) -> Result<T, NoAnswer> {
        let late = |_| NoAnswer::Unable("a program still handles an earlier event of this segment".to_owned());
        timeout(self.answer_wait, guards).await.map_err(late)
    }

    /// Gives a program a task, and waits for the answer.
    async fn ask(&self, task: Task, guard: Option<Guard>) -> Result<Reply, NoAnswer> {
        let is_hook = matches!(task, Task::Hook(..));
        let answers = self.give(vec![task], vec![guard]).await?;
        let in_time = if is_hook {
            // It may take as long as it needs.
            answers.complete().await;
            true
        } else {
            answers.wait(self.answer_wait).await
        };
        answers.take().pop().flatten().ok_or_else(|| self.no_answer(in_time))
    }

    fn no_answer(&self, in_time: bool) -> NoAnswer {
        NoAnswer::Lost(if in_time {
            "the program was disconnected before it answered".to_owned()
        } else {
            format!("the program did not answer within {:?} (answer_wait)", self.answer_wait)
        })
    }

    /// Gives a program tasks: one, or a row of events, of which it may take only the first ones. Waits for the guards
    /// of events that have none yet.
    async fn give(&self, mut tasks: Vec<Task>, mut guards: Vec<Option<Guard>>) -> Result<Arc<Answers>, NoAnswer> {
        loop {
            let program = self.connected(tasks[0].needed()).await?;
            program.abilities.check(&tasks[0]).map_err(|cause| NoAnswer::Unable(cause.to_owned()))?;
            let mut credits = None;
            if tasks[0].delivery().is_some() {
                // Another program may take fewer than the one that was connected before.
                tasks.truncate(program.takes(&tasks));
                let permits = program.permits() as usize;
                let is_enough =
                    |guard: &Option<Guard>| guard.as_ref().is_some_and(|guard| guard.permits.num_permits() >= permits);
                if guards.len() != tasks.len() || !guards.iter().all(is_enough) {
                    guards.clear();
                    let deliveries: Vec<_> = tasks.iter().filter_map(Task::delivery).collect();
                    guards = self.guards(&deliveries, &program).await?;
                }
                credits = self.credits(&program, tasks.len() as u32).await?;
                if credits.is_none() {
                    // It was disconnected meanwhile.
                    continue;
                }
            }
            if tasks.iter().filter_map(Task::delivery).any(crate::handler::stubs::is_outdated) {
                return Err(NoAnswer::Unable("an event was erased while it waited for a worker".into()));
            }
            match program.give(tasks, credits, std::mem::take(&mut guards)) {
                Ok(answers) => return Ok(answers),
                Err(unused) => (tasks, guards) = unused,
            }
        }
    }

    /// Waits until a program can take so many more events. Returns `None` if it was disconnected meanwhile.
    async fn credits(&self, program: &Program, count: u32) -> Result<Option<OwnedSemaphorePermit>, NoAnswer> {
        let mut credits = pin!(program.credits.clone().acquire_many_owned(count));
        loop {
            match timeout(self.answer_wait, &mut credits).await {
                Ok(credits) => return Ok(credits.ok()),
                Err(_) if program.answered.lock().elapsed() >= self.answer_wait => {
                    return Err(self.lacks("only a program that answers no event"));
                }
                // It is busy with others.
                Err(_) => {}
            }
        }
    }

    fn lacks(&self, what: &str) -> NoAnswer {
        NoAnswer::Unable(format!("{what} for {} is connected to node {}", self.processor, self.node))
    }
}

/// Returns the verdict that an answer is.
fn verdict(answer: Result<Reply, NoAnswer>) -> Verdict {
    match answer {
        Ok(Reply::Verdict(verdict)) => verdict,
        Ok(_) => Verdict::retry("the program gave no verdict on the event"),
        Err(NoAnswer::Unable(cause)) => Verdict::unable(cause),
        Err(NoAnswer::Lost(cause)) => Verdict::retry(cause),
    }
}

impl Runner for RemoteRunner {
    fn run(&self, delivery: Delivery) -> BoxFuture<'static, Verdict> {
        let Self { remote, component } = self.clone();
        Box::pin(async move { remote.before_move(remote.run(delivery, component).await) })
    }

    /// While programs that differ in this number replace each other, the lowest counts.
    fn concurrency(&self) -> usize {
        let programs = self.remote.pool.programs.borrow();
        programs.iter().map(|program| program.concurrency()).min().unwrap_or(1) as usize
    }

    fn batch_events_max(&self) -> usize {
        let programs = self.remote.pool.programs.borrow();
        programs.iter().map(|program| program.abilities.batch_events_max(&self.component)).min().unwrap_or(1)
    }

    fn run_batch(&self, deliveries: Vec<Delivery>) -> BoxFuture<'static, Verdict> {
        let Self { remote, component } = self.clone();
        Box::pin(async move { remote.before_move(remote.run_batch(deliveries, component).await) })
    }

    fn row_max(&self) -> usize {
        let programs = self.remote.pool.programs.borrow();
        programs.iter().map(|program| program.row_max()).min().unwrap_or(1) as usize
    }

    fn row_repeats(&self) -> bool {
        self.remote.pool.programs.borrow().iter().all(|program| program.abilities.checks_after)
    }

    fn run_row(&self, deliveries: Vec<Delivery>) -> BoxFuture<'static, Row> {
        let Self { remote, component } = self.clone();
        Box::pin(async move { remote.run_row(deliveries, component).await })
    }

    /// Connected programs have the components with which their processor was created.
    fn component(&self, name: &str) -> Option<Arc<dyn Runner>> {
        Some(Arc::new(Self { component: name.into(), ..self.clone() }))
    }

    fn ask_sequences(&self, function: &str, events: &[Arc<LogEvent>]) -> Option<SequenceNames> {
        let Self { remote, component } = self.clone();
        let (function, events) = (function.into(), events.into());
        Some(Box::pin(async move { remote.names(component, function, events).await }))
    }

    fn run_hook(&self, phase: ReplayPhase, reset: Reset) -> BoxFuture<'static, Handled> {
        let remote = self.remote.clone();
        Box::pin(async move { remote.run_hook(phase, reset).await })
    }

    fn tables(&self) -> BoxFuture<'static, Option<Arc<dyn Tables>>> {
        Box::pin(self.remote.clone().tables())
    }

    fn present_tables(&self) -> BoxFuture<'static, Handled<Option<Arc<dyn Tables>>>> {
        Box::pin(self.remote.clone().present_tables())
    }

    fn is_reachable(&self) -> bool {
        !self.remote.pool.programs.borrow().is_empty()
    }

    /// Waits until another program is connected.
    fn available(&self) -> Option<BoxFuture<'static, ()>> {
        let mut programs = self.remote.pool.programs.subscribe();
        let mut connected = programs.borrow_and_update().len();
        Some(Box::pin(async move {
            while programs.changed().await.is_ok() {
                let before = std::mem::replace(&mut connected, programs.borrow_and_update().len());
                if connected > before {
                    return;
                }
            }
            std::future::pending().await
        }))
    }

    fn close(&self, segment: SegmentId) -> BoxFuture<'static, ()> {
        let mut segments = self.remote.pool.segments.lock();
        // One that is held belongs to an event that a program still handles.
        if segments.get(&segment).is_some_and(|lock| Arc::strong_count(lock) == 1) {
            segments.remove(&segment);
        }
        Box::pin(std::future::ready(()))
    }
}

#[cfg(test)]
pub(crate) mod tests;
