//! Holds timers after an implausible step of the clocks.
//!
//! While timers are pending, the leader records the time now and then as *trusted*. A time far beyond that is a wrong
//! clock or a long shutdown, and nothing tells which. Timers then wait until it is corrected or confirmed.

use core::time::Duration;

use crate::common::Timestamp;

/// The longest step that needs no operator: `clock_step_max`. It covers a long weekend.
pub const CLOCK_STEP_MAX: Duration = Duration::from_secs(5 * 86_400);

/// How often the trusted time is recorded.
const RECORD_INTERVAL: Duration = Duration::from_secs(3_600);

/// Returns the step from the trusted time to now, if it holds the timers.
#[must_use]
pub fn implausible_step(trusted: Option<Timestamp>, now: Timestamp) -> Option<Duration> {
    Some(now.since(trusted?)).filter(|step| *step > CLOCK_STEP_MAX + RECORD_INTERVAL)
}

/// Returns whether the leader should record this time as trusted.
#[must_use]
pub fn should_record(trusted: Option<Timestamp>, now: Timestamp) -> bool {
    implausible_step(trusted, now).is_none() && trusted.is_none_or(|trusted| now.since(trusted) >= RECORD_INTERVAL)
}
