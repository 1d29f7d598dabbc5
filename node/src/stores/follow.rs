//! Follows stores: copies their events to another one, each as soon as it is stored, and those of several in one order.

use std::{
    cmp::Ordering,
    collections::{BTreeSet, VecDeque},
    convert::Infallible,
    sync::Arc,
    time::Duration,
};

use evener_api::internal::{continue_history, extend_history};
use evener_core::{
    common::{Position, hash::xxh64},
    events::{append::Request, tracking::Tracking},
};
use futures::{
    FutureExt,
    future::{pending, select_all, try_join_all},
};
use tokio::{
    sync::{OwnedSemaphorePermit, Semaphore, mpsc, watch},
    time::{Instant, sleep, timeout_at},
};

use super::{
    EventStore,
    copy::{
        Destination, EVENTS_MAX, Presence,
        erasures::{Erasures, Progress},
        presence, timers, unread, with_hint,
    },
};
use crate::{
    History,
    api::Read,
    codes,
    error::{ApiError, Class},
    event::Stored,
};

/// The wait after an error that may be temporary.
const RETRY_DELAY: Duration = Duration::from_secs(1);
/// The delay before the next request if a store answers immediately without events.
const POLL_DELAY: Duration = Duration::from_millis(100);
/// The time between two requests for the erasures of a source.
const ERASURE_POLL_DELAY: Duration = Duration::from_secs(1);
/// Pages of one source that may wait for events of the others.
const PAGES_MAX: usize = 64;
/// Bytes of the events in these pages, unless a single page has more.
const WAITING_BYTES_MAX: usize = 16 << 20;
/// The difference between the clocks of two stores up to which a restarted copy compares at most one batch of events.
const CLOCK_SKEW_MS: u64 = 2_000;

/// Events of one source.
struct Page {
    arrived: Instant,
    events: VecDeque<Stored>,
    /// Its share of [`WAITING_BYTES_MAX`].
    _room: OwnedSemaphorePermit,
}

/// Copies the events that `read` selects to another store, and then each new one as soon as it is stored, until the
/// future is dropped.
///
/// The other store records the progress under the name `source`, in the appends themselves. So a restarted copy resumes
/// there, and events are stored once even if two programs copy them. While one of the stores cannot be reached, it
/// waits.
///
/// If the source is a cluster, the events that operators erase there are erased in the other store too. Timers stay in
/// the source, which fires them; to move them, end with a [`copy`](super::copy()).
///
/// With [`InContext`](super::InContext) the events get a context of their own. If that context is merged with others,
/// as by [`Processor::contexts`](crate::Processor::contexts), a processor handles the events of several clusters in the
/// order in which they arrive. [`follow_all`] copies them in another order.
///
/// ```no_run
/// use evener::{prelude::*, stores::{InContext, follow}};
///
/// # async fn example(node: Node) -> Result {
/// let berlin = Node::connect("http://berlin:4750")?;
/// node.context("berlin").create().await?;
/// follow(&berlin, Default::default(), &InContext::new(node, "berlin"), "berlin").await?;
/// # Ok(())
/// # }
/// ```
///
/// # Errors
/// If an event cannot be stored, for example because one with the same id has different content; or if the name was
/// used for another store, or either store has lost events, as by a restore from an older backup.
pub async fn follow(
    from: &dyn EventStore,
    read: Read,
    to: &dyn EventStore,
    source: &str,
) -> Result<Infallible, ApiError> {
    let source = Source { name: source.to_owned(), store: from, read };
    follow_all(&[source], to, Duration::ZERO, |_, _| Ordering::Equal).await
}

/// A store whose events are copied by [`follow_all`].
pub struct Source<'s> {
    /// The name under which the other store records the progress of the copy; see [`recorded_name`].
    pub name: String,
    /// The store.
    pub store: &'s dyn EventStore,
    /// The events to copy.
    pub read: Read,
}

/// Copies the events of several stores to one, as [`follow`] does, in an order of your own: of the next events of all
/// sources, the smallest is copied first, and that of the first source if they are equal. The events of one source keep
/// their order.
///
/// The next event of each source is its watermark: no event passes it. While a source has no new event, a smaller one
/// may still come from it. So the others wait for it, each event for at most `patience`; then the source counts as
/// idle. An event that comes later than that is copied after greater ones.
///
/// Sources can be added and removed between calls: each resumes from the position recorded under its name.
///
/// ```no_run
/// use evener::{prelude::*, stores::{InContext, Source, follow_all}};
///
/// # async fn example(node: Node) -> Result {
/// let (berlin, paris) = (Node::connect("http://berlin:4750")?, Node::connect("http://paris:4750")?);
/// node.context("europe").create().await?;
/// let sources = [
///     Source { name: "berlin".into(), store: &berlin, read: Default::default() },
///     Source { name: "paris".into(), store: &paris, read: Default::default() },
/// ];
/// let europe = InContext::new(node, "europe");
/// follow_all(&sources, &europe, 500.millis(), |a, b| a.recorded.cmp(&b.recorded)).await?;
/// # Ok(())
/// # }
/// ```
///
/// Consecutive events from one source are appended together; if the sources alternate, each event is a separate append.
///
/// # Errors
/// The same as [`follow`]. Also fails if two sources have the same name.
pub async fn follow_all(
    sources: &[Source<'_>],
    to: &dyn EventStore,
    patience: Duration,
    order: impl Fn(&Stored, &Stored) -> Ordering + Send + Sync,
) -> Result<Infallible, ApiError> {
    if sources.is_empty() {
        return pending().await;
    }
    let mut names = BTreeSet::new();
    if let Some(twice) = sources.iter().find(|source| !names.insert(&source.name)) {
        let message = format!("two sources are named {:?}: each records its own position by its name", twice.name);
        return Err(ApiError::new(&codes::INVALID_APPEND, message).hint("give each source a unique name"));
    }
    loop {
        let (senders, queues): (Vec<_>, Vec<_>) = sources.iter().map(|_| mpsc::channel(PAGES_MAX)).unzip();
        let stored = Vec::from_iter(sources.iter().map(|_| watch::Sender::new(Position(0))));
        let reading = sources.iter().zip(senders).zip(stored.iter().map(watch::Sender::subscribe));
        let reading = reading.map(|((source, pages), stored)| source.read_into(to, pages, stored).boxed());
        let queues = queues.into_iter().map(|pages| Queue { pages, page: None }).collect();
        let to = sources.iter().map(|source| Destination::new(to, source.read.context)).collect();
        let mut merge = Merge { sources, queues, to, stored: &stored, taken: (0, Vec::new()) };
        // The destination is observed before its recorded positions are read, so that it cannot lose them unnoticed.
        let error = match try_join_all(merge.to.iter_mut().map(Destination::observe)).await {
            Ok(_) => tokio::select! {
                (error, ..) = select_all(reading) => error,
                error = merge.run(patience, &order) => error,
            },
            Err(error) => error,
        };
        // Another program has copied these events, or the outcome of an append is unknown: what is recorded is true.
        if !error.is(&codes::TRACKED) {
            if !is_temporary(&error) {
                return Err(error);
            }
            tracing::warn!(%error, "failed to copy events; retrying");
            sleep(RETRY_DELAY).await;
        }
    }
}

/// Returns the name under which [`follow`] records its position: `source`, followed by a hash if `read` does not select
/// all events. So if the selection changes, the copy begins again, and omits nothing that the former one did not
/// select.
#[must_use]
pub fn recorded_name(source: &str, read: &Read) -> String {
    let Read { from, since, until, criteria, stream, .. } = read;
    let selection = (from, since, until, criteria, stream);
    let all = Read::default();
    if selection == (&all.from, &all.since, &all.until, &all.criteria, &all.stream) {
        return source.to_owned();
    }
    let selection = serde_json::to_vec(&selection).expect("each part can be written as JSON");
    format!("{source}#{:016x}", xxh64(&selection, 0))
}

fn is_temporary(error: &ApiError) -> bool {
    matches!(error.class, Class::Unknown | Class::Overloaded)
}

impl Source<'_> {
    /// Reads the events that are not copied yet, and then each new one, and repeats erasures. Returns only an error.
    async fn read_into(
        &self,
        to: &dyn EventStore,
        pages: mpsc::Sender<Page>,
        mut stored: watch::Receiver<Position>,
    ) -> ApiError {
        let erasures = Erasures::of(self.store, &self.read);
        let (mut repeated, (from, history)) = loop {
            match async { Ok((self.repeated(erasures.as_ref(), to).await?, self.begin(to).await?)) }.await {
                Ok(begun) => break begun,
                Err(error) if is_temporary(&error) => self.wait_after(&error).await,
                Err(error) => return error,
            }
        };
        let read = Read { from, backwards: false, snapshot: None, limit: Some(EVENTS_MAX), ..self.read.clone() };
        let room = Arc::new(Semaphore::new(WAITING_BYTES_MAX));
        let mut reader = Reader { read, history, pages, room, sent: Position(0) };
        let Some(erasures) = erasures else { return self.send_pages(&mut reader).await };
        loop {
            let latest = tokio::select! {
                biased;
                error = self.send_pages(&mut reader) => return error,
                latest = self.next_erasure(&erasures, repeated) => latest,
            };
            // The queued events were read before the erasure, and may have their payloads.
            drop(stored.wait_for(|stored| *stored >= reader.sent).await);
            match self.repeat(&erasures, to, repeated, latest).await {
                Ok(progress) => repeated = Some(progress),
                Err(error) if is_temporary(&error) => self.wait_after(&error).await,
                Err(error) => return error,
            }
        }
    }

    /// Sends pages to the queue. Returns only an error, and loses no page if it is cancelled.
    async fn send_pages(&self, reader: &mut Reader) -> ApiError {
        loop {
            let page = match self.next_page(&reader.read, &mut reader.history).await {
                Ok(page) => page,
                Err(error) if is_temporary(&error) => {
                    self.wait_after(&error).await;
                    continue;
                }
                Err(error) => return unread(error),
            };
            let is_idle = page.end && page.events.is_empty();
            if let Some(end) = page.events.last().map(|last| last.position.next()) {
                let bytes = page.events.iter().map(|stored| stored.event.size()).sum::<usize>().min(WAITING_BYTES_MAX);
                let (arrived, events) = (Instant::now(), page.events.into());
                let permits = u32::try_from(bytes).expect("the maximum fits");
                let room =
                    reader.room.clone().acquire_many_owned(permits).await.expect("the semaphore is never closed");
                if reader.pages.send(Page { arrived, events, _room: room }).await.is_err() {
                    return pending().await; // The other half is dropped together with this one.
                }
                reader.sent = end;
            }
            (reader.read.from, reader.read.continues) = (page.next, true);
            if is_idle {
                sleep(POLL_DELAY).await;
            }
        }
    }

    /// Returns how far `to` has repeated the erasures of the source.
    async fn repeated(
        &self,
        erasures: Option<&Erasures<'_>>,
        to: &dyn EventStore,
    ) -> Result<Option<Progress>, ApiError> {
        let Some(erasures) = erasures else { return Ok(None) };
        let Some(latest) = erasures.latest().await? else {
            tracing::warn!(source = self.name, "erasures reach the copy only once the source is upgraded");
            return Ok(None);
        };
        if to.head(self.read.context).await? == Position(0) {
            return Ok(Some(latest));
        }
        let through = to.tracked(self.read.context, self.erasures_name(latest)).await?;
        Ok(Some(Progress { through: through.unwrap_or(0), ..latest }))
    }

    /// Waits until the source has erasures that are not repeated.
    async fn next_erasure(&self, erasures: &Erasures<'_>, repeated: Option<Progress>) -> Result<Progress, ApiError> {
        loop {
            sleep(ERASURE_POLL_DELAY).await;
            if let Some(latest) = erasures.latest().await?.filter(|latest| Some(*latest) != repeated) {
                return Ok(latest);
            }
        }
    }

    /// Repeats the erasures up to the latest one, and records that in a cluster.
    async fn repeat(
        &self,
        erasures: &Erasures<'_>,
        to: &dyn EventStore,
        since: Option<Progress>,
        latest: Result<Progress, ApiError>,
    ) -> Result<Progress, ApiError> {
        let latest = latest?;
        // Timers first, because they may fire at any moment.
        timers::cancel_erased(self.store, &self.read, to).await?;
        erasures.repeat(to, since, latest).await?;
        let Some(to) = to.cluster(self.read.context).filter(|_| latest.through > 0) else { return Ok(latest) };
        let tracking = Some(Tracking { source: self.erasures_name(latest), position: latest.through });
        match EventStore::append(&to.node, Request { context: to.context, tracking, ..Request::default() }).await {
            Err(error) if !error.is(&codes::TRACKED) => Err(error),
            _ => Ok(latest),
        }
    }

    /// Returns the name under which the progress of erasures is recorded. A restored source begins anew.
    fn erasures_name(&self, of: Progress) -> String {
        let copy = xxh64(recorded_name(&self.name, &self.read).as_bytes(), 0);
        format!("erasures#{:016x}", xxh64(of.cluster.as_bytes(), copy))
    }

    async fn next_page(&self, read: &Read, history: &mut History) -> Result<super::Page, ApiError> {
        let page = self.store.tail_with_stubs(read.clone()).await?;
        *history = continue_history(*history, page.to, read.context, |read| self.store.read_with_stubs(read)).await?;
        Ok(page)
    }

    /// Waits before the source is tried again. The others continue meanwhile.
    async fn wait_after(&self, error: &ApiError) {
        tracing::warn!(source = self.name, %error, "failed to read the events to copy; retrying");
        sleep(RETRY_DELAY).await;
    }

    /// Returns whether `to` has the events before a recorded position. That is recorded with a batch that ends with the
    /// event before it, and of which a filter has kept at least one.
    ///
    /// The last event is proof enough, unless the source has recorded it later than `to`. Then the source may have lost
    /// it and got it again, behind events that were never copied. Clocks only decide how far back those are looked for.
    async fn was_copied_up_to(&self, to: &dyn EventStore, recorded: Tracking) -> Result<bool, ApiError> {
        let end = Position(recorded.position);
        let (context, limit) = (self.read.context, Some(EVENTS_MAX));
        let mut read = Read { to: Some(end), backwards: true, snapshot: None, limit, ..self.read.clone() };
        let (mut seen, mut has_any) = (0, false);
        while seen < EVENTS_MAX || has_any {
            let page = self.store.read_with_stubs(read.clone()).await?;
            if seen == 0 && page.events.first().is_none_or(|last| last.position.next() != end) {
                return Ok(false);
            }
            for stored in page.events {
                seen += 1;
                let from = match presence(to, context, stored.event, recorded.clone()).await? {
                    Presence::At(position) => position,
                    Presence::Missing => return Ok(false),
                    Presence::Filtered => continue,
                };
                has_any = true;
                let copy =
                    to.read_with_stubs(Read { context, from, to: Some(from.next()), ..Read::default() }).await?.events;
                let skew = if seen < EVENTS_MAX { 0 } else { CLOCK_SKEW_MS };
                if copy.first().is_some_and(|copy| stored.recorded.0 <= copy.recorded.0 + skew) {
                    return Ok(true);
                }
            }
            if page.end {
                break;
            }
            (read.to, read.continues) = (Some(page.next), true);
        }
        Ok(has_any)
    }

    /// Returns the first position that is not copied yet, and its history. Fails if the recorded position is of another
    /// history: events would be omitted.
    async fn begin(&self, to: &dyn EventStore) -> Result<(Position, History), ApiError> {
        let Read { context, from, .. } = self.read;
        let source = recorded_name(&self.name, &self.read);
        let Some(recorded) = to.tracked(context, source.clone()).await? else { return Ok((from, History::EMPTY)) };
        let tracking = Tracking { source, position: recorded };
        let head = self.store.head(context).await?;
        let history = extend_history(History::EMPTY, head, context, |read| self.store.read_with_stubs(read))
            .await
            .map_err(unread)?;
        let problem = match head {
            head if head.0 < recorded => format!("but this store has only {head} events"),
            _ if self.was_copied_up_to(to, tracking).await? => return Ok((Position(recorded), history)),
            _ => "but an event before it in this store is not in the other one".to_owned(),
        };
        let message = format!("{:?} was copied up to position {recorded}, {problem}", self.name);
        Err(with_hint(ApiError::new(&codes::HISTORY_CHANGED, message)))
    }
}

/// The reading of one source.
struct Reader {
    read: Read,
    history: History,
    pages: mpsc::Sender<Page>,
    room: Arc<Semaphore>,
    /// The position after the last event that was sent to the queue.
    sent: Position,
}

/// The events of a source that wait for their turn.
struct Queue {
    pages: mpsc::Receiver<Page>,
    /// The page whose events are next; never an empty one.
    page: Option<Page>,
}

/// Takes events from the queues, in order, and stores them.
struct Merge<'s> {
    sources: &'s [Source<'s>],
    queues: Vec<Queue>,
    /// The destination of each source.
    to: Vec<Destination<'s>>,
    /// For each source, the position after the last event that was stored.
    stored: &'s [watch::Sender<Position>],
    /// Events that were taken and are not stored yet, with the index of their source.
    taken: (usize, Vec<Stored>),
}

impl Merge<'_> {
    /// Returns only an error.
    async fn run(&mut self, patience: Duration, order: &(impl Fn(&Stored, &Stored) -> Ordering + Sync)) -> ApiError {
        loop {
            let until = match self.least(order) {
                Some((least, arrived)) => {
                    let until = arrived + patience;
                    if self.queues.iter().all(|queue| queue.page.is_some()) || until <= Instant::now() {
                        if let Err(error) = self.take(least).await {
                            return error;
                        }
                        continue;
                    }
                    Some(until)
                }
                None => None,
            };
            if let Err(error) = self.store().await {
                return error;
            }
            self.receive(until).await;
        }
    }

    /// Returns the queue whose next event is the least, and when that event has arrived.
    fn least(&self, order: &impl Fn(&Stored, &Stored) -> Ordering) -> Option<(usize, Instant)> {
        let next = self.queues.iter().enumerate().filter_map(|(index, queue)| {
            let page = queue.page.as_ref()?;
            Some((index, page.arrived, page.events.front()?))
        });
        let (index, arrived, _) = next.min_by(|(.., a), (.., b)| order(a, b))?;
        Some((index, arrived))
    }

    /// Takes the next event of a queue. The events that were taken before are stored first if another source has them.
    async fn take(&mut self, index: usize) -> Result<(), ApiError> {
        if self.taken.0 != index {
            self.store().await?;
        }
        let queue = &mut self.queues[index];
        self.taken.0 = index;
        if let Some(page) = &mut queue.page {
            self.taken.1.extend(page.events.pop_front());
            if page.events.is_empty() {
                // The next page may have arrived already.
                queue.page = queue.pages.try_recv().ok();
            }
        }
        if self.taken.1.len() as u64 >= EVENTS_MAX { self.store().await } else { Ok(()) }
    }

    async fn store(&mut self) -> Result<(), ApiError> {
        let source = &self.sources[self.taken.0];
        let name = recorded_name(&source.name, &source.read);
        let record = |position: Position| Tracking { source: name.clone(), position: position.next().0 };
        let events = std::mem::take(&mut self.taken.1);
        let Some(end) = events.last().map(|last| last.position.next()) else { return Ok(()) };
        self.to[self.taken.0].store(events, Some(&record)).await?;
        self.stored[self.taken.0].send_replace(end);
        Ok(())
    }

    /// Waits for the next page of a source without events, at most until then.
    async fn receive(&mut self, until: Option<Instant>) {
        let empty = self.queues.iter_mut().filter(|queue| queue.page.is_none());
        let receiving = select_all(empty.map(|queue| {
            async move {
                match queue.pages.recv().await {
                    Some(page) => queue.page = Some(page),
                    None => pending().await,
                }
            }
            .boxed()
        }));
        match until {
            Some(until) => drop(timeout_at(until, receiving).await),
            None => drop(receiving.await),
        }
    }
}
