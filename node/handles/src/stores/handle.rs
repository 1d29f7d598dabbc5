//! The handle on any store, with the methods that programs use on a node.

use std::sync::Arc;

use futures::future::{BoxFuture, join_all};

use super::EventStore;
use crate::{
    api::{Answers, Page, PageSize, Reply, Request, Tracked, mismatch, retry::RETRY_TIME},
    codes,
    error::ApiError,
    event::PackedEvents,
    node::Node,
};

impl Node {
    /// Returns a handle that appends to, reads, follows and decides on any event store, as on a node. Requests that
    /// concern processors or a cluster are refused, and so are snapshots if the store has none.
    ///
    /// ```
    /// # use evener::prelude::*;
    /// # #[cfg(feature = "postgres")]
    /// # async fn example(pool: sqlx::PgPool) -> Result {
    /// # use evener::stores::PostgresStore;
    /// # #[derive(Event, Serialize, Deserialize)]
    /// # #[event(name = "account.credited.v1", key = account)]
    /// # struct Credited { account: String, cents: i64 }
    /// let events = Node::on(PostgresStore::new(&pool).await?);
    /// events.append("account-7", [Credited { account: "7".into(), cents: 100 }]).expecting(NoStream).await?;
    /// # Ok(())
    /// # }
    /// ```
    pub fn on(store: impl EventStore + 'static) -> Self {
        Self::over(Arc::new(StoreAnswers(store)), "store", RETRY_TIME)
    }
}

/// A store that answers the requests of a node, as far as they concern events.
struct StoreAnswers<S>(S);

impl<S: EventStore + 'static> Answers for StoreAnswers<S> {
    fn call(&self, request: Request) -> BoxFuture<'_, Result<Reply, ApiError>> {
        Box::pin(async move {
            match request {
                Request::Append(request) => self.0.append(request).await.map(Reply::Appended),
                Request::AppendMany(requests) => {
                    let answers = requests.into_iter().map(|request| self.0.append(request));
                    Ok(Reply::Many(join_all(answers).await))
                }
                Request::Read(read) => self.0.read(read).await.map(Reply::Page),
                Request::Tail(read) => self.0.tail(read).await.map(Reply::Page),
                Request::Tracked(context, source) => {
                    let position = self.0.tracked(context, source.clone()).await?;
                    Ok(Reply::Tracked(Tracked { source, position }))
                }
                Request::SaveSnapshot(snapshot) => self.0.save_snapshot(snapshot).await.map(Reply::SavedSnapshot),
                _ => {
                    let why = "this event store only stores events; it has no processors or operations";
                    let hint = "use a node of a cluster; on a database, the store's `run` runs processors";
                    Err(ApiError::new(&codes::INVALID_CHANGE, why).hint(hint))
                }
            }
        })
    }

    fn packed_page<'r>(
        &'r self,
        request: &'r Request,
        _: PageSize,
    ) -> BoxFuture<'r, Result<Page<PackedEvents>, ApiError>> {
        Box::pin(async move {
            match request.clone() {
                Request::Read(read) => self.0.read_with_stubs(read).await.map(Page::pack),
                Request::Tail(read) => self.0.tail_with_stubs(read).await.map(Page::pack),
                _ => Err(mismatch()),
            }
        })
    }

    fn has_histories(&self) -> bool {
        true
    }
}
