//! The metrics of the verdict, the members and the process, which are taken from the overview.

use std::sync::atomic::Ordering::Relaxed;

use evener_api::internal::count_workers;
use evener_core::status::health::Code;
use prometheus_client::metrics::family::Family;

use super::{ByName, Metrics};
use crate::api::{Bridge, Overview, Worker};

impl Metrics {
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

    /// Sets the metrics of the connections to this node. Those of one worker are added up.
    fn measure_workers<'w>(&self, connections: impl Iterator<Item = &'w Worker>) {
        let sums = [
            &self.worker_slots,
            &self.worker_slots_used,
            &self.worker_segments,
            &self.worker_handled,
            &self.worker_failed,
        ];
        sums.into_iter().chain([&self.worker_call, &self.worker_open]).for_each(Family::clear);
        for Worker { processor, name, slots, slots_used, segments, rates, hung, ejected, .. } in connections {
            let labels = [("processor", processor.clone()), ("worker", name.clone())];
            let counts =
                [Some(f64::from(*slots_used)), Some(*segments as f64), Some(rates.handled), Some(rates.failed)];
            for (family, value) in sums.into_iter().zip([slots.map(f64::from)].into_iter().chain(counts)) {
                value.into_iter().for_each(|value| _ = family.get_or_create(&labels).inc_by(value));
            }
            rates.duration_ms.into_iter().for_each(|ms| _ = self.worker_call.get_or_create(&labels).set(ms / 1_000.0));
            self.worker_open.get_or_create(&labels).set(u8::from(*hung || *ejected).into());
        }
    }

    /// Sets the values that the overview has.
    pub fn measure_overview(&self, overview: &Overview) {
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
        self.measure_workers(overview.workers.iter().filter(|worker| worker.node == overview.node));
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
