//! The engine of a node: its member of the cluster, the status of its actors and of other members, and its health.

pub(super) mod bridge_reports;
pub(super) mod lag_counter;
mod last_backup;
pub(crate) mod leader;
pub(super) mod monitor;
pub(super) mod pace;
pub(crate) mod peers;
pub(super) mod quotes;
pub(super) mod stall_timer;

use std::{
    collections::BTreeMap,
    fmt,
    sync::{Arc, OnceLock, Weak},
    time::Duration,
};

use evener_api::internal::{Blocker, HandlerWatch};
use evener_cluster::Cluster;
use evener_core::{
    common::{NodeId, Timestamp},
    state::State,
};
use tokio::{sync::Semaphore, time::Instant};

use self::{
    lag_counter::LagCounter,
    monitor::Monitor,
    pace::Paces,
    peers::{Peers, Report},
};
use super::gateway::GatewayState;
use crate::{
    api::Security,
    error::ApiError,
    metrics::Metrics,
    runners::remote::RemoteWorkers,
    security::OwnCa,
    settings::{OperatingSettings, SecuritySettings, Settings},
    status::{LocalStall, SegmentsWanted, StatusBoard},
    text::describe::time_text,
};

/// Changes answer within this time: with their outcome, or with what they wait for.
pub(super) const ANSWER_WAIT: Duration = Duration::from_secs(2);
/// The most audit events that wait for a leader or for disk space. Further ones are only logged.
pub(super) const AUDITS_PENDING_MAX: usize = 1_024;
/// The erasures that are prepared at a time. A burst would otherwise fill the queue of searches, which reads need too.
const ERASURES_PREPARING_MAX: usize = 32;

/// Answers requests. Clones share the same state.
#[derive(Clone)]
pub struct Engine(Arc<Inner>);

/// A handle that does not keep the engine alive.
#[derive(Clone)]
pub(super) struct WeakEngine(Weak<Inner>);

impl WeakEngine {
    pub(super) fn upgrade(&self) -> Option<Engine> {
        self.0.upgrade().map(Engine)
    }
}

struct Inner {
    cluster: Cluster,
    board: StatusBoard,
    metrics: Metrics,
    peers: Peers,
    gateway: GatewayState,
    permissions: Permissions,
    paces: Paces,
    lag_counter: LagCounter,
    /// The room for audit events that wait to be appended.
    audits: Arc<Semaphore>,
    /// The turns of erasures to be prepared and proposed.
    erasure_turns: Semaphore,
    begun: Instant,
    monitor: OnceLock<Monitor>,
    /// Set on a test node. The holder of the lock advances its time.
    test_time: OnceLock<parking_lot::Mutex<()>>,
    own_ca: OnceLock<Arc<OwnCa>>,
    security: OnceLock<Box<dyn Fn() -> Security + Send + Sync>>,
}

/// The permissions of processors that clients create on this node.
#[derive(Clone, Debug, Default)]
pub struct Permissions {
    /// Whether they may run programs.
    pub exec: bool,
    /// The hosts that their webhooks may be sent to.
    pub webhook_hosts: Vec<String>,
}

impl fmt::Debug for Engine {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Engine").field("node", &self.0.cluster.me()).finish_non_exhaustive()
    }
}

/// Reports of nodes on processors, which are not in the replicated state.
#[derive(Debug, Default)]
pub(super) struct OfProcessors {
    /// Segments that are stalled.
    pub(super) stalls: Vec<LocalStall>,
    /// What blocks them, by the epochs of their claims.
    pub(super) blockers: BTreeMap<u64, Blocker>,
    /// What the nodes suspect about failures, each with the name of its node.
    pub(super) suspicions: Vec<(String, evener_api::internal::Suspicion)>,
    /// What each node that has answered and its workers do, by the number of the processor.
    pub(super) usage: BTreeMap<u32, Vec<Vec<evener_core::status::bottleneck::Usage>>>,
    /// Nodes by name, and the processors for which their programs request another number of segments.
    pub(super) segments_wanted: Vec<(String, SegmentsWanted)>,
}

impl Engine {
    /// Returns the engine of this member.
    #[must_use]
    pub fn new(cluster: Cluster, board: StatusBoard, metrics: Metrics, permissions: Permissions) -> Self {
        let (peers, paces, lag_counter) = (Peers::default(), Paces::default(), LagCounter::default());
        let (audits, begun) = (Arc::new(Semaphore::new(AUDITS_PENDING_MAX)), Instant::now());
        let security = OnceLock::new();
        Self(Arc::new(Inner {
            cluster,
            board,
            metrics,
            peers,
            gateway: GatewayState::default(),
            permissions,
            paces,
            lag_counter,
            audits,
            erasure_turns: Semaphore::new(ERASURES_PREPARING_MAX),
            begun,
            monitor: OnceLock::new(),
            test_time: OnceLock::new(),
            own_ca: OnceLock::new(),
            security,
        }))
    }

    /// Sets the function that reports the protection of this node's ports.
    pub(crate) fn report_security(&self, report: impl Fn() -> Security + Send + Sync + 'static) {
        let _ = self.0.security.set(Box::new(report));
    }

    /// Sets what the verdict needs beside the cluster. It has no effect after the first request.
    pub(crate) fn set_monitor(&self, monitor: Monitor) {
        let _ = self.0.monitor.set(monitor);
    }

    /// Sets the settings of the verdict for an engine without a node, as in the simulator.
    pub fn set_operating(&self, settings: &OperatingSettings, remote: RemoteWorkers, handlers: HandlerWatch) {
        let groups = (&Settings::default(), &SecuritySettings::default(), settings);
        self.set_monitor(Monitor::new(groups, false, remote).watching(handlers));
    }

    /// Sets the cluster's own CA, as far as this node has it.
    pub(crate) fn set_own_ca(&self, ca: Arc<OwnCa>) {
        let _ = self.0.own_ca.set(ca);
    }

    /// Lets clients advance the time of this node.
    pub fn become_test_node(&self) {
        self.0.test_time.get_or_init(Default::default);
    }

    pub(super) fn test_time(&self) -> Option<&parking_lot::Mutex<()>> {
        self.0.test_time.get()
    }

    pub(super) fn own_ca(&self) -> Option<&OwnCa> {
        self.0.own_ca.get().map(Arc::as_ref)
    }

    pub(super) fn monitor(&self) -> &Monitor {
        self.0.monitor.get_or_init(Monitor::default)
    }

    /// Returns the protection of this node's ports.
    pub(crate) fn security(&self) -> Option<Security> {
        self.0.security.get().map(|report| report())
    }

    /// Waits until this node is asked to leave the cluster. The caller then drains the node and leaves.
    pub async fn asked_to_leave(&self) {
        let mut changes = self.cluster().changes();
        loop {
            changes.mark_unchanged();
            let me = self.cluster().me();
            if self.cluster().state().members.get(&me).is_some_and(|member| member.leaving) {
                return;
            }
            if changes.changed().await.is_err() {
                return std::future::pending().await;
            }
        }
    }

    /// Returns a handle that does not keep the engine alive.
    pub(super) fn downgrade(&self) -> WeakEngine {
        WeakEngine(Arc::downgrade(&self.0))
    }

    pub(crate) fn cluster(&self) -> &Cluster {
        &self.0.cluster
    }

    pub(super) fn permissions(&self) -> &Permissions {
        &self.0.permissions
    }

    pub(super) fn audits(&self) -> &Arc<Semaphore> {
        &self.0.audits
    }

    pub(super) fn erasure_turns(&self) -> &Semaphore {
        &self.0.erasure_turns
    }

    pub(super) fn gateway(&self) -> &GatewayState {
        &self.0.gateway
    }

    pub(super) fn paces(&self) -> &Paces {
        &self.0.paces
    }

    pub(super) fn lag_counter(&self) -> &LagCounter {
        &self.0.lag_counter
    }

    /// Returns the board on which this node's actors publish.
    pub fn board(&self) -> &StatusBoard {
        &self.0.board
    }

    /// Returns the metrics of this node.
    pub fn metrics(&self) -> &Metrics {
        &self.0.metrics
    }

    pub(super) fn uptime(&self) -> Duration {
        self.0.begun.elapsed()
    }

    /// Returns the status of the other members that `meant` selects and that answer.
    pub(super) async fn status_of(&self, meant: impl Fn(&State, NodeId) -> bool) -> BTreeMap<NodeId, Arc<Report>> {
        let me = self.cluster().me();
        let others = {
            let state = self.cluster().state();
            let meant = |node: &&NodeId| **node != me && meant(&state, **node);
            state.members.keys().filter(meant).copied().collect()
        };
        self.0.peers.ask(self.cluster(), others).await
    }

    /// Returns the status of another member, bypassing the cache.
    pub(super) async fn fresh_status(&self, member: NodeId) -> Option<Arc<Report>> {
        self.0.peers.refresh(self.cluster(), member).await
    }

    /// Converts an error of the cluster to one for clients, with the leader's HTTP address.
    pub(crate) fn api_error(&self, error: evener_cluster::Error) -> ApiError {
        let leader =
            error.leader.and_then(|leader| self.cluster().state().members.get(&leader).map(|m| m.http.clone()));
        ApiError::from(error).leader(leader)
    }
}

/// The current time by the log's clock, which may be ahead, and by the wall clock. Both clocks lock the state, so read
/// them before locking it.
#[derive(Clone, Copy, Debug)]
pub(super) struct Now {
    pub(super) log: Timestamp,
    wall: Timestamp,
}

impl Now {
    pub(super) fn of(cluster: &Cluster) -> Self {
        Self { log: cluster.log_time(), wall: cluster.wall_time() }
    }

    /// Formats a time that the log has scheduled as wall clock time.
    pub(super) fn due_text(&self, due: Timestamp) -> String {
        let passed = u64::try_from(self.log.since(due).as_millis()).unwrap_or(u64::MAX);
        time_text(Timestamp(self.wall.after(due.since(self.log)).0.saturating_sub(passed)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn due_times_are_shown_in_wall_clock_time() {
        let hour = 3_600_000;
        let now = Now { log: Timestamp(10_000 + hour), wall: Timestamp(10_000) };
        assert_eq!(now.due_text(Timestamp(12_000 + hour)), "1970-01-01T00:00:12Z", "two seconds to wait");
        assert_eq!(now.due_text(Timestamp(9_000 + hour)), "1970-01-01T00:00:09Z", "due a second ago");
    }
}
