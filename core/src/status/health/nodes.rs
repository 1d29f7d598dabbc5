//! Findings about one node: its disk, its clock, its actors and its security.

use alloc::{format, string::String, vec::Vec};
use core::time::Duration;

use super::{Code, Finding, MemberFacts, Thresholds, node_program, quoted, some, span};
use crate::membership::clocks;

/// What a node reports of itself.
#[derive(Clone, Debug, Default)]
pub struct NodeFacts {
    /// Its version.
    pub version: String,
    /// Its data directory.
    pub data: String,
    /// The last entry that it has applied.
    pub applied: u64,
    /// The free bytes of its disk.
    pub free_bytes: u64,
    /// The free bytes below which it refuses appends.
    pub reserve_bytes: u64,
    /// Whether it has reached that reserve.
    pub is_full: bool,
    /// The time until it reaches the reserve, if the log grows.
    pub disk_time: Option<Duration>,
    /// The median time of its recent writes to the log.
    pub fsync: Option<Duration>,
    /// The milliseconds by which its clock is ahead of the majority's.
    pub clock_ahead_ms: Option<i64>,
    /// The chunks of its log that are damaged.
    pub damaged_chunks: u64,
    /// Why it cannot read or write the archive.
    pub archive_failure: Option<String>,
    /// Why it cannot do its part of an erasure.
    pub erasure_failure: Option<String>,
    /// The recent restarts of its actors.
    pub restarts: u64,
    /// The time until its certificate expires.
    pub certificate_time: Option<Duration>,
    /// The time until the first of the CAs above its certificate expires.
    pub ca_time: Option<Duration>,
    /// Whether it was restarted with settings that create a cluster in an empty directory without asking any node.
    pub would_bootstrap: bool,
    /// The ways in which it can be used without credentials: a name and a description of each.
    pub risks: Vec<(&'static str, &'static str)>,
}

impl NodeFacts {
    pub(super) fn findings(
        &self,
        MemberFacts { name, is_embedded, .. }: &MemberFacts,
        thresholds: &Thresholds,
    ) -> Vec<Finding> {
        let (subject, data, mut found) = (format!("node/{name}"), quoted(&self.data), Vec::new());
        let program = node_program(*is_embedded);
        let mut add = |code, message: String, remedy: &str| found.push(Finding::new(code, &subject, message, remedy));
        if let Some((code, state)) = self.disk(thresholds) {
            let advice = "Enlarge the file system, or delete files outside the data directory.";
            add(code, format!("{state}. {advice}"), &format!("df -h {data}"));
        }
        if self.damaged_chunks > 0 {
            let chunks = some(self.damaged_chunks, "damaged chunk");
            let advice = "Start the members that are down. Only as a last resort, if none has an intact copy, restore \
                          a backup.";
            add(Code::Damage, format!("The log has {chunks}, not repaired yet. {advice}"), "evener cluster verify");
        }
        if let Some(why) = &self.archive_failure {
            let advice = "Appends and live processing continue. Check the bucket and the node's credentials.";
            add(Code::Archive, format!("The archive is unavailable: {why}. {advice}"), "evener storage");
        } else if let Some(why) = &self.erasure_failure {
            add(Code::Erasure, format!("Chunks cannot be rewritten: {why}. The node keeps trying."), "evener erasures");
        }
        if let Some(time) = self.fsync.filter(|time| *time > thresholds.fsync_max) {
            let message = format!(
                "Writes to the log take {} ms to fsync. Measure the disk; give the node a faster or dedicated one.",
                time.as_millis()
            );
            add(
                Code::SlowFsync,
                message,
                &format!("evener bench append --nodes 1 --writers 1 --batch 1 --folder {data}"),
            );
        }
        if let Some(ahead) = self.clock_ahead_ms.filter(|ahead| clocks::is_off(*ahead)) {
            let (by, side) =
                (span(Duration::from_millis(ahead.unsigned_abs())), if ahead > 0 { "ahead of" } else { "behind" });
            let message = format!("The clock is {by} {side} the majority's, so the node cannot lead. Synchronize it.");
            add(Code::Clock, message, "sudo timedatectl set-ntp true");
        }
        if self.restarts > 0 {
            let message = format!(
                "Actors were restarted {} recently. `evener actors` shows the errors; report them with a bundle.",
                some(self.restarts, "time")
            );
            add(Code::Restarts, message, "evener bundle");
        }
        let expiring = |time: Option<Duration>| {
            let time = time.filter(|time| *time < thresholds.certificate_time_min)?;
            Some(if time.is_zero() { "has expired".into() } else { format!("expires in {}", span(time)) })
        };
        if let Some(state) = expiring(self.ca_time) {
            let advice = "Clients refuse its certificates from then on. Renew or replace it in the files of --tls-ca \
                          and of the clients; for the cluster's own CA, see `evener cluster rotate-ca --help`.";
            add(Code::Certificate, format!("The CA {state}. {advice}"), "evener status");
        } else if let Some(state) = expiring(self.certificate_time) {
            let advice = "Replace the files of --tls-cert and --tls-key. If the node issues its own, check its log and \
                          restart it with its usual settings and a longer lifetime.";
            let remedy = format!("{program} --name {} --data {data} --certificate-lifetime 30d", quoted(name));
            add(Code::Certificate, format!("The certificate {state}. {advice}"), &remedy);
        }
        for (risk, effect) in &self.risks {
            let serve = format!("{program} --name {} --data {data} --secure", quoted(name));
            let (advice, remedy) = match *risk {
                "migrating" => ("Restart each remaining node with an invitation", "evener cluster invite".into()),
                "insecure-clients" => ("Once all clients have tokens, restart it without --insecure-clients", serve),
                _ => ("Restart one node with TLS first, as the manual describes", serve + " --insecure-clients"),
            };
            add(Code::Insecure, format!("The node is open ({risk}): {effect}. {advice}."), &remedy);
        }
        found
    }

    fn disk(&self, thresholds: &Thresholds) -> Option<(Code, String)> {
        let (free, reserve) = (self.free_bytes >> 20, self.reserve_bytes >> 20);
        if self.is_full {
            return Some((
                Code::DiskFull,
                format!("The disk is down to its reserve of {reserve} MiB, so appends are refused"),
            ));
        }
        let is_low = self.free_bytes / 2 < self.reserve_bytes
            || self.disk_time.is_some_and(|time| time < thresholds.disk_time_min);
        let time = self.disk_time.map(|time| format!(": {} left at the recent rate", span(time))).unwrap_or_default();
        is_low
            .then(|| (Code::DiskLow, format!("The disk has {free} MiB free, and appends stop at {reserve} MiB{time}")))
    }
}
