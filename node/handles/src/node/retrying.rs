//! The retries of a handle's requests.

use futures::future::BoxFuture;
use tokio::time::Instant;

use super::Node;
use crate::{
    api::{Answers, JsonRequest, Reply, Request, retry::Retry},
    error::ApiError,
};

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
        attempt: impl FnMut() -> F,
    ) -> Result<T, ApiError> {
        Retry::new(begun, self.0.retry_time).run(attempt).await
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
