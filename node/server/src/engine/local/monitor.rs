//! What the verdict needs beside the state of the cluster: this node's settings, and its recent measurements.

use std::{
    collections::{BTreeMap, VecDeque},
    sync::OnceLock,
    time::Duration,
};

use evener_api::internal::HandlerWatch;
use evener_core::{
    common::{ProcessorId, Timestamp},
    status::health::Thresholds,
};
use parking_lot::Mutex;
use tokio::time::Instant;

use super::{bridge_reports::Bridges, last_backup::LastBackup, stall_timer::StallTimer};
use crate::{
    api::{ActivitySample, NodeStorage, Sample},
    metrics::meter::Counts,
    process::usage::cpu_seconds,
    runners::remote::RemoteWorkers,
    settings::{OperatingSettings, SecuritySettings, Settings, values},
};

/// The number of measurements in `health.window`.
const READINGS_MAX: usize = 360;
/// The number of measurements from which the growth of the log is extrapolated.
const FORECAST_READINGS_MIN: usize = 30;
/// The bytes beyond the local budget from which uploads count as slower than appends.
const ARCHIVE_BACKLOG_BYTES: u64 = 1 << 30;

/// See the [module](self).
#[derive(Default)]
pub(crate) struct Monitor {
    pub(in crate::engine) settings: OperatingSettings,
    /// Whether the node runs on this machine's disk and clock, and not in a simulation.
    pub(in crate::engine) is_real: bool,
    pub(in crate::engine) data: String,
    pub(in crate::engine) values: BTreeMap<String, String>,
    pub(in crate::engine) remote: RemoteWorkers,
    pub(in crate::engine) handlers: HandlerWatch,
    pub(in crate::engine) last_backup: LastBackup,
    /// What tells this node from a copy of its disk: `EVENER_SITE`.
    pub(in crate::engine) site: Option<String>,
    pub(in crate::engine) stall_timer: StallTimer,
    pub(in crate::engine) bridges: Bridges,
    /// When the first event was stored.
    pub(in crate::engine) first_event: OnceLock<Timestamp>,
    readings: Mutex<VecDeque<Reading>>,
    /// When the CPU time of the process was last read, that time, and the share of its CPUs that it had used before.
    cpu: Mutex<Option<(Instant, f64, f64)>>,
}

/// One measurement.
pub(in crate::engine) struct Reading {
    pub at: Instant,
    pub sample: Sample,
    pub storage: NodeStorage,
    pub restarts: u64,
    /// The time that it covers, and what the handlers of each busy processor have done in it.
    pub activity: (Duration, Vec<(ProcessorId, Counts)>),
}

impl Monitor {
    pub(crate) fn new(
        groups: (&Settings, &SecuritySettings, &OperatingSettings),
        is_real: bool,
        remote: RemoteWorkers,
    ) -> Self {
        let (Settings { data, .. }, _, settings) = groups;
        let last_backup = if is_real { LastBackup::read(data) } else { LastBackup::default() };
        let data =
            std::path::absolute(data).unwrap_or_else(|_| data.clone()).components().as_path().display().to_string();
        Self {
            settings: settings.clone(),
            is_real,
            data,
            values: values(groups),
            remote,
            last_backup,
            site: std::env::var("EVENER_SITE").ok().filter(|site| is_real && !site.is_empty()),
            ..Self::default()
        }
    }

    /// Shows the calls of these handlers.
    pub(crate) fn watching(self, handlers: HandlerWatch) -> Self {
        Self { handlers, ..self }
    }

    pub(in crate::engine) fn thresholds(&self) -> Thresholds {
        let OperatingSettings { lag_max, fsync_max, disk_time_min, certificate_time_min, backup_age_max, .. } =
            self.settings;
        let ignored = self.settings.health_ignore.clone();
        Thresholds { lag_max, fsync_max, disk_time_min, certificate_time_min, backup_age_max, ignored }
    }

    /// Reads the CPU time of this process.
    pub(in crate::engine) fn measure_cpu(&self, now: Instant) {
        if !self.is_real {
            return;
        }
        let available = || std::thread::available_parallelism().map_or(1.0, |cpus| cpus.get() as f64);
        let (cpus, used) = (self.settings.cpus.map_or_else(available, |cpus| cpus.get().into()), cpu_seconds());
        let mut cpu = self.cpu.lock();
        let share = cpu.map_or(0.0, |(at, before, _)| (used - before) / (now - at).as_secs_f64().max(1e-3) / cpus);
        *cpu = Some((now, used, share));
    }

    /// Returns the share of its CPUs that this process has just used.
    pub(in crate::engine) fn cpu_share(&self) -> f64 {
        self.cpu.lock().map_or(0.0, |(.., share)| share)
    }

    /// Returns the time between two measurements.
    pub(in crate::engine) fn interval(&self) -> Duration {
        self.settings.health_window / READINGS_MAX as u32
    }

    pub(in crate::engine) fn record(&self, reading: Reading) {
        let mut readings = self.readings.lock();
        if readings.len() == READINGS_MAX {
            readings.pop_front();
        }
        readings.push_back(reading);
    }

    pub(in crate::engine) fn samples(&self) -> Vec<Sample> {
        self.readings.lock().iter().map(|reading| reading.sample.clone()).collect()
    }

    /// Returns the latest samples of what the handlers of one processor have done, or those of all.
    pub(in crate::engine) fn activity(&self, only: Option<ProcessorId>, most: u64) -> Vec<ActivitySample> {
        let readings = self.readings.lock();
        let sample = |Reading { sample, activity: (time, all), .. }: &Reading| {
            let counts = all.iter().filter(|(id, _)| only.is_none_or(|only| only == *id)).map(|(_, counts)| *counts);
            ActivitySample { time: sample.time, rates: counts.sum::<Counts>().over(*time) }
        };
        let skipped = readings.len().saturating_sub(usize::try_from(most).unwrap_or(usize::MAX));
        readings.iter().skip(skipped).map(sample).collect()
    }

    /// Returns the days in which this node's files grow by so many bytes at their recent rates.
    pub(in crate::engine) fn days_left(&self, bytes: u64, now: &NodeStorage) -> Option<f64> {
        let readings = self.readings.lock();
        let (first, last) = (readings.front()?, readings.back()?);
        let grown = |size: fn(&NodeStorage) -> u64| size(&last.storage).saturating_sub(size(&first.storage));
        let (index, budget) = (grown(|it| it.index_bytes), self.settings.archive_local_bytes.0);
        let beyond_budget = bytes.checked_sub(budget.saturating_sub(now.local_bytes));
        let (bytes, grown) = match beyond_budget {
            _ if now.archive.is_none() => (bytes, grown(|it| it.local_bytes) + index),
            // The chunks stop growing at their budget, so the index fills the rest.
            Some(rest) if now.archive_failure.is_none() && now.erasure_failure.is_none() => {
                let is_behind = now.local_bytes > budget.saturating_add(ARCHIVE_BACKLOG_BYTES);
                (rest, index + if is_behind { grown(|it| it.local_bytes) } else { 0 })
            }
            _ => (bytes, grown(|it| it.log_bytes) + index),
        };
        let days = (last.at - first.at).as_secs_f64() / 86_400.0;
        (readings.len() >= FORECAST_READINGS_MIN && grown > 0).then(|| days * bytes as f64 / grown as f64)
    }

    /// Returns how many of all restarts of actors were recent.
    pub(in crate::engine) fn recent_restarts(&self, all: u64) -> u64 {
        let readings = self.readings.lock();
        all.saturating_sub(
            readings.front().filter(|_| readings.len() == READINGS_MAX).map_or(0, |first| first.restarts),
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_index_fills_a_disk_while_the_archive_keeps_up() {
        let (monitor, begun) = (Monitor::default(), Instant::now());
        for day in 0..FORECAST_READINGS_MIN as u64 {
            let (log_bytes, local_bytes, index_bytes) = ((9 * day) << 20, day << 20, day << 20);
            let storage = NodeStorage { log_bytes, local_bytes, index_bytes, ..NodeStorage::default() };
            let at = begun + Duration::from_secs(day * 86_400);
            monitor.record(Reading {
                at,
                sample: Sample::default(),
                storage,
                restarts: 0,
                activity: Default::default(),
            });
        }
        let days = |local_gib: u64, archive_failure| {
            let (archive, local_bytes) = (Some("s3://b".into()), local_gib << 30);
            let now = NodeStorage { archive, local_bytes, archive_failure, ..NodeStorage::default() };
            monitor.days_left(2_000 << 20, &now).unwrap().round() as u64
        };
        assert_eq!([0, 7, 8, 10].map(|local_gib| days(local_gib, None)), [200, 976, 2_000, 1_000]);
        assert_eq!(days(8, Some("it is down".into())), 200);
    }

    #[test]
    fn the_forecast_and_the_restarts_cover_the_window() {
        let (monitor, begun) = (Monitor::default(), Instant::now());
        for nth in 1..=2 * READINGS_MAX {
            let at = begun + monitor.interval() * nth as u32;
            let storage = NodeStorage { local_bytes: 10 * nth as u64, ..NodeStorage::default() };
            monitor.record(Reading {
                at,
                sample: Sample::default(),
                storage: storage.clone(),
                restarts: 2,
                activity: Default::default(),
            });
            assert_eq!(
                monitor.days_left(3 * 86_400, &storage).map(f64::round),
                (nth >= FORECAST_READINGS_MIN).then_some(3.0)
            );
            assert_eq!(monitor.recent_restarts(2), if nth < READINGS_MAX { 2 } else { 0 });
        }
        assert_eq!(monitor.samples().len(), READINGS_MAX);
    }
}
