//! Which worker gets a segment. A node announces the workers that it can use, the balancer gives it segments for
//! them, and the node deals those out by their [quotas](evener_core::balance::Layout::quotas).
//!
//! A node also announces its [hung](evener_core::delivery::responsiveness) workers, so that no other node has to wait
//! for them.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::Duration,
};

use evener_api::internal::{SequenceLocks, Slot};
use evener_core::{
    balance::{Placed, Quotas, deal},
    command::Announcement,
    common::SegmentId,
    delivery::{
        quarantine::Isolation,
        responsiveness::{self, WorkerStatus},
        slots::Rank,
    },
    processor::{blame::PlaceId, capacity::SlotShare},
};
use parking_lot::Mutex;
use tokio::{
    sync::{Semaphore, watch},
    time::sleep,
};

use super::{
    Abilities, CONNECT_WAIT, Connection, Needed, NeededTypes, NoAnswer, Remote, RemoteWorker, RemoteWorkers,
    SEGMENT_PERMITS, Task, WORKERS_MAX, places::Ejected, slots::Division, task::ROW_MAX,
};
use crate::handler::Verdict;

/// The back-off of a segment that is about to move to a node with a worker.
const MOVE_WAIT: Duration = Duration::from_millis(100);

/// What the log says about a processor on this node.
#[derive(Default, PartialEq)]
pub(crate) struct Placement {
    /// The segments that this node owns, in order.
    pub owned: Vec<SegmentId>,
    /// How many of them each announced worker gets; `None` if they are dealt out in turn.
    pub quotas: Option<Quotas>,
    /// This node's part of the slots of each worker, by its instance number.
    pub slot_shares: BTreeMap<u32, SlotShare>,
    /// Whether the processor is [automatic](evener_core::processor::Processor::is_automatic).
    pub is_automatic: bool,
    /// Whether the cluster has other members.
    pub has_peers: bool,
    /// Whether other nodes have workers and take these segments.
    pub is_served_elsewhere: bool,
    /// Whether another node has a responsive worker.
    pub is_responsive_elsewhere: bool,
    /// The instances that are hung on other nodes.
    pub hung_elsewhere: BTreeSet<u32>,
}

type Holders = BTreeMap<SegmentId, Arc<RemoteWorker>>;

/// The workers of one processor.
pub(super) struct Pool {
    processor: String,
    /// All workers in the order in which they connected, each with the status that it had at the last update.
    pub connected: Mutex<Vec<(Arc<RemoteWorker>, WorkerStatus)>>,
    /// Those at which every call fails.
    pub ejected: Mutex<Ejected>,
    /// Those that get tasks.
    pub workers: watch::Sender<Vec<Arc<RemoteWorker>>>,
    /// Signalled when a task that no worker could take may find one.
    pub available: watch::Sender<()>,
    /// Signalled at each update.
    pub dealt: watch::Sender<()>,
    /// Signalled at each update of any pool of this node.
    changes: watch::Sender<()>,
    /// Each has [`SEGMENT_PERMITS`].
    pub segments: Mutex<BTreeMap<SegmentId, Arc<Semaphore>>>,
    /// The sequences of unanswered events.
    pub sequences: SequenceLocks,
    /// Has one permit, for a hook of a replay.
    pub hook: Arc<Semaphore>,
    pub isolation: Mutex<Isolation>,
    placement: Mutex<Placement>,
    /// That of the placement, which is locked while the workers change.
    is_automatic: AtomicBool,
    /// The worker to which each segment of this node is dealt, if it has any that get tasks. The segments that have
    /// changed their workers most recently come last, and are the first to change them again.
    dealt_to: Mutex<Vec<(SegmentId, Arc<RemoteWorker>)>>,
    /// The segments that are placed by their load.
    pub placed: Mutex<Placed<PlaceId>>,
    /// The worker that has each segment, by its load or else as it is dealt.
    pub holders: Mutex<Holders>,
    pub division: Mutex<Division>,
    /// The instance numbers of the workers that have asked to stop, until the timeline has them.
    pub stopped: Mutex<BTreeSet<u32>>,
}

impl RemoteWorkers {
    /// Returns whether a connected worker of a processor has a process manager; `None` if none is connected.
    pub(crate) fn has_manager(&self, processor: &str) -> Option<bool> {
        self.pool(processor).workers.borrow().iter().map(|worker| worker.abilities.own_streams).max()
    }

    /// Watches workers connect, disconnect, hang and recover.
    pub(crate) fn changes(&self) -> watch::Receiver<()> {
        self.changes.subscribe()
    }

    /// Takes the placement of a processor, and returns what to announce of its workers.
    pub(crate) fn place(&self, processor: &str, placement: Placement) -> Announcement {
        let pool = self.pool(processor);
        let is_new = {
            let mut known = pool.placement.lock();
            if placement.has_peers && placement.owned != known.owned {
                let arrived = placement.owned.iter().filter(|it| known.owned.binary_search(it).is_err());
                arrived.for_each(|segment| pool.isolation.lock().add_segment(*segment, ROW_MAX));
            }
            std::mem::replace(&mut *known, placement) != *known
        };
        if is_new {
            pool.update();
        }
        let connected = pool.connected.lock();
        let workers = u16::try_from(pool.workers.borrow().len()).expect("there are at most WORKERS_MAX");
        let ejected = pool.ejected.lock();
        let has_responsive =
            connected.iter().any(|it| it.1 == WorkerStatus::Responsive && !ejected.contains(it.0.place));
        let overdue = connected.iter().filter(|(it, _)| it.is_overdue()).map(|(it, _)| it.abilities.instance);
        let overdue = overdue.collect::<BTreeSet<_>>().into_iter().collect();
        Announcement { workers, stand_ins: if has_responsive { 0 } else { workers }, overdue }
    }

    /// Returns the workers of a processor that get events, as they are announced, each with its number of segments.
    pub(crate) fn shares(&self, processor: &str) -> Quotas {
        let Some(pool) = self.pools.lock().get(processor).cloned() else { return Quotas::new() };
        let dealt = |worker: Arc<RemoteWorker>| count_of(pool.dealt_to.lock().iter().map(|(_, it)| it), &worker);
        let mut shares: Quotas = pool.usable().into_iter().map(|it| (it.abilities.instance, dealt(it))).collect();
        shares.sort_by_key(|(instance, _)| *instance);
        shares.dedup_by(|(instance, more), (first, count)| {
            let is_same = *instance != 0 && instance == first;
            *count += if is_same { *more } else { 0 };
            is_same
        });
        shares
    }

    /// Takes the segments from the workers of processors that no longer exist.
    pub(crate) fn clear_deleted(&self, exists: impl Fn(&str) -> bool) {
        for pool in self.pools.lock().values() {
            if !pool.placement.lock().owned.is_empty() && !exists(&pool.processor) {
                *pool.placement.lock() = Placement::default();
                pool.update();
            }
        }
    }

    /// Returns whether all workers of a processor that have a database have a hook before a replay; `None` if none has
    /// a database.
    pub(crate) fn clears_tables(&self, processor: &str) -> Option<bool> {
        let pool = self.pools.lock().get(processor).cloned()?;
        let connected = pool.connected.lock();
        let abilities = connected.iter().map(|(worker, _)| &worker.abilities);
        abilities.filter(|it| it.checkpoint).map(|it| it.before_replay).min()
    }
}

impl Pool {
    pub(super) fn new(processor: &str, changes: watch::Sender<()>) -> Self {
        let (connected, ejected, workers, available, dealt, segments, sequences, placement, holders) =
            Default::default();
        let (processor, hook) = (processor.to_owned(), Arc::new(Semaphore::new(1)));
        Self {
            processor,
            connected,
            ejected,
            workers,
            available,
            dealt,
            changes,
            segments,
            sequences,
            hook,
            isolation: Mutex::default(),
            placement,
            is_automatic: AtomicBool::new(false),
            dealt_to: Mutex::default(),
            placed: Mutex::default(),
            holders,
            division: Mutex::default(),
            stopped: Mutex::default(),
        }
    }

    pub(super) fn permits_of(&self, segment: SegmentId) -> Arc<Semaphore> {
        let all = || Arc::new(Semaphore::new(SEGMENT_PERMITS as usize));
        self.segments.lock().entry(segment).or_insert_with(all).clone()
    }

    /// Connects a worker; none if too many are connected.
    pub(super) fn add(self: &Arc<Self>, credits: u32, abilities: Abilities) -> Option<Connection> {
        let mut connected = self.connected.lock();
        if connected.len() >= WORKERS_MAX {
            return None;
        }
        // Workers without names are numbered for each address, so that one of them has the same name on every node.
        let address = abilities.address.map(|address| address.to_string()).unwrap_or_default();
        let mut numbered = (1..).map(|number| format!("{address}#{number}"));
        let name = Some(abilities.name.clone()).filter(|name| !name.is_empty());
        let name = name.or_else(|| numbered.find(|name| connected.iter().all(|(it, _)| it.name != *name)))?;
        let (connection, worker) = Connection::open(self.clone(), name, credits, abilities);
        connected.push((worker, WorkerStatus::Responsive));
        drop(connected);
        self.update();
        Some(connection)
    }

    pub(super) fn remove(&self, worker: &Arc<RemoteWorker>) {
        self.connected.lock().retain(|(known, _)| !Arc::ptr_eq(known, worker));
        self.update();
    }

    /// Decides again which workers get tasks.
    pub(super) fn update(&self) {
        let (placement, mut connected) = (self.placement.lock(), self.connected.lock());
        for (worker, known) in &mut *connected {
            let instance = worker.abilities.instance;
            let status = match worker.status() {
                WorkerStatus::Responsive if instance != 0 && placement.hung_elsewhere.contains(&instance) => {
                    WorkerStatus::Hung
                }
                status => status,
            };
            let (processor, name) = (&self.processor, &worker.name);
            match (std::mem::replace(known, status) == WorkerStatus::Responsive, status == WorkerStatus::Responsive) {
                (true, false) => {
                    tracing::warn!(processor, worker = name, "a worker does not answer in time; using others")
                }
                (false, true) => tracing::info!(processor, worker = name, "a worker gets events again"),
                _ => {}
            }
        }
        let all = connected.iter().map(|(it, status)| (it.clone(), *status, self.ejected.lock().contains(it.place)));
        let usable = responsiveness::usable(all, placement.is_responsive_elsewhere);
        self.deal(&placement, &usable);
        let count = usable.len();
        if self.workers.send_replace(usable).len() < count {
            self.available.send_replace(());
        }
        self.dealt.send_replace(());
        self.changes.send_replace(());
    }

    /// Deals the segments of this node out to the workers that get tasks.
    fn deal(&self, placement: &Placement, usable: &[Arc<RemoteWorker>]) {
        let mut holders = self.dealt_to.lock();
        let turns: Vec<(SegmentId, usize)> = match &placement.quotas {
            Some(quotas) => {
                let mut arrived: BTreeSet<SegmentId> = placement.owned.iter().copied().collect();
                let kept = holders.iter().filter(|(segment, _)| arrived.remove(segment));
                let mut order: Vec<_> = kept.map(|(segment, worker)| (*segment, turn_of(usable, worker))).collect();
                order.extend(arrived.into_iter().map(|segment| (segment, None)));
                let previous: Vec<_> = order.iter().map(|(_, turn)| *turn).collect();
                let mut dealt: Vec<_> = order.into_iter().zip(deal(&previous, &quotas_of(usable, quotas))).collect();
                dealt.sort_by_key(|((_, previous), turn)| *previous != Some(*turn));
                dealt.into_iter().map(|((segment, _), turn)| (segment, turn)).collect()
            }
            None => placement.owned.iter().copied().zip((0..usable.len()).cycle()).collect(),
        };
        *holders = turns.into_iter().map(|(segment, turn)| (segment, usable[turn].clone())).collect();
        let placed = self.placed.lock();
        let holder = |(segment, dealt): &(SegmentId, Arc<RemoteWorker>)| {
            let place = placed.get(segment).filter(|place| **place != dealt.place);
            (*segment, place.and_then(|place| usable.iter().find(|it| it.place == *place)).unwrap_or(dealt).clone())
        };
        *self.holders.lock() = holders.iter().map(holder).collect();
        self.is_automatic.store(placement.is_automatic, Relaxed);
        self.division.lock().apply(usable, &placement.slot_shares, placement.is_automatic);
    }

    pub(super) fn is_automatic(&self) -> bool {
        self.is_automatic.load(Relaxed)
    }

    /// Waits for a slot of the worker that has a segment, if one has it.
    pub(super) async fn slot(&self, segment: SegmentId, rank: Rank) -> Slot {
        let (mut dealt, holder) = (self.dealt.subscribe(), || self.holders.lock().get(&segment).cloned());
        while let Some(worker) = holder() {
            let stays = || holder().is_some_and(|it| Arc::ptr_eq(&it, &worker));
            tokio::select! {
                biased;
                () = async { while dealt.changed().await.is_ok() && stays() {} } => {}
                slot = worker.slots.acquire(rank) => return slot,
            }
        }
        Slot::default()
    }

    /// Returns the segments that are dealt to a worker.
    pub(super) fn segments_of(&self, worker: &Arc<RemoteWorker>) -> Vec<SegmentId> {
        self.holders.lock().iter().filter(|(_, it)| Arc::ptr_eq(it, worker)).map(|(segment, _)| *segment).collect()
    }

    /// Returns the worker that is needed, unless it is stuck at one of these tasks. A segment keeps its worker while
    /// the processor keeps its workers and this node its segments.
    pub(super) fn find(&self, needed: Needed<'_>, tasks: &[Task], types: &NeededTypes) -> Option<Arc<RemoteWorker>> {
        let workers = self.usable();
        let turn = match needed {
            Needed::OfSegment(segment) | Needed::OtherThan(segment, _) | Needed::WithHooks(segment) => {
                self.holders.lock().get(&segment).and_then(|it| turn_of(&workers, it)).unwrap_or(segment.0 as usize)
            }
            Needed::WithFunction(..) => 0,
        };
        let takes =
            |it: &&Arc<RemoteWorker>| tasks.iter().flat_map(Task::types).all(|kind| it.abilities.takes(kind, types));
        let (before, from) = workers.split_at(turn % workers.len().max(1));
        let mut in_turn = from.iter().chain(before).filter(takes);
        let found = match needed {
            Needed::OfSegment(_) => in_turn.find(|it| !it.is_stuck_at(tasks)),
            Needed::OtherThan(_, avoided) => in_turn
                .filter(|it| !it.is_stuck_at(tasks))
                .min_by_key(|it| avoided.iter().rposition(|id| *id == it.place)),
            Needed::WithHooks(_) => workers.iter().find(|it| it.abilities.hooks).or_else(|| in_turn.next()),
            Needed::WithFunction(component, function) => {
                in_turn.find(|it| it.abilities.functions.get(component).is_some_and(|known| known == function))
            }
        };
        found.cloned()
    }

    /// Returns a copy of the workers that get tasks. The announcer updates them under the lock of the state, so they
    /// must not be borrowed while [`NeededTypes`] is asked.
    pub(super) fn usable(&self) -> Vec<Arc<RemoteWorker>> {
        self.workers.borrow().clone()
    }

    /// Returns whether any worker has hooks, even if it is hung.
    pub(super) fn has_hooks(&self) -> bool {
        self.connected.lock().iter().any(|(worker, _)| worker.abilities.hooks)
    }

    fn is_served_elsewhere(&self) -> bool {
        let is_served = self.placement.lock().is_served_elsewhere;
        is_served && self.workers.borrow().is_empty()
    }
}

fn count_of<'h>(holders: impl Iterator<Item = &'h Arc<RemoteWorker>>, worker: &Arc<RemoteWorker>) -> u64 {
    holders.filter(|it| Arc::ptr_eq(it, worker)).count() as u64
}

fn turn_of(workers: &[Arc<RemoteWorker>], worker: &Arc<RemoteWorker>) -> Option<usize> {
    workers.iter().position(|it| Arc::ptr_eq(it, worker))
}

/// Returns the quota of each worker. The connections of one worker divide its quota, and workers without an instance
/// number take theirs in order. A worker has none until it is announced.
fn quotas_of(workers: &[Arc<RemoteWorker>], quotas: &Quotas) -> Vec<u64> {
    let quota = |(turn, worker): (usize, &Arc<RemoteWorker>)| {
        let instance = worker.abilities.instance;
        let count = |among: &[Arc<RemoteWorker>]| among.iter().filter(|it| it.abilities.instance == instance).count();
        let (nth, connections) = (count(&workers[..turn]), count(workers) as u64);
        let mut own = quotas.iter().filter(|(known, _)| *known == instance).map(|(_, quota)| *quota);
        match instance {
            0 => own.nth(nth),
            _ => own.next().map(|quota| quota.saturating_sub(nth as u64).div_ceil(connections)),
        }
    };
    workers.iter().enumerate().map(quota).map(Option::unwrap_or_default).collect()
}

impl Remote {
    /// Waits until a worker can take these tasks, unless the segments are moving to other nodes.
    pub(super) async fn connected(&self, needed: Needed<'_>, tasks: &[Task]) -> Result<Arc<RemoteWorker>, NoAnswer> {
        if let Some(worker) = self.pool.find(needed, tasks, &*self.needed) {
            return Ok(worker);
        }
        let mut workers = self.pool.workers.subscribe();
        let waits = || self.pool.find(needed, tasks, &*self.needed).is_none() && !self.pool.is_served_elsewhere();
        tokio::select! {
            biased;
            () = async { while waits() && workers.changed().await.is_ok() {} } => {}
            () = sleep(CONNECT_WAIT) => {}
        }
        self.pool.find(needed, tasks, &*self.needed).ok_or_else(|| {
            if let Err(no_handler) = tasks.iter().flat_map(Task::types).try_for_each(|kind| self.check_handled(kind)) {
                return NoAnswer::Unable(no_handler.into_cause());
            }
            let hung =
                self.pool.connected.lock().iter().find(|it| it.1 != WorkerStatus::Responsive).map(|it| it.0.clone());
            match (needed, hung) {
                (_, Some(hung)) => self.lacks(&format!("only a hung worker, {},", hung.name)),
                (Needed::WithFunction(_, function), _) => {
                    self.lacks(&format!("no worker that has the function {function}"))
                }
                _ => self.lacks("no worker"),
            }
        })
    }

    /// Checks that one of the workers takes a type, if any are connected.
    pub(super) fn check_handled(&self, kind: &str) -> Result<(), NoAnswer> {
        let workers = self.pool.usable();
        if workers.is_empty() || workers.iter().any(|worker| worker.abilities.takes(kind, &*self.needed)) {
            return Ok(());
        }
        let (node, processor) = (&self.node, &self.processor);
        Err(NoAnswer::NoHandler(format!(
            "no worker on node {node} has a handler for {kind}: start one that has, or skip all such events by \
             removing the type with `evener processor edit {processor}`"
        )))
    }

    /// Shortens the back-off of a segment that lacks a worker only on this node.
    pub(super) fn before_move(&self, verdict: Verdict) -> Verdict {
        match verdict {
            Verdict::Unable { cause, after: None } if self.pool.is_served_elsewhere() => {
                Verdict::Unable { cause, after: Some(MOVE_WAIT) }
            }
            verdict => verdict,
        }
    }
}
