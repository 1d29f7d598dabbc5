//! The table of settings.

use std::{num::NonZeroU32, path::PathBuf, time::Duration};

use uuid::Uuid;

use super::{
    secret::Secret,
    value::{Address, LogFormat, Size, Value},
};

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
    pub(super) set: fn(&mut Settings, &str) -> Result<(), String>,
    pub(super) show: fn(&Settings) -> String,
}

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
    ($($name:literal $field:ident: $type:ty = $default:tt, $flag:literal, $about:literal, $reason:literal;)*) => {
        /// Settings of a node. Each can be set by a flag, an environment variable or a key of `evener.toml`.
        #[derive(Clone, Debug, PartialEq)]
        pub struct Settings {
            $(
                #[doc = concat!($about, ". Setting `", $name, "`, ", default_text!($default), ": ", $reason, ".")]
                pub $field: $type,
            )*
        }

        /// All settings.
        pub const TABLE: &[Setting] = &[$(Setting {
            name: $name,
            flag: $flag,
            kind: <$type as Value>::KIND,
            about: $about,
            default: $default,
            reason: $reason,
            since: "0.1",
            set: |settings, text| {
                settings.$field = Value::parse(text)?;
                Ok(())
            },
            show: |settings| Value::show(&settings.$field),
        },)*];

        impl Default for Settings {
            fn default() -> Self {
                Self { $($field: Value::parse($default).expect("a test parses every default"),)* }
            }
        }
    };
}

settings! {
    "node.data" data: PathBuf = "./data", "data",
        "Directory for all data of this node",
        "visible in the current directory";
    "node.name" name: String = "node-1", "name",
        "Name of this node, unique in its cluster",
        "a single node needs no name of its own";
    "node.listen" listen: Address = "127.0.0.1:4750", "listen",
        "Listen for clients (HTTP and the page) at this address",
        "loopback, since there is no TLS and no authentication yet";
    "node.peer_listen" peer_listen: Address = "127.0.0.1:4751", "peer-listen",
        "Listen for the other nodes at this address",
        "loopback, since there is no TLS and no authentication yet";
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
        "Time that a handler program or webhook has to answer for one event; after that the attempt fails, and a \
         program is killed",
        "longer than a slow service takes, short enough to notice a hang";
    "log.format" log: LogFormat = "text", "log",
        "Format of the log lines on stderr",
        "readable at a terminal";
    "log.filter" log_filter: String = "info,openraft=error,ractor=warn", "log-filter",
        "Filter for log lines, such as `info,evener_cluster=debug`; the variable EVENER_LOG does the same",
        "only what an operator acts on: openraft logs each failed attempt to reach a peer, Evener only the first";
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_default_parses_and_is_shown_as_written() {
        let settings = Settings::default();
        for setting in TABLE {
            assert_eq!((setting.show)(&settings), setting.default, "{}", setting.name);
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
