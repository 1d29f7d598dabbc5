//! A node as a store: in memory, on disk or replicated, in this process or remote.

use evener_api::internal::ReadEvents;
use evener_core::{
    common::{ContextId, Position},
    events::append::{self, Appended},
};
use futures::future::BoxFuture;

use super::{ClusterContext, EventStore, without_stubs};
use crate::{
    RawEvent,
    api::{Erased, Page, Read, SaveSnapshot, SavedSnapshot, ask},
    cloudevent,
    error::ApiError,
    node::{Node, read::limited_page},
};

/// A position beyond any head, whose page has the head as its marker.
const BEYOND: Position = Position(u64::MAX >> 1);

impl EventStore for Node {
    fn append(&self, request: append::Request) -> BoxFuture<'_, Result<Appended, ApiError>> {
        Box::pin(async move { self.get(ask::Append(cloudevent::prepared(request)?)).await })
    }

    fn read(&self, read: Read) -> BoxFuture<'_, Result<Page, ApiError>> {
        without_stubs(self.read_with_stubs(read), Erased::Fail)
    }

    fn tail(&self, read: Read) -> BoxFuture<'_, Result<Page, ApiError>> {
        without_stubs(self.tail_with_stubs(read), Erased::Skip)
    }

    fn read_with_stubs(&self, read: Read) -> BoxFuture<'_, Result<Page, ApiError>> {
        Box::pin(async move {
            match read.limit.filter(|limit| *limit > 0 && self.is_client()) {
                Some(limit) => limited_page(self, read, limit).await,
                None => self.with_stubs(ReadEvents::read(read)).await,
            }
        })
    }

    fn tail_with_stubs(&self, read: Read) -> BoxFuture<'_, Result<Page, ApiError>> {
        Box::pin(self.with_stubs(ReadEvents::tail(read)))
    }

    fn head(&self, context: ContextId) -> BoxFuture<'_, Result<Position, ApiError>> {
        let read = Read { context, from: BEYOND, limit: Some(0), ..Read::default() };
        Box::pin(async move { Ok(self.get(ask::Read(read)).await?.marker) })
    }

    fn tracked(&self, context: ContextId, source: String) -> BoxFuture<'_, Result<Option<u64>, ApiError>> {
        Box::pin(async move { Ok(self.get(ask::Tracked(context, source)).await?.position) })
    }

    fn save_snapshot(&self, snapshot: SaveSnapshot) -> BoxFuture<'_, Result<SavedSnapshot, ApiError>> {
        Box::pin(self.get(ask::SaveSnapshot(snapshot)))
    }

    fn cluster(&self, context: ContextId) -> Option<ClusterContext> {
        match &self.0.store {
            Some(store) => store.cluster(context),
            None => Some(ClusterContext { node: self.clone(), context }),
        }
    }

    fn accepts(&self, event: &RawEvent) -> bool {
        self.0.store.as_ref().is_none_or(|store| store.accepts(event))
    }
}
