//! A rolling upgrade. An older build is this one with a lower feature level, so it would understand a newer command:
//! its log is checked for those instead.

use std::{iter, sync::Arc, time::Duration};

use evener_core::common::FeatureLevel;
use evener_store::encoding::payload::decode_entry;

use super::FaultInjector;
use crate::{log_cursor::LogCursor, machine::Machine, oracle::levels};

impl FaultInjector {
    /// Returns the machines that have an older build.
    pub(super) fn outdated(&self) -> Vec<Arc<Machine>> {
        self.cluster.machines.iter().filter(|it| it.level() < FeatureLevel::CURRENT).cloned().collect()
    }

    /// Restarts one of them with the current build; returns whether it was up.
    pub(super) async fn upgrade(&mut self, downtime: Duration) -> bool {
        let outdated = self.outdated();
        if outdated.is_empty() {
            return false;
        }
        let (cluster, machine) = (&self.cluster, self.rng.pick(&outdated));
        let (mut cursor, disk) = (LogCursor::new(cluster.config.journal.chunk_bytes), machine.chunks());
        let entries = iter::from_fn(|| cursor.read(&disk)).filter_map(|frame| decode_entry(&frame.payload).ok());
        if !machine.is_leaving() {
            cluster.monitor.report(levels::check(&machine.name, machine.level(), entries.flat_map(|it| it.commands)));
        }
        cluster.trace.record(format_args!("{} is upgraded from level {}", machine.name, machine.level()));
        let was_up = machine.kill();
        machine.set_level(FeatureLevel::CURRENT);
        cluster.load.surge_after(downtime).await;
        cluster.start(&machine);
        was_up
    }
}
