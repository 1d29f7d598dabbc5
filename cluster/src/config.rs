//! The configuration of one node.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use evener_core::{
    command::RefusalReason,
    common::{ClusterId, FeatureLevel, Limits},
};
use evener_store::index::{FILTER_BYTES_MAX, PART_EVENTS};
use uuid::Uuid;

use crate::net::handshake::Authenticator;

/// The configuration of one node.
#[derive(Clone, Debug)]
pub struct Config {
    /// The node's name, unique among members.
    pub name: String,
    /// The address on which the node listens for peers. Port 0 lets the system choose.
    pub listen: String,
    /// The address at which peers reach the node, if it is not the listen address.
    pub peer: Option<String>,
    /// The address at which clients reach the node, published to the other members.
    pub http: String,
    /// The cluster to which the node belongs; any other is refused. `None` accepts any cluster.
    pub cluster: Option<ClusterId>,
    /// Whether to create a new cluster if the directory belongs to none. Refused if a cluster answers at `join`.
    pub bootstrap: bool,
    /// Addresses of members through which the node joins; one that answers is enough.
    pub join: Vec<String>,
    /// The feature level of the node's build.
    pub level: FeatureLevel,
    /// The embedded processors that the node can run, with their versions.
    pub capabilities: BTreeMap<String, Vec<u32>>,
    /// The node's share of the work, relative to the other nodes.
    pub weight: u32,
    /// The replicated limits of a new cluster.
    pub limits: Limits,
    /// The seed of all random numbers of this process, chosen at random by the caller.
    pub seed: u64,
    /// The random id from which this process's unique ids are derived, chosen by the caller.
    pub random_id: Uuid,
    /// Raft's timeouts.
    pub raft: Raft,
    /// How long a session lasts without a renewal.
    pub lease: Duration,
    /// The maximum number of voters; further members are learners.
    pub voters_max: usize,
    /// How long a voter may be down before a learner gets its vote. Zero disables replacement.
    pub replace_voter_after: Duration,
    /// The limits of proposals to the log.
    pub proposer: Proposer,
    /// The limits of long searches.
    pub searches: Searches,
    /// When checkpoints are written.
    pub checkpoint: Checkpoint,
    /// The number of free bytes below which appends are refused. `None` means the largest of 16 MiB, three chunks, and
    /// a hundredth of the file system, the last at most 4 GiB; 0 refuses no append.
    pub disk_reserve: Option<u64>,
    /// The bytes of its files that are read and checked per second, to find damage early; 0 checks none.
    pub scrub_bytes_per_second: u64,
    /// The most bytes that it copies per second from the files of another member at its start; 0 sets no limit.
    pub copy_bytes_per_second: u64,
    /// The settings of the log's files.
    pub journal: evener_store::JournalSettings,
    /// The archive, and the pace of erasures.
    pub storage: Storage,
    /// The function that describes why the log refused a command: this crate has the reasons as values only.
    pub describe: fn(&RefusalReason) -> String,
    /// The authentication of peers; `None` for plaintext.
    pub authenticator: Option<Arc<dyn Authenticator>>,
}

/// The archive, and the pace of erasures.
#[derive(Clone, Debug)]
pub struct Storage {
    /// The bucket of the archive.
    pub bucket: Option<Arc<dyn evener_store::archive::Bucket>>,
    /// The bytes of the newest sealed chunks that stay on the disk although they are archived.
    pub local_bytes: u64,
    /// The memory for archived frames.
    pub cache_bytes: usize,
    /// The most bytes of chunks that are examined, rewritten, uploaded or verified per second; 0 sets no limit.
    pub bytes_per_second: u64,
    /// The time between a fence and its deletions, in which a copy of the cluster can object.
    pub grace: Duration,
    /// An id of the data directory that a copy of its files does not have.
    pub directory: Option<u64>,
    /// A hash of where the node runs, which tells it from a node on a snapshot of its disk.
    pub place: u32,
    /// When the data directory was created, if the file system records that.
    pub created: Option<evener_core::common::Timestamp>,
    /// How long a compaction waits for a member that is not ready.
    pub compaction_wait: Duration,
    /// Returns the id by which emitted events name an event of a context.
    pub cause_id: fn(evener_core::common::ContextId, &evener_core::events::Event) -> Uuid,
}

impl Default for Storage {
    fn default() -> Self {
        let cache_bytes = evener_store::archive::CACHE_BYTES;
        Self {
            bucket: None,
            local_bytes: 8 << 30,
            cache_bytes,
            bytes_per_second: 64 << 20,
            grace: Duration::from_secs(15),
            directory: None,
            place: 0,
            created: None,
            compaction_wait: Duration::from_secs(60),
            cause_id: |_, event| event.id,
        }
    }
}

/// Raft's times.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Raft {
    /// How often the leader sends heartbeats.
    pub heartbeat: Duration,
    /// The shortest time without a message from the leader after which a voter campaigns.
    pub election_min: Duration,
    /// The longest such time.
    pub election_max: Duration,
    /// How long the thread of the disk polls for the next entry while a writer does not pause; zero for not at all.
    pub poll_time: Duration,
}

impl Raft {
    /// Returns the timeouts for a heartbeat interval and a shortest election timeout.
    #[must_use]
    pub const fn new(heartbeat: Duration, election: Duration) -> Self {
        let election_max = Duration::from_millis(election.as_millis() as u64 * 2);
        Self { heartbeat, election_min: election, election_max, poll_time: Duration::from_millis(1) }
    }
}

impl Default for Raft {
    /// Returns timeouts long enough for two shared cores and a shared disk. An exited leader is detected by its closed
    /// socket, and an unresponsive one by a majority that compares its answers, both before these timeouts.
    fn default() -> Self {
        Self::new(Duration::from_millis(250), Duration::from_secs(1))
    }
}

/// The limits of proposals to the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Proposer {
    /// The maximum number of commands queued or in flight on one node. More are refused as overload.
    pub commands_max: usize,
    /// The maximum size of these commands, in bytes.
    pub bytes_max: usize,
    /// The maximum size of the entries of one round, in bytes. A larger command has a round of its own.
    pub entry_bytes_max: usize,
    /// The maximum number of commands in one round.
    pub entry_commands_max: usize,
    /// The maximum number of rounds in flight, of which large ones count half. A small number lets batches grow with
    /// the load.
    pub entries_max: usize,
    /// The least time between the leader's rounds, while waiting lets more proposals share one. Zero never waits.
    pub spacing: Duration,
    /// How long a proposal is retried before its outcome is reported as unknown.
    pub deadline: Duration,
}

impl Default for Proposer {
    fn default() -> Self {
        Self {
            commands_max: 16_384,
            bytes_max: 64 << 20,
            entry_bytes_max: 256 << 10,
            entry_commands_max: 4_096,
            entries_max: 4,
            spacing: Duration::ZERO,
            deadline: Duration::from_secs(10),
        }
    }
}

/// The limits of long searches (reads, and conditions that read far back) on one node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Searches {
    /// The maximum number of running searches, and also of short reads. At least two, so that one can run while the
    /// other waits for the disk.
    pub running_max: usize,
    /// The maximum number of queued searches. More are refused as overload.
    pub waiting_max: usize,
    /// The maximum number of queued short reads: a second of work at most.
    pub short_waiting_max: usize,
    /// The maximum number of probes of the index for the conditions of one append: a few seconds.
    pub condition_probes_max: usize,
    /// Whether searches run on the caller's thread, so that a simulated run does not depend on the speed of another.
    pub is_inline: bool,
}

impl Default for Searches {
    fn default() -> Self {
        Self {
            running_max: 2,
            waiting_max: 64,
            short_waiting_max: 2_048,
            condition_probes_max: 1 << 30,
            is_inline: false,
        }
    }
}

/// When checkpoints of the replicated state are written, so that a restart need not replay the whole log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Checkpoint {
    /// The number of entries after which a checkpoint is written.
    pub entries: u64,
    /// The number of bytes of entries after which a checkpoint is written.
    pub bytes: u64,
    /// The number of events in memory after which a checkpoint also writes their index to a file.
    pub index_events: usize,
    /// The memory for the filters of those files.
    pub index_filter_bytes: u64,
    /// The memory for the cache of loads.
    pub cache_bytes: u64,
}

impl Default for Checkpoint {
    fn default() -> Self {
        Self {
            entries: 50_000,
            bytes: 64 << 20,
            index_events: PART_EVENTS,
            index_filter_bytes: FILTER_BYTES_MAX,
            cache_bytes: evener_store::cache::load_cache::CACHE_BYTES,
        }
    }
}

impl Config {
    /// Returns after how long the session of a node ends that reaches no majority of the voters: see
    /// `crate::liveness::isolation`. A quarter of this time has to be longer than the interval between heartbeats.
    #[must_use]
    pub fn isolation_timeout(&self) -> Duration {
        (self.lease / 3).max(self.raft.heartbeat * 6)
    }

    /// Returns the default configuration of a node with this name that listens at `listen`.
    #[must_use]
    pub fn new(name: impl Into<String>, listen: impl Into<String>) -> Self {
        Self {
            name: name.into(),
            listen: listen.into(),
            peer: None,
            http: String::new(),
            cluster: None,
            bootstrap: false,
            join: Vec::new(),
            level: FeatureLevel::CURRENT,
            capabilities: BTreeMap::new(),
            weight: 1,
            limits: Limits::DEFAULT,
            seed: 0,
            random_id: Uuid::nil(),
            raft: Raft::default(),
            lease: Duration::from_secs(5),
            voters_max: 5,
            replace_voter_after: Duration::from_secs(60),
            proposer: Proposer::default(),
            searches: Searches::default(),
            checkpoint: Checkpoint::default(),
            disk_reserve: None,
            scrub_bytes_per_second: 4 << 20,
            copy_bytes_per_second: 48 << 20,
            journal: evener_store::JournalSettings::default(),
            storage: Storage::default(),
            describe: |why| format!("{why:?}"),
            authenticator: None,
        }
    }
}
