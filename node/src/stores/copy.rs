//! Copies events from one store to another.

pub(super) mod erasures;
pub(crate) mod timers;

use evener_api::internal::{check_history, continue_history};
use evener_core::{
    common::{ContextId, Position},
    effects::process,
    events::{
        append::{Appended, Request},
        tracking::Tracking,
    },
};

use self::erasures::Erasures;
use super::EventStore;
use crate::{
    History, RawEvent,
    api::{Consistency, Read},
    cloudevent, codes,
    error::ApiError,
    event::Stored,
};

/// Events per append.
pub(super) const EVENTS_MAX: u64 = 500;
/// Bytes of the events per append: well below the limit of an append.
const BYTES_MAX: usize = 256 << 10;

/// What was copied.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Copied {
    /// The events that were read and are stored now: all but those that the destination has erased.
    pub events: u64,
    /// Those of them that were not stored before.
    pub new: u64,
    /// The position in the source from which a later copy continues.
    pub next: Position,
}

/// What a copy has done besides storing events.
#[derive(Clone, Copy, Debug, Default)]
pub struct Carried {
    /// The events that were left out, because the destination has erased them.
    pub left_out: u64,
    /// The events that were erased in the destination.
    pub erased: u64,
    /// The timers that were set and cancelled; `None` if the copy has ended before the head.
    pub timers: Option<(u64, u64)>,
}

/// Copies the events that `read` selects, in their order, into the same context of another store.
///
/// The events keep their ids, so nothing is stored twice if a copy is repeated after it was interrupted. Their
/// positions and the times at which they were recorded are those of the other store.
///
/// From a cluster, it also repeats the erasures of events that were copied earlier. If it reads up to the head, it then
/// sets the pending timers whose events `read` selects, and cancels those that have ended since an earlier copy.
/// [`EventsOnly`](super::EventsOnly) leaves both out.
///
/// # Errors
/// If a store cannot answer or loses events meanwhile, or the other store has an event with the same id and different
/// content, or cannot take the timers or erasures. What was copied until then stays.
pub async fn copy(from: &dyn EventStore, read: Read, to: &dyn EventStore) -> Result<Copied, ApiError> {
    copy_in_history(from, read, History::EMPTY, to, |_, _| {}).await.map(|(copied, _)| copied)
}

/// Does what [`copy`] does if the source continues `history`, and calls `progress` after each page.
pub async fn copy_in_history(
    from: &dyn EventStore,
    mut read: Read,
    mut history: History,
    to: &dyn EventStore,
    mut progress: impl FnMut(Copied, History) + Send,
) -> Result<(Copied, Carried), ApiError> {
    let selection = read.clone();
    let (erasures, mut repeated) = (Erasures::of(from, &selection), None);
    // An empty destination needs only the erasures that happen during the copy.
    if let Some(erasures) = &erasures
        && to.head(read.context).await.is_ok_and(|head| head == Position(0))
    {
        repeated = erasures.latest().await?;
    }
    let mut is_at_head = false;
    let mut destination = Destination::new(to, read.context);
    let mut copied = Copied { next: read.from, ..Copied::default() };
    (read.backwards, read.snapshot) = (false, None);
    let mut left = read.limit.unwrap_or(u64::MAX);
    while left > 0 {
        read.limit = Some(left.min(EVENTS_MAX));
        let page = from.read_with_stubs(read.clone()).await.map_err(unread)?;
        history = continue_history(history, page.to, read.context, |read| from.read_with_stubs(read))
            .await
            .map_err(unread)?;
        let (read_events, erased) = (page.events.len() as u64, destination.erased);
        copied.new += destination.store(page.events, None).await?;
        copied.events += read_events - (destination.erased - erased);
        copied.next = page.next;
        progress(copied, history);
        if page.end {
            is_at_head = selection.until.is_none() && selection.to.is_none() && read_events < left;
            break;
        }
        left -= read_events;
        (read.from, read.to) = (page.next, Some(page.to));
        (read.consistency, read.continues) = (Consistency::Local, true);
    }
    let mut carried = Carried { left_out: destination.erased, ..Carried::default() };
    if let Some(erasures) = &erasures
        && let Some(latest) = erasures.latest().await?
    {
        carried.erased = erasures.repeat(to, repeated, latest).await?;
    }
    if is_at_head {
        carried.timers = Some(timers::copy(from, (&selection, copied.next), to).await?);
    }
    Ok((copied, carried))
}

/// Describes an error of the source.
pub(super) fn unread(error: ApiError) -> ApiError {
    with_hint(error.doing("failed to read the events to copy"))
}

fn unstored(error: ApiError) -> ApiError {
    with_hint(error.doing("failed to store the copied events"))
}

/// Says how a copy recovers from a changed history.
pub(super) fn with_hint(error: ApiError) -> ApiError {
    let hint = "a store was restored or replaced: copy again from the beginning (to follow, use a new name); events \
                that the destination already has are kept, and not stored twice";
    if error.is(&codes::HISTORY_CHANGED) { error.hint(hint) } else { error }
}

/// Makes the position of the source that an append records, from the position of its last event.
type Record<'r> = Option<&'r (dyn Fn(Position) -> Tracking + Sync)>;

/// A context that events are copied to. If it lost some of them, to continue would leave a gap.
pub(super) struct Destination<'s> {
    store: &'s dyn EventStore,
    context: ContextId,
    history: History,
    /// The number of events that were left out, because it has only their stubs.
    erased: u64,
}

impl<'s> Destination<'s> {
    pub(super) const fn new(store: &'s dyn EventStore, context: ContextId) -> Self {
        Self { store, context, history: History::EMPTY, erased: 0 }
    }

    /// Checks that it has kept its events, and notes those that it has now.
    pub(super) async fn observe(&mut self) -> Result<(), ApiError> {
        let Self { store, context, history, .. } = *self;
        let head = store.head(context).await.map_err(unstored)?;
        self.history =
            continue_history(history, head, context, |read| store.read_with_stubs(read)).await.map_err(unstored)?;
        Ok(())
    }

    /// Stores events in appends of a bounded size; returns how many were new.
    pub(super) async fn store(&mut self, mut events: Vec<Stored>, record: Record<'_>) -> Result<u64, ApiError> {
        let mut new = 0;
        while !events.is_empty() {
            let sizes = events.iter().scan(0, |bytes, it| {
                *bytes += it.event.size();
                Some(*bytes)
            });
            let fitting = sizes.take_while(|bytes| *bytes <= BYTES_MAX).count().max(1);
            let count = process::append_len(events[..fitting].iter().map(|it| &it.event));
            let tracking = record.map(|record| record(events[count - 1].position));
            new += self.append(events.drain(..count).map(|it| it.event).collect(), tracking).await?;
        }
        Ok(new)
    }

    async fn append(&mut self, events: Vec<RawEvent>, tracking: Option<Tracking>) -> Result<u64, ApiError> {
        let Self { store: to, context, history, .. } = *self;
        let is_tracked = tracking.is_some();
        if is_tracked {
            // A position that is recorded after a gap would hide the gap from a restarted copy.
            check_history(history, context, |read| to.read_with_stubs(read)).await.map_err(unstored)?;
        }
        let new = store(to, Request { context, events, tracking, ..Request::default() }, &mut self.erased).await?;
        match self.observe().await {
            // A token that may only append cannot see the history.
            Err(error) if error.is(&codes::FORBIDDEN) && !is_tracked => Ok(new),
            observed => observed.map(|()| new),
        }
    }
}

/// What became of an event in the destination.
pub(super) enum Presence {
    At(Position),
    Missing,
    Filtered,
}

/// Looks for an event in a store. The request is an append with a position that is recorded already: it succeeds only
/// as the repetition of an earlier one, or if a filter leaves nothing of it.
pub(super) async fn presence(
    to: &dyn EventStore,
    context: ContextId,
    event: RawEvent,
    recorded: Tracking,
) -> Result<Presence, ApiError> {
    let request = Request { context, events: vec![event], tracking: Some(recorded), ..Request::default() };
    match to.append(cloudevent::prepared(request)?).await {
        Ok(Appended { first, repeated: true, .. }) => Ok(Presence::At(first)),
        Ok(_) => Ok(Presence::Filtered),
        Err(error) if error.is(&codes::TRACKED) => Ok(Presence::Missing),
        Err(error) => {
            let stub = error.conflict.as_ref().and_then(|it| it.position).filter(|_| error.is(&codes::ONLY_STUBS));
            stub.map(|position| Presence::At(Position(position))).ok_or(error)
        }
    }
}

/// Stores the events that are not stored yet; returns how many these were, and counts the `erased` ones.
async fn store(to: &dyn EventStore, request: Request, erased: &mut u64) -> Result<u64, ApiError> {
    let mut request = cloudevent::prepared(request)?;
    while !request.events.is_empty() {
        let error = match to.append(request.clone()).await {
            Ok(appended) if appended.repeated => return Ok(0),
            Ok(appended) => return Ok(appended.next.0 - appended.first.0),
            Err(error) => error,
        };
        let known = error.conflict.as_deref().map(|conflict| &conflict.stored[..]).unwrap_or_default();
        let before = request.events.len();
        if error.is(&codes::PARTLY_STORED) || error.is(&codes::ONLY_STUBS) {
            request.events.retain(|event| !known.iter().any(|stored| stored.is(event)));
        }
        if request.events.len() == before {
            return Err(unstored(error));
        }
        if error.is(&codes::ONLY_STUBS) {
            let events = before - request.events.len();
            tracing::warn!(events, "events are not copied, because the destination has erased them");
            *erased += events as u64;
        }
    }
    Ok(0)
}
