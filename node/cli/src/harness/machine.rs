//! How idle the machine is, and how much time its host withholds: absolute times mean little on a busy one.

use std::fmt;

use serde::Serialize;

/// The steal time from which rates and percentiles are noticeably worse.
const STEAL_SHARE_HIGH: f64 = 0.02;

/// A measurement of the time of all processors since a start.
pub(crate) struct MachineTime(Option<Ticks>);

/// Fractions of the time of all processors, from 0 to 1; 0 if the system does not report them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize)]
pub(crate) struct TimeShares {
    /// The fraction that was idle.
    pub idle_share: f64,
    /// The fraction in which a virtual machine had work, but its host ran others.
    pub steal_share: f64,
}

/// Ticks, summed over the processors.
#[derive(Clone, Copy)]
struct Ticks {
    idle: u64,
    steal: u64,
    all: u64,
}

impl MachineTime {
    /// Starts a measurement.
    #[must_use]
    pub(crate) fn start() -> Self {
        Self(Ticks::read())
    }

    /// Returns the fractions since the start, with three decimals.
    #[must_use]
    pub(crate) fn shares(&self) -> TimeShares {
        self.0.zip(Ticks::read()).map(|(start, now)| now.since(start)).unwrap_or_default()
    }
}

impl Ticks {
    fn read() -> Option<Self> {
        Self::parse(&std::fs::read_to_string("/proc/stat").ok()?)
    }

    fn parse(stat: &str) -> Option<Self> {
        let ticks: Vec<u64> = stat.lines().next()?.split_whitespace().filter_map(|tick| tick.parse().ok()).collect();
        // The time of guests, which follows, is a part of the first two.
        let ticks @ [_user, _nice, _system, idle, io_wait, _irq, _soft_irq, steal] = ticks.first_chunk()?;
        Some(Self { idle: idle + io_wait, steal: *steal, all: ticks.iter().sum() })
    }

    fn since(self, start: Self) -> TimeShares {
        let all = self.all.saturating_sub(start.all).max(1) as f64;
        let share = |now: u64, start: u64| (now.saturating_sub(start) as f64 / all * 1_000.0).round() / 1_000.0;
        TimeShares { idle_share: share(self.idle, start.idle), steal_share: share(self.steal, start.steal) }
    }
}

impl TimeShares {
    /// Returns the cells of the columns `IDLE` and `STEAL`.
    pub(crate) fn cells(self) -> [String; 2] {
        [self.idle_share, self.steal_share].map(|share| format!("{share:.2}"))
    }
}

impl fmt::Display for TimeShares {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "The machine was idle for {:.0} % of the time.", self.idle_share * 100.0)?;
        if self.steal_share >= STEAL_SHARE_HIGH {
            write!(
                f,
                "\nIts host used {:.0} % for other guests (steal time), so the times are inflated.",
                self.steal_share * 100.0
            )?;
        }
        Ok(())
    }
}

/// Returns the seconds of processor time that these processes have used so far, in total.
#[must_use]
pub(crate) fn cpu_seconds(processes: &[u32]) -> f64 {
    // Fields 14 and 15 of /proc/PID/stat, in ticks of 1/100 s on every Linux; the name before them may have spaces.
    let ticks = |process: &u32| {
        let text = std::fs::read_to_string(format!("/proc/{process}/stat")).ok()?;
        let fields = text.rsplit_once(')')?.1.split_whitespace().collect::<Vec<_>>();
        Some(fields.get(11)?.parse::<u64>().ok()? + fields.get(12)?.parse::<u64>().ok()?)
    };
    processes.iter().filter_map(ticks).sum::<u64>() as f64 / 100.0
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn steal_time_is_neither_idle_nor_used_and_is_mentioned_if_it_matters() {
        let since = |stat: &str| Ticks::parse(stat).unwrap().since(Ticks::parse("cpu 5 5 5 5 5 5 5 5 5 5").unwrap());
        let shares = since("cpu  45 5 15 25 15 5 5 25 99 99\ncpu0 1 2");
        assert_eq!(shares, TimeShares { idle_share: 0.3, steal_share: 0.2 });
        assert!(shares.to_string().contains("20 % for other guests"), "{shares}");
        assert_eq!(since("cpu 55 5 5 54 5 5 5 6").to_string(), "The machine was idle for 49 % of the time.");
        assert!(Ticks::parse("cpu 1 2 3 4").is_none());
    }
}
