//! Two stores in sequence: an old one that is only read, and a new one.
//!
//! ```text
//!   position   0 ........ 99 | 100 ........... 140
//!   store      old  0 ... 99 | new  0 ......... 40
//! ```
//!
//! Positions and revisions continue where the old store ends, so events of the new store are renumbered on their way
//! out, and the markers and expectations of appends on their way in.

mod numbers;

use std::{collections::BTreeMap, fmt, sync::Arc};

use evener_core::{
    common::{ContextId, Position, Revision},
    events::{
        Criteria,
        append::{Appended, Condition, Expected, Refusal, Request},
    },
};
use futures::future::BoxFuture;
use parking_lot::Mutex;

use self::numbers::{after, expected_in_new, joined, renumbered, shifted};
use super::{
    EventStore,
    lookup::{self, has_ended, refused},
};
use crate::{
    api::{Erased, Page, Read},
    cloudevent, codes,
    error::{ApiError, Conflict, StoredId},
    node::event_store::without_stubs,
};

/// The number of streams whose ends in the old store are remembered.
const STREAMS_MAX: usize = 65_536;

/// Reads an old store and then a new one, and appends to the new one. For programs that move to another store without
/// copying what they have.
///
/// Event ids, conditions, revisions and the positions of sources apply across both stores. **Nothing may be appended to
/// the old store any more**; it must remain reachable, since every append asks it whether the events are stored there.
#[derive(Clone)]
pub struct SequenceStore(Arc<Inner>);

struct Inner {
    old: Arc<dyn EventStore>,
    new: Arc<dyn EventStore>,
    /// The heads of the old store, which do not change.
    ends: Mutex<BTreeMap<ContextId, Position>>,
    /// The last revisions of streams in the old store.
    revisions: Mutex<BTreeMap<(ContextId, String), Option<Revision>>>,
}

impl SequenceStore {
    /// Returns the sequence of these stores.
    pub fn new(old: impl EventStore + 'static, new: impl EventStore + 'static) -> Self {
        let (old, new) = (Arc::new(old), Arc::new(new));
        Self(Arc::new(Inner { old, new, ends: Mutex::default(), revisions: Mutex::default() }))
    }
}

impl Inner {
    /// Returns the position at which the old store ends and the new one begins.
    async fn end(&self, context: ContextId) -> Result<Position, ApiError> {
        if let Some(end) = self.ends.lock().get(&context) {
            return Ok(*end);
        }
        let end = match self.old.head(context).await {
            Err(error) if error.is(&codes::UNKNOWN_CONTEXT) => Position(0),
            end => end?,
        };
        self.ends.lock().insert(context, end);
        Ok(end)
    }

    /// Returns the last revision of a stream in the old store.
    async fn old_revision(&self, context: ContextId, stream: &str) -> Result<Option<Revision>, ApiError> {
        let key = (context, stream.to_owned());
        if self.end(context).await? == Position(0) {
            return Ok(None);
        }
        if let Some(known) = self.revisions.lock().get(&key) {
            return Ok(*known);
        }
        let revision = lookup::stream_head(&*self.old, context, stream).await?;
        let mut revisions = self.revisions.lock();
        if revisions.len() >= STREAMS_MAX {
            revisions.clear();
        }
        revisions.insert(key, revision);
        Ok(revision)
    }

    async fn append(&self, request: Request) -> Result<Appended, ApiError> {
        let request = cloudevent::prepared(request)?;
        let end = self.end(request.context).await?;
        if end == Position(0) || request.events.is_empty() {
            self.check_tracking(&request).await?;
            let appended = self.new.append(request).await?;
            return Ok(renumbered(end, appended));
        }
        if let Some(appended) = self.find_in_old(&request).await? {
            return Ok(appended);
        }
        let mut inner = request.clone();
        for (nth, condition) in inner.conditions.iter_mut().enumerate() {
            if condition.marker < end
                && let Some(refusal) = self.conflict(request.context, nth, condition).await?
            {
                return Err(refused(refusal, &request.events));
            }
            condition.marker = Position(condition.marker.0.saturating_sub(end.0));
        }
        for expect in &mut inner.expect {
            let old = self.old_revision(request.context, &expect.stream).await?;
            expect.at = match expected_in_new(old, expect.at) {
                Some(at) => at,
                None => {
                    let new = lookup::stream_head(&*self.new, request.context, &expect.stream).await?;
                    let (stream, expected, actual) = (expect.stream.clone(), expect.at, joined(old, new));
                    return Err(refused(Refusal::Revision { stream, expected, actual }, &request.events));
                }
            };
        }
        self.check_tracking(&request).await?;
        match self.new.append(inner).await {
            Ok(appended) => Ok(renumbered(end, appended)),
            Err(error) => Err(self.renumbered_error(end, &request, error).await),
        }
    }

    /// Returns the answer to an append whose events are in the old store. Ids are compared before conditions, so an
    /// append on a condition that never holds stores nothing, and is answered if it is a repetition.
    async fn find_in_old(&self, request: &Request) -> Result<Option<Appended>, ApiError> {
        let never = Condition { criteria: Criteria::ANY, marker: Position(0) };
        let (context, events) = (request.context, request.events.clone());
        let probe =
            Request { context, events, conditions: vec![never], request: request.request, ..Request::default() };
        match self.old.append(probe).await {
            Err(error) if error.is(&codes::CONDITION) => Ok(None),
            answer => answer.map(Some),
        }
    }

    /// Returns the last event of both stores that contradicts a condition, if one in the old store does.
    async fn conflict(
        &self,
        context: ContextId,
        nth: usize,
        condition: &Condition,
    ) -> Result<Option<Refusal>, ApiError> {
        let Some(old) = lookup::conflict(&*self.old, context, nth, condition).await? else { return Ok(None) };
        let later = Condition { marker: Position(0), ..condition.clone() };
        let end = self.end(context).await?;
        Ok(Some(match lookup::conflict(&*self.new, context, nth, &later).await? {
            Some(Refusal::Conflict { condition, position, kind }) => {
                Refusal::Conflict { condition, position: after(end, position), kind }
            }
            _ => old,
        }))
    }

    /// Returns the position of a source in the old store, which may not have the context.
    async fn old_tracked(&self, context: ContextId, source: String) -> Result<Option<u64>, ApiError> {
        match self.old.tracked(context, source).await {
            Err(error) if error.is(&codes::UNKNOWN_CONTEXT) => Ok(None),
            recorded => recorded,
        }
    }

    /// Refuses a position of a source that the old store has recorded already.
    async fn check_tracking(&self, request: &Request) -> Result<(), ApiError> {
        let Some(tracking) = &request.tracking else { return Ok(()) };
        let recorded = self.old_tracked(request.context, tracking.source.clone()).await?;
        match recorded.filter(|recorded| *recorded >= tracking.position) {
            Some(recorded) => {
                let (source, position) = (tracking.source.clone(), tracking.position);
                Err(refused(Refusal::Tracked { source, position, recorded }, &request.events))
            }
            None => Ok(()),
        }
    }

    /// Returns the error of the new store with the positions and revisions of the sequence.
    async fn renumbered_error(&self, end: Position, request: &Request, error: ApiError) -> ApiError {
        let Some(conflict) = error.conflict.as_deref() else { return error };
        let refusal = match conflict {
            Conflict { condition: Some(condition), position: Some(position), kind, .. } => Refusal::Conflict {
                condition: *condition,
                position: after(end, Position(*position)),
                kind: kind.clone().unwrap_or_default(),
            },
            Conflict { stream: Some(stream), revision, .. } => {
                let Ok(old) = self.old_revision(request.context, stream).await else { return error };
                let expected = request.expect.iter().find(|expect| expect.stream == *stream);
                let (expected, actual) = (expected.map_or(Expected::Any, |expect| expect.at), revision.map(Revision));
                Refusal::Revision { stream: stream.clone(), expected, actual: joined(old, actual) }
            }
            Conflict { stored, other, .. } => {
                let place = |id: &StoredId| {
                    let event = request.events.iter().find(|event| id.is(event))?;
                    Some((event.id, after(end, Position(id.position))))
                };
                let list = |ids: &[StoredId]| ids.iter().filter_map(place).collect();
                if error.is(&codes::ONLY_STUBS) {
                    return refused(ApiError::only_stubs(list(stored)), &request.events);
                }
                Refusal::Duplicate { stored: list(stored), other: list(other) }
            }
        };
        refused(refusal, &request.events)
    }

    async fn head(&self, context: ContextId) -> Result<Position, ApiError> {
        Ok(after(self.end(context).await?, self.new.head(context).await?))
    }

    async fn read(&self, mut read: Read) -> Result<Page, ApiError> {
        if read.since.or(read.until).is_some() {
            let why = "a sequence of two stores cannot be read by time: read the store that has the events";
            return Err(ApiError::new(&codes::BAD_QUERY, why));
        }
        let (end, context) = (self.end(read.context).await?, read.context);
        // The positions in a snapshot would be those of one store.
        read.snapshot = None;
        let to = match read.to {
            Some(to) => to,
            None => self.head(read.context).await?,
        };
        let is_new = if read.backwards { to > end } else { read.from >= end };
        if is_new {
            let begins = read.from >= end;
            read.to = Some(to);
            let page = self.new.read_with_stubs(shifted(end, read)).await?;
            let page = self.renumbered_page(context, end, page).await?;
            // Backwards, the old store follows.
            return Ok(Page { end: page.end && begins, ..page });
        }
        let has_more = !read.backwards && to > end;
        read.to = Some(to.min(end));
        let page = self.old.read_with_stubs(read).await?;
        let next = if page.end && has_more { end } else { page.next };
        Ok(Page { next, to, end: page.end && !has_more, ..page })
    }

    async fn tail(&self, read: Read) -> Result<Page, ApiError> {
        let end = self.end(read.context).await?;
        if read.from < end {
            let page = self.read(read.clone()).await?;
            return Ok(Page { end: has_ended(&read, &page), ..page });
        }
        let context = read.context;
        let page = self.new.tail_with_stubs(shifted(end, read)).await?;
        self.renumbered_page(context, end, page).await
    }

    /// Returns a page of the new store with the positions and revisions of the sequence.
    async fn renumbered_page(&self, context: ContextId, end: Position, mut page: Page) -> Result<Page, ApiError> {
        for stored in &mut page.events {
            stored.position = after(end, stored.position);
            if let Some(stream) = &stored.event.stream {
                stored.revision = joined(self.old_revision(context, stream).await?, stored.revision);
            }
        }
        let [next, marker, to] = [page.next, page.marker, page.to].map(|position| after(end, position));
        Ok(Page { next, marker, to, ..page })
    }
}

impl EventStore for SequenceStore {
    fn append(&self, request: Request) -> BoxFuture<'_, Result<Appended, ApiError>> {
        Box::pin(self.0.append(request))
    }

    fn cluster(&self, context: ContextId) -> Option<super::ClusterContext> {
        self.0.new.cluster(context)
    }

    fn read(&self, read: Read) -> BoxFuture<'_, Result<Page, ApiError>> {
        without_stubs(self.read_with_stubs(read), Erased::Fail)
    }

    fn tail(&self, read: Read) -> BoxFuture<'_, Result<Page, ApiError>> {
        without_stubs(self.tail_with_stubs(read), Erased::Skip)
    }

    fn read_with_stubs(&self, read: Read) -> BoxFuture<'_, Result<Page, ApiError>> {
        Box::pin(self.0.read(read))
    }

    fn tail_with_stubs(&self, read: Read) -> BoxFuture<'_, Result<Page, ApiError>> {
        Box::pin(self.0.tail(read))
    }

    fn head(&self, context: ContextId) -> BoxFuture<'_, Result<Position, ApiError>> {
        Box::pin(self.0.head(context))
    }

    fn tracked(&self, context: ContextId, source: String) -> BoxFuture<'_, Result<Option<u64>, ApiError>> {
        Box::pin(async move {
            match self.0.new.tracked(context, source.clone()).await? {
                None => self.0.old_tracked(context, source).await,
                recorded => Ok(recorded),
            }
        })
    }
}

impl fmt::Debug for SequenceStore {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SequenceStore").finish_non_exhaustive()
    }
}
