//! The table of settings.

use std::{num::NonZeroU32, path::PathBuf, time::Duration};

use evener_core::status::health::Code;
use uuid::Uuid;

use super::{Address, LogFormat, Size, Value, secret::Secret};

/// One setting, with its documentation.
#[derive(Clone, Copy, Debug)]
pub struct Setting {
    /// `section.key`, as in `evener.toml`.
    pub name: &'static str,
    /// `--flag` of `evener serve`, without the dashes.
    pub flag: &'static str,
    /// Type of its value.
    pub kind: &'static str,
    /// Description, in one line.
    pub about: &'static str,
    /// Default value; empty if it has none.
    pub default: &'static str,
    /// Reason for the default.
    pub reason: &'static str,
    /// First version that has it.
    pub since: &'static str,
    pub(super) set: fn(GroupsMut<'_>, &str) -> Result<(), String>,
    pub(super) show: fn((&Settings, &SecuritySettings, &OperatingSettings)) -> String,
}

type GroupsMut<'s> = (&'s mut Settings, &'s mut SecuritySettings, &'s mut OperatingSettings);

impl Setting {
    /// Returns the name of its environment variable.
    #[must_use]
    pub fn variable(&self) -> String {
        format!("EVENER_{}", self.name.replace('.', "__").to_ascii_uppercase())
    }

    /// Returns whether its flag takes no value.
    #[must_use]
    pub fn is_switch(&self) -> bool {
        self.kind == bool::KIND
    }

    /// Returns the default as help texts show it, with a space before it; empty if there is none.
    #[must_use]
    pub fn default_note(&self) -> String {
        if self.default.is_empty() { String::new() } else { format!(" [default: {}]", self.default) }
    }

    /// Returns the setting of this name.
    #[must_use]
    pub fn find(name: &str) -> Option<&'static Self> {
        TABLE.iter().find(|setting| setting.name == name)
    }
}

/// Returns the first version that has a setting. `group` is the place of its struct in the table.
const fn first_version(name: &str, group: usize) -> &'static str {
    match name.as_bytes() {
        b"cluster.commit_delay"
        | b"cluster.threads"
        | b"health.storage_lag_max"
        | b"node.actor_threads"
        | b"node.cpus"
        | b"node.request_threads"
        | b"node.search_threads"
        | b"store.archive_grace"
        | b"store.filter_bytes" => "0.3",
        b"store.cache_bytes" => "0.4",
        _ if group == 0 => "0.1",
        _ => "0.2",
    }
}

/// Describes the default of a setting for its documentation.
macro_rules! default_text {
    ("") => {
        "unset by default"
    };
    ($default:literal) => {
        concat!("by default `", $default, "`")
    };
}

macro_rules! settings {
    ($(
        $(#[$attribute:meta])* $group:ident in $place:tt:
        $($name:literal $field:ident: $type:ty = $default:tt, $flag:literal, $about:literal, $reason:literal;)*
    )*) => {
        $(
            $(#[$attribute])*
            #[derive(Clone, Debug, PartialEq)]
            pub struct $group {
                $(
                    #[doc = concat!($about, ". Setting `", $name, "`, ", default_text!($default), ": ", $reason, ".")]
                    pub $field: $type,
                )*
            }

            impl Default for $group {
                fn default() -> Self {
                    Self { $($field: Value::parse($default).expect("a test parses every default"),)* }
                }
            }
        )*

        /// All settings.
        pub const TABLE: &[Setting] = &[$($(Setting {
            name: $name,
            flag: $flag,
            kind: <$type as Value>::KIND,
            about: $about,
            default: $default,
            reason: $reason,
            since: first_version($name, $place),
            set: |groups, text| {
                groups.$place.$field = Value::parse(text)?;
                Ok(())
            },
            show: |groups| Value::show(&groups.$place.$field),
        },)*)*];
    };
}

settings! {
    /// Settings of a node. Each can be set by a flag, an environment variable or a key of `evener.toml`.
    Settings in 0:
    "node.data" data: PathBuf = "./data", "data",
        "Directory for all data of this node",
        "visible in the current directory";
    "node.name" name: String = "node-1", "name",
        "Name of this node, unique in its cluster",
        "a single node needs no name of its own";
    "node.listen" listen: Address = "127.0.0.1:4750", "listen",
        "Listen for clients (HTTP and the console) at this address",
        "loopback, since TLS and authentication are off by default";
    "node.peer_listen" peer_listen: Address = "127.0.0.1:4751", "peer-listen",
        "Listen for the other nodes at this address",
        "loopback, since TLS and authentication are off by default";
    "node.advertise" advertise: Option<Address> = "", "advertise",
        "Address at which clients reach this node, if it differs from the listen address",
        "usually they are the same";
    "node.peer_advertise" peer_advertise: Option<Address> = "", "peer-advertise",
        "Address at which the other nodes reach this node, if it differs from the listen address",
        "usually they are the same";
    "node.insecure_listen" insecure_listen: bool = "false", "insecure-listen",
        "Allow listening beyond loopback without TLS and authentication",
        "every client that reaches the address can read and write everything";
    "http.allowed_hosts" allowed_hosts: Vec<String> = "", "allowed-hosts",
        "Additional host names that clients may use for this node, such as a proxy's, separated by commas",
        "protects against DNS rebinding";
    "cluster.bootstrap" bootstrap: bool = "false", "bootstrap",
        "Create a new cluster if the data directory is empty and no node in `join` belongs to one",
        "a second cluster must never be created by mistake";
    "cluster.join" join: Vec<Address> = "", "join",
        "Join the cluster of the nodes at these peer addresses if the data directory is empty",
        "a node never joins a cluster that was not specified";
    "cluster.id" cluster: Option<Uuid> = "", "cluster",
        "Refuse to start unless the cluster has this id; no cluster is created then",
        "the data directory contains it";
    "cluster.lease" lease: Duration = "5s", "lease",
        "Lease of a node's session: the cluster reassigns the node's segments if it does not renew the session within \
         this time, or cannot reach a majority for a third of it. A process exit is detected immediately",
        "longer than pauses on a loaded machine, short enough for a quick takeover";
    "cluster.heartbeat" heartbeat: Duration = "250ms", "heartbeat",
        "Interval between the leader's heartbeats",
        "a quarter of the shortest election timeout";
    "cluster.election" election: Duration = "1s", "election",
        "Time without a heartbeat from the leader before an election starts, if a majority misses the heartbeat; \
         otherwise up to 4 times as long. A closed connection is detected immediately",
        "four missed heartbeats";
    "store.chunk_bytes" chunk_bytes: Option<Size> = "", "chunk-bytes",
        "Size of a chunk of the log, set when a cluster is created (64MiB if unset). A node that is configured with a \
         different value later logs the mismatch and uses the cluster's",
        "large enough to keep chunks few, small enough to send one";
    "store.disk_reserve" disk_reserve: Option<Size> = "", "disk-reserve",
        "Refuse appends while free disk space is below this size. If unset, the largest of 16MiB, three chunks and 1% \
         of the file system (at most 4GiB)",
        "progress, claims and operations must continue until an operator frees space";
    "store.scrub_rate" scrub_rate: Size = "4MiB", "scrub-rate",
        "Read and check this much data per second, to find and repair damage early; 0 disables the check",
        "64 GiB in less than five hours, using less than 1% of a CPU core";
    "store.copy_rate" copy_rate: Size = "48MiB", "copy-rate",
        "Copy at most this much per second from another member at startup; 0 means no limit",
        "a gigabyte in half a minute, with little effect on appends";
    "store.poll_time" poll_time: Duration = "1ms", "poll-time",
        "While a writer appends continuously, poll this long for its next append; 0s saves CPU time",
        "such a writer is 20% faster on a virtual machine; the thread yields to all others";
    "processing.handler_threads" handler_threads: Option<NonZeroU32> = "", "handler-threads",
        "Number of threads for handlers. If unset, the number of CPU cores, at least two",
        "handlers must not delay heartbeats, so they have their own threads";
    "processing.hand_over_wait" hand_over_wait: Duration = "5s", "hand-over-wait",
        "Wait this long for a running handler before its segment moves; if it takes longer, the move is retried later",
        "as long as a lease";
    "processing.weight" weight: NonZeroU32 = "1", "weight",
        "Share of the segments that this node gets, relative to the other nodes, at most 1000",
        "all nodes are usually alike";
    "processing.segments_max" segments_max: Option<u32> = "", "segments-max",
        "Maximum number of segments that this node owns, across all processors. The other nodes share the rest; if all \
         are full, segments have no owner. Segments that are pinned to the node count towards the limit, and may \
         exceed it",
        "usually every node can take over the segments of those that fail";
    "processing.allow_exec" allow_exec: bool = "false", "allow-exec",
        "Run handler programs on this node, and allow its clients to create processors that run them",
        "otherwise every client could run commands on this machine";
    "processing.webhook_hosts" webhook_hosts: Vec<String> = "", "webhook-hosts",
        "Hosts that webhooks may be sent to, as HOST or HOST:PORT, separated by commas; `*` allows all",
        "otherwise every client could make this node send requests to services that only its network can reach";
    "processing.webhook_secrets" webhook_secrets: Vec<Secret> = "", "webhook-secrets",
        "Secrets that sign webhooks, separated by commas, the same on every node; prefer the variable or the file, \
         since others on this machine can read flags",
        "only the receivers can know the secret; without one, webhooks are not signed";
    "processing.answer_wait" answer_wait: Duration = "30s", "answer-wait",
        "Deadline of a handler for one event, unless its processor has its own",
        "longer than a slow service takes, short enough to notice a hang";
    "log.format" log: LogFormat = "text", "log",
        "Format of the log lines on stderr",
        "readable at a terminal";
    "log.filter" log_filter: String = "info,openraft=error,ractor=warn,object_store=warn", "log-filter",
        "Filter for log lines, such as `info,evener_cluster=debug`; the variable EVENER_LOG does the same",
        "only what an operator acts on: openraft logs each failed attempt to reach a peer, Evener only the first";

    /// Settings of a node's TLS and authentication. They have the same sources as [`Settings`].
    #[non_exhaustive]
    SecuritySettings in 1:
    "security.secure" secure: bool = "false", "secure",
        "Use TLS and require tokens. The first secure node creates the cluster's CA and an admin token",
        "development on loopback needs neither; an invitation or a CA implies it";
    "security.invite_file" invite_file: Option<PathBuf> = "", "invite-file",
        "File with the output of `evener cluster invite`, by which this node gets its first certificate",
        "only a node that joins a secure cluster needs one";
    "security.tls_ca" tls_ca: Option<PathBuf> = "", "tls-ca",
        "PEM file of your own CA. Every holder of one of its certificates can join the cluster",
        "the cluster creates a CA";
    "security.tls_ca_key" tls_ca_key: Option<PathBuf> = "", "tls-ca-key",
        "PEM file with the private key of that CA, with which this node issues its own certificate",
        "the cluster creates a CA";
    "security.tls_cert" tls_cert: Option<PathBuf> = "", "tls-cert",
        "PEM file with this node's certificate chain, for server and client authentication; reloaded when it changes",
        "the node issues its own certificate";
    "security.tls_key" tls_key: Option<PathBuf> = "", "tls-key",
        "PEM file with the private key of that certificate",
        "the node creates its own key";
    "security.tls_names" tls_names: Vec<String> = "", "tls-names",
        "Additional host names and IP addresses for the certificate that this node issues, separated by commas",
        "it already has the node's addresses, the allowed hosts and localhost";
    "security.certificate_lifetime" certificate_lifetime: Duration = "30d", "certificate-lifetime",
        "Lifetime of the certificate that this node issues; it is renewed after half of this time",
        "renewal needs no other node, so a longer one has no advantage";
    "security.admin_token_file" admin_token_file: Option<PathBuf> = "", "admin-token-file",
        "File with the secret of the cluster's first admin token; ignored once the cluster has had one",
        "the first secure node writes a random one to admin.token in its data directory";
    "security.insecure_clients" insecure_clients: bool = "false", "insecure-clients",
        "On a secure node, also serve clients without TLS and tokens, while they are being migrated",
        "such clients can read and write everything";
    "security.connections_per_address" connections_per_address: u32 = "512", "connections-per-address",
        "Maximum number of client connections from one IP address to a secure node",
        "one address must not use up the node's connections";
    "security.handshake_wait" handshake_wait: Duration = "10s", "handshake-wait",
        "Time that a client has for its TLS handshake",
        "long enough for a slow network";
    "security.token_stale_max" token_stale_max: Duration = "10s", "token-stale-max",
        "How long a node without a leader still accepts tokens, which may have been revoked meanwhile",
        "longer than an election";

    /// Settings of a node's zone, its threads, its progress reports, its storage and the health verdict. They have the
    /// same sources as [`Settings`].
    #[non_exhaustive]
    OperatingSettings in 2:
    "node.zone" zone: Option<String> = "", "zone",
        "Failure domain of this node, such as an availability zone or a rack; the voters are spread over the zones",
        "all nodes count as one zone";
    "node.cpus" cpus: Option<NonZeroU32> = "", "cpus",
        "Number of CPUs from which the numbers of threads follow. If unset, those that this process may use",
        "a container's quota is taken into account";
    "node.request_threads" request_threads: Option<NonZeroU32> = "", "request-threads",
        "Number of threads for requests. If unset, half of the CPUs",
        "requests take most of a busy node's time";
    "node.actor_threads" actor_threads: Option<NonZeroU32> = "", "actor-threads",
        "Number of threads for coordinators and segment workers. If unset, a quarter of the CPUs, at least two",
        "handlers have threads of their own";
    "node.search_threads" search_threads: Option<NonZeroU32> = "", "search-threads",
        "Number of long reads that run at once, and also of short ones. If unset, half of the CPUs, at least two",
        "one can run while another waits for the disk";
    "cluster.threads" cluster_threads: Option<NonZeroU32> = "", "cluster-threads",
        "Number of threads for Raft and the links to the other nodes. If unset, a quarter of the CPUs, at most four",
        "the log is applied by one task";
    "cluster.commit_delay" commit_delay: Duration = "0s", "commit-delay",
        "Least time between the leader's writes to the log, while waiting lets more appends share one; at most 100ms",
        "it saves CPU and disk operations, but adds latency";
    "cluster.replace_voter_after" replace_voter_after: Duration = "60s", "replace-voter-after",
        "Give the vote of a member that has been down this long to a learner that has caught up; 0s never does",
        "longer than a restart";
    "processing.progress_wait" progress_wait: Duration = "500ms", "progress-wait",
        "Shortest interval between this node's progress reports, while they cover fewer than 32 events of a processor \
         and no client waits for them; at most 2s",
        "at low rates, a report for every event would triple the writes; a crash repeats the unreported events";
    "store.cache_bytes" cache_bytes: Size = "128MiB", "cache-bytes",
        "Memory for the events and index pages that reads of a stream or of tags have used last",
        "enough for about 300,000 short events";
    "store.filter_bytes" filter_bytes: Size = "2GiB", "filter-bytes",
        "Memory for the filters of the index. Beyond it, each append reads the index files of the oldest events",
        "enough for about a billion events";
    "store.archive" archive: Option<String> = "", "archive",
        "Move old chunks of the log to this bucket, as s3://BUCKET/PREFIX; the same on all nodes",
        "every node keeps the whole log";
    "store.archive_local_bytes" archive_local_bytes: Size = "8GiB", "archive-local-bytes",
        "Keep this much of the newest archived chunks on this node's disk too",
        "recent events are read most, and stay readable while the bucket is down";
    "store.archive_cache_bytes" archive_cache_bytes: Size = "64MiB", "archive-cache-bytes",
        "Memory for events that were read from the archive; at least 16MiB is used",
        "enough for four replays with read-ahead";
    "store.archive_grace" archive_grace: Duration = "15s", "archive-grace",
        "Wait this long before deleting an archived object, so that a copy of the cluster can object; at least 5s",
        "a running copy notices within 4s, and every erasure of archived events takes this much longer";
    "store.rewrite_bytes_per_second" rewrite_bytes_per_second: Size = "64MiB", "rewrite-bytes-per-second",
        "Rewrite or upload at most this much of the log per second, for erasures and the archive; 0 sets no limit",
        "a small part of what a disk can do, so that appends continue";
    "axon.listen" axon_listen: Option<Address> = "", "axon-listen",
        "Address for applications that use Axon Framework, usually with port 8124; needs the feature `axon`",
        "the port is closed";
    "axon.advertise" axon_advertise: Option<Address> = "", "axon-advertise",
        "Address at which those applications reach this node, when another node redirects them",
        "it is the address of `axon.listen`";
    "health.lag_max" lag_max: Duration = "60s", "lag-max",
        "Warn if an event has waited longer than this for its handler",
        "longer than a takeover or a deployment";
    "health.storage_lag_max" storage_lag_max: Duration = "60s", "storage-lag-max",
        "Warn if a chunk has waited longer than this for its upload, or an erasure for its completion, not counting \
         `store.archive_grace`",
        "enough to rewrite dozens of chunks";
    "health.fsync_max" fsync_max: Duration = "50ms", "fsync-max",
        "Warn if the median of a node's last 15 writes to the log takes longer than this",
        "several times what a spinning disk needs";
    "health.disk_time_min" disk_time_min: Duration = "7d", "disk-time-min",
        "Warn if a disk will be full within this time, at the rate at which the log has grown during `health.window`",
        "enough time to enlarge it";
    "health.certificate_time_min" certificate_time_min: Duration = "7d", "certificate-time-min",
        "Warn if a node's certificate expires within this time",
        "a node renews its own certificate 15 days before it expires";
    "health.backup_age_max" backup_age_max: Duration = "2d", "backup-age-max",
        "Warn if the last backup, or without one the first event, is older than this",
        "a daily backup may be late";
    "health.window" health_window: Duration = "3600s", "health-window",
        "Time that the charts, the disk forecast and the count of actor restarts cover; at least 10s",
        "long enough to even out bursts";
    "health.ignore" health_ignore: Vec<Code> = "", "health-ignore",
        "Codes of findings to leave out of the verdict, separated by commas",
        "every finding counts";
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_default_parses_and_is_shown_as_written() {
        let settings = Settings::default();
        for setting in TABLE {
            assert_eq!(
                (setting.show)((&settings, &SecuritySettings::default(), &OperatingSettings::default())),
                setting.default,
                "{}",
                setting.name
            );
        }
    }

    #[test]
    fn names_flags_and_variables_are_unique_and_well_formed() {
        for (n, setting) in TABLE.iter().enumerate() {
            assert_eq!(setting.name.split('.').count(), 2, "{}", setting.name);
            assert!(!setting.about.is_empty() && !setting.reason.is_empty() && !setting.since.is_empty());
            for other in &TABLE[n + 1..] {
                assert!(setting.name != other.name && setting.flag != other.flag, "{}", setting.name);
            }
        }
        let chunk = Setting::find("store.chunk_bytes").unwrap();
        assert_eq!((chunk.variable().as_str(), chunk.kind), ("EVENER_STORE__CHUNK_BYTES", "SIZE"));
    }
}
