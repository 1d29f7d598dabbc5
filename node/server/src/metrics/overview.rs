//! The metrics of the verdict, the members and the process, which are taken from the overview.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use evener_api::internal::count_workers;
use evener_core::status::health::Code;
use prometheus_client::{
    metrics::{counter::Counter, family::Family, gauge::Gauge},
    registry::{Registry, Unit},
};

use super::FloatGauge;
use crate::api::{Bridge, Overview};

type ByName = Family<[(&'static str, String); 1], Gauge>;
type ByBridge = Family<[(&'static str, String); 3], FloatGauge>;

/// The metrics of the verdict and the members. Clones share the values.
#[derive(Clone, Default)]
pub struct OverviewMetrics {
    verdict: Gauge,
    findings: Family<[(&'static str, &'static str); 2], Gauge>,
    up: ByName,
    voter: ByName,
    tolerated: Gauge,
    workers: ByName,
    bridge_running: ByBridge,
    bridge_lag_messages: ByBridge,
    bridge_lag: ByBridge,
    timers: Gauge,
    timers_overdue: FloatGauge,
    days_left: FloatGauge,
    fsync: FloatGauge,
    last_backup: Gauge,
    cpu: Counter<f64, AtomicU64>,
    memory: Gauge,
    written: Gauge,
    index: Gauge,
    archived: Gauge,
    archive_failing: Gauge,
}

impl OverviewMetrics {
    pub(super) fn register(&self, root: &mut Registry) {
        root.register_with_unit("process_cpu", "CPU time of this process", Unit::Seconds, self.cpu.clone());
        let memory = "resident memory of this process; 0 on systems other than Linux";
        root.register_with_unit("process_resident_memory", memory, Unit::Bytes, self.memory.clone());
        let all = root.sub_registry_with_prefix("evener");
        all.register("health_verdict", "verdict on the cluster: 0 ok, 1 warning, 2 critical", self.verdict.clone());
        all.register("health_findings", "number of subjects that have a finding", self.findings.clone());
        all.register("member_up", "one if a member answers this node and has a session", self.up.clone());
        all.register("member_voter", "one if a member votes", self.voter.clone());
        all.register("failures_tolerated", "further voters that may fail", self.tolerated.clone());
        all.register("workers", "workers that are connected to any node", self.workers.clone());
        all.register("bridge_running", "one unless a bridge waits or has stopped", self.bridge_running.clone());
        let messages = "messages that an inbound bridge has to store, if its broker tells";
        all.register("bridge_lag_messages", messages, self.bridge_lag_messages.clone());
        let lag = "time for which the oldest message has waited for an inbound bridge";
        all.register_with_unit("bridge_lag", lag, Unit::Seconds, self.bridge_lag.clone());
        all.register("timers_pending", "timers that have not fired", self.timers.clone());
        let overdue = "time for which the first pending timer has been due";
        all.register_with_unit("timers_overdue", overdue, Unit::Seconds, self.timers_overdue.clone());
        let days = "days until this node's disk is full at the recent rate; infinite if unknown";
        all.register("disk_days_left", days, self.days_left.clone());
        let fsync = "median time of this node's recent writes to the log; 0 if there were none";
        all.register_with_unit("fsync", fsync, Unit::Seconds, self.fsync.clone());
        let written = "size of the whole log as it was written, before erasures and archiving";
        all.register_with_unit("log_written", written, Unit::Bytes, self.written.clone());
        all.register_with_unit("index", "size of this node's index files", Unit::Bytes, self.index.clone());
        all.register_with_unit("archive", "size of the objects in the archive", Unit::Bytes, self.archived.clone());
        all.register("archive_failing", "one if this node cannot use the archive", self.archive_failing.clone());
        let backup = "Unix time at which the last backup was completed; 0 if none is known";
        all.register_with_unit("backup_last_timestamp", backup, Unit::Seconds, self.last_backup.clone());
    }

    fn measure_bridges(&self, bridges: &[Bridge]) {
        let families = [&self.bridge_running, &self.bridge_lag_messages, &self.bridge_lag];
        families.into_iter().for_each(Family::clear);
        for Bridge { name, context, direction, state, lag_messages, lag_seconds, .. } in bridges {
            let labels = [("bridge", name.clone()), ("context", context.clone()), ("direction", direction.clone())];
            let running = Some(u8::from(state == "running").into());
            let values = [running, lag_messages.map(|count| count as f64), (direction == "in").then_some(*lag_seconds)];
            for (family, value) in families.into_iter().zip(values) {
                if let Some(value) = value {
                    family.get_or_create(&labels).set(value);
                }
            }
        }
    }

    /// Sets all values.
    pub fn measure(&self, overview: &Overview) {
        let set =
            |family: &ByName, label, name: &str, value| family.get_or_create(&[(label, name.to_owned())]).set(value);
        self.verdict.set(["ok", "warning"].iter().position(|it| *it == overview.health.verdict).unwrap_or(2) as i64);
        for code in Code::ALL {
            let count: u64 =
                overview.health.findings.iter().filter(|it| it.code == code.name()).map(|it| it.count).sum();
            self.findings
                .get_or_create(&[("code", code.name()), ("severity", code.severity().name())])
                .set(count as i64);
        }
        [&self.up, &self.voter, &self.workers].into_iter().for_each(Family::clear);
        for node in &overview.nodes {
            set(&self.up, "member", &node.name, node.alive.into());
            set(&self.voter, "member", &node.name, (node.role != "learner").into());
        }
        for name in overview.processors.iter().map(|processor| &processor.name) {
            set(&self.workers, "processor", name, count_workers(&overview.workers, name) as i64);
        }
        self.measure_bridges(&overview.bridges);
        self.timers.set(overview.timers.pending as i64);
        self.timers_overdue.set(overview.timers.overdue_seconds);
        self.tolerated.set(overview.may_lose as i64);
        self.last_backup.set(overview.last_backup.unwrap_or(0) as i64 / 1_000);
        for own in overview.nodes.iter().filter(|node| node.name == overview.node).flat_map(|node| &node.vitals) {
            self.days_left.set(own.days_left.unwrap_or(f64::INFINITY));
            self.fsync.set(own.fsync_ms.unwrap_or(0.0) / 1_000.0);
            self.cpu.inner().store(own.cpu_seconds.unwrap_or(0.0).to_bits(), Relaxed);
            self.memory.set(own.memory_bytes.unwrap_or(0) as i64);
            if let Some(storage) = &own.storage {
                self.written.set(storage.log_bytes as i64);
                self.index.set(storage.index_bytes as i64);
                self.archived.set(storage.archived_bytes as i64);
                self.archive_failing.set(storage.archive_failure.is_some().into());
            }
        }
    }
}
