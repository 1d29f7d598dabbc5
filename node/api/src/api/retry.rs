//! Repeats a request as long as that may help.

use std::time::Duration;

use tokio::time::Instant;

use super::unknown_outcome::UnknownOutcome;
use crate::error::ApiError;

/// How long a request is retried with the same ids if its outcome is unknown, the cluster is busy, or there is no
/// leader: longer than an election.
pub const RETRY_TIME: Duration = Duration::from_secs(15);
/// The delay before a retry if the error does not name one.
const PAUSE: Duration = Duration::from_millis(100);
/// The maximum delay before a retry, even if the error names a longer one.
const PAUSE_MAX: Duration = Duration::from_secs(1);

/// The attempts of one request.
pub struct Retry {
    begun: Instant,
    time: Duration,
    unknown: UnknownOutcome,
}

impl Retry {
    /// Allows attempts for `time` from `begun`.
    pub fn new(begun: Instant, time: Duration) -> Self {
        Self { begun, time, unknown: UnknownOutcome::default() }
    }

    /// Makes attempts until one succeeds, or fails for good.
    pub async fn run<T, F: Future<Output = Result<T, ApiError>>>(
        mut self,
        mut attempt: impl FnMut() -> F,
    ) -> Result<T, ApiError> {
        loop {
            let error = match attempt().await {
                Err(error) => error,
                answer => return answer,
            };
            Box::pin(self.pause_after(error)).await?;
        }
    }

    /// Waits until the next attempt is due, or returns the error of the whole request.
    pub async fn pause_after(&mut self, error: ApiError) -> Result<(), ApiError> {
        let error = self.unknown.apply(error);
        if !error.may_repeat() || self.begun.elapsed() >= self.time {
            return Err(error);
        }
        let requested = error.retry_after_ms.map(|wait| Duration::from_millis(u64::from(wait)));
        tokio::time::sleep(requested.unwrap_or(PAUSE).min(PAUSE_MAX).min(self.time)).await;
        Ok(())
    }
}
