//! The environment of a node: its interfaces to the outside, and the configuration of its parts.

use std::{io::ErrorKind, path::Path, sync::Arc};

use evener_cluster::{
    Config,
    config::Raft,
    transport::{Clock, SystemClock, TcpTransport, Transport},
};
use evener_core::{
    common::{ClusterId, Timestamp, hash::Hasher, name},
    coordinator::Bounds,
    membership::session::Profile,
};
use evener_store::{Disk, archive::Bucket, disk::FileDisk, error::OpenError};
use uuid::Uuid;

use super::layout::Layout;
use crate::{
    backup::is_unused,
    codes, delivery,
    error::ApiError,
    process::threads::Threads,
    runners::{exec, remote::RemoteWorkers, webhook},
    settings::{OperatingSettings, Settings},
};

/// The interfaces of a node to the outside (disk, network, clock) and its random seed.
pub struct Environment {
    /// The disk.
    pub disk: Arc<dyn Disk>,
    /// The network.
    pub transport: Arc<dyn Transport>,
    /// The wall clock.
    pub clock: Arc<dyn Clock>,
    /// The seed of all random numbers.
    pub seed: u64,
}

impl Environment {
    /// Opens this machine's disk, network and clock. The data directory is created last, so that a refused start leaves
    /// none behind.
    pub(super) async fn of_machine(settings: &Settings, standalone: bool, threads: &Threads) -> Result<Self, ApiError> {
        // An existing node keeps its name.
        if is_unused(&settings.data)
            && let Err(error) = name::check(&settings.name)
        {
            return Err(ApiError::new(&codes::BAD_SETTING, format!("node.name is {:?}: it {error}", settings.name)));
        }
        if !bootstraps(settings, standalone) && settings.join.is_empty() && is_unused(&settings.data) {
            let message = format!("{} holds no node", settings.data.display());
            return Err(ApiError::new(&codes::NOTHING_TO_START, message));
        }
        let address = settings.peer_listen.to_string();
        let free = threads.spawn(async move { TcpTransport.bind(&address).await.map(drop) }).await;
        free.map_err(std::io::Error::other)
            .flatten()
            .map_err(|error| ApiError::new(&codes::PORT_IN_USE, error.to_string()))?;
        Ok(Self {
            disk: Arc::new(FileDisk::open(&settings.data).map_err(not_opened)?),
            transport: Arc::new(TcpTransport),
            clock: Arc::new(SystemClock),
            seed: rand::random(),
        })
    }
}

/// Returns whether a new cluster is bootstrapped if the directory is empty.
pub(super) fn bootstraps(settings: &Settings, standalone: bool) -> bool {
    settings.bootstrap || (standalone && settings.join.is_empty() && settings.cluster.is_none())
}

/// Returns the cluster's configuration for these settings.
pub(super) fn config(
    settings: &Settings,
    operating: &OperatingSettings,
    standalone: bool,
    http: String,
    seed: u64,
    processors: impl Iterator<Item = (String, u32)>,
) -> Config {
    let mut config = Config::new(settings.name.clone(), settings.peer_listen.to_string());
    config.peer = settings.peer_advertise.as_ref().map(ToString::to_string);
    config.http = http;
    config.cluster = settings.cluster.map(ClusterId);
    config.join = settings.join.iter().map(ToString::to_string).collect();
    config.bootstrap = bootstraps(settings, standalone);
    let own = processors.map(|(name, program)| (name, vec![VERSION, program]));
    let mut profile = Profile::default();
    profile.runs_programs = settings.allow_exec;
    profile.sends_webhooks = !settings.webhook_hosts.is_empty();
    profile.segments_max = settings.segments_max;
    profile.zone = operating.zone.clone();
    config.capabilities = own.chain(profile.into_capabilities()).collect();
    config.replace_voter_after = operating.replace_voter_after;
    config.proposer.spacing = operating.commit_delay;
    config.weight = settings.weight.get();
    config.seed = seed;
    config.random_id = Uuid::from_u64_pair(seed, seed.rotate_left(32) ^ INCARNATION_SALT);
    config.raft = Raft { poll_time: settings.poll_time, ..Raft::new(settings.heartbeat, settings.election) };
    config.lease = settings.lease;
    config.describe = crate::text::describe::refusal_reason;
    if let Some(size) = settings.chunk_bytes {
        config.journal.chunk_bytes = size.0;
    }
    config.disk_reserve = settings.disk_reserve.map(|size| size.0);
    config.scrub_bytes_per_second = settings.scrub_rate.0;
    config.copy_bytes_per_second = settings.copy_rate.0;
    config.searches.running_max = Layout::of(settings, operating).searches;
    config.checkpoint.index_filter_bytes = operating.filter_bytes.0;
    config.checkpoint.cache_bytes = operating.cache_bytes.0;
    config.storage.cause_id = delivery::cause_id;
    config.storage.grace = operating.archive_grace;
    config.storage.local_bytes = operating.archive_local_bytes.0;
    config.storage.cache_bytes = operating.archive_cache_bytes.0.try_into().unwrap_or(usize::MAX);
    config.storage.bytes_per_second = operating.rewrite_bytes_per_second.0;
    config
}

/// Sets the bucket, and what tells a real data directory from a copy of it.
pub(super) fn set_storage(config: &mut Config, bucket: Option<Arc<dyn Bucket>>, data: Option<&Path>) {
    let address = config.peer.clone().unwrap_or_else(|| config.listen.clone());
    let storage = &mut config.storage;
    storage.place = data.map_or(0, |data| place(data, &address));
    (storage.bucket, storage.directory) = (bucket, data.and_then(directory_id));
    storage.created = data.and_then(created).map(|time| Timestamp(0).after(time));
}

/// Returns a hash of the path of the data, the address for peers, the id of the machine, and the site. It leaves out
/// the host name, because a container gets a new one at each deployment.
fn place(data: &Path, address: &str) -> u32 {
    let path = data.canonicalize().unwrap_or_else(|_| data.into());
    let (machine, mut hash) = (std::fs::read("/etc/machine-id").unwrap_or_default(), Hasher::new());
    let site = std::env::var("EVENER_SITE").unwrap_or_default();
    for part in [path.as_os_str().as_encoded_bytes(), address.as_bytes(), machine.trim_ascii(), site.as_bytes()] {
        hash.part(Some(part));
    }
    hash.finish() as u32
}

/// Returns when the folder of the chunks was created, or its inode number if that time is unknown, as it may be on NFS
/// or with musl. Both survive a restart, a renaming and a new mount point, but not copying the files.
fn directory_id(data: &Path) -> Option<u64> {
    let folder = std::fs::metadata(data.join(evener_store::format::chunk::CHUNK_DIR)).ok()?;
    Some(created(data).map_or_else(|| std::os::unix::fs::MetadataExt::ino(&folder), |time| time.as_nanos() as u64))
}

/// Returns when the folder of the chunks was created, since the Unix epoch.
fn created(data: &Path) -> Option<std::time::Duration> {
    let created = std::fs::metadata(data.join(evener_store::format::chunk::CHUNK_DIR)).ok()?.created().ok()?;
    created.duration_since(std::time::UNIX_EPOCH).ok().filter(|time| !time.is_zero())
}

/// Returns the actors' configuration for these settings and connected workers.
pub(super) fn actors(settings: &Settings, remote: RemoteWorkers) -> delivery::Settings {
    let programs =
        exec::Settings { allowed: settings.allow_exec, answer_wait: settings.answer_wait, ..exec::Settings::default() };
    let bounds = Bounds { hand_over_wait: settings.hand_over_wait, ..Bounds::default() };
    let webhooks = Arc::new(webhook::Settings {
        hosts: settings.webhook_hosts.clone(),
        secrets: settings.webhook_secrets.clone(),
        answer_wait: settings.answer_wait,
    });
    delivery::Settings { bounds, programs, webhooks, remote }
}

/// The version of an embedded processor; there is only one so far.
const VERSION: u32 = 1;
/// An arbitrary constant: the second half of the random id of this process run.
const INCARNATION_SALT: u64 = 0x9e37_79b9_7f4a_7c15;

/// Converts the error of opening a data directory.
pub(super) fn not_opened(error: OpenError) -> ApiError {
    let code = match &error {
        OpenError::Locked { .. } => &codes::DATA_LOCKED,
        OpenError::Damaged(_) => &codes::DAMAGED,
        OpenError::ChunkBytes { .. } | OpenError::Setting(_) => &codes::BAD_SETTING,
        OpenError::Io { .. } => &codes::START,
    };
    let notice = ApiError::new(code, error.to_string());
    match &error {
        OpenError::Io { source, .. } => match disk_hint(source.kind()) {
            Some(hint) => notice.hint(hint),
            None => notice,
        },
        _ => notice,
    }
}

/// Returns the hint for an error of the disk.
fn disk_hint(kind: ErrorKind) -> Option<&'static str> {
    match kind {
        ErrorKind::StorageFull | ErrorKind::QuotaExceeded => {
            Some("free some space, or move the directory to a larger disk and set --data; then start again")
        }
        ErrorKind::PermissionDenied | ErrorKind::ReadOnlyFilesystem => {
            Some("give the node's user write access, or set another directory with --data")
        }
        ErrorKind::NotADirectory | ErrorKind::AlreadyExists | ErrorKind::NotFound => {
            Some("set --data to a directory that exists or can be created")
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn the_clusters_defaults_are_those_of_the_settings() {
        let (set, own) = (
            config(&Settings::default(), &OperatingSettings::default(), true, String::new(), 0, std::iter::empty()),
            Config::new("n", "l"),
        );
        assert_eq!((set.raft, set.lease, set.disk_reserve), (own.raft, own.lease, own.disk_reserve));
        assert_eq!((set.journal, set.scrub_bytes_per_second), (own.journal, own.scrub_bytes_per_second));
        assert_eq!(set.copy_bytes_per_second, own.copy_bytes_per_second);
    }

    #[test]
    #[cfg(target_os = "linux")]
    fn p1_directories_have_different_ids_on_a_file_system_without_creation_times() {
        let id = |folder: &str| {
            let data = tempfile::tempdir().unwrap();
            std::os::unix::fs::symlink(folder, data.path().join(evener_store::format::chunk::CHUNK_DIR)).unwrap();
            directory_id(data.path()).unwrap()
        };
        assert_ne!(id("/proc"), id("/proc/sys"));
        assert_eq!(id("/proc"), id("/proc"));
    }

    #[test]
    fn the_actors_are_configured_by_the_settings() {
        let (hand_over_wait, answer_wait) = (Duration::from_millis(7), Duration::from_millis(9));
        let settings = Settings { hand_over_wait, answer_wait, ..Settings::default() };
        let set = actors(&settings, RemoteWorkers::default());
        assert_eq!((set.bounds.hand_over_wait, set.programs.answer_wait), (hand_over_wait, answer_wait));
    }
}
