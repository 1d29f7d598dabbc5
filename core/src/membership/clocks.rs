//! Finds wall clocks that are off: a node compares its wall clock with those of the others.
//!
//! Wall clocks are stamped into entries and displayed; no safety decision depends on them (P9). A leader whose clock is
//! off still writes times that no later leader can take back, as only an operator resets the log's time. So it passes
//! leadership on, and until another node takes it, it stamps the time of the other clocks.

use alloc::vec::Vec;
use core::time::Duration;

use crate::common::Timestamp;

/// A clock that differs from the group's by more than this is off.
pub const CLOCK_OFF_MAX: Duration = Duration::from_secs(2);

/// Clocks that are at most this many milliseconds apart agree well enough for retention.
pub const AGREEMENT_MS_MAX: u64 = 30_000;

/// If the log's time is further ahead of the clocks, an operator should reset it.
pub const LOG_AHEAD_MAX: Duration = Duration::from_secs(60);

/// Returns the offset of another clock after a measurement, which may be wrong by half its round trip. The previous
/// offset changes only as far as the measurement proves it wrong, so one slow answer makes no clock seem off.
#[must_use]
pub fn refined(previous: Option<i64>, measured: i64, round_trip: Duration) -> i64 {
    let error = i64::try_from(round_trip.as_millis() / 2).unwrap_or(i64::MAX);
    previous.unwrap_or(0).clamp(measured.saturating_sub(error), measured.saturating_add(error))
}

/// Returns the middle one of a majority of clocks that agree, given the offsets of the voters that have answered.
#[must_use]
pub fn agreed(mut offsets: Vec<i64>, voters: usize) -> Option<i64> {
    offsets.sort_unstable();
    let spread = |clocks: &&[i64]| clocks[0].abs_diff(clocks[voters / 2]);
    let closest = offsets.windows(voters / 2 + 1).min_by_key(spread);
    closest.filter(|clocks| spread(clocks) <= AGREEMENT_MS_MAX).map(|clocks| clocks[voters / 4])
}

/// Two times between which the right one is, unless a majority of the clocks is wrong.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Bounds {
    /// The latest time that a majority has reached.
    pub reached: Timestamp,
    /// The earliest time that a majority has not passed.
    pub unpassed: Timestamp,
}

impl Bounds {
    /// Returns whether they are at most [`AGREEMENT_MS_MAX`] apart.
    #[must_use]
    pub const fn agree(self) -> bool {
        self.unpassed.0.abs_diff(self.reached.0) <= AGREEMENT_MS_MAX
    }
}

/// Returns the bounds of the time, given the clocks of the voters that have answered; `None` if those are too few.
#[must_use]
pub fn bounds(mut clocks: Vec<Timestamp>, voters: usize) -> Option<Bounds> {
    clocks.sort_unstable();
    let unpassed = *clocks.get(voters / 2)?;
    let reached = clocks[clocks.len() - 1 - voters / 2];
    Some(Bounds { reached, unpassed })
}

/// Returns by how many milliseconds this node's clock is ahead of the group's median, given how far each other voter's
/// clock is ahead of this one. Returns `None` if too few clocks are known: of two clocks that differ, either may be
/// off.
#[must_use]
pub fn ahead(others: &[i64], voters: usize) -> Option<i64> {
    let mut clocks: Vec<i64> = others.iter().copied().chain([0]).collect();
    if clocks.len() < 3 || clocks.len() * 2 <= voters {
        return None;
    }
    clocks.sort_unstable();
    let (low, high) = (clocks[(clocks.len() - 1) / 2], clocks[clocks.len() / 2]);
    // Of the two in the middle, the one closer to this node's clock.
    let median = if low.unsigned_abs() <= high.unsigned_abs() { low } else { high };
    Some(median.saturating_neg())
}

/// Returns whether a clock that is this many milliseconds ahead (or behind, if negative) is too far off.
#[must_use]
pub fn is_off(ahead_ms: i64) -> bool {
    u128::from(ahead_ms.unsigned_abs()) > CLOCK_OFF_MAX.as_millis()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_wrong_clock_makes_no_timer_early() {
        let of = |clocks: &[u64], voters| {
            bounds(clocks.iter().copied().map(Timestamp).collect(), voters).map(|it| (it.reached.0, it.unpassed.0))
        };
        assert_eq!([of(&[50, 999, 51], 3), of(&[50, 1, 51], 3)], [Some((51, 51)), Some((50, 50))]);
        assert_eq!([of(&[50, 999], 3), of(&[50, 1], 2)], [Some((50, 999)), Some((1, 50))]);
        assert_eq!([of(&[50], 3), of(&[50], 1)], [None, Some((50, 50))]);
    }

    #[track_caller]
    fn check(others: &[i64], voters: usize, expected: Option<i64>) {
        assert_eq!(ahead(others, voters), expected, "{others:?} of {voters}");
    }

    #[test]
    fn a_clock_is_compared_with_the_median_of_the_group() {
        check(&[-3_600_000, -3_600_100], 3, Some(3_600_000));
        check(&[3_600_000, 3_600_100], 3, Some(-3_600_000));
        check(&[3_600_000, 10], 3, Some(-10));
        check(&[-5_000, 3_600_000], 3, Some(0));
        check(&[-5_000, -5_000, 0, 10], 5, Some(0));
        check(&[-5_000, -5_001, 10], 5, Some(0));
        check(&[i64::MIN, i64::MIN], 3, Some(i64::MAX));
    }

    #[test]
    fn an_offset_follows_a_jump_but_not_a_slow_answer() {
        let (quick, slow) = (Duration::from_millis(2), Duration::from_millis(200));
        assert_eq!(refined(None, -2_050, slow), -1_950);
        assert_eq!(refined(Some(-2_050), -1_950, quick), -1_951);
        assert_eq!(refined(Some(-1_950), -2_050, slow), -1_950);
        assert_eq!(refined(Some(-1_950), 60_000, slow), 59_900);
    }

    #[test]
    fn only_a_majority_of_close_clocks_agrees() {
        assert_eq!(agreed([0].into(), 1), Some(0));
        assert_eq!(agreed([0, -90_000, -60_000].into(), 3), Some(-90_000));
        assert_eq!(agreed([0, 30_001, i64::MIN].into(), 3), None);
        assert_eq!(agreed([0, 0].into(), 5), None);
        assert_eq!(agreed(Vec::new(), 0), None);
    }

    #[test]
    fn too_few_clocks_give_no_median() {
        check(&[], 1, None);
        check(&[-3_600_000], 3, None);
        check(&[-3_600_000, -3_600_000], 7, None);
    }

    #[test]
    fn a_clock_is_off_beyond_two_seconds_either_way() {
        assert!(!is_off(2_000) && !is_off(-2_000));
        assert!(is_off(2_001) && is_off(-2_001) && is_off(i64::MIN));
    }
}
