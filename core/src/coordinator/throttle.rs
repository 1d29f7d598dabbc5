//! The rate limit of a processor: how many events it may handle now.

use core::time::Duration;

use crate::common::Moment;

/// One event, in the unit in which the allowance grows.
const EVENT: u64 = 1_000_000;
/// The maximum burst, in milliseconds: an unused allowance grows no further than the rate allows in this time.
const KEPT: u64 = 100;
/// The minimum time between two reads, in milliseconds, so that events are read in groups and not one by one.
const GROUP: u64 = 10;

/// The allowance of one node. Rates are in millionths of an event per millisecond.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Throttle {
    allowed: u64,
    as_of: Moment,
}

impl Throttle {
    /// Returns how many events may be handled now.
    ///
    /// # Errors
    ///
    /// If no event may be handled now. The error is the time at which the next ones may be.
    pub(super) fn events(&mut self, now: Moment, rate: u64) -> Result<usize, Moment> {
        let passed = u64::try_from(now.since(self.as_of).as_millis()).unwrap_or(u64::MAX);
        let most = EVENT.max(rate.saturating_mul(KEPT));
        self.allowed = rate.saturating_mul(passed).saturating_add(self.allowed).min(most);
        self.as_of = now;
        let least = EVENT.max(rate.saturating_mul(GROUP));
        if self.allowed >= least {
            return Ok(usize::try_from(self.allowed / EVENT).unwrap_or(usize::MAX));
        }
        Err(now.after(Duration::from_millis((least - self.allowed).div_ceil(rate.max(1)))))
    }

    /// Counts events that are handled.
    pub(super) const fn handled(&mut self, events: usize) {
        self.allowed = self.allowed.saturating_sub(events as u64 * EVENT);
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn no_more_events_are_handled_than_the_rate_allows(
            rate in 1_u64..100_000,
            steps in prop::collection::vec((0_u64..500, 1_usize..2_000), 1..200),
        ) {
            let (mut throttle, mut now, mut handled) = (Throttle::default(), Moment(1_000_000), 0);
            let begun = now;
            for (passed, wanted) in steps {
                now = now.after(Duration::from_millis(passed));
                match throttle.events(now, rate * 1_000) {
                    Ok(events) => {
                        prop_assert!(events > 0);
                        throttle.handled(events.min(wanted));
                        handled += events.min(wanted) as u64;
                    }
                    Err(at) => {
                        prop_assert!(at > now);
                        prop_assert!(throttle.events(at, rate * 1_000).is_ok(), "it is woken in time");
                        now = at;
                    }
                }
                let kept = 1 + rate * KEPT / 1_000;
                let passed = now.since(begun).as_millis() as u64;
                prop_assert!(handled <= kept + rate * passed / 1_000 + 1, "{handled} in {passed} ms");
            }
        }
    }
}
