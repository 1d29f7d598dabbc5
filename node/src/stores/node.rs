//! A node as a store: in memory, on disk or replicated, in this process or remote.

use evener_core::{
    append::{self, Appended},
    id::{ContextId, Position},
};
use futures::future::BoxFuture;

use super::EventStore;
use crate::{
    api::{Page, Read, Reply, Request},
    cloudevent, codes,
    error::ApiError,
    node::{Node, limited_page},
};

/// A position beyond any head, whose page has the head as its marker.
const BEYOND: Position = Position(u64::MAX >> 1);

impl EventStore for Node {
    fn append(&self, request: append::Request) -> BoxFuture<'_, Result<Appended, ApiError>> {
        Box::pin(async move {
            match self.ask(Request::Append(cloudevent::prepared(request)?)).await? {
                Reply::Appended(appended) => Ok(appended),
                _ => Err(unexpected()),
            }
        })
    }

    fn read(&self, read: Read) -> BoxFuture<'_, Result<Page, ApiError>> {
        Box::pin(async move {
            match read.limit.filter(|limit| *limit > 0 && self.is_client()) {
                Some(limit) => limited_page(self, read, limit).await,
                None => page(self, Request::Read(read)).await,
            }
        })
    }

    fn tail(&self, read: Read) -> BoxFuture<'_, Result<Page, ApiError>> {
        Box::pin(page(self, Request::Tail(read)))
    }

    fn head(&self, context: ContextId) -> BoxFuture<'_, Result<Position, ApiError>> {
        let read = Read { context, from: BEYOND, limit: Some(0), ..Read::default() };
        Box::pin(async move { Ok(page(self, Request::Read(read)).await?.marker) })
    }

    fn tracked(&self, context: ContextId, source: String) -> BoxFuture<'_, Result<Option<u64>, ApiError>> {
        Box::pin(async move {
            match self.ask(Request::Tracked(context, source)).await? {
                Reply::Tracked(tracked) => Ok(tracked.position),
                _ => Err(unexpected()),
            }
        })
    }
}

async fn page(node: &Node, request: Request) -> Result<Page, ApiError> {
    match node.ask(request).await? {
        Reply::Page(page) => Ok(page),
        _ => Err(unexpected()),
    }
}

fn unexpected() -> ApiError {
    ApiError::new(&codes::BUG, "the answer does not match the request")
}
