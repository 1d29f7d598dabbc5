//! When the last backup was completed. Each node keeps the latest time that it knows in the file `last-backup`:
//! an entry would make every backup outdate itself. If the file is lost or damaged, the verdict only warns too early.

use std::{
    fs,
    path::{Path, PathBuf},
    sync::atomic::{AtomicU64, Ordering::Relaxed},
};

use evener_core::{common::Timestamp, membership::clocks::CLOCK_OFF_MAX};

/// The start of the file, with the version of its format. The time follows, in milliseconds since the Unix epoch. In
/// version 2, two unused numbers follow it.
const HEADER: &str = "evener last-backup 2 ";
const HEADER_1: &str = "evener last-backup 1 ";

/// See the [module](self).
#[derive(Default)]
pub(in crate::engine) struct LastBackup {
    file: Option<PathBuf>,
    time: AtomicU64,
    saving: tokio::sync::Mutex<()>,
}

impl LastBackup {
    pub(in crate::engine) fn read(data: &Path) -> Self {
        let file = data.join("last-backup");
        let text = fs::read_to_string(&file).unwrap_or_default();
        let time = text.strip_prefix(HEADER_1).or_else(|| Some(text.strip_prefix(HEADER)?.split_once(' ')?.0));
        let time = AtomicU64::new(time.and_then(|time| time.trim_end().parse().ok()).unwrap_or(0));
        Self { file: Some(file), time, ..Self::default() }
    }

    pub(in crate::engine) fn time(&self) -> Option<u64> {
        Some(self.time.load(Relaxed)).filter(|time| *time > 0)
    }

    /// Records and returns the latest of these times and the known one. A time in the future is from a wrong clock.
    pub(in crate::engine) async fn merge(&self, times: Vec<u64>, now: Timestamp) -> Option<u64> {
        let latest = |known| times.iter().copied().chain([known]).filter(|it| *it <= now.after(CLOCK_OFF_MAX).0).max();
        let before = self.time.try_update(Relaxed, Relaxed, latest).ok()?;
        let time = self.time()?;
        if time != before {
            self.save().await;
        }
        Some(time)
    }

    async fn save(&self) {
        let Some(file) = self.file.clone() else { return };
        let _saving = self.saving.lock().await;
        let text = format!("{HEADER}{} 0 0\n", self.time.load(Relaxed));
        if let Ok(Err(error)) = tokio::task::spawn_blocking(move || fs::write(file, text)).await {
            tracing::warn!(%error, "failed to record the time of the last backup");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_stored_file_of_format_2_opens() {
        let data = tempfile::tempdir().unwrap();
        fs::write(data.path().join("last-backup"), "evener last-backup 2 9 7 8\n").unwrap();
        assert_eq!(LastBackup::read(data.path()).time(), Some(9));
    }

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
    }
}
