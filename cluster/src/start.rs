//! Starting a node, and the tasks that run until it stops.

use std::{
    collections::BTreeSet,
    sync::{Arc, OnceLock, atomic::AtomicBool},
    time::Duration,
};

use evener_core::{
    common::{ClusterId, Incarnation, NodeId},
    membership::election::{
        ElectionStatus,
        guard::{Held, VoteGuard},
    },
};
use evener_store::{
    ChunkDisk, Disk, EventReader, Identity, Journal, JournalSettings, OpenError, Recovered, archive::Archive,
    metadata::lost_tail::LostTail,
};
use futures::future::BoxFuture;
use parking_lot::Mutex;
use tokio::{
    sync::{mpsc, watch},
    time::{Instant, sleep_until},
};
use tokio_util::sync::CancellationToken;

use crate::{
    applied::{admission::NodeAdmission, log_clock::LogClock, recovery::AppliedState},
    blocking,
    catch_up::{
        divergence, heads,
        join::{self, FOUNDER, IdentityOrigin},
        repair::StartingNode,
        rollback,
    },
    cluster::{Cluster, Inner, storage::LocalStorage, timers::LocalTimers},
    config::Config,
    error::StartError,
    liveness::{
        disk_reserve::DiskStatus,
        heartbeat::Heartbeats,
        isolation::Isolation,
        leadership::Leadership,
        sessions::{Leases, SuspendDetector},
    },
    net::{
        link::Server,
        transport::{Clock, Transport},
    },
    peers::{
        founding::Founding,
        member_links::{Links, PeerEvent},
    },
    propose::proposer::Proposer,
    queues::searches::Searches,
    raft::{Consensus, Guard, check_membership, vote_of},
    tasks::{
        archive_task, clock_watch, compaction_task, disk_task, erasure_task, fence_task, guard_task, heartbeat_task,
        leader_duties, leadership_task, members_task, object_repair_task, peer_events, peer_service::PeerService,
        repair_task, retention_task, scrub_task, security_task, session_task, sweep_task, timer_task,
    },
};

/// The index of the first command of a log: after the membership and the first leader's blank entry.
const FOUNDED_INDEX: u64 = 2;
/// How often the log's watermark is synced while it moves; after a power loss it may be this old.
const WATERMARK_SYNC: Duration = Duration::from_secs(1);

/// The parts of a node that exist before it is a member.
struct Parts {
    config: Config,
    disk: Arc<dyn Disk>,
    archive: Archive,
    clock: Arc<dyn Clock>,
    incarnation: Incarnation,
    admission: Arc<NodeAdmission>,
    founding: Arc<Founding>,
    service: Arc<PeerService>,
    server: Arc<Server>,
    links: Arc<Links>,
    peer: String,
    stop: CancellationToken,
}

impl Cluster {
    /// Starts a node on the current runtime: as the member of its directory's identity, as the first node of a new
    /// cluster, or as a node that joins. Returns when it is a member, which may have to wait for other members.
    ///
    /// # Errors
    ///
    /// The configuration contradicts the directory or the cluster, or the node cannot start; the message says what to
    /// do.
    pub async fn start(
        config: Config,
        disk: Arc<dyn Disk>,
        transport: Arc<dyn Transport>,
        clock: Arc<dyn Clock>,
    ) -> Result<Self, StartError> {
        let stop = CancellationToken::new();
        let archive = Archive::new(config.storage.bucket.clone(), config.storage.cache_bytes);
        let disk: Arc<dyn Disk> = Arc::new(ChunkDisk::new(disk, archive.clone()));
        join::try_disk(&*disk)?;
        let incarnation = join::incarnation(&config, &*disk)?;
        let service = Arc::new(PeerService::default());
        // An error is reported below.
        let identity = Identity::read(&*disk);
        // A restored directory has no name yet, and its node is no member of its cluster.
        let known = identity.as_ref().ok().and_then(Option::as_ref).filter(|identity| !identity.name.is_empty());
        // A directory that joins again has a new incarnation, and no number yet.
        let known = known.filter(|identity| identity.incarnation == incarnation);
        let admission = NodeAdmission::new(incarnation, config.level, known, config.authenticator.clone());
        let known = identity.as_ref().ok().and_then(Option::as_ref);
        let founder = (config.bootstrap && known.is_none()).then(|| join::founder(&config, incarnation));
        let founding = Arc::new(Founding::new(&config, known, incarnation, founder));
        if identity.is_ok() {
            service.start(founding.clone());
        }
        let listener = transport.bind(&config.listen).await;
        let listener = listener.map_err(|error| StartError::Network(error.to_string()))?;
        let server = Server::start(listener, admission.clone(), service.clone());
        let server = Arc::new(server.map_err(|error| StartError::Network(error.to_string()))?);
        let peer = config.peer.clone().unwrap_or_else(|| server.addr().to_owned());
        let (links, events) = Links::new(transport, admission.clone(), stop.clone());
        let parts = Parts {
            config,
            disk,
            archive,
            clock,
            incarnation,
            admission,
            founding,
            service,
            server: server.clone(),
            links,
            peer,
            stop: stop.clone(),
        };
        let started = Self::assemble_boxed(parts, events).await;
        if started.is_err() {
            // A retry must find the address free and no tasks of this attempt running.
            stop.cancel();
            server.shutdown().await;
        }
        started
    }

    /// Keeps the callers' futures small, and Raft from being compiled again in each crate that awaits a start.
    #[inline(never)]
    fn assemble_boxed(parts: Parts, events: mpsc::Receiver<PeerEvent>) -> BoxFuture<'static, Result<Self, StartError>> {
        Box::pin(Self::assemble(parts, events))
    }

    async fn assemble(parts: Parts, events: mpsc::Receiver<PeerEvent>) -> Result<Self, StartError> {
        let Parts { config, disk, links, peer, incarnation, founding, .. } = &parts;
        let (identity, origin) = join::become_member(config, &**disk, links, peer, *incarnation, founding).await?;
        let mut settings = config.journal;
        settings.chunk_bytes = identity.chunk_bytes;
        let begun = Instant::now();
        let (applied_state, journal, recovered) = parts.open_log(settings, &identity, origin).await?;
        security_task::check(config, identity.cluster, &applied_state.view.state()).map_err(StartError::Failed)?;
        join::check_first_chunk(&journal, &**disk)?;
        join::persist_identity(&identity, origin, recovered.fresh, &**disk)?;
        applied_state.log_recovery(&identity, &recovered, begun.elapsed());
        let (disk, held) = (disk.clone(), rollback::held_in(&journal));
        let (guard, responders) = match origin {
            IdentityOrigin::Known => parts.check_log(&identity, &applied_state, &journal).await?,
            // No other member has counted on this node yet.
            IdentityOrigin::New | IdentityOrigin::Restored => (Guard::open(), BTreeSet::new()),
        };
        let cluster = parts.into_cluster(identity, origin, applied_state, journal, guard, responders).await?;
        cluster.enter(origin).await?;
        if origin == IdentityOrigin::Restored {
            cluster.identity.replace(&*disk)?;
        }
        cluster.spawn_tasks(events, held);
        Ok(cluster)
    }

    /// Creates the cluster if this node is to do so, or asks the other members whether it was removed, before it is
    /// reported as ready.
    async fn enter(&self, origin: IdentityOrigin) -> Result<(), StartError> {
        if origin == IdentityOrigin::Restored {
            let admitted = join::admit_restored(self).await;
            if admitted.is_err() {
                self.kill().await;
            }
            return admitted;
        }
        // A log this short may lack the command that creates the cluster, for example because the process exited before
        // writing it.
        let unfounded = self.journal.last().is_none_or(|(index, _)| index.0 <= FOUNDED_INDEX);
        if self.me() == NodeId(1)
            && unfounded
            && self.applied_state.view.state().cluster == ClusterId::default()
            && let Err(error) = join::bootstrap(self).await
        {
            self.shutdown().await;
            return Err(error);
        }
        if origin == IdentityOrigin::New {
            return Ok(());
        }
        // If no other member answers, it may still learn later that it was removed.
        if let Some(notice) = self.links.removal_notice_from_peers().await {
            self.on_removed(notice);
        }
        if self.is_removed() {
            self.kill().await;
            return Err(StartError::Removed(self.removal_notice()));
        }
        Ok(())
    }

    /// Starts the tasks of a node, whose journal held this when it was opened.
    fn spawn_tasks(&self, events: mpsc::Receiver<PeerEvent>, held: Held) {
        // This merges the files of the index that an earlier run has left.
        self.applied_state.write_index_files();
        self.spawn(|node| guard_task::run(node, held));
        self.spawn(members_task::run);
        self.spawn(security_task::run);
        self.spawn(
            |node| async move { node.fail(divergence::describe(node.consensus.diverged().await, "the leader")) },
        );
        self.spawn(|node| async move { node.consensus.resume(node.config.raft.heartbeat).await });
        self.spawn(|node| async move { node.consensus.end_unused_lease(node.config.raft.election_min).await });
        self.spawn(join::announce_address);
        self.spawn(|node| heads::cover_before(node.clone(), session_task::run(node)));
        self.spawn(Self::propose_batches);
        self.spawn(|node| async move {
            loop {
                sleep_until(node.next_tick(WATERMARK_SYNC)).await;
                node.journal.sync_watermark();
                if node.journal.has_full_chunk() {
                    node.applied_state.seal_full_chunks();
                }
            }
        });
        self.spawn(heartbeat_task::run);
        self.spawn(clock_watch::watch);
        self.spawn(disk_task::run);
        self.spawn(heads::run);
        self.spawn(repair_task::run);
        self.spawn(scrub_task::run);
        self.spawn(erasure_task::run);
        self.spawn(retention_task::run);
        self.spawn(timer_task::run);
        self.spawn(archive_task::run);
        self.spawn(fence_task::run);
        self.spawn(object_repair_task::run);
        self.spawn(sweep_task::run);
        self.spawn(compaction_task::run);
        self.spawn(leader_duties::count_leases);
        self.spawn(leader_duties::reconcile);
        self.spawn(|node| node.links.clone().watch());
        self.spawn(|node| peer_events::run(node, events));
        tokio::spawn(end_with_raft(self.clone()));
    }

    /// Starts a task that ends when the node does.
    fn spawn<F: Future<Output = ()> + Send + 'static>(&self, work: impl FnOnce(Self) -> F) {
        let (work, stop) = (Box::pin(work(self.clone())), self.stop.clone());
        tokio::spawn(async move {
            let _ = stop.run_until_cancelled(work).await;
        });
    }
}

impl Parts {
    fn starting_node<'n>(&'n self, identity: &'n Identity) -> StartingNode<'n> {
        let Self { config, disk, links, peer, .. } = self;
        StartingNode { config, identity, disk, links, peer, damaged: &self.service.damaged_start }
    }

    /// Opens the log. A new member copies it first, and a damaged one is repaired from other members.
    async fn open_log(
        &self,
        settings: JournalSettings,
        identity: &Identity,
        origin: IdentityOrigin,
    ) -> Result<(AppliedState, Journal, Recovered), StartError> {
        let (Self { config, disk, .. }, node) = (self, self.starting_node(identity));
        heads::renew_at_rest(config, disk, identity.chunk_bytes).await;
        if origin == IdentityOrigin::New && identity.node != FOUNDER {
            node.with_baseline(node.copy_log()).await?;
        } else if origin == IdentityOrigin::Known {
            node.with_baseline(node.catch_up()).await?;
        }
        let mut repaired = Vec::new();
        loop {
            let (disk, every, cluster) = (disk.clone(), config.checkpoint, identity.cluster);
            let open =
                move || AppliedState::open(disk, settings, every, cluster, check_membership).and_then(check_unapplied);
            // Meanwhile peers are answered.
            let opened = blocking::start(open).await;
            match opened.map_err(|error| StartError::Failed(format!("failed to open the log: {error}")))? {
                // What a repair has not changed, another one does not change either.
                Err(OpenError::Damaged(damage)) if !repaired.contains(&damage) => {
                    node.repair(damage.clone()).await?;
                    repaired.push(damage);
                }
                opened => return Ok(opened?),
            }
        }
    }

    /// Checks the log of a member that starts again: it must be of one history, and no other member may know that it
    /// was longer. Returns the guard of the node's votes, and the members that have answered.
    async fn check_log(
        &self,
        identity: &Identity,
        applied_state: &AppliedState,
        journal: &Journal,
    ) -> Result<(Guard, BTreeSet<NodeId>), StartError> {
        let mut peers = self.starting_node(identity).members();
        peers.extend(applied_state.view.state().members.values().map(|member| member.peer.clone()));
        peers.remove(&self.peer);
        // A chunk that cannot be read is repaired while the node runs.
        if let Ok(Some(index)) = divergence::find_splice(journal)
            && !peers.is_empty()
        {
            return Err(StartError::Failed(divergence::describe(index, "the cluster")));
        }
        let (held, lost_tail) = (rollback::held_in(journal), LostTail::read(&*self.disk)?);
        let answers = rollback::ask_all(&self.links, &peers).await;
        if answers.iter().any(|answer| held.is_older_than(answer.reported(), lost_tail.is_some())) {
            rollback::mark_to_rejoin(&self.config, self.disk.clone(), peers).await;
            return Err(StartError::Failed(rollback::LOST_ENTRIES.into()));
        }
        // Raft completes the election status when it starts.
        let own = ElectionStatus { vote: vote_of(journal), ..ElectionStatus::default() };
        let (mut rule, mut responders) = (VoteGuard::new(identity.node, own, lost_tail.is_some()), BTreeSet::new());
        for responder in answers.into_iter().map(|answer| answer.responder) {
            if responder.cluster == identity.cluster && responder.node != identity.node {
                responders.insert(responder.node);
                rule.on_answer(responder.node, responder.election_status);
            }
        }
        Ok((Guard::closed(rule, lost_tail), responders))
    }

    /// Starts consensus and assembles the node. Peers are answered from then on.
    async fn into_cluster(
        self,
        identity: Identity,
        origin: IdentityOrigin,
        applied_state: AppliedState,
        journal: Journal,
        guard: Guard,
        responders: BTreeSet<NodeId>,
    ) -> Result<Cluster, StartError> {
        let Self { config, disk, archive, clock: wall, admission, service, server, links, peer, stop, .. } = self;
        admission.set_member(&identity, config.level, applied_state.view.clone());
        applied_state.stagger_checkpoints(identity.node);
        let clock = Arc::new(LogClock::new(wall.clone(), applied_state.view.clone()));
        let consensus = Consensus::start(
            identity.node,
            &config.raft,
            config.seed,
            journal.clone(),
            applied_state.clone(),
            links.clone(),
            guard,
        );
        let consensus = consensus.await.map_err(|why| StartError::Failed(journal.stopped().unwrap_or(why)))?;
        let leadership = watch::Sender::new(Leadership::default());
        let proposer = Proposer::start(
            &config,
            consensus.clone(),
            clock.clone(),
            links.clone(),
            leadership.subscribe(),
            journal.clone(),
            stop.clone(),
        );
        let cluster = Cluster::new(Inner {
            peer,
            events: EventReader::new(journal.clone(), applied_state.index.clone()),
            quick_events: EventReader::new(journal.clone(), applied_state.index.clone()).without_repairs(),
            file_requests: Default::default(),
            searches: Searches::new(config.searches),
            short_searches: Searches::short(config.searches),
            barriers: Default::default(),
            long_checks: Searches::new(crate::config::Searches { running_max: 1, ..config.searches }),
            isolation: Mutex::new(Isolation::new(identity.node, config.isolation_timeout())),
            identity,
            is_restarted: origin == IdentityOrigin::Known,
            consensus,
            journal,
            disk,
            storage: LocalStorage::new(archive),
            timers: LocalTimers::default(),
            applied_state,
            proposer,
            short_appends: Default::default(),
            leadership,
            session: watch::Sender::new(None),
            ending: AtomicBool::new(false),
            suspended: watch::Sender::new(false),
            lease: Mutex::default(),
            suspend_detector: Mutex::new(SuspendDetector::new(Instant::now(), wall.boot())),
            leases: Mutex::new(Leases::default()),
            placed: Mutex::default(),
            server,
            links,
            heartbeats: Heartbeats::default(),
            responders: Mutex::new(responders),
            differences: Mutex::default(),
            disk_status: watch::Sender::new(DiskStatus::default()),
            blocking_disks: watch::Sender::new(BTreeSet::new()),
            clock,
            unrepaired: Mutex::default(),
            begun: Instant::now(),
            backup_before_baseline: Mutex::default(),
            ahead: Mutex::default(),
            wall,
            stop,
            stopped: watch::Sender::new(None),
            removed: OnceLock::new(),
            is_released: AtomicBool::new(false),
            status_provider: OnceLock::new(),
            awaited: watch::Sender::default(),
            awaited_sent: Mutex::default(),
            has_caught_up: Default::default(),
            config,
        });
        let weak = cluster.downgrade();
        let raft_address =
            move |member: NodeId| Some(weak.upgrade()?.consensus.status().raft_members.get(&member)?.peer.clone());
        cluster.links.open(cluster.me(), cluster.applied_state.view.clone(), Box::new(raft_address));
        service.open(cluster.downgrade());
        // Creating a cluster needs a leader.
        cluster.spawn(leadership_task::run);
        Ok(cluster)
    }
}

/// Reads what Raft reads when it starts: the first entry, and those that are not applied yet. Raft does not start if
/// they are damaged.
fn check_unapplied(
    opened: (AppliedState, Journal, Recovered),
) -> Result<(AppliedState, Journal, Recovered), OpenError> {
    let (applied_state, journal, _) = &opened;
    let applied = applied_state.view.last().map(|(_, index)| index);
    if let Some((first, _)) = journal.first() {
        journal.read(first, first.next(), 1).map_err(OpenError::io("read the log"))?;
    }
    for chunk in journal.chunks().into_iter().filter(|chunk| chunk.hash.is_some() && Some(chunk.last) > applied) {
        journal.verify_chunk(chunk.first).map_err(OpenError::io("read the log"))?;
    }
    Ok(opened)
}

/// Ends the node when its Raft does.
async fn end_with_raft(node: Cluster) {
    // Raft may also end because of a shutdown at the same moment.
    if let Some(why) = node.stop.run_until_cancelled(node.ended()).await
        && !node.stop.is_cancelled()
    {
        node.fail(why);
    }
    // On a shutdown, the caller of the shutdown does the rest. After a failure, the closed sockets inform the other
    // nodes at once.
    if node.stopped.borrow().is_some() {
        node.server.shutdown().await;
        node.consensus.shutdown().await;
    }
}
