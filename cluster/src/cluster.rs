//! One node's membership in the cluster: the interface for the embedding process, peers and the node's own tasks.

mod append;
mod append_batches;
mod awaited;
mod backup;
mod barrier;
mod emit;
mod erase;
pub(crate) mod examine;
mod expiry;
pub(crate) mod fence;
mod keys;
mod listing;
mod loss;
mod member_status;
pub(crate) mod objects;
mod propose;
mod read_version;
mod seal;
mod session;
mod shutdown;
pub(crate) mod storage;
pub(crate) mod time;
pub(crate) mod timers;
mod transfer;

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Deref,
    sync::{
        Arc, OnceLock, Weak,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::Duration,
};

use evener_core::{
    balance::Placed,
    common::{ClusterId, LogIndex, NodeId, ProcessorId, SessionId, Term, Timestamp},
    delivery::interest::Interest,
    state::State,
};
use evener_store::{Disk, EventReader, Identity, Journal};
use parking_lot::{MappedRwLockReadGuard, Mutex};
use tokio::{sync::watch, time::Instant};
use tokio_util::sync::CancellationToken;

pub use self::{
    backup::LogCut,
    erase::Selector,
    expiry::Expiry,
    fence::Adoption,
    loss::Loss,
    member_status::StatusProvider,
    storage::{OtherReaders, StorageStatus},
    timers::{export::TimerSelection, import::TimerImport, records::ListedTimer, recurrence::first_due},
};
use crate::{
    applied::{log_clock::LogClock, recovery::AppliedState, view::Applied, watchers::Watcher},
    config::Config,
    error::Error,
    liveness::{
        disk_reserve::{DiskStatus, has_majority_room},
        heartbeat::{Heartbeat, Heartbeats, Replica},
        isolation::{Isolation, Promise},
        leadership::Leadership,
        membership::{CAUGHT_UP_ENTRIES, non_voter_reason},
        sessions::{Lease, Leases, SuspendDetector},
    },
    net::{link::Server, transport::Clock},
    peers::member_links::Links,
    propose::{proposer::Proposer, refusal::Unrepaired, short_appends::ShortAppends},
    queues::{
        file_requests::FileRequests,
        searches::{SearchPhase, Searches},
    },
    raft::{Consensus, RaftStatus, Role},
    status::Status,
};

/// One node's membership in the cluster. Clones refer to the same node.
#[derive(Clone)]
pub struct Cluster(Arc<Inner>);

/// The data shared by all clones.
pub struct Inner {
    pub(crate) config: Config,
    pub(crate) identity: Identity,
    /// Whether this node was a member before this start.
    pub(crate) is_restarted: bool,
    /// The address at which peers reach this node.
    pub(crate) peer: String,
    pub(crate) consensus: Consensus,
    pub(crate) journal: Journal,
    pub(crate) disk: Arc<dyn Disk>,
    pub(crate) storage: storage::LocalStorage,
    pub(crate) timers: timers::LocalTimers,
    pub(crate) applied_state: AppliedState,
    pub(crate) events: EventReader,
    pub(crate) quick_events: EventReader,
    pub(crate) searches: Searches,
    /// Reads that take a few milliseconds at most, and so need not wait for long ones.
    pub(crate) short_searches: Searches,
    pub(crate) barriers: barrier::Barriers,
    /// The checks of conditions that take seconds, one at a time.
    pub(crate) long_checks: Searches,
    pub(crate) file_requests: FileRequests,
    pub(crate) proposer: Arc<Proposer>,
    pub(crate) short_appends: Arc<ShortAppends>,
    /// Written by one task, see [`crate::tasks::leadership_task`].
    pub(crate) leadership: watch::Sender<Leadership>,
    pub(crate) session: watch::Sender<Option<SessionId>>,
    /// Whether this node is being stopped.
    pub(crate) ending: AtomicBool,
    /// Whether this process is suspended, so that its session is not renewed.
    pub(crate) suspended: watch::Sender<bool>,
    /// The lease of this node's own session.
    pub(crate) lease: Mutex<Option<Lease>>,
    pub(crate) suspend_detector: Mutex<SuspendDetector>,
    pub(crate) leases: Mutex<Leases>,
    /// The segments that this node, as the leader, places by their load.
    pub(crate) placed: Mutex<BTreeMap<ProcessorId, Placed<NodeId>>>,
    pub(crate) server: Arc<Server>,
    pub(crate) links: Arc<Links>,
    pub(crate) heartbeats: Heartbeats,
    /// The members that have not found this node's directory to be an older copy, see [`crate::catch_up::rollback`].
    pub(crate) responders: Mutex<BTreeSet<NodeId>>,
    /// The members that have applied other entries than this node, see [`crate::catch_up::divergence`].
    pub(crate) differences: Mutex<BTreeMap<NodeId, LogIndex>>,
    pub(crate) isolation: Mutex<Isolation>,
    /// The free space on this node's disk.
    pub(crate) disk_status: watch::Sender<DiskStatus>,
    /// The nodes whose disks have too little free space for more appends.
    pub(crate) blocking_disks: watch::Sender<BTreeSet<NodeId>>,
    /// The description of damage in the log that the last repair has left.
    pub(crate) unrepaired: Mutex<Option<Unrepaired>>,
    /// When the node started.
    pub(crate) begun: Instant,
    /// The log's clock.
    pub(crate) clock: Arc<LogClock>,
    /// How many milliseconds this machine's wall clock is ahead of the majority's, if known.
    pub(crate) ahead: Mutex<Option<i64>>,
    /// When it last served a backup that ends before the next baseline.
    pub(crate) backup_before_baseline: Mutex<Option<tokio::time::Instant>>,
    /// This machine's clock.
    pub(crate) wall: Arc<dyn Clock>,
    pub(crate) stop: CancellationToken,
    pub(crate) stopped: watch::Sender<Option<String>>,
    /// The notice of this node's removal, if a peer sent one.
    pub(crate) removed: OnceLock<String>,
    /// Whether this node was removed, and has seen that the others can decide without it.
    pub(crate) is_released: AtomicBool,
    /// Encodes this node's status for other members.
    pub(crate) status_provider: OnceLock<StatusProvider>,
    /// Until when a client waits for the progress of this node.
    pub(crate) awaited: watch::Sender<Option<Instant>>,
    /// When this node last told the others of such a client.
    pub(crate) awaited_sent: Mutex<Option<Instant>>,
    /// Whether it has had nearly all of the log since its start.
    pub(crate) has_caught_up: AtomicBool,
}

impl Deref for Cluster {
    type Target = Inner;

    fn deref(&self) -> &Inner {
        &self.0
    }
}

/// A weak reference to a node, held by the node's own parts.
pub(crate) struct WeakCluster(Weak<Inner>);

impl WeakCluster {
    /// Returns the node, if it has not been dropped.
    pub(crate) fn upgrade(&self) -> Option<Cluster> {
        self.0.upgrade().map(Cluster)
    }
}

impl Cluster {
    pub(crate) fn new(inner: Inner) -> Self {
        Self(Arc::new(inner))
    }

    pub(crate) fn downgrade(&self) -> WeakCluster {
        WeakCluster(Arc::downgrade(&self.0))
    }

    /// Returns the time with which an entry proposed here now would be stamped. Deadlines in log time are compared with
    /// it.
    #[must_use]
    pub fn log_time(&self) -> Timestamp {
        self.clock.wall()
    }

    /// Returns the current wall-clock time, corrected to the majority's clocks if they are known.
    #[must_use]
    pub fn wall_time(&self) -> Timestamp {
        self.clock.steady()
    }

    /// Returns a receiver for the position up to which this node has applied the log.
    #[must_use]
    pub fn applied(&self) -> watch::Receiver<Applied> {
        self.applied_state.view.applied()
    }

    /// Watches changes of the state other than events and tokens.
    #[must_use]
    pub fn changes(&self) -> watch::Receiver<Applied> {
        self.applied_state.view.changes()
    }

    /// Notifies `waker` after each entry that may be of interest, until the result is dropped.
    #[must_use]
    pub fn watch(&self, interest: Interest, waker: Arc<tokio::sync::Notify>) -> Watcher {
        self.applied_state.watchers.add(interest, waker)
    }

    /// Returns the replicated state as applied here. Hold the guard briefly: it blocks apply.
    pub fn state(&self) -> MappedRwLockReadGuard<'_, State> {
        self.applied_state.view.state()
    }

    /// Calls `read` with the state and the index of the last applied entry, both of one moment. Keep `read` short: it
    /// blocks apply.
    pub fn with_state<R>(&self, read: impl FnOnce(&State, LogIndex) -> R) -> R {
        self.applied_state.view.with_state(read)
    }

    /// Returns a reader of the events.
    #[must_use]
    pub fn events(&self) -> &EventReader {
        &self.events
    }

    /// Returns a reader for short reads on the caller's thread. If one fails, repeat it as a [search](Self::search),
    /// which may repair the index.
    #[must_use]
    pub fn quick_events(&self) -> &EventReader {
        &self.quick_events
    }

    /// Searches the events on a thread for blocking work.
    ///
    /// # Errors
    ///
    /// The queue of searches is full, or this node stops.
    pub async fn search<T: Send + 'static>(
        &self,
        turn: SearchPhase,
        search: impl FnOnce(&EventReader) -> T + Send + 'static,
    ) -> Result<T, Error> {
        let events = self.events.clone();
        self.searches.run(turn, move |_| search(&events)).await
    }

    /// Runs a search that takes a few milliseconds at most, in a queue that only such searches have. The pages of its
    /// reader end early.
    ///
    /// # Errors
    ///
    /// That queue is full, or this node stops.
    pub async fn short_search<T: Send + 'static>(
        &self,
        turn: SearchPhase,
        search: impl FnOnce(&EventReader) -> T + Send + 'static,
    ) -> Result<T, Error> {
        let events = self.events.with_short_searches();
        self.short_searches.run(turn, move |_| search(&events)).await
    }

    /// Returns the number of this member.
    #[must_use]
    pub fn me(&self) -> NodeId {
        self.identity.node
    }

    /// Returns this member's name.
    #[must_use]
    pub fn name(&self) -> &str {
        &self.identity.name
    }

    /// Returns the id of the cluster.
    #[must_use]
    pub fn id(&self) -> ClusterId {
        self.identity.cluster
    }

    /// Returns the address at which peers reach this node.
    #[must_use]
    pub fn peer_addr(&self) -> &str {
        &self.peer
    }

    /// Returns the size of a chunk of the log, in bytes, as set when the cluster was created.
    #[must_use]
    pub fn chunk_bytes(&self) -> u64 {
        self.identity.chunk_bytes
    }

    /// Returns a receiver for this node's session. Handlers must not run while it is `None`.
    #[must_use]
    pub fn session(&self) -> watch::Receiver<Option<SessionId>> {
        self.session.subscribe()
    }

    /// Returns a receiver for the leader and whether a majority is reachable.
    #[must_use]
    pub fn leadership(&self) -> watch::Receiver<Leadership> {
        self.leadership.subscribe()
    }

    /// Returns a receiver for the reason why this node has stopped; `None` while it runs.
    #[must_use]
    pub fn stopped(&self) -> watch::Receiver<Option<String>> {
        self.stopped.subscribe()
    }

    /// Returns whether this node has stopped because it was removed from the cluster.
    #[must_use]
    pub fn was_removed(&self) -> bool {
        self.removed.get().is_some()
    }

    /// Returns the status of this node.
    #[must_use]
    pub fn status(&self) -> Status {
        let raft_status = self.consensus.status();
        let applied = *self.applied().borrow();
        let learners = raft_status
            .raft_members
            .keys()
            .filter(|raft_member| !raft_status.voters.contains(raft_member))
            .copied()
            .collect();
        let non_voters = {
            let state = self.state();
            let why = |member: &NodeId| {
                Some((*member, non_voter_reason(*member, &raft_status, &state, self.config.voters_max)?))
            };
            state.members.keys().chain([&self.me()]).filter_map(why).collect()
        };
        let stopped = self.stopped.borrow().clone();
        Status {
            cluster: self.identity.cluster,
            node: self.me(),
            name: self.identity.name.clone(),
            peer: self.peer.clone(),
            http: self.config.http.clone(),
            role: if stopped.is_some() { Role::Stopped } else { raft_status.role },
            leadership: self.leadership.borrow().clone(),
            voters: raft_status.certain_voters,
            learners,
            non_voters,
            last: raft_status.last,
            committed: raft_status.committed,
            applied: applied.index,
            durable: self.journal.durable(),
            head: applied.head,
            session: *self.session.borrow(),
            proposing: self.proposer.depth(),
            matched: raft_status.matched,
            clock_ahead_ms: *self.ahead.lock(),
            log_ahead: self.clock.log_ahead().saturating_sub(self.advanced()),
            disk: *self.disk_status.borrow(),
            damaged_chunks: self.journal.damaged_chunks().len(),
            append_refusal: self.append_refusal().map(|why| why.to_string()),
            stopped,
        }
    }

    /// Returns the median time until a recent write to this node's log was durable.
    #[must_use]
    pub fn sync_time(&self) -> Option<Duration> {
        self.consensus.sync_time()
    }

    /// Returns whether this node's disk is full while other nodes still accept appends.
    #[must_use]
    pub fn is_full_alone(&self) -> bool {
        let low = self.blocking_disks.borrow().clone();
        let (_, unresponsive) = self.heartbeats.low_disks(self.config.lease);
        low.contains(&self.me()) && has_majority_room(&self.consensus.status(), &low, &unresponsive)
    }

    /// Describes damage in the log that no member could repair so far: where it is, on which nodes, and what to do.
    #[must_use]
    pub fn unrepaired_damage(&self) -> Option<String> {
        self.unrepaired.lock().as_ref().map(|damage| damage.why.clone())
    }

    /// Describes why this node, which has started and has no leader yet, does not vote, and what to do about it.
    #[must_use]
    pub fn withheld_vote(&self) -> Option<String> {
        use evener_core::membership::election::guard::Objection::{Behind, LacksCommitted, Unanswered, Unheard};
        let raft_status = self.consensus.status();
        let name = |node: &NodeId| raft_status.raft_members.get(node).map_or(self.name_of(*node), |it| it.name.clone());
        let names = |nodes: BTreeSet<NodeId>| nodes.iter().map(name).collect::<Vec<_>>().join(", ");
        let accept = "stop the other nodes, run `evener accept-loss DIR` on each, and start them again";
        Some(match self.consensus.guard().objection_to_all()? {
            Unanswered(voters) => format!("it does not vote until more members have answered: {}", names(voters)),
            Unheard(voters) => format!(
                "a crash destroyed the end of its log, so it does not vote until it has heard from {}, where \
                 acknowledged events may have their only copy; start those voters; if one is lost for good, {accept}",
                names(voters)
            ),
            Behind(voter) => format!(
                "a crash destroyed the end of its log, and {} has shown entries that no reachable voter has; start \
                 that voter; if it is lost for good, {accept}",
                name(&voter)
            ),
            LacksCommitted(index, member) if !raft_status.voters.contains(&member) => format!(
                "the learner {0} knows that entry {index} was committed, and no voter that answers has it; start the \
                 voters that are down; if none has it, stop all nodes and run `evener restore` on the directory of {0}",
                name(&member)
            ),
            LacksCommitted(index, member) => format!(
                "{} knows that entry {index} was committed, and no voter that answers has it; start the voters that \
                 are down; if none has it, {accept}",
                name(&member)
            ),
        })
    }

    /// Returns the next multiple of `period` since the start of the node. Periodic tasks wait for these, so that they
    /// wake the thread together: waking it is most of what an idle node costs.
    pub(crate) fn next_tick(&self, period: Duration) -> Instant {
        let (now, period) = (Instant::now(), period.max(Duration::from_millis(1)));
        now + period - Duration::from_nanos_u128((now - self.begun).as_nanos() % period.as_nanos())
    }

    /// Returns the addresses of the other members.
    pub(crate) fn other_peers(&self) -> BTreeSet<String> {
        self.state().members.values().map(|member| member.peer.clone()).filter(|at| *at != self.peer).collect()
    }

    /// Returns how many entries of the log this node has still to apply since its start; 0 from the moment on at which
    /// it had nearly all of them.
    #[must_use]
    pub fn entries_behind(&self) -> u64 {
        if self.has_caught_up.load(Relaxed) {
            return 0;
        }
        let RaftStatus { reported, applied, .. } = self.consensus.status();
        // Before the leader has sent anything, it is not known.
        let Some(reported) = reported else { return 0 };
        let behind = reported.0.saturating_sub(applied.unwrap_or_default().0);
        if behind > CAUGHT_UP_ENTRIES {
            return behind;
        }
        self.has_caught_up.store(true, Relaxed);
        0
    }

    /// Waits until `holds` returns true. It is called again whenever this node's status changes.
    pub async fn until(&self, holds: impl Fn() -> bool) {
        let mut raft = self.consensus.status_changes();
        let (mut applied, mut session, mut leadership) = (self.applied(), self.session(), self.leadership());
        loop {
            // Marked as seen before the check, so that no change during the check is missed.
            raft.mark_unchanged();
            applied.mark_unchanged();
            session.mark_unchanged();
            leadership.mark_unchanged();
            if holds() {
                return;
            }
            let moved = tokio::select! {
                moved = raft.changed() => moved,
                moved = leadership.changed() => moved.is_ok(),
                moved = applied.changed() => moved.is_ok(),
                moved = session.changed() => moved.is_ok(),
            };
            if !moved {
                // The node is stopping, and so is the caller.
                return std::future::pending().await;
            }
        }
    }

    /// Returns the display name of a member.
    pub(crate) fn name_of(&self, member: NodeId) -> String {
        self.state().name_of(member)
    }

    /// Returns the display names of these members.
    pub(crate) fn names_of<'w>(&self, nodes: impl IntoIterator<Item = &'w NodeId>) -> Vec<String> {
        nodes.into_iter().map(|member| self.name_of(*member)).collect()
    }

    /// Returns whether this node was restarted with settings that create a cluster in an empty directory without
    /// asking any other node.
    #[must_use]
    pub fn would_bootstrap(&self) -> bool {
        let Config { bootstrap, cluster, join, .. } = &self.config;
        self.is_restarted && *bootstrap && cluster.is_none() && join.iter().all(|at| *at == self.peer)
    }

    /// Returns whether the entry that creates the cluster is applied here.
    pub(crate) fn is_bootstrapped(&self) -> bool {
        self.is_own(&self.state())
    }

    /// Returns whether a state is that of this node's cluster.
    pub(crate) fn is_own(&self, state: &State) -> bool {
        // The log of a restored cluster begins with the members of the old one.
        state.cluster == self.identity.cluster && !state.members.is_empty()
    }

    /// Returns the status that this node reports to its peers.
    pub(crate) fn heartbeat(&self, asker: Option<NodeId>, promise: Option<Promise>) -> Heartbeat {
        let silent = asker.map(|asker| self.isolation.lock().on_request(asker, promise, self.now().steady));
        let leader = self.leadership.borrow().leader;
        let others = leader.filter(|leader| *leader != self.me());
        let since_leader_answer = others.and_then(|leader| self.heartbeats.since_answer(leader)).unwrap_or_default();
        let (wall, disk_low) = (self.wall.wall(), self.disk_status.borrow().low);
        // Until the asker has said what it knows of earlier processes, this one's reports must not add to that.
        let has_answered = asker.is_some_and(|asker| self.responders.lock().contains(&asker));
        let entries = self.journal.last_final().filter(|_| has_answered).map_or(0, |last| last.next().0);
        let replica = Replica {
            term: if has_answered { self.consensus.synced_term() } else { Term(0) },
            has_lost_tail: self.consensus.guard().lost_tail().is_some(),
            state_version: evener_store::state::checkpoint::VERSION,
            digests: self.applied_state.view.digests().newest(),
        };
        Heartbeat { wall, leader, since_leader_answer, disk_low, silent: silent.unwrap_or_default(), entries, replica }
    }
}

#[cfg(test)]
mod tests;
