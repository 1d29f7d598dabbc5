//! The store on a database.

use std::{ops::ControlFlow, sync::Arc, time::Duration};

use evener_core::{
    common::{ContextId, Limits, Measured, Position},
    events::{
        Criteria,
        append::{Appended, Request},
    },
};
use futures::future::BoxFuture;
use tokio::time::timeout;

use super::{
    append::{checked, compare},
    backend::{Access, Database},
    deadlines::{CALL_WAIT, Deadlines},
    events::Keys,
    facts::Candidate,
    page,
    processors::{LEASE, Processors, RunningProcessor},
    queue::Queue,
};
use crate::{
    api::{Erased, Page, Read},
    codes,
    error::ApiError,
    handler::Ready,
    node::event_store::without_stubs,
    stores::{
        EventStore,
        lookup::{has_ended, refused},
    },
};

/// A tail without new events returns after this time. A notification can be lost with its connection, and then this is
/// how long the tail waits for the event.
const TAIL_WAIT: Duration = Duration::from_secs(5);

/// The events and processors in a [`Database`].
#[derive(Clone)]
pub struct DatabaseStore {
    database: Arc<dyn Database>,
    queue: Arc<Queue>,
    processors: Arc<Processors>,
    lease: Duration,
}

impl DatabaseStore {
    /// Returns a store whose appends run on the current runtime.
    pub fn new(database: Arc<dyn Database>) -> Self {
        Self::with_call_wait(database, CALL_WAIT)
    }

    /// Returns a store whose calls to the database fail after this time, instead of after 40 s.
    pub fn with_call_wait(database: Arc<dyn Database>, wait: Duration) -> Self {
        let database: Arc<dyn Database> = Arc::new(Deadlines { inner: database, wait });
        let (queue, processors) = (Queue::new(database.clone()), Processors::new(database.clone()));
        Self { database, queue: queue.into(), processors: processors.into(), lease: LEASE }
    }

    /// Sets the lease of the processors that this program runs.
    #[must_use]
    pub fn lease(self, lease: Duration) -> Self {
        Self { lease, ..self }
    }

    /// Runs a processor, and creates it if it does not exist.
    pub async fn run(&self, processor: impl Ready) -> Result<RunningProcessor, ApiError> {
        self.processors.run(processor.ready(), self.lease).await
    }

    async fn append(&self, request: Request) -> Result<Appended, ApiError> {
        let request = checked(request)?;
        let mut compared = None;
        if !self.queue.is_quick(&request) {
            let mut transaction = self.database.begin(Access::Read).await?;
            let outcome = compare(transaction.events(), &request).await?;
            transaction.commit().await?;
            match outcome {
                ControlFlow::Continue(with) => compared = Some(with),
                ControlFlow::Break(answer) => return answer.map_err(|refusal| refused(refusal, &request.events)),
            }
        }
        self.queue.append(Candidate { request, compared }).await
    }

    async fn read(&self, read: &Read) -> Result<Page, ApiError> {
        read.criteria.items_within(&Limits::SMALL)?;
        Criteria::together_within([&read.criteria], Measured::ReadCriteria)?;
        page::read(&*self.database, read).await
    }

    async fn tail(&self, read: &Read) -> Result<Page, ApiError> {
        let mut appended = self.database.signals().await?.appended;
        let waiting = async {
            loop {
                appended.borrow_and_update();
                let page = self.read(read).await?;
                if !page.events.is_empty() || page.next > read.from || has_ended(read, &page) {
                    return Ok(page);
                }
                if appended.changed().await.is_err() {
                    return Err(ApiError::new(&codes::STOPPING, "the store was closed"));
                }
            }
        };
        let page = match timeout(TAIL_WAIT, waiting).await {
            Ok(page) => page?,
            Err(_) => self.read(read).await?,
        };
        Ok(Page { end: has_ended(read, &page), ..page })
    }
}

impl EventStore for DatabaseStore {
    fn append(&self, request: Request) -> BoxFuture<'_, Result<Appended, ApiError>> {
        Box::pin(self.append(request))
    }

    fn read(&self, read: Read) -> BoxFuture<'_, Result<Page, ApiError>> {
        without_stubs(self.read_with_stubs(read), Erased::Fail)
    }

    fn tail(&self, read: Read) -> BoxFuture<'_, Result<Page, ApiError>> {
        without_stubs(self.tail_with_stubs(read), Erased::Skip)
    }

    fn read_with_stubs(&self, read: Read) -> BoxFuture<'_, Result<Page, ApiError>> {
        Box::pin(async move { self.read(&read).await })
    }

    fn tail_with_stubs(&self, read: Read) -> BoxFuture<'_, Result<Page, ApiError>> {
        Box::pin(async move { self.tail(&read).await })
    }

    fn head(&self, context: ContextId) -> BoxFuture<'_, Result<Position, ApiError>> {
        Box::pin(page::head(&*self.database, context))
    }

    fn tracked(&self, context: ContextId, source: String) -> BoxFuture<'_, Result<Option<u64>, ApiError>> {
        Box::pin(async move {
            let mut transaction = self.database.begin(Access::Read).await?;
            let keys = Keys { sources: [source.as_str()].into(), ..Keys::default() };
            let found = transaction.events().find(context, &keys).await?;
            transaction.commit().await.map(|()| found.sources.get(&source).copied())
        })
    }
}
