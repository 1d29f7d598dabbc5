//! The baselines of the disk: a single writer that appends to a file and calls `fdatasync`, and plain reads.

use std::{
    fs::{self, File},
    io::{self, Write},
    os::unix::fs::FileExt,
    path::{Path, PathBuf},
    time::{Duration, Instant},
};

use serde::Serialize;

use super::meter::Latencies;

/// The sync rate of the disk.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct Baseline {
    /// Writes of one payload per second, each synced before the next.
    pub fdatasync_per_s: f64,
    /// The median latency.
    pub p50_us: u64,
    /// The 99th percentile of the latency.
    pub p99_us: u64,
}

/// Measures the disk of this directory, which holds the benchmark's data.
///
/// # Errors
///
/// If a write or sync fails.
pub(super) fn measure(folder: &Path, bytes: usize, time: Duration) -> Result<Baseline, String> {
    let describe = |error: io::Error| format!("failed to measure the disk: {error}");
    fs::create_dir_all(folder).map_err(describe)?;
    let mut file: File = tempfile::tempfile_in(folder).map_err(describe)?;
    let payload = vec![7_u8; bytes];
    let mut times = Latencies::new();
    let start = Instant::now();
    while start.elapsed() < time {
        let at = Instant::now();
        file.write_all(&payload).and_then(|()| file.sync_data()).map_err(describe)?;
        times.record(at.elapsed());
    }
    Ok(Baseline {
        fdatasync_per_s: (times.0.len() as f64 / start.elapsed().as_secs_f64()).round(),
        p50_us: times.p50(),
        p99_us: times.p99(),
    })
}

/// Returns all files below a folder, with their bytes. A running node may remove some meanwhile.
pub(super) fn files(folder: &Path) -> Vec<(PathBuf, u64)> {
    let entries = fs::read_dir(folder).into_iter().flatten().flatten();
    let found = entries.filter_map(|entry| Some((entry.path(), entry.metadata().ok()?)));
    found.flat_map(|(path, file)| if file.is_dir() { files(&path) } else { vec![(path, file.len())] }).collect()
}

/// Returns the bytes of all files below a folder.
pub(super) fn bytes_in(folder: &Path) -> u64 {
    files(folder).iter().map(|(_, bytes)| bytes).sum()
}

/// Removes the files below a folder from the cache of the system, if that is Linux.
pub(super) fn evict(folder: &Path) {
    for _file in files(folder).into_iter().flat_map(|(path, _)| File::open(path)) {
        #[cfg(target_os = "linux")]
        let _ = rustix::fs::fadvise(&_file, 0, None, rustix::fs::Advice::DontNeed);
    }
}

/// Returns the median microseconds of reading 4 KiB that are not cached, from the middle of the files below a folder.
pub(super) fn cold_read_us(folder: &Path) -> io::Result<u64> {
    evict(folder);
    let mut times = Latencies::new();
    for (path, bytes) in files(folder) {
        let (file, began) = (File::open(path)?, Instant::now());
        let _read = file.read_at(&mut [0; 4_096], bytes / 8_192 * 4_096)?;
        times.record(began.elapsed());
    }
    Ok(times.p50())
}

/// Reads all files below a folder.
pub(super) fn read_all(folder: &Path) -> io::Result<()> {
    for (path, _) in files(folder) {
        io::copy(&mut io::BufReader::with_capacity(256 << 10, File::open(path)?), &mut io::sink())?;
    }
    Ok(())
}
