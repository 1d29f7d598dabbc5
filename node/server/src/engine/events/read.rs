//! Reads events page by page, and waits for more.

mod first_at;
pub(in crate::engine) mod snapshot;

use std::{
    sync::{Arc, atomic::Ordering::Relaxed},
    time::Duration,
};

use evener_api::internal::PageSize;
use evener_cluster::{Error, SearchPhase, Watcher};
use evener_core::{
    command::{NotFound, RefusalReason},
    common::{ContextId, Measured, Position, Timestamp},
    delivery::interest::Interest,
    effects::process::manager_of,
    erasure::retention::TimeResets,
    events::Criteria,
};
use evener_store::{
    EventReader,
    events::{self, PackedEvents, Query, ReadError, process::ProcessStream},
};
use tokio::{sync::Notify, time::timeout};

pub(in crate::engine) use self::first_at::first_at;
use crate::{
    api::{Consistency, Page, Read, Tracked},
    codes,
    delivery::services::error_chain,
    engine::local::{Engine, leader},
    error::ApiError,
    model::snapshot::Snapshot,
};

/// Reads of at most this many of the latest events are answered immediately: the events are in memory.
const NEAR_EVENTS: u64 = 64;
/// Timeout for the answer of a majority.
const FRESH_WAIT: Duration = Duration::from_secs(5);
/// A tail without new events returns after this time, so that the client sees that the node is alive.
const TAIL_WAIT: Duration = Duration::from_secs(5);

/// Returns a page of events.
pub(in crate::engine) async fn read(
    engine: &Engine,
    read: &Read,
    size: PageSize,
) -> Result<Page<PackedEvents>, ApiError> {
    if read.consistency == Consistency::Linearizable {
        fresh(engine).await?;
    }
    if read.since.is_none() && read.until.is_none() {
        return page(engine, read, size, is_load(read)).await;
    }
    page(engine, &within_times(engine, read).await?, size, false).await
}

/// Returns whether a read is likely to be repeated: it begins a stream or the events with some tags, or is of one
/// position. All others are scans, which would only evict those from the cache.
fn is_load(read: &Read) -> bool {
    let has_tags = !read.criteria.is_any() && read.criteria.0.iter().all(|item| !item.tags.is_empty());
    (!read.continues && (read.stream.is_some() || has_tags))
        || read.to.is_some_and(|to| to.0.abs_diff(read.from.0) == 1)
}

/// Returns the read with the positions for its times, if it has any. A read that continues has the end already, and the
/// begin unless it reads backwards.
async fn within_times(engine: &Engine, read: &Read) -> Result<Read, ApiError> {
    let (context, mut read) = (read.context, read.clone());
    let since = read.since.take().filter(|_| !read.continues || read.backwards);
    let until = read.until.take().filter(|_| !read.continues);
    if since.is_none() && until.is_none() {
        return Ok(read);
    }
    let resets = engine.cluster().time_resets();
    let found = engine.search_events(SearchPhase::Start, move |events| {
        let place = |time: Option<Timestamp>| time.map(|time| first_at(events, &resets, context, time)).transpose();
        Ok((place(since)?, place(until)?))
    });
    let (since, until) = found.await?;
    read.from = read.from.max(since.unwrap_or_default());
    read.to = read.to.into_iter().chain(until).min();
    Ok(read)
}

/// Returns up to which position of a source appends were made, as everything acknowledged before has it.
pub(in crate::engine) async fn tracked(
    engine: &Engine,
    context: ContextId,
    source: String,
) -> Result<Tracked, ApiError> {
    fresh(engine).await?;
    match engine.cluster().state().listed_context(context) {
        Some(context) => Ok(Tracked { position: context.tracked.position(&source), source }),
        None => Err(RefusalReason::NotFound(NotFound::Context(context)).into()),
    }
}

/// Waits until this node has applied everything that was acknowledged before the call.
pub(in crate::engine) async fn fresh(engine: &Engine) -> Result<(), ApiError> {
    let error = match timeout(FRESH_WAIT, engine.cluster().barrier()).await {
        Ok(Ok(_)) => return Ok(()),
        Ok(Err(error)) => engine.api_error(error),
        Err(_) => ApiError::new(&codes::NO_LEADER, format!("no majority answered within {FRESH_WAIT:?}"))
            .retry_after(Duration::from_secs(1)),
    };
    let hint = "try again, or use `consistency=local` (`--local`) to read what this node has applied";
    Err(error.doing("failed to get the commit index from a majority").hint(hint))
}

/// Waits as [`fresh`] does, for a request that has no local form. Every answer with data of events needs one of them,
/// because a majority may have erased that data.
pub(in crate::engine) async fn fresh_data(engine: &Engine) -> Result<(), ApiError> {
    fresh(engine).await.map_err(|error| error.hint("try again or on another node; see `evener cluster status`"))
}

/// Waits until reads have all that an answer from the state has confirmed.
pub(in crate::engine) async fn indexed(engine: &Engine) -> Result<(), ApiError> {
    engine.cluster().indexed().await.map(drop).map_err(|error| engine.api_error(error))
}

/// Returns a page of events as soon as there are any, or an empty one after [`TAIL_WAIT`], which tells how far the read
/// has come. Other events do not wake the reader. A node that is cut off has events only for a local tail.
pub(in crate::engine) async fn tail(
    engine: &Engine,
    read: &Read,
    size: PageSize,
) -> Result<Page<PackedEvents>, ApiError> {
    if read.consistency == Consistency::Linearizable && engine.is_cut_off() {
        drop(timeout(TAIL_WAIT, engine.cluster().until(|| !engine.is_cut_off())).await);
        let empty = page(engine, &Read { limit: Some(0), ..read.clone() }, size, false).await?;
        return Ok(Page { next: read.from, end: false, ..empty });
    }
    let (waker, mut watcher, mut read) = (Arc::new(Notify::new()), None, read.clone());
    let skip = |read: &mut Read, watcher: &Watcher| {
        read.from = watcher.skip(read.from).min(read.to.unwrap_or(Position(u64::MAX))).max(read.from);
    };
    let waiting = async {
        loop {
            check_same_context(engine, &read)?;
            let page = page(engine, &read, size, false).await?;
            if !page.events.is_empty() || reached(&read, &page) {
                return Ok(page);
            }
            read.from = read.from.max(page.next);
            if !page.end {
                continue;
            }
            let watcher = watcher.get_or_insert_with(|| {
                let interest = Interest::in_events(read.context, &read.criteria, read.stream.as_deref());
                let watcher = engine.cluster().watch(interest, waker.clone());
                read.to.inspect(|to| watcher.notify_at(*to));
                watcher
            });
            // Backwards, `from` does not move.
            if read.backwards || !watcher.may_match(read.from) {
                waker.notified().await;
            }
            skip(&mut read, watcher);
        }
    };
    match timeout(TAIL_WAIT, waiting).await {
        Ok(page) => page,
        Err(_) => {
            watcher.inspect(|watcher| skip(&mut read, watcher));
            check_same_context(engine, &read)?;
            page(engine, &read, size, false).await
        }
    }
    .map(|page| Page { end: reached(&read, &page), ..page })
}

/// Fails a tail that was still within a context when that was deleted and created again.
fn check_same_context(engine: &Engine, read: &Read) -> Result<(), ApiError> {
    let (from, start) = (read.from, engine.cluster().state().start(read.context));
    if from == Position(0) || from >= start {
        return Ok(());
    }
    let why = format!("position {from} belongs to a context of this name that was deleted");
    Err(ApiError::new(&codes::HISTORY_CHANGED, why).hint("to follow a new context of that name, begin at position 0"))
}

/// Fails if this node has had no leader for longer than a tail waits. Elections are shorter.
pub(in crate::engine) fn check_follows_log(engine: &Engine) -> Result<(), ApiError> {
    let missing = engine.cluster().leadership().borrow().lasting_no_decision().cloned();
    let Some(missing) = missing.filter(|missing| missing.since.elapsed() >= TAIL_WAIT) else { return Ok(()) };
    let message = format!("this node gets no new events: {}", leader::missing(&engine.cluster().state(), &missing));
    Err(ApiError::new(&codes::NO_LEADER, message).hint("continue on another node; see `evener cluster status`"))
}

impl Engine {
    /// Runs a search for events, and converts its errors to those for clients.
    pub(in crate::engine) async fn search_events<T: Send + 'static>(
        &self,
        phase: SearchPhase,
        search: impl FnOnce(&EventReader) -> Result<T, ReadError> + Send + 'static,
    ) -> Result<T, ApiError> {
        self.cluster().search(phase, search).await.map_err(|error| self.api_error(error))?.map_err(unread)
    }

    /// Checks that a context exists and is listed.
    pub(in crate::engine) fn check_listed(&self, context: ContextId) -> Result<(), ApiError> {
        let is_listed = self.cluster().state().listed_context(context).is_some();
        if is_listed { Ok(()) } else { Err(RefusalReason::NotFound(NotFound::Context(context)).into()) }
    }

    /// Updates the metrics of reads that the cluster counts.
    pub(crate) fn measure_reads(&self) {
        let (metrics, cluster) = (self.metrics(), self.cluster());
        metrics.cache_bytes.set(i64::try_from(cluster.events().cache().bytes()).unwrap_or(i64::MAX));
        metrics.read_confirmations.inner().fetch_max(cluster.read_confirmations(), Relaxed);
    }
}

/// Returns whether a tail has reached the requested end.
fn reached(read: &Read, page: &Page<PackedEvents>) -> bool {
    read.to.is_some_and(|to| page.next >= to) || read.limit == Some(0)
}

/// Reads a page of existing events. A few of the latest ones are read immediately, as is a short load that the cache
/// answers. Any other read may take long and runs as a search, first as a short one if that may suffice.
async fn page(engine: &Engine, read: &Read, size: PageSize, is_load: bool) -> Result<Page<PackedEvents>, ApiError> {
    let (limits, is_indexed) = {
        let state = engine.cluster().state();
        let context =
            state.listed_context(read.context).ok_or(RefusalReason::NotFound(NotFound::Context(read.context)))?;
        (state.limits, context.merges.is_empty())
    };
    super::snapshot_rules::check_read(read)?;
    read.criteria.items_within(&limits)?;
    Criteria::together_within([&read.criteria], Measured::ReadCriteria)?;
    let events = engine.cluster().quick_events();
    let head = events.head(read.context);
    let near = read.snapshot.is_none() && read.from.0.saturating_add(NEAR_EVENTS) >= head.0;
    let (is_load, near) = (is_load && is_indexed, near && read.to.is_none_or(|to| to >= head));
    let cached = if is_load { from_memory(engine, read, size) } else { None };
    if is_load && !read.continues {
        let metrics = engine.metrics();
        if cached.is_some() { &metrics.cache_hits } else { &metrics.cache_misses }.inc();
    }
    let quick = cached.or_else(|| near.then(|| look_with(is_load, events, &TimeResets::default(), read, size)));
    // A caller whose reads never wait would keep the thread from others.
    tokio::task::consume_budget().await;
    let page = match quick {
        Some(Ok(page)) => Ok(page),
        _ => {
            // The index finds these without a search, and the first page of others is often the only one.
            let is_direct = read.criteria.is_any() && (read.stream.is_some() || read.limit.is_some_and(|it| it <= 1));
            let is_narrow = read.to.unwrap_or(head).min(head).0.saturating_sub(read.from.0) <= size.events;
            let may_be_short = is_narrow || (is_indexed && (is_direct || !read.continues));
            search(engine, read, size, may_be_short, is_load).await.map_err(|error| engine.api_error(error))?
        }
    };
    let (snapshot, page) = page.map_err(unread)?;
    let to: Position = read.to.unwrap_or(page.head).min(page.head);
    Ok(Page { snapshot, events: page.events, next: page.next, marker: page.marker, to, end: !page.more })
}

/// A page, and the snapshot that precedes it.
type Found = Result<(Option<Snapshot>, events::Page<PackedEvents>), ReadError>;

/// Reads a whole load on this thread, if that needs no file and little time.
fn from_memory(engine: &Engine, read: &Read, size: PageSize) -> Option<Found> {
    let events = engine.cluster().quick_events().with_brief_searches();
    let resets = read.snapshot.as_ref().map(|_| engine.cluster().time_resets()).unwrap_or_default();
    let (snapshot, page) = events.cache().load_from_memory(|| look(&events, &resets, read, size))?.ok()?;
    (!page.more || read.limit == Some(page.events.len() as u64)).then_some(Ok((snapshot, page)))
}

/// Reads a page on another thread.
async fn search(
    engine: &Engine,
    read: &Read,
    size: PageSize,
    may_be_short: bool,
    is_load: bool,
) -> Result<Found, Error> {
    let (cluster, turn) = (engine.cluster(), if read.continues { SearchPhase::Continue } else { SearchPhase::Start });
    let search = || {
        let (read, resets) = (read.clone(), cluster.time_resets());
        move |events: &EventReader| look_with(is_load, events, &resets, &read, size)
    };
    if may_be_short {
        let found = cluster.short_search(turn, search()).await?;
        if !found.as_ref().is_ok_and(|(_, page)| page.more && page.events.is_empty() && read.limit != Some(0)) {
            return Ok(found);
        }
    }
    cluster.search(turn, search()).await
}

fn look_with(is_load: bool, events: &EventReader, resets: &TimeResets, read: &Read, size: PageSize) -> Found {
    if is_load { events.cache().load(|| look(events, resets, read, size)) } else { look(events, resets, read, size) }
}

fn look(events: &EventReader, resets: &TimeResets, read: &Read, size: PageSize) -> Found {
    let name = read.snapshot.as_deref().filter(|_| !read.continues);
    let snapshot = name.and_then(|name| snapshot::best(events, resets, read, name));
    // The state of a process begins at the last end in its stream.
    let stream = read.stream.as_deref().filter(|stream| name.is_some() && manager_of(stream).is_some());
    let end =
        stream.map_or(Ok(None), |name| ProcessStream { events, context: read.context, name }.last_end(read.to))?;
    let snapshot = snapshot.filter(|snapshot| end.is_none_or(|end| snapshot.position > end.position));
    let after = match (&snapshot, end.map(|end| end.position).filter(|end| *end >= read.from)) {
        (Some(snapshot), _) => snapshot.position.next(),
        // A decision needs its revision.
        (None, Some(end)) if events.get(read.context, end)?.is_some_and(|it| !it.event.is_erased()) => end,
        (None, end) => end.map_or(read.from, Position::next),
    };
    let limit = read.limit.unwrap_or(size.events).min(size.events);
    let query = Query {
        context: read.context,
        from: read.from.max(after),
        to: read.to,
        limit: usize::try_from(limit).unwrap_or(usize::MAX),
        criteria: &read.criteria,
        stream: read.stream.as_deref(),
        backwards: read.backwards,
    };
    let page = events.read_or_dropped(&query, size.bytes)?;
    let Some(snapshot) = snapshot else { return Ok((None, page)) };
    // Clients limit the size of a message, so large events follow in the next page.
    let is_long = snapshot.data.len() + page.events.clone().into_bytes().len() > 2 * events::LARGE_EVENT_BYTES;
    let page = if is_long { events.read_or_dropped(&Query { limit: 0, ..query }, size.bytes)? } else { page };
    Ok((Some(snapshot), page))
}

/// Converts the error of events that cannot be read from disk, with all its causes.
pub(in crate::engine) fn unread(error: ReadError) -> ApiError {
    let is_outage = evener_store::archive::Unavailable::of(&error).is_some();
    ApiError::new(if is_outage { &codes::BUCKET } else { &codes::UNREADABLE }, error_chain(&error))
}
