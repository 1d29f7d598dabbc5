//! The CPU time and the memory that this process uses.

use rustix::time::{ClockId, clock_gettime};

/// Returns the CPU time of all threads since the start.
pub(crate) fn cpu_seconds() -> f64 {
    let time = clock_gettime(ClockId::ProcessCPUTime);
    time.tv_sec as f64 + (time.tv_nsec / 1_000_000) as f64 / 1_000.0
}

/// Returns the resident memory; `None` on a system without `/proc`.
pub(crate) fn memory_bytes() -> Option<u64> {
    let status = std::fs::read_to_string("/proc/self/status").ok()?;
    let kib = status.lines().find_map(|line| line.strip_prefix("VmRSS:")?.strip_suffix("kB"))?;
    kib.trim().parse::<u64>().ok().map(|kib| kib << 10)
}
