//! What the machine spends on a measurement.

use std::time::{Duration, Instant};

use hdrhistogram::Histogram;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
};

use super::TIME_US_MAX;
use crate::harness::{MachineTime, TimeShares, cpu_seconds};

/// A measurement of this process and others, since a start.
pub(super) struct Meter {
    processes: Vec<u32>,
    began: Instant,
    machine: MachineTime,
    cpu_s: f64,
    written: u64,
}

/// The result of a measurement.
#[derive(Clone, Copy, Debug)]
pub(super) struct Spent {
    seconds: f64,
    cpu_s: f64,
    /// How busy the machine was meanwhile.
    pub machine: TimeShares,
    /// Bytes that the processes made the disk write, in whole pages.
    pub written: u64,
}

impl Meter {
    pub(super) fn start(others: &[u32]) -> Self {
        let processes = [others, &[std::process::id()]].concat();
        let (cpu_s, written) = (cpu_seconds(&processes), written(&processes));
        Self { processes, began: Instant::now(), machine: MachineTime::start(), cpu_s, written }
    }

    pub(super) fn stop(self) -> Spent {
        Spent {
            seconds: self.began.elapsed().as_secs_f64(),
            cpu_s: cpu_seconds(&self.processes) - self.cpu_s,
            machine: self.machine.shares(),
            written: written(&self.processes).saturating_sub(self.written),
        }
    }
}

impl Spent {
    pub(super) fn per_second(&self, events: u64) -> f64 {
        (events as f64 / self.seconds).round()
    }

    pub(super) fn cpu_s_per_million(&self, events: u64) -> f64 {
        rounded(self.cpu_s * 1e6 / events.max(1) as f64)
    }
}

/// Latencies in microseconds.
pub(super) struct Latencies(pub Histogram<u64>);

impl Latencies {
    pub(super) fn new() -> Self {
        Self(Histogram::new_with_max(TIME_US_MAX, 3).expect("three digits are possible"))
    }

    pub(super) fn record(&mut self, time: Duration) {
        self.0.saturating_record(u64::try_from(time.as_micros()).unwrap_or(u64::MAX));
    }

    pub(super) fn p50(&self) -> u64 {
        self.0.value_at_quantile(0.5)
    }

    pub(super) fn p99(&self) -> u64 {
        self.0.value_at_quantile(0.99)
    }
}

/// Returns the memory of a process in megabytes; 0 if the system does not report it.
pub(super) fn memory_mb(process: u32) -> u64 {
    memory_kib(process) / 1_024
}

/// Returns the most memory that a process has had, in megabytes; 0 if the system does not report it.
pub(super) fn peak_memory_mb(process: u32) -> u64 {
    reported(process, "status", "VmHWM:") / 1_024
}

/// Returns the memory of a process in KiB; 0 if the system does not report it.
pub(super) fn memory_kib(process: u32) -> u64 {
    reported(process, "status", "VmRSS:")
}

/// Returns how often the present threads of these processes have waited and were woken.
pub(super) fn wake_ups(processes: &[u32]) -> u64 {
    let of = |process: &u32| -> u64 {
        let threads = std::fs::read_dir(format!("/proc/{process}/task")).into_iter().flatten().flatten();
        let files = threads.map(|thread| format!("task/{}/status", thread.file_name().display()));
        files.map(|file| reported(*process, &file, "voluntary_ctxt_switches:")).sum()
    };
    processes.iter().map(of).sum()
}

/// Rounds to three decimals.
pub(super) fn rounded(number: f64) -> f64 {
    (number * 1_000.0).round() / 1_000.0
}

fn written(processes: &[u32]) -> u64 {
    processes.iter().map(|process| reported(*process, "io", "write_bytes:")).sum()
}

fn reported(process: u32, file: &str, name: &str) -> u64 {
    let text = std::fs::read_to_string(format!("/proc/{process}/{file}")).unwrap_or_default();
    let line = text.lines().find_map(|line| line.strip_prefix(name));
    line.and_then(|line| line.split_whitespace().next()?.parse().ok()).unwrap_or_default()
}

/// Returns the value of a series in the metrics of a node.
pub(super) async fn metric(url: &str, series: &str) -> Result<Option<u64>, String> {
    let address = url.trim_start_matches("http://");
    let mut text = String::new();
    let mut ask = async || {
        let mut connection = TcpStream::connect(address).await?;
        let request = format!("GET /metrics HTTP/1.1\r\nhost: {address}\r\nconnection: close\r\n\r\n");
        connection.write_all(request.as_bytes()).await?;
        connection.read_to_string(&mut text).await
    };
    ask().await.map_err(|error| error.to_string())?;
    Ok(text.lines().find_map(|line| line.strip_prefix(series)?.strip_prefix(' ')?.parse().ok()))
}
