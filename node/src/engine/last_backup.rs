//! When a backup last read the log to its end. Each node keeps the latest time that it knows in the file `last-backup`:
//! an entry would make every backup outdate itself. If the file is lost or damaged, the verdict only warns too early.

use std::{
    fs,
    path::{Path, PathBuf},
    sync::atomic::{AtomicU64, Ordering::Relaxed},
};

/// The start of the file, with the version of its format. The milliseconds since the Unix epoch follow.
const HEADER: &str = "evener last-backup 1 ";

/// See the [module](self).
#[derive(Default)]
pub(super) struct LastBackup {
    file: Option<PathBuf>,
    time: AtomicU64,
}

impl LastBackup {
    pub(super) fn read(data: &Path) -> Self {
        let file = data.join("last-backup");
        let time = fs::read_to_string(&file).ok().and_then(|text| text.strip_prefix(HEADER)?.trim_end().parse().ok());
        Self { file: Some(file), time: AtomicU64::new(time.unwrap_or(0)) }
    }

    pub(super) fn time(&self) -> Option<u64> {
        Some(self.time.load(Relaxed)).filter(|time| *time > 0)
    }

    /// Records a backup, unless a later one is known.
    pub(super) async fn record(&self, time: u64) {
        let is_later = self.time.fetch_max(time, Relaxed) < time;
        let Some(file) = self.file.clone().filter(|_| is_later) else { return };
        if let Ok(Err(error)) = tokio::task::spawn_blocking(move || fs::write(file, format!("{HEADER}{time}\n"))).await
        {
            tracing::warn!(%error, "failed to record the time of the last backup");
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
        for time in [9, 8] {
            LastBackup::read(data.path()).record(time).await;
        }
        assert_eq!(LastBackup::read(data.path()).time(), Some(9));
    }
}
