//! The retries of a handle's requests.

use std::time::Duration;

use futures::future::BoxFuture;
use tokio::time::Instant;

use super::Node;
use crate::{
    api::{Answers, JsonRequest, Reply, Request, unknown_outcome::UnknownOutcome},
    error::ApiError,
};

/// The delay before a retry if the error does not name one.
const PAUSE: Duration = Duration::from_millis(100);
/// The maximum delay before a retry, even if the error names a longer one.
const PAUSE_MAX: Duration = Duration::from_secs(1);

impl Node {
    /// Repeats an attempt as long as that may help.
    pub(super) async fn retrying<T, F: Future<Output = Result<T, ApiError>>>(
        &self,
        attempt: impl Fn() -> F,
    ) -> Result<T, ApiError> {
        self.retrying_since(Instant::now(), attempt).await
    }

    pub(super) async fn retrying_since<T, F: Future<Output = Result<T, ApiError>>>(
        &self,
        begun: Instant,
        mut attempt: impl FnMut() -> F,
    ) -> Result<T, ApiError> {
        let mut unknown = UnknownOutcome::default();
        loop {
            let error = match attempt().await.map_err(|error| unknown.apply(error)) {
                Err(error) if error.may_repeat() && begun.elapsed() < self.0.retry_time => error,
                answer => return answer,
            };
            let requested = error.retry_after_ms.map(|wait| Duration::from_millis(u64::from(wait)));
            Box::pin(tokio::time::sleep(requested.unwrap_or(PAUSE).min(PAUSE_MAX).min(self.0.retry_time))).await;
        }
    }
}

/// Answers requests as [`Node::ask`] does.
pub(super) struct Retrying(pub Node);

impl Answers for Retrying {
    fn call(&self, request: Request) -> BoxFuture<'_, Result<Reply, ApiError>> {
        Box::pin(self.0.ask(request))
    }

    fn call_json<'r>(&'r self, request: &'r JsonRequest) -> BoxFuture<'r, Result<serde_json::Value, ApiError>> {
        Box::pin(self.0.retrying(|| self.0.0.answers.call_json(request)))
    }
}
