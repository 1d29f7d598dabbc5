//! Puts a deadline on every call to a database: a connection may neither answer nor close.

use std::{sync::Arc, time::Duration};

use async_trait::async_trait;
use evener_core::{
    common::{ContextId, NodeId, Position},
    processor::Definition,
};
use futures::future::BoxFuture;
use tokio::time::timeout;
use uuid::Uuid;

use super::{
    backend::{Access, Changes, Database, Header, ProgramRow, Signals, Transaction},
    events::{Events, Found, Keys, NewEvents, Search, Summary, failure},
    versions::Version,
};
use crate::{error::ApiError, event::Stored};

/// How long a call may take by default. Drivers give up connecting after 30 s, and their errors say more.
pub(crate) const CALL_WAIT: Duration = Duration::from_secs(40);

/// A database or a transaction whose calls fail after `wait`.
pub(super) struct Deadlines<T> {
    pub inner: T,
    pub wait: Duration,
}

#[async_trait]
impl Database for Deadlines<Arc<dyn Database>> {
    async fn begin(&self, access: Access) -> Result<Box<dyn Transaction>, ApiError> {
        let inner = in_time(self.wait, self.inner.begin(access)).await?;
        Ok(Box::new(Deadlines { inner, wait: self.wait }))
    }

    async fn signals(&self) -> Result<Signals, ApiError> {
        in_time(self.wait, self.inner.signals()).await
    }

    async fn open(&self, family: &str) -> Result<Uuid, ApiError> {
        in_time(self.wait, self.inner.open(family)).await
    }

    async fn lock(&self, family: &str, access: Access) -> Result<(Box<dyn Transaction>, Header), ApiError> {
        let (inner, header) = in_time(self.wait, self.inner.lock(family, access)).await?;
        let transaction: Box<dyn Transaction> = Box::new(Deadlines { inner, wait: self.wait });
        Ok((transaction, header))
    }

    async fn renew(&self, processor: &str, program: NodeId, lease: Duration) -> Result<bool, ApiError> {
        in_time(self.wait, self.inner.renew(processor, program, lease)).await
    }

    async fn wanted(&self, processor: &Definition) -> Result<(Position, Vec<String>), ApiError> {
        in_time(self.wait, self.inner.wanted(processor)).await
    }

    async fn passed(&self, processor: &str, awaits_resets: bool) -> Result<Option<Position>, ApiError> {
        in_time(self.wait, self.inner.passed(processor, awaits_resets)).await
    }
}

#[async_trait]
impl Transaction for Deadlines<Box<dyn Transaction>> {
    fn events(&mut self) -> &mut dyn Events {
        self
    }

    async fn load(&mut self, family: &str, header: &Header) -> Result<(Vec<ProgramRow>, Vec<Version>), ApiError> {
        unless_lost(self.wait, self.inner.lost(), self.inner.load(family, header)).await
    }

    async fn define(&mut self, family: &str, processor: &Definition) -> Result<bool, ApiError> {
        unless_lost(self.wait, self.inner.lost(), self.inner.define(family, processor)).await
    }

    async fn register(&mut self, processor: &Definition, program: NodeId, lease: Duration) -> Result<(), ApiError> {
        unless_lost(self.wait, self.inner.lost(), self.inner.register(processor, program, lease)).await
    }

    async fn expired(&mut self, family: &str) -> Result<Vec<NodeId>, ApiError> {
        unless_lost(self.wait, self.inner.lost(), self.inner.expired(family)).await
    }

    async fn save(&mut self, family: &str, changes: &Changes) -> Result<(), ApiError> {
        unless_lost(self.wait, self.inner.lost(), self.inner.save(family, changes)).await
    }

    async fn check_constraints(&mut self) -> Result<(), ApiError> {
        unless_lost(self.wait, self.inner.lost(), self.inner.check_constraints()).await
    }

    async fn commit(self: Box<Self>) -> Result<(), ApiError> {
        unless_lost(self.wait, self.inner.lost(), self.inner.commit()).await
    }

    async fn release(self: Box<Self>) -> Result<(), ApiError> {
        unless_lost(self.wait, self.inner.lost(), self.inner.release()).await
    }
}

#[async_trait]
impl Events for Deadlines<Box<dyn Transaction>> {
    async fn head(&mut self, context: ContextId) -> Result<Position, ApiError> {
        unless_lost(self.wait, self.inner.lost(), self.inner.events().head(context)).await
    }

    async fn select(&mut self, search: Search<'_>) -> Result<(Vec<Stored>, bool), ApiError> {
        unless_lost(self.wait, self.inner.lost(), self.inner.events().select(search)).await
    }

    async fn first_matches(&mut self, searches: &[Search<'_>]) -> Result<Vec<Option<(Position, String)>>, ApiError> {
        unless_lost(self.wait, self.inner.lost(), self.inner.events().first_matches(searches)).await
    }

    async fn summaries(&mut self, context: ContextId, from: Position) -> Result<Vec<Summary>, ApiError> {
        unless_lost(self.wait, self.inner.lost(), self.inner.events().summaries(context, from)).await
    }

    async fn find(&mut self, context: ContextId, keys: &Keys<'_>) -> Result<Found, ApiError> {
        unless_lost(self.wait, self.inner.lost(), self.inner.events().find(context, keys)).await
    }

    async fn lock(&mut self, context: ContextId, keys: &Keys<'_>) -> Result<Found, ApiError> {
        unless_lost(self.wait, self.inner.lost(), self.inner.events().lock(context, keys)).await
    }

    async fn insert(&mut self, context: ContextId, new: &NewEvents<'_>) -> Result<(), ApiError> {
        unless_lost(self.wait, self.inner.lost(), self.inner.events().insert(context, new)).await
    }
}

async fn in_time<T>(wait: Duration, call: impl Future<Output = Result<T, ApiError>>) -> Result<T, ApiError> {
    timeout(wait, call).await.unwrap_or_else(|_| Err(failure(format!("it did not answer within {wait:?}"))))
}

async fn unless_lost<T>(
    wait: Duration,
    lost: BoxFuture<'static, ()>,
    call: impl Future<Output = Result<T, ApiError>>,
) -> Result<T, ApiError> {
    tokio::select! {
        biased;
        answer = in_time(wait, call) => answer,
        () = lost => Err(failure("the connection was lost")),
    }
}

#[cfg(test)]
mod tests {
    use std::future::{pending, ready};

    use tokio::time::Instant;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_call_fails_at_its_deadline_or_when_its_connection_is_lost() {
        let begun = Instant::now();
        let lost = unless_lost::<()>(CALL_WAIT, Box::pin(ready(())), pending()).await.unwrap_err();
        assert!(lost.may_repeat() && begun.elapsed().is_zero(), "{lost}");
        let late = unless_lost::<()>(CALL_WAIT, Box::pin(pending()), pending()).await.unwrap_err();
        assert!(late.may_repeat() && begun.elapsed().as_secs() == 40, "{late}");
    }
}
