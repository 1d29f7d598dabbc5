//! When the last backup was completed. Each node keeps the latest time that it knows in the file `last-backup`:
//! an entry would make every backup outdate itself. If the file is lost or damaged, the verdict only warns too early.

use std::{
    fs,
    path::{Path, PathBuf},
    sync::atomic::{AtomicU64, Ordering::Relaxed},
};

use evener_core::{clocks::CLOCK_OFF_MAX, time::Timestamp};

/// The start of the file, with the version of its format. Two times follow, in milliseconds since the Unix epoch: that
/// of the last backup, and that of the last one by an earlier release. In version 1, one time is both.
const HEADER: &str = "evener last-backup 2 ";
const HEADER_1: &str = "evener last-backup 1 ";

/// See the [module](self).
#[derive(Default)]
pub(super) struct LastBackup {
    file: Option<PathBuf>,
    time: AtomicU64,
    older: AtomicU64,
    saving: tokio::sync::Mutex<()>,
}

impl LastBackup {
    pub(super) fn read(data: &Path) -> Self {
        let file = data.join("last-backup");
        let text = fs::read_to_string(&file).unwrap_or_default();
        let times = text.strip_prefix(HEADER_1).map(|time| (time, time));
        let (time, older) = times.or_else(|| text.strip_prefix(HEADER)?.split_once(' ')).unwrap_or_default();
        let [time, older] = [time, older].map(|time| AtomicU64::new(time.trim_end().parse().unwrap_or(0)));
        Self { file: Some(file), time, older, ..Self::default() }
    }

    /// Returns the time of the last backup by an earlier release.
    pub(super) fn older(&self) -> Option<u64> {
        Some(self.older.load(Relaxed)).filter(|time| *time > 0)
    }

    /// Records the time of a backup by an earlier release.
    pub(super) async fn merge_older(&self, time: Option<u64>, now: Timestamp) {
        if time.is_some_and(|time| time <= now.after(CLOCK_OFF_MAX).0 && self.older.fetch_max(time, Relaxed) < time) {
            self.save().await;
        }
    }

    pub(super) fn time(&self) -> Option<u64> {
        Some(self.time.load(Relaxed)).filter(|time| *time > 0)
    }

    /// Records and returns the latest of these times and the known one. A time in the future is from a wrong clock.
    pub(super) async fn merge(&self, times: Vec<u64>, now: Timestamp) -> Option<u64> {
        let latest = |known| times.iter().copied().chain([known]).filter(|it| *it <= now.after(CLOCK_OFF_MAX).0).max();
        let before = self.time.fetch_update(Relaxed, Relaxed, latest).ok()?;
        let time = self.time()?;
        if time != before {
            self.save().await;
        }
        Some(time)
    }

    async fn save(&self) {
        let Some(file) = self.file.clone() else { return };
        let _saving = self.saving.lock().await;
        let text = format!("{HEADER}{} {}\n", self.time.load(Relaxed), self.older.load(Relaxed));
        if let Ok(Err(error)) = tokio::task::spawn_blocking(move || fs::write(file, text)).await {
            crate::log::warn!(%error, "failed to record the time of the last backup");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn the_latest_time_survives_a_restart_and_a_damaged_file_counts_as_none() {
        let data = tempfile::tempdir().unwrap();
        for (text, time) in [("\0\0", None), ("evener last-backup 2 7\n", None), ("evener last-backup 1 7\n", Some(7))]
        {
            fs::write(data.path().join("last-backup"), text).unwrap();
            assert_eq!(LastBackup::read(data.path()).time(), time);
        }
        for time in [9, 8, 99_000] {
            LastBackup::read(data.path()).merge(vec![time], Timestamp(10)).await;
        }
        assert_eq!(LastBackup::read(data.path()).time(), Some(9));
        assert_eq!(LastBackup::read(data.path()).older(), Some(7));
    }
}
