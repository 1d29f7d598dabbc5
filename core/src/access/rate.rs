//! The rate of one caller's requests.

use core::time::Duration;

/// The burst that is allowed after a pause: the requests of this time.
const BURST: Duration = Duration::from_secs(1);

/// A leaky bucket.
#[derive(Clone, Copy, Debug, Default)]
pub struct RateLimiter {
    /// When all admitted requests are paid for.
    empty_at: Duration,
}

impl RateLimiter {
    /// Admits `count` requests at `now`, a monotonic time. A batch beyond the burst is admitted, and delays later ones.
    ///
    /// # Errors
    ///
    /// The time until the next request is admitted.
    pub fn admit(&mut self, now: Duration, per_second: u32, count: u32) -> Result<(), Duration> {
        let each = Duration::from_secs(1) / per_second.max(1);
        let wait = (self.empty_at + each).saturating_sub(now + BURST);
        if !wait.is_zero() {
            return Err(wait);
        }
        self.count(now, per_second, count);
        Ok(())
    }

    /// Counts requests that were admitted as part of another one.
    pub fn count(&mut self, now: Duration, per_second: u32, count: u32) {
        self.empty_at = self.empty_at.max(now) + Duration::from_secs(1) / per_second.max(1) * count;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_caller_gets_its_rate_and_one_burst() {
        let mut limiter = RateLimiter::default();
        let admitted = (0..10_000).filter(|ms| limiter.admit(Duration::from_millis(*ms), 10, 1).is_ok());
        assert_eq!(admitted.count(), 109);
    }

    #[test]
    fn a_large_batch_is_paid_for_afterwards() {
        let mut limiter = RateLimiter::default();
        assert_eq!(limiter.admit(Duration::ZERO, 10, 50), Ok(()));
        assert_eq!(limiter.admit(Duration::ZERO, 10, 1), Err(Duration::from_millis(4_100)));
    }
}
