//! The handle on any store, with the methods that programs use on a node.

use std::sync::Arc;

use evener_api::internal::{AnyReply, AnyRequest, Pending, RETRY_TIME, ReadEvents, Service, search_decision};
use evener_core::events::append::{self, Appended};
use futures::future::{join_all, ok};

use super::EventStore;
use crate::{
    api::{Erased, Tracked, ask},
    codes,
    error::ApiError,
    node::{Inner, Node},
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
        let store: Arc<dyn EventStore> = Arc::new(store);
        let inner = Inner::new(Arc::new(StoreService(store.clone())), "/evener/store".into(), RETRY_TIME);
        Self(Arc::new(Inner { store: Some(store), ..inner }))
    }
}

/// A store that answers the requests of a node, as far as they concern events.
struct StoreService(Arc<dyn EventStore>);

impl Service for StoreService {
    fn serve<'r>(&'r self, request: &'r AnyRequest) -> Pending<'r, AnyReply> {
        Box::pin(async move {
            match request.clone() {
                AnyRequest::Append(request) => self.0.append(request.0).await.map(AnyReply::Append),
                AnyRequest::AppendMany(requests) => {
                    let answers = requests.0.into_iter().map(|request| self.0.append(request));
                    Ok(AnyReply::AppendMany(join_all(answers).await))
                }
                AnyRequest::Read(ReadEvents { read, is_tail, erased, .. }) => {
                    let page = match (is_tail, erased) {
                        (false, Erased::Stubs) => self.0.read_with_stubs(read),
                        (true, Erased::Stubs) => self.0.tail_with_stubs(read),
                        (false, _) => self.0.read(read),
                        (true, _) => self.0.tail(read),
                    };
                    Ok(AnyReply::Read(page.await?.pack()))
                }
                AnyRequest::Tracked(ask::Tracked(context, source)) => {
                    let position = self.0.tracked(context, source.clone()).await?;
                    Ok(AnyReply::Tracked(Tracked { source, position }))
                }
                AnyRequest::SaveSnapshot(snapshot) => {
                    self.0.save_snapshot(snapshot.0).await.map(AnyReply::SaveSnapshot)
                }
                AnyRequest::FindDecision(request) => {
                    // Only the handlers of a cluster emit to other contexts.
                    search_decision(&request, self, |_, _| ok(false)).await.map(AnyReply::FindDecision)
                }
                AnyRequest::Processors(_)
                | AnyRequest::Processor(_)
                | AnyRequest::DeadLetters(_)
                | AnyRequest::Busiest(_)
                | AnyRequest::Contexts(_)
                | AnyRequest::Operations(_)
                | AnyRequest::Operation(_)
                | AnyRequest::Status(_)
                | AnyRequest::ClusterStatus(_)
                | AnyRequest::Backup(_)
                | AnyRequest::Change(_) => {
                    let why = "this event store only stores events; it has no processors or operations";
                    let hint = "use a node of a cluster; on a database, the store's `run` runs processors";
                    Err(ApiError::new(&codes::INVALID_CHANGE, why).hint(hint))
                }
                // A copy recognizes a store without timers or erasures by this code.
                other => {
                    let message = format!("`{}` needs a cluster", other.verb().entry().words);
                    Err(ApiError::new(&codes::NO_SUCH_ROUTE, message))
                }
            }
        })
    }

    fn append<'r>(&'r self, request: &'r append::Request) -> Pending<'r, Appended> {
        self.0.append(request.clone())
    }
}
