//! What the routes of another protocol may ask of the node.

use std::{future::ready, sync::OnceLock, time::Duration};

use evener_api::internal::{ReadEvents, Retry, Service};
use evener_core::{
    common::{ContextId, Limits, Position},
    events::append::{self, Appended},
};
use tokio::{sync::OwnedSemaphorePermit, time::Instant};

use super::Worker;
use crate::{
    api::{Ask, Page, Processor, Read, Role},
    codes,
    error::ApiError,
    server::{
        body::Share,
        gate,
        pages::{self, Wait, Written},
    },
};

/// The sender of a request. Each method checks its token again, and fails if that does not allow the request.
#[derive(Clone)]
pub struct Caller {
    gated: gate::Caller,
    connection: u64,
    retry_time: Duration,
}

/// A share of the memory for requests, which is released on drop.
#[derive(Debug)]
pub struct Reserved {
    _permit: OwnedSemaphorePermit,
}

impl Caller {
    pub(super) fn new(gated: gate::Caller, connection: u64, retry_time: Duration) -> Self {
        Self { gated, connection, retry_time }
    }

    /// Returns a number that the requests on its connection share with no others.
    #[must_use]
    pub const fn connection(&self) -> u64 {
        self.connection
    }

    /// Returns a processor, even if another node has only just created it.
    pub async fn processor(&self, name: &str) -> Result<Processor, ApiError> {
        self.retry().run(|| self.gated.find_processor(name)).await.map(|found| *found)
    }

    /// Connects a worker with a name to a remote processor. It has the function that names sequences, if there is one.
    pub async fn work(&self, processor: &Processor, name: &str, function: Option<&str>) -> Result<Worker, ApiError> {
        let exact = evener_core::processor::version::full_name(&processor.name, processor.version);
        let (exact, _) = self.retry().run(|| self.gated.offered(&exact)).await?;
        Worker::connect(self.gated.clone(), exact, name, function)
    }

    /// Sends a request, and repeats it while the cluster is busy or has no leader.
    pub async fn get<A: Ask + Clone + Sync>(&self, request: A) -> Result<A::Reply, ApiError> {
        self.retry().run(|| self.gated.get(request.clone())).await
    }

    /// Appends events, and repeats the append with the same ids while its outcome is unknown.
    pub async fn append(&self, request: &append::Request) -> Result<Appended, ApiError> {
        self.retry().run(|| self.gated.append(request)).await
    }

    /// Does what [`append`](Self::append) does. If it has sent the events more than once, it also returns the earliest
    /// position at which a repetition may be its own first attempt. Any other repetition is of an earlier append.
    pub async fn append_traceably(&self, request: &append::Request) -> (Result<Appended, ApiError>, Option<Position>) {
        let earliest = OnceLock::new();
        let attempt = || async {
            let head = self.gated.applied_head(request.context).unwrap_or_default();
            let (answer, is_unsure) = evener_cluster::resends::noting(self.gated.append(request)).await;
            is_unsure.then_some(head).inspect(|from| _ = earliest.set(*from));
            answer
        };
        (self.retry().run(attempt).await, earliest.get().copied())
    }

    /// Begins a read.
    pub async fn read(&self, read: Read) -> Result<Pages, ApiError> {
        let pages = self.retry().run(|| ready(pages::Pages::new(&self.gated, ReadEvents::read(read.clone())))).await?;
        Ok(Pages { rest: Some(pages), wait: Wait::Not, retry_time: self.retry_time, _share: None })
    }

    /// Begins a read that waits for new events. It fails if this node is cut off.
    pub fn tail(&self, read: Read) -> Result<Pages, ApiError> {
        let pages = pages::Pages::new(&self.gated, ReadEvents::tail(read))?.into_protocol_tail()?;
        Ok(Pages { rest: Some(pages), wait: Wait::ForEvents, retry_time: Duration::ZERO, _share: None })
    }

    /// Checks that it has a role in a context.
    pub fn require(&self, role: Role, context: ContextId) -> Result<(), ApiError> {
        self.gated.require_in(role, context)
    }

    /// Checks that it has some role in a context, and that the context exists.
    pub async fn find_context(&self, context: ContextId) -> Result<(), ApiError> {
        self.gated.find_context(context).await
    }

    /// Counts received bytes that a route keeps against the node's budget.
    pub fn reserve(&self, bytes: u32) -> Result<Reserved, ApiError> {
        Ok(Reserved { _permit: self.gated.budget().share_of(bytes as usize)? })
    }

    /// Waits until its token is no longer accepted, or the node stops serving clients.
    pub async fn ended(&self) -> ApiError {
        let ended = self.gated.stop().run_until_cancelled(self.gated.ended()).await;
        ended.unwrap_or_else(|| ApiError::new(&codes::STOPPING, "this node is stopping"))
    }

    /// Returns the head of a context as far as this node has applied the log, if it may append there.
    #[must_use]
    pub fn applied_head(&self, context: ContextId) -> Option<Position> {
        self.gated.applied_head(context)
    }

    /// Returns the name of its token.
    #[must_use]
    pub fn principal(&self) -> Option<&str> {
        self.gated.principal()
    }

    /// Returns the limits in force.
    #[must_use]
    pub fn limits(&self) -> Limits {
        self.gated.limits_in_force()
    }

    fn retry(&self) -> Retry {
        Retry::new(Instant::now(), self.retry_time)
    }
}

/// The remaining pages of a read. Each counts against the node's budget until the next one is requested.
pub struct Pages {
    rest: Option<pages::Pages>,
    wait: Wait,
    retry_time: Duration,
    _share: Option<Share>,
}

impl Pages {
    /// Makes it return the stubs of erased events. Otherwise a read fails at one, and a tail leaves it out.
    #[must_use]
    pub fn with_stubs(mut self) -> Self {
        self.rest.iter_mut().for_each(|pages| pages.request.erased = crate::api::Erased::Stubs);
        self
    }

    /// Returns the next page, which may be empty; `None` after the last one.
    pub async fn next_page(&mut self) -> Result<Option<Page>, ApiError> {
        self._share = None;
        let Some(rest) = &mut self.rest else { return Ok(None) };
        let unpack = |page, _, _| {
            let page = Page::unpack(page)?;
            let bytes: usize = page.events.iter().map(|stored| stored.event.size()).sum();
            let bytes = bytes + page.snapshot.as_ref().map_or(0, |snapshot| snapshot.data.len());
            Ok((page, bytes))
        };
        let mut retry = Retry::new(Instant::now(), self.retry_time);
        let Written { page, last, share } = loop {
            match rest.next(self.wait, unpack).await {
                Ok(written) => break written,
                Err(error) => retry.pause_after(error).await?,
            }
        };
        self._share = Some(share);
        self.rest.take_if(|_| last);
        Ok(Some(page))
    }
}
