//! The services that a node's actors use: the cluster, handler threads, the status board, clocks and random numbers.

use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    sync::Arc,
    time::Duration,
};

use evener_api::internal::{Handlers, SegmentCheckpoint};
use evener_cluster::{Applied, Cluster, SearchPhase, transport::Clock};
use evener_core::{
    command::{Command, DEFAULT_DEADLINE, Emit, Outcome, WorkerChange},
    common::{ContextId, Epoch, LogIndex, Moment, NodeId, Position, ProcessorId, SessionId, Timestamp},
    delivery::unstored::Unstored,
    processor::dead_letter::{Payload, SequenceKey},
    segment::Segment,
    state::State,
};
use evener_store::{
    EventReader,
    archive::{DOWNLOADS_MAX, Unavailable},
    disk::Disk,
    events::{Block, ReadError},
};
use futures::FutureExt;
use parking_lot::Mutex;
use rand::{RngExt, SeedableRng, rngs::SmallRng};
use tokio::{
    sync::{Notify, Semaphore, watch},
    time::{Instant, timeout},
};
use uuid::{Builder, Uuid};

use super::{evidence::SharedEvidence, notes::Notes, precautions::Turn, tick::Slots};
use crate::{event::LogEvent, handler::Runner, metrics::Metrics, settings::OperatingSettings, status::StatusBoard};

/// How often a node whose session ended looks whether a late answer extended it.
const RENEWAL_WAIT: Duration = Duration::from_millis(10);

/// The services that a node's actors use.
pub struct NodeServices {
    /// The cluster.
    cluster: Cluster,
    clock: Arc<dyn Clock>,
    /// The runtime of handlers.
    pub handlers: Handlers,
    /// The status board of the actors.
    pub board: StatusBoard,
    /// The metrics.
    pub metrics: Metrics,
    /// Set when the node stops: no new work is started.
    pub stopping: watch::Sender<bool>,
    /// Processors whose coordinator has running handlers or unsent progress.
    busy: watch::Sender<BTreeSet<ProcessorId>>,
    slots: Slots,
    /// Bounds the reads that wait for the archive, so that those of clients have room too.
    fetches: Semaphore,
    started: Instant,
    rng: Mutex<SmallRng>,
    /// What process managers wait for. It outlasts a segment worker that is started again under the same claim.
    pub(super) unstored: Mutex<Unstored>,
    /// What the calls of each processor have shown. It outlasts the processor's actors.
    evidence: Mutex<BTreeMap<ProcessorId, Arc<SharedEvidence>>>,
    turns: Mutex<BTreeMap<ProcessorId, Arc<Turn>>>,
    /// Notified when this node may have come to other conclusions about failures.
    pub(crate) concluded: Arc<Notify>,
    /// Notified when segments are placed by their load, so that the balancer plans again.
    pub(crate) replan: Notify,
    pub(crate) notes: Arc<Notes>,
    /// Set once the log knows the notes of the previous process. No handler is called before.
    pub(crate) is_crash_known: watch::Sender<bool>,
    /// The deadline of the processors that have the default one.
    default_deadline: Duration,
}

impl NodeServices {
    /// Creates the services of one node; random numbers derive from `seed`.
    #[must_use]
    pub fn new(
        cluster: Cluster,
        clock: Arc<dyn Clock>,
        handlers: Handlers,
        board: StatusBoard,
        metrics: Metrics,
        seed: u64,
    ) -> Self {
        Self {
            cluster,
            clock,
            handlers,
            board,
            metrics,
            stopping: watch::Sender::new(false),
            busy: watch::Sender::new(BTreeSet::new()),
            slots: Slots::new(OperatingSettings::default().progress_wait),
            fetches: Semaphore::new(DOWNLOADS_MAX / 4),
            started: Instant::now(),
            rng: Mutex::new(SmallRng::seed_from_u64(seed)),
            unstored: Mutex::default(),
            evidence: Mutex::default(),
            turns: Mutex::default(),
            concluded: Arc::default(),
            replan: Notify::new(),
            notes: Arc::default(),
            is_crash_known: watch::Sender::new(false),
            default_deadline: DEFAULT_DEADLINE,
        }
    }

    /// Sets the disk on which calls are noted after a crash.
    #[must_use]
    pub fn with_disk(self, disk: &Arc<dyn Disk>) -> Self {
        Self { notes: Arc::new(Notes::new(disk)), ..self }
    }

    /// Returns the evidence about the failures of a processor.
    pub(crate) fn evidence(&self, id: ProcessorId) -> Arc<SharedEvidence> {
        let new = || Arc::new(SharedEvidence::new(self.concluded.clone()));
        self.evidence.lock().entry(id).or_insert_with(new).clone()
    }

    /// Returns the turn of this node at the workers of a processor.
    pub(super) fn turn(&self, id: ProcessorId) -> Arc<Turn> {
        self.turns.lock().entry(id).or_default().clone()
    }

    /// Does the same, unless no call has wanted it yet.
    pub(crate) fn turn_if_used(&self, id: ProcessorId) -> Option<Arc<Turn>> {
        self.turns.lock().get(&id).cloned()
    }

    /// Forgets the evidence and the turns of processors that no longer exist.
    pub(crate) fn retain_evidence(&self, exists: impl Fn(&ProcessorId) -> bool) {
        self.evidence.lock().retain(|id, _| exists(id));
        self.turns.lock().retain(|id, _| exists(id));
    }

    /// Sets the deadline of the processors that have the default one.
    pub(crate) fn with_default_deadline(self, default_deadline: Duration) -> Self {
        Self { default_deadline, ..self }
    }

    /// Returns the deadline that the log gives a processor: an operator's, or the default one of an embedded handler.
    pub(crate) fn deadline(&self, state: &State, id: ProcessorId, runner: &dyn Runner) -> Option<Duration> {
        let is_default = runner.takes_default_deadline() && state.has_default_deadline(id);
        state.deadline(id).or(is_default.then_some(self.default_deadline))
    }

    /// Sets the interval between reports of routine progress.
    pub(crate) fn with_progress_wait(self, wait: Duration) -> Self {
        Self { slots: Slots::new(wait), ..self }
    }

    /// Returns when routine progress is sent: at `earliest` if a client waits for it.
    pub(crate) fn routine_slot(&self, earliest: Instant) -> Instant {
        let is_awaited = self.cluster.awaited().borrow().is_some_and(|until| until > earliest);
        if is_awaited { earliest } else { self.slots.next(earliest) }
    }

    /// Returns the node's id.
    pub fn me(&self) -> NodeId {
        self.cluster.me()
    }

    /// Returns the node's name.
    pub fn name(&self) -> &str {
        self.cluster.name()
    }

    /// Returns the wall clock.
    pub fn wall(&self) -> Timestamp {
        self.clock.wall()
    }

    /// Returns the log's clock, as this node would advance it.
    pub fn log_time(&self) -> Timestamp {
        self.cluster.log_time()
    }

    /// Returns the monotonic clock.
    pub fn now(&self) -> Moment {
        // Rounded up, so that a moment that was waited for is never in the future.
        let elapsed = self.started.elapsed() + Duration::from_micros(999);
        Moment(u64::try_from(elapsed.as_millis()).unwrap_or(u64::MAX))
    }

    /// Converts a moment of the monotonic clock to wall time.
    pub fn wall_at(&self, moment: Moment) -> Timestamp {
        self.wall().after(moment.since(self.now()))
    }

    /// Returns a random number for jitter.
    pub fn random(&self) -> u16 {
        self.rng.lock().random()
    }

    /// Returns a random id for an operation.
    pub fn random_id(&self) -> Uuid {
        Builder::from_random_bytes(self.rng.lock().random()).into_uuid()
    }

    /// Watches the applied position of this node.
    pub fn applied(&self) -> watch::Receiver<Applied> {
        self.cluster.applied()
    }

    /// Watches changes of the state other than events and tokens.
    pub fn changes(&self) -> watch::Receiver<Applied> {
        self.cluster.changes()
    }

    /// Watches the node's session; `None` while it is lost.
    pub fn session(&self) -> watch::Receiver<Option<SessionId>> {
        self.cluster.session()
    }

    /// Returns while this node holds this session; never returns once it is lost. The segment may then belong to
    /// another node, and the waiting task is cancelled. A renewal that is answered late may still extend the session.
    pub async fn ensure_session(&self, session: Option<SessionId>) {
        let Some(session) = session else { return std::future::pending().await };
        let mut present = self.cluster.session();
        while !self.cluster.holds(session) {
            if *present.borrow_and_update() != Some(session) {
                return std::future::pending().await;
            }
            let _ = timeout(RENEWAL_WAIT, present.changed()).await;
        }
    }

    /// Returns how long ago a member was lost whose session has ended.
    pub fn missed_for(&self, node: NodeId) -> Duration {
        self.cluster.unreachable_since(node).elapsed()
    }

    /// Returns whether this node is the leader.
    pub fn leads(&self) -> bool {
        self.cluster.leads()
    }

    /// Returns this node's membership, for what only one actor needs of it.
    pub(crate) fn cluster(&self) -> &Cluster {
        &self.cluster
    }

    /// Reads the replicated state and its applied index. Must be brief: nothing is applied meanwhile.
    pub fn look<R>(&self, look: impl FnOnce(&State, LogIndex) -> R) -> R {
        self.cluster.with_state(look)
    }

    /// Makes the checkpoint of a claim on a segment of a processor.
    pub(crate) fn checkpoint(
        self: &Arc<Self>,
        name: Arc<str>,
        processor: ProcessorId,
        segment: Segment,
        epoch: Epoch,
    ) -> Arc<SegmentCheckpoint> {
        let services = self.clone();
        let state = move |look: &mut dyn FnMut(&State, ProcessorId)| services.look(|state, _| look(state, processor));
        let services = self.clone();
        let store_receipts = move |receipts| {
            let (services, command) = (services.clone(), Command::Workers(WorkerChange::Receipts(processor, receipts)));
            async move { matches!(services.propose(command).await, Ok(Outcome::Done)) }.boxed()
        };
        let checkpoint = SegmentCheckpoint::new(name, Arc::new(state), segment, epoch);
        Arc::new(checkpoint.sharing(self.board.database(processor), Box::new(store_receipts)))
    }

    /// Proposes a command and waits until it is applied on this node.
    ///
    /// # Errors
    ///
    /// If the command was refused or its outcome is unknown.
    pub async fn propose(&self, command: Command) -> Result<Outcome, evener_cluster::Error> {
        self.propose_together(&[command]).await
    }

    /// Does the same with several commands in one entry, and returns the outcome of the last one.
    pub(crate) async fn propose_together(&self, commands: &[Command]) -> Result<Outcome, evener_cluster::Error> {
        let (index, mut outcomes) = self.cluster.propose_all(commands).await?;
        // The channel cannot close while the cluster exists.
        let _ = self.cluster.applied().wait_for(|applied| applied.index >= index).await;
        outcomes.pop().ok_or_else(|| evener_cluster::Error::unknown("a command was not answered"))
    }

    /// Stores events that handlers emitted, and waits until that is applied on this node.
    ///
    /// # Errors
    ///
    /// If they were refused or an outcome is unknown.
    pub async fn emit(
        &self,
        context: ContextId,
        mut emits: Vec<(Emit, Vec<evener_core::events::timer::TimerChange>)>,
    ) -> Result<Vec<Outcome>, evener_cluster::Error> {
        let events = emits.iter_mut().flat_map(|(emit, timers)| {
            emit.append.events.iter_mut().chain(timers.iter_mut().filter_map(|change| change.event_mut()))
        });
        let renames = evener_api::internal::former_types::take(events);
        self.cluster.record_renames(context, renames).await?;
        self.cluster.emit(context, emits).await
    }

    /// Reads events from this position on, and waits for the archive if it has them.
    pub async fn block(
        &self,
        context: ContextId,
        from: Position,
        events_max: usize,
        bytes_max: usize,
    ) -> Result<Block, ReadError> {
        match self.cluster.events().block(context, from, events_max, bytes_max) {
            Err(error) if is_archived(&error) => {
                self.fetch(move |events| events.archived_block(context, from, events_max, bytes_max)).await
            }
            read => read,
        }
    }

    /// Reads on a thread that may wait for the archive.
    pub(crate) async fn fetch<T: Send + 'static>(
        &self,
        read: impl FnOnce(&EventReader) -> Result<T, ReadError> + Send + 'static,
    ) -> Result<T, ReadError> {
        let _turn = self.fetches.acquire().await;
        self.cluster.search(SearchPhase::Continue, read).await.map_err(|error| io::Error::other(error.message))?
    }

    /// Reads one event.
    pub async fn event(&self, context: ContextId, position: Position) -> Result<Arc<LogEvent>, String> {
        let block = self.block(context, position, 1, 1).await.map_err(|error| error_chain(&error))?;
        if let Some(stub) = self.cluster.events().dropped(context, position) {
            return Ok(Arc::new(stub.into()));
        } else if block.is_empty() {
            return Err(format!("there is no event at position {position}"));
        }
        block.event(0).map_err(|error| error_chain(&error))
    }

    /// Reads the event of a dead letter, with the payload that an operator gave it, if any.
    pub async fn dead_letter(
        &self,
        context: ContextId,
        processor: ProcessorId,
        sequence: &SequenceKey,
        position: Position,
    ) -> Result<Arc<LogEvent>, String> {
        let stored = self.event(context, position).await?;
        let edited = self.look(|state, _| {
            let set_aside = state.processors.get(&processor)?.set_aside.get(sequence)?;
            set_aside.dead_letters.at(position)?.edited.map(|payload| Payload::clone(&payload))
        });
        Ok(match edited {
            Some(Payload { kind, data }) => Arc::new(stored.with_payload(kind, data)),
            None => stored,
        })
    }

    /// Sets whether a coordinator has running handlers or unsent progress.
    pub fn set_busy(&self, processor: ProcessorId, busy: bool) {
        self.busy.send_if_modified(|all| if busy { all.insert(processor) } else { all.remove(&processor) });
    }

    /// Waits until no coordinator is busy.
    pub async fn until_idle(&self) {
        // It cannot close: the sender is `self`.
        let _ = self.busy.subscribe().wait_for(BTreeSet::is_empty).await;
    }

    /// Drains this node in the cluster: waits until its segments are handed over, or no other node can take them.
    pub async fn drain(&self) {
        let Some(session) = *self.session().borrow() else { return };
        let me = self.me();
        if self.propose(Command::Drain(me, session)).await.is_err() {
            return;
        }
        let mut applied = self.applied();
        while !self.look(|state, _| nothing_left(state, me)) {
            if applied.changed().await.is_err() {
                return;
            }
        }
    }
}

/// Returns whether a read has failed because it needs the archive.
pub(crate) fn is_archived(error: &ReadError) -> bool {
    Unavailable::of(error).is_some()
}

/// Returns the text of an error with its sources.
pub(crate) fn error_chain(error: &dyn std::error::Error) -> String {
    let causes = std::iter::successors(error.source(), |cause| cause.source());
    causes.fold(error.to_string(), |text, cause| format!("{text}: {cause}"))
}

/// Returns whether nothing is lent to `node` and it owns no segment that another node could take.
fn nothing_left(state: &State, node: NodeId) -> bool {
    state.processors.values().all(|processor| {
        let is_lent = processor.set_aside.values().any(|aside| aside.loan.is_some_and(|loan| loan.node == node));
        let others = state.sessions.keys().any(|other| *other != node && state.can_run(*other, processor));
        !is_lent && (!others || processor.segments.values().all(|record| record.claim.owner != Some(node)))
    })
}
