//! Tells the stalls of the nodes from those of the disk, by a plain writer that syncs beside them.

use std::{
    collections::BTreeMap,
    io::{self, Write},
    path::Path,
    sync::mpsc::{self, RecvTimeoutError},
    thread::{self, JoinHandle},
    time::Duration,
};

use serde::Serialize;

use super::timed_load::now_us;

/// The pause between two syncs of the probe.
const PAUSE: Duration = Duration::from_millis(10);
/// An event that takes longer has met a stall.
const STALL_US: u64 = 50_000;
const SECOND_US: u64 = 1_000_000;

/// When something was due, in microseconds since 1970, and the microseconds that it took from then.
pub(super) type Timing = (u64, u64);

/// A running probe. It ends when it is dropped.
pub(super) struct Probe(mpsc::Sender<()>, JoinHandle<io::Result<Vec<Timing>>>);

/// The stalls of a run.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub(crate) struct Stalls {
    /// The seconds in which an event took more than 50 ms.
    pub seconds: usize,
    /// Those in which a sync of the probe took at least half as long as the slowest event, and at the same time.
    pub with_probe: usize,
    /// The slowest event.
    pub slowest_event_ms: f64,
    /// The slowest sync of the probe.
    pub slowest_sync_ms: f64,
}

impl Probe {
    /// Starts to write to a file in `folder`.
    pub(super) fn start(folder: &Path) -> Result<Self, String> {
        let (mut file, (running, stopped)) = (tempfile::tempfile_in(folder).map_err(failed)?, mpsc::channel());
        let probe = move || {
            // From when it was due, so that a pause of the whole machine counts too.
            let (mut syncs, mut due) = (Vec::new(), now_us());
            loop {
                file.write_all(&[7; 200]).and_then(|()| file.sync_data())?;
                syncs.push((due, now_us().saturating_sub(due)));
                due = now_us() + PAUSE.as_micros() as u64;
                if stopped.recv_timeout(PAUSE) != Err(RecvTimeoutError::Timeout) {
                    return Ok(syncs);
                }
            }
        };
        Ok(Self(running, thread::spawn(probe)))
    }

    /// Ends the probe, and compares its syncs with the events of the same time.
    pub(super) fn stop(self, events: &[Timing]) -> Result<Stalls, String> {
        drop(self.0);
        Ok(Stalls::of(events, &self.1.join().map_err(|_| "the probe of the disk has panicked")?.map_err(failed)?))
    }
}

impl Stalls {
    fn of(events: &[Timing], syncs: &[Timing]) -> Self {
        let mut slowest = BTreeMap::<u64, Timing>::new();
        for event in events.iter().filter(|event| event.1 > STALL_US) {
            let known = slowest.entry(event.0 / SECOND_US).or_insert(*event);
            *known = if event.1 > known.1 { *event } else { *known };
        }
        let is_with_probe = |(due, took): &&Timing| {
            syncs.iter().any(|(at, sync)| 2 * sync >= *took && *at < due + took && at + sync > *due)
        };
        let most_ms = |all: &[Timing]| all.iter().map(|timing| timing.1).max().unwrap_or_default() as f64 / 1_000.0;
        Self {
            seconds: slowest.len(),
            with_probe: slowest.values().filter(is_with_probe).count(),
            slowest_event_ms: most_ms(events),
            slowest_sync_ms: most_ms(syncs),
        }
    }
}

fn failed(error: io::Error) -> String {
    format!("failed to probe the disk: {error}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stall_is_the_disks_if_a_sync_was_slow_at_the_same_time() {
        let in_us = |timings: &[Timing]| Vec::from_iter(timings.iter().map(|(at, took)| (at * 1_000, took * 1_000)));
        let events = in_us(&[(100, 50), (1_100, 60), (1_110, 80), (2_100, 80), (3_100, 80)]);
        let syncs = in_us(&[(100, 90), (1_120, 40), (2_120, 39), (3_200, 70)]);
        let expected = Stalls { seconds: 3, with_probe: 1, slowest_event_ms: 80.0, slowest_sync_ms: 90.0 };
        assert_eq!(Stalls::of(&events, &syncs), expected);
    }
}
