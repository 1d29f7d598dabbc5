//! What the verdict needs beside the state of the cluster: this node's settings, and its recent measurements.

use std::{
    collections::{BTreeMap, VecDeque},
    sync::OnceLock,
    time::Duration,
};

use evener_core::{health::Thresholds, time::Timestamp};
use parking_lot::Mutex;
use tokio::time::Instant;

use super::last_backup::LastBackup;
use crate::{
    api::Sample,
    runners::remote::RemotePrograms,
    settings::{OperatingSettings, SecuritySettings, Settings, values},
};

/// The number of measurements in `health.window`.
const READINGS_MAX: usize = 360;
/// The number of measurements from which the growth of the log is extrapolated.
const FORECAST_READINGS_MIN: usize = 30;

/// See the [module](self).
#[derive(Default)]
pub(crate) struct Monitor {
    settings: OperatingSettings,
    /// Whether the node runs on this machine's disk and clock, and not in a simulation.
    pub(super) is_real: bool,
    pub(super) data: String,
    pub(super) values: BTreeMap<String, String>,
    pub(super) remote: RemotePrograms,
    pub(super) last_backup: LastBackup,
    /// When the first event was stored.
    pub(super) first_event: OnceLock<Timestamp>,
    readings: Mutex<VecDeque<Reading>>,
}

/// One measurement.
pub(super) struct Reading {
    pub at: Instant,
    pub sample: Sample,
    pub log_bytes: u64,
    pub restarts: u64,
}

impl Monitor {
    pub(crate) fn new(
        groups: (&Settings, &SecuritySettings, &OperatingSettings),
        is_real: bool,
        remote: RemotePrograms,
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
            ..Self::default()
        }
    }

    pub(super) fn thresholds(&self) -> Thresholds {
        let OperatingSettings { lag_max, fsync_max, disk_time_min, certificate_time_min, backup_age_max, .. } =
            self.settings;
        let ignored = self.settings.health_ignore.clone();
        Thresholds { lag_max, fsync_max, disk_time_min, certificate_time_min, backup_age_max, ignored }
    }

    /// Returns the time between two measurements.
    pub(super) fn interval(&self) -> Duration {
        self.settings.health_window / READINGS_MAX as u32
    }

    pub(super) fn record(&self, reading: Reading) {
        let mut readings = self.readings.lock();
        if readings.len() == READINGS_MAX {
            readings.pop_front();
        }
        readings.push_back(reading);
    }

    pub(super) fn samples(&self) -> Vec<Sample> {
        self.readings.lock().iter().map(|reading| reading.sample.clone()).collect()
    }

    /// Returns the days in which the log grows by so many bytes at its recent rate.
    pub(super) fn days_left(&self, bytes: u64) -> Option<f64> {
        let readings = self.readings.lock();
        let (first, last) = (readings.front()?, readings.back()?);
        let (grown, days) =
            (last.log_bytes.saturating_sub(first.log_bytes), (last.at - first.at).as_secs_f64() / 86_400.0);
        (readings.len() >= FORECAST_READINGS_MIN && grown > 0).then(|| days * bytes as f64 / grown as f64)
    }

    /// Returns how many of all restarts of actors were recent.
    pub(super) fn recent_restarts(&self, all: u64) -> u64 {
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
    fn the_forecast_and_the_restarts_cover_the_window() {
        let (monitor, begun) = (Monitor::default(), Instant::now());
        for nth in 1..=2 * READINGS_MAX {
            let at = begun + monitor.interval() * nth as u32;
            monitor.record(Reading { at, sample: Sample::default(), log_bytes: 10 * nth as u64, restarts: 2 });
            assert_eq!(monitor.days_left(3 * 86_400).map(f64::round), (nth >= FORECAST_READINGS_MIN).then_some(3.0));
            assert_eq!(monitor.recent_restarts(2), if nth < READINGS_MAX { 2 } else { 0 });
        }
        assert_eq!(monitor.samples().len(), READINGS_MAX);
    }
}
