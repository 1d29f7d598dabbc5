//! Clusters in memory, for tests of a program's processors.
//!
//! [`Node::ephemeral`](crate::Node::ephemeral) is a single node. A [`TestCluster`] has several, which a test can crash,
//! partition and restart. Both run the real code on simulated disks and a simulated network, and use the clock of the
//! test's runtime: if that is paused, a test never waits in real time. A [`Scenario`] tests one processor: given these
//! events, when these follow, then it emits those.

mod scenario;

use std::{collections::BTreeMap, sync::Arc};

use evener_cluster::{
    sim_wire::{self, SimNet},
    transport::PausableClock,
};
use evener_store::disk::{DiskImage, FaultyDisk, Scheduler};

use crate::{
    ResetAt, ResetRequest,
    error::ApiError,
    node::{Environment, Node, NodeBuilder},
    settings::{Address, Settings},
};

pub use scenario::{Scenario, ScenarioResult};

/// A cluster in memory, whose nodes are numbered from 1.
///
/// ```
/// use evener::{node::NodeBuilder, prelude::*, testing::TestCluster};
/// use std::{collections::BTreeSet, sync::{Arc, Mutex}};
///
/// #[derive(Event, Serialize, Deserialize)]
/// #[event(name = "order.placed.v1", key = order)]
/// struct Placed { order: u32 }
///
/// async fn ship(event: Placed, State(shipped): State<Arc<Mutex<BTreeSet<u32>>>>) {
///     shipped.lock().unwrap().insert(event.order);
/// }
///
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result {
/// # tokio::time::pause();
/// // #[tokio::test(start_paused = true)]: given three nodes that run the same program …
/// let shipped = Arc::new(Mutex::new(BTreeSet::new()));
/// let state = shipped.clone();
/// let program = move |node: NodeBuilder| node.processor(Processor::new("ship").on(ship).with_state(state.clone()));
/// let mut cluster = TestCluster::start(3, program).await?;
/// // … when one of them loses its power …
/// cluster.node(1).append("orders", [Placed { order: 1 }]).await?;
/// cluster.crash(1).await;
/// cluster.node(2).append("orders", [Placed { order: 2 }]).await?;
/// // … then the others continue.
/// cluster.node(2).caught_up("ship").await?;
/// assert_eq!(shipped.lock().unwrap().len(), 2);
/// cluster.restart(1).await?;
/// # Ok(())
/// # }
/// ```
pub struct TestCluster {
    program: Box<dyn Fn(NodeBuilder) -> NodeBuilder + Send>,
    net: SimNet,
    clock: PausableClock,
    disks: BTreeMap<u32, FaultyDisk>,
    nodes: BTreeMap<u32, Node>,
    crashes: u64,
}

impl TestCluster {
    /// Starts a cluster of this many nodes. `program` adds the processors, and may change settings; it is called for
    /// each start of a node.
    ///
    /// # Errors
    /// If a node does not start.
    pub async fn start(
        nodes: u32,
        program: impl Fn(NodeBuilder) -> NodeBuilder + Send + 'static,
    ) -> Result<Self, ApiError> {
        let net = SimNet::new(sim_wire::Settings::seeded(rand::random()));
        let (clock, disks) = (PausableClock::start(), BTreeMap::new());
        let mut cluster = Self { program: Box::new(program), net, clock, disks, nodes: BTreeMap::new(), crashes: 0 };
        for nth in 1..=nodes.max(1) {
            cluster.restart(nth).await?;
        }
        Ok(cluster)
    }

    /// Returns a node that is up.
    ///
    /// # Panics
    /// If it is not.
    #[must_use]
    pub fn node(&self, nth: u32) -> &Node {
        let up = || self.nodes.keys().map(u32::to_string).collect::<Vec<_>>().join(", ");
        self.nodes.get(&nth).unwrap_or_else(|| panic!("node {nth} is not up; running nodes: {}", up()))
    }

    /// Cuts the power of a node: its handlers end where they are, and its disk loses what was not synced.
    ///
    /// # Panics
    /// If it is not up.
    pub async fn crash(&mut self, nth: u32) {
        let node = self.node(nth).clone();
        self.nodes.remove(&nth);
        self.crashes += 1;
        let disk = self.disks.get_mut(&nth).expect("a node that was started has a disk");
        *disk = disk.crash(self.crashes);
        self.net.kill(&host(nth));
        node.kill().await;
    }

    /// Starts a crashed node again with what its disk has kept, or a new node, which joins the cluster.
    ///
    /// # Errors
    /// If it does not start.
    pub async fn restart(&mut self, nth: u32) -> Result<(), ApiError> {
        let address = |nth| format!("{}:4751", host(nth)).parse::<Address>().expect("a host and a port");
        let members = self.nodes.keys().copied().filter(|member| *member != nth).map(address).collect();
        let disk = self.disks.entry(nth).or_insert_with(|| FaultyDisk::new(DiskImage::default(), scheduler()));
        let environment = Environment {
            disk: Arc::new(disk.clone()),
            transport: Arc::new(self.net.host(&host(nth))),
            clock: Arc::new(self.clock),
            seed: rand::random(),
        };
        let settings = Settings {
            name: host(nth),
            peer_listen: address(nth),
            insecure_listen: true,
            bootstrap: self.disks.len() == 1,
            join: members,
            ..Settings::default()
        };
        let builder = (self.program)(Node::with(settings).with_environment(environment));
        self.nodes.insert(nth, builder.start().await?);
        Ok(())
    }

    /// Cuts these nodes off from all others, until [`Self::heal`]. They do not notice it at once.
    pub fn partition(&self, nodes: &[u32]) {
        let (one, other): (Vec<u32>, Vec<u32>) = self.disks.keys().partition(|nth| nodes.contains(nth));
        let names = |nodes: Vec<u32>| nodes.into_iter().map(host).collect::<Vec<_>>();
        let (one, other) = (names(one), names(other));
        let [one, other] = [&one, &other].map(|names| names.iter().map(String::as_str).collect::<Vec<_>>());
        self.net.partition(&one, &other);
    }

    /// Ends all partitions.
    pub fn heal(&self) {
        self.net.heal();
    }

    /// Replays all events through a processor, and waits for the replay to finish.
    ///
    /// # Errors
    /// If there is no such processor, or no majority of the nodes.
    ///
    /// # Panics
    /// If no node is up.
    pub async fn replay(&self, processor: &str) -> Result<(), ApiError> {
        let node = self.nodes.values().next().expect("a node is up");
        node.processor(processor).reset(ResetRequest::to(ResetAt::Beginning)).await?;
        node.caught_up(processor).await
    }
}

fn host(nth: u32) -> String {
    format!("n{nth}")
}

/// Returns a scheduler that runs the jobs of a disk in order, on the current runtime.
fn scheduler() -> Scheduler {
    let (sender, mut jobs) = tokio::sync::mpsc::unbounded_channel::<Box<dyn FnOnce() + Send>>();
    tokio::spawn(async move {
        while let Some(job) = jobs.recv().await {
            job();
        }
    });
    Arc::new(move |job| drop(sender.send(job)))
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use parking_lot::Mutex;

    use super::*;
    use crate::prelude::*;

    #[derive(Event, Serialize, Deserialize)]
    #[event(name = "counted.v1", key = key)]
    struct Counted {
        key: u32,
        nth: u32,
    }

    type Seen = Arc<Mutex<Vec<(u32, u32, bool)>>>;

    async fn record(event: Counted, Replaying(replaying): Replaying, State(seen): State<Seen>) {
        seen.lock().push((event.key, event.nth, replaying));
    }

    async fn cluster(nodes: u32) -> (TestCluster, Seen) {
        let seen = Seen::default();
        let state = seen.clone();
        let program = move |node: NodeBuilder| node.processor(Processor::new("p").on(record).with_state(state.clone()));
        (TestCluster::start(nodes, program).await.unwrap(), seen)
    }

    fn events(nth: u32) -> impl Iterator<Item = Counted> {
        (0..8).map(move |key| Counted { key, nth })
    }

    /// Asserts that every event was handled, in order for each key, apart from repetitions.
    fn assert_complete(seen: &Seen, count: u32) {
        for key in 0..8 {
            let mut handled: Vec<u32> = seen.lock().iter().filter(|seen| seen.0 == key).map(|seen| seen.1).collect();
            handled.dedup();
            let last_run = handled.iter().rposition(|nth| *nth == 0).unwrap();
            assert_eq!(handled[last_run..], (0..count).collect::<Vec<_>>(), "key {key}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_cluster_survives_crashes_and_partitions_in_virtual_time() {
        let begun = std::time::Instant::now();
        let (mut cluster, seen) = cluster(3).await;
        for nth in 0..6 {
            let (down, up) = (1 + nth % 3, 1 + (nth + 1) % 3);
            match nth % 2 {
                0 => cluster.crash(down).await,
                _ => cluster.partition(&[down]),
            }
            cluster.node(up).append("s", events(nth)).await.unwrap();
            cluster.node(up).caught_up("p").await.unwrap();
            assert_complete(&seen, nth + 1);
            match nth % 2 {
                0 => cluster.restart(down).await.unwrap(),
                _ => cluster.heal(),
            }
        }
        cluster.restart(4).await.unwrap();
        cluster.node(4).caught_up("p").await.unwrap();
        assert!(begun.elapsed() < Duration::from_secs(60), "time is virtual");
    }

    #[tokio::test(start_paused = true)]
    async fn a_replay_handles_everything_again_and_marks_it() {
        let (cluster, seen) = cluster(1).await;
        cluster.node(1).append("s", events(0)).await.unwrap();
        cluster.node(1).caught_up("p").await.unwrap();
        assert!(seen.lock().drain(..).all(|(.., replaying)| !replaying));
        cluster.replay("p").await.unwrap();
        let seen = seen.lock().clone();
        assert!(seen.len() == 8 && seen.iter().all(|(.., replaying)| *replaying), "{seen:?}");
    }
}
