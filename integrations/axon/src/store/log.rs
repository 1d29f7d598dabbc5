//! All reads of a context's events.

use evener::{
    Criteria, Position,
    engine::{Consistency, Page, Read},
    event::Stored,
    protocol::Pages,
};
use futures::{
    StreamExt, TryStreamExt,
    future::{self, Either},
    stream,
};
use tonic::{Request, Status};

use crate::{service::Items, session::Session};

/// The events of a caller's context. It sets the context of each read.
#[derive(Clone)]
pub(super) struct Log(pub Session);

impl Log {
    pub(super) fn of<T>(request: &Request<T>) -> Self {
        Self(Session::unchecked(request))
    }

    pub(super) async fn pages(&self, read: Read) -> Result<Items<Page>, Status> {
        let pages = self.0.caller().read(Read { context: self.0.context(), ..read }).await;
        Ok(self.stream(pages.map_err(|error| self.0.status(error))?))
    }

    pub(super) async fn events(&self, read: Read) -> Result<Items<Stored>, Status> {
        self.pages(read).await.map(events_of)
    }

    /// Reads events for their places, tags or times, which the stubs of erased ones have too.
    pub(super) async fn with_stubs(&self, read: Read) -> Result<Items<Stored>, Status> {
        let pages = self.0.caller().read(Read { context: self.0.context(), ..read }).await;
        Ok(events_of(self.stream(pages.map_err(|error| self.0.status(error))?.with_stubs())))
    }

    /// Returns the first event or stub.
    pub(super) async fn first(&self, read: Read) -> Result<Option<Stored>, Status> {
        self.with_stubs(Read { limit: Some(1), ..read }).await?.try_next().await
    }

    pub(super) async fn at(&self, from: Position) -> Result<Option<Stored>, Status> {
        self.first(Read { from, to: Some(from.next()), ..Read::default() }).await
    }

    /// Returns a page without events, for its end or its snapshot.
    pub(super) async fn empty_page(&self, read: Read) -> Result<Page, Status> {
        Ok(self.pages(Read { limit: Some(0), ..read }).await?.try_next().await?.unwrap_or_default())
    }

    /// Returns the position after all acknowledged events.
    pub(super) async fn head(&self) -> Result<Position, Status> {
        Ok(self.empty_page(Read { from: position(i64::MAX), ..Read::default() }).await?.to)
    }

    /// Returns the matching events from a position on, and each new one.
    pub(super) async fn follow(&self, from: Position, criteria: Criteria) -> Result<Items<Stored>, Status> {
        let head = self.head().await?;
        if from > head {
            self.0.overruns.record(self.0.context(), head.0, from.0);
            let context = self.0.context_name();
            tracing::warn!(context, %from, %head, "an application waits for events beyond the head; reset its token");
        }
        let pages = self.0.caller().tail(Read { context: self.0.context(), from, criteria, ..Read::default() });
        let events = events_of(self.stream(pages.map_err(|error| self.0.status(error))?));
        Ok(events.try_filter(move |stored| future::ready(stored.position >= from)).boxed())
    }

    /// Makes an endless stream fail when the token is revoked or the node stops.
    pub(super) fn until_ended<T: Send + 'static>(self, items: Items<T>) -> Items<T> {
        let ended = Box::pin(async move { self.0.ended().await });
        let items = stream::try_unfold((items, ended), |(mut items, ended)| async move {
            let (item, ended) = match future::select(ended, items.try_next()).await {
                Either::Left((status, _)) => return Err(status),
                Either::Right(next) => next,
            };
            Ok(item?.map(|item| (item, (items, ended))))
        });
        items.boxed()
    }

    fn stream(&self, pages: Pages) -> Items<Page> {
        let pages = stream::try_unfold((pages, self.0.clone()), |(mut pages, session)| async move {
            let page = pages.next_page().await.map_err(|error| session.status(error))?;
            Ok(page.map(|page| (page, (pages, session))))
        });
        pages.boxed()
    }
}

/// Converts a token. Clients use various negative numbers for the beginning.
pub(super) fn position(token: i64) -> Position {
    Position(token.try_into().unwrap_or(0))
}

/// Returns a read that follows a linearizable one of the same call, and so need not ask the quorum again.
pub(super) fn local(read: Read) -> Read {
    Read { consistency: Consistency::Local, ..read }
}

fn events_of(pages: Items<Page>) -> Items<Stored> {
    pages.map_ok(|page| stream::iter(page.events).map(Ok)).try_flatten().boxed()
}
