//! How many calls a handler process makes at the same time: **calls in flight = processes × slots.**
//!
//! A *slot* runs one call. The process is the node for embedded handlers, programs and webhooks, and otherwise the
//! worker, however many nodes it is connected to.

use serde::{Deserialize, Serialize};

use super::CONCURRENCY_MAX;

/// The slots of a process for an [automatic](super::Processor::is_automatic) processor, unless its program says more.
pub const SLOTS: u32 = 16;
/// The most slots that a program can state.
pub const SLOTS_MAX: u32 = CONCURRENCY_MAX;
/// The segments of a new processor, and the fewest to which an automatic one is merged.
pub const SEGMENTS: u32 = 16;
/// The most segments into which an automatic processor is split.
pub const AUTOMATIC_SEGMENTS_MAX: u32 = 1_024;
/// The same for an exact projection that does not state [`SLOTS`] or more. Each segment may have a transaction open,
/// and PostgreSQL allows 100 connections by default.
pub const EXACT_SEGMENTS_MAX: u32 = 32;
/// The segments of each process at which their shares can be evened out to within about a tenth.
const SEGMENTS_PER_PROCESS: u32 = 8;

/// What a program has stated about its calls.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Capacity {
    /// The most calls of the process.
    pub slots: Option<u32>,
    /// The most calls of one segment.
    pub concurrency: Option<u32>,
    /// Whether each call is a transaction of an exact projection.
    pub is_exact: bool,
    /// The most calls per second of all processes together, with retries.
    pub rate_limit: Option<u32>,
}

impl Capacity {
    /// That of a handler that takes one call of a segment at a time.
    pub const SERIAL: Self = Self { slots: None, concurrency: Some(1), is_exact: false, rate_limit: None };

    /// Returns the slots of the process; `None` if only the segments limit its calls.
    #[must_use]
    pub fn slots(self, is_automatic: bool) -> Option<u32> {
        self.slots.or_else(|| is_automatic.then(|| SLOTS.saturating_mul(self.concurrency.unwrap_or(1))))
    }

    /// Returns how many calls of one segment may overlap. Slots alone never end the order of fixed segments.
    #[must_use]
    pub fn overlap(self, is_automatic: bool) -> u32 {
        self.concurrency.or(self.slots(true).filter(|_| is_automatic)).unwrap_or(1).clamp(1, CONCURRENCY_MAX)
    }

    /// Returns the same slots with one call of a segment at a time.
    #[must_use]
    pub const fn serial(self) -> Self {
        Self { concurrency: Some(1), ..self }
    }

    /// Returns the segments with which this many processes can use all their slots. The number is a power of two, so
    /// that the segments are equally large.
    #[must_use]
    pub fn segments_for(self, processes: u32) -> u32 {
        let needed = self.slots(true).unwrap_or(SLOTS).div_ceil(self.overlap(true));
        if processes <= 1 && needed <= SEGMENTS {
            return SEGMENTS;
        }
        // Half as many again, because segments differ in their numbers of events.
        let wanted = (needed + needed / 2).max(SEGMENTS_PER_PROCESS).saturating_mul(processes);
        let is_limited = self.is_exact && self.slots.is_none_or(|slots| slots < SLOTS);
        let max = if is_limited { EXACT_SEGMENTS_MAX } else { AUTOMATIC_SEGMENTS_MAX };
        wanted.clamp(SEGMENTS, max).next_power_of_two()
    }
}

/// A node's part of the segments of a worker. The nodes divide the worker's slots in the same proportion, unless the
/// leader [shifts](crate::balance::Shifts) some.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SlotShare {
    /// The worker's segments on the nodes with lower numbers.
    pub before: u64,
    /// Those on this node.
    pub own: u64,
    /// Those on all nodes.
    pub total: u64,
}

impl SlotShare {
    /// Returns this node's part of the slots. The parts add up exactly, except that each node has at least one.
    #[must_use]
    pub fn of(self, slots: u32) -> u32 {
        let until = |segments: u64| (u64::from(slots) * segments).checked_div(self.total);
        let part = until(self.before + self.own).zip(until(self.before)).map(|(end, start)| end - start);
        part.map_or(slots, |part| (part as u32).max(1))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const DEFAULT: Capacity = Capacity { slots: None, concurrency: None, is_exact: false, rate_limit: None };

    #[test]
    fn calls_overlap_only_in_an_automatic_processor_or_with_a_concurrency() {
        let of = |capacity: Capacity| [false, true].map(|it| (capacity.slots(it), capacity.overlap(it)));
        assert_eq!(of(DEFAULT), [(None, 1), (Some(16), 16)]);
        assert_eq!(of(Capacity::SERIAL), [(None, 1), (Some(16), 1)]);
        assert_eq!(of(Capacity { concurrency: Some(8), ..DEFAULT }), [(None, 8), (Some(128), 8)]);
        assert_eq!(of(Capacity { slots: Some(100), ..DEFAULT }), [(Some(100), 1), (Some(100), 100)]);
    }

    #[test]
    fn segments_follow_the_processes_within_bounds() {
        let of = |capacity: Capacity| [1, 2, 5, 24, 1_000].map(|processes| capacity.segments_for(processes));
        assert_eq!(of(DEFAULT), [SEGMENTS, 16, 64, 256, AUTOMATIC_SEGMENTS_MAX]);
        assert_eq!(of(Capacity::SERIAL), [16, 64, 128, 1_024, 1_024]);
        let exact = Capacity { is_exact: true, ..Capacity::SERIAL };
        assert_eq!(of(exact), [16, EXACT_SEGMENTS_MAX, 32, 32, 32]);
        assert_eq!(of(Capacity { slots: Some(40), ..exact })[..2], [64, 128]);
        assert_eq!(of(Capacity { slots: Some(8), ..exact })[3], EXACT_SEGMENTS_MAX, "fewer slots raise nothing");
    }

    #[test]
    fn the_nodes_of_a_worker_divide_its_slots_exactly() {
        let parts =
            |slots| [(0, 6), (6, 5), (11, 5)].map(|(before, own)| SlotShare { before, own, total: 16 }.of(slots));
        assert_eq!([parts(16), parts(10), parts(1)], [[6, 5, 5], [3, 3, 4], [1, 1, 1]]);
        assert_eq!(SlotShare::default().of(16), 16, "the worker has no segments yet");
    }
}
