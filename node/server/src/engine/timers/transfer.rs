//! Answers the requests with which an export or a copy carries timers and erasures.

use evener_api::internal::{Answer, timers::context_of};
use evener_cluster::{SearchPhase, Selector, TimerImport, TimerSelection, first_due};
use evener_core::{
    common::{ContextId, FeatureLevel, LogIndex, Position},
    erasure::{Erasure, Stage, Target, snapshot_context},
    events::{append::Request, context, timer::transfer::Status},
    state::State,
};
use evener_store::{
    EventReader, Stored,
    eraser::{Managers, selected_from},
    events::{PAGE_EVENTS_MAX, Query, ReadError},
};

use crate::{
    api::{
        ErasedEvent, ErasedPage, ExportTimers, ExportedTimers, ImportTimers, ImportedTimers, ListErased,
        TIMERS_PAGE_MAX,
    },
    codes,
    delivery::{cause_id, shown_id},
    engine::{events::appends::AppendOptions, local::Engine},
    error::ApiError,
    wire::timer_line,
};

/// The most events in a page of listed erasures.
const ERASED_PAGE_MAX: usize = 500;

impl Answer<ExportTimers> for Engine {
    async fn answer(&self, request: &ExportTimers) -> Result<ExportedTimers, ApiError> {
        let context = self.fresh_context(request.context.as_ref()).await?;
        let criteria = request.criteria.clone().unwrap_or_default();
        let limits = self.cluster().state().limits;
        criteria.within(&limits).map_err(evener_core::events::append::Refusal::Limit)?;
        let head = Position(request.head.unwrap_or(u64::MAX));
        let records = request.after.as_deref().map(|text| pair(text).ok_or_else(bad_cursor)).transpose()?;
        let wanted = TimerSelection { context, stream: request.stream.clone(), criteria, head };
        let page = self.cluster().export_timers(wanted, records.map(|(from, to)| Position(from)..Position(to))).await;
        let (timers, rest) = page.map_err(|error| self.api_error(error))?;
        let next = rest.map(|rest| format!("{}-{}", rest.start.0, rest.end.0));
        Ok(ExportedTimers { lines: timers.into_iter().map(timer_line::write).collect(), next })
    }
}

impl Answer<ImportTimers> for Engine {
    async fn answer(&self, request: &ImportTimers) -> Result<ImportedTimers, ApiError> {
        let invalid =
            |why: String| ApiError::new(&codes::INVALID_APPEND, why).hint("pass lines of an export unchanged");
        if request.lines.len() as u64 > TIMERS_PAGE_MAX {
            return Err(invalid(format!("a request has at most {TIMERS_PAGE_MAX} timers (timers_page_max)")));
        }
        let parse = |line: &String| {
            let timer = timer_line::parse(line)?;
            if let Status::Pending(pending, _) = &timer.status {
                first_due(&pending.due, self.cluster().wall_time())?;
            }
            Ok(timer)
        };
        let timers = request.lines.iter().map(parse).collect::<Result<Vec<_>, String>>();
        let timers = timers.map_err(|why| invalid(format!("an exported timer is invalid: {why}")))?;
        let append = Request { context: context_of(request.context.as_ref()), ..Request::default() };
        self.admit(&append, &AppendOptions { may_be_empty: true, ..AppendOptions::default() })?;
        self.wait_for_level(FeatureLevel::SAFE_DEFAULTS, "cannot import timers").await?;
        let imported = self.cluster().import_timers(append.context, timers).await;
        let TimerImport { set, cancelled, conflicts } = imported.map_err(|error| self.api_error(error))?;
        Ok(ImportedTimers { set, cancelled, conflicts })
    }
}

/// The search for a page of erased events. Its cursor has a number and a position.
enum Search {
    /// The state after this entry lists the erasures. The number is the index of the current part.
    Listed(Vec<(ContextId, Part)>, Managers, LogIndex),
    /// They are not all listed, so every stub from this entry on counts. The number is `through`.
    Stubs(ContextId, LogIndex),
}

impl Answer<ListErased> for Engine {
    async fn answer(&self, request: &ListErased) -> Result<ErasedPage, ApiError> {
        let context = self.fresh_context(request.context.as_ref()).await?;
        let since = LogIndex(request.since.unwrap_or(u64::MAX));
        let (search, through, last) = self.cluster().with_state(|state, last| {
            let (search, through) = Search::since(state, context, (since, last));
            (search, through, last)
        });
        // The index follows the state.
        drop(self.cluster().applied().wait_for(|applied| applied.index >= last).await);
        let (kind, first) = if matches!(search, Search::Stubs(..)) { ("stubs", through.0) } else { ("listed", 0) };
        // A cursor of the other kind begins again.
        let cursor = request.after.as_deref().and_then(|text| text.strip_prefix(kind)).map(pair);
        let cursor = cursor.unwrap_or(Some((first, 0))).ok_or_else(bad_cursor)?;
        let through = if matches!(search, Search::Stubs(..)) { cursor.0 } else { through.0 };
        let found = self.search_events(SearchPhase::Start, move |events| search.page(events, cursor));
        let (stubs, next) = found.await?;
        let shown = |Stored { event, .. }| {
            let id = shown_id(&event);
            ErasedEvent { id, source: event.source, event_type: event.kind, stream: event.stream }
        };
        let events = stubs.into_iter().filter(|it| it.event.is_erased()).map(shown).collect();
        let next = next.map(|(number, position)| format!("{kind}{number}-{position}"));
        Ok(ErasedPage { events, next, through, cluster: self.cluster().id().0 })
    }
}

type Cursor = (u64, u64);

/// What an erasure has taken in a context.
enum Part {
    /// The events that it selects.
    Events(Target),
    /// What process managers have recorded for those.
    Records(Erasure),
}

impl Search {
    /// Returns the search for the erasures after an entry, and the last entry that it covers.
    fn since(state: &State, context: ContextId, (since, last): (LogIndex, LogIndex)) -> (Self, LogIndex) {
        let (storage, unlisted) = (&state.storage, state.safeguards.requests.unlisted);
        // Before that stage has passed, a node may still serve the payloads to the copy.
        let hidden = storage.erasures.iter().take_while(|it| it.stage != Stage::Hiding);
        // A copy has its own retention.
        let hidden = Vec::from_iter(hidden.filter(|it| !matches!(it.request.target, Target::Expired(_))));
        let through = hidden.last().map_or(unlisted, |last| last.index);
        // These have copies of the events of all contexts.
        let has_copies = [snapshot_context(), ContextId::SYSTEM].contains(&context);
        if since < unlisted || (has_copies && since < through) {
            let expired = state.sources_of(context).filter(|source| storage.retention.contains_key(source));
            let from = expired.map(|source| storage.rules.all_before(source)).max().unwrap_or_default();
            return (Self::Stubs(context, from), through);
        }
        let (managers, mut parts) = (Managers::of(state, cause_id), Vec::new());
        for erasure in hidden.into_iter().filter(|it| it.index > since) {
            let (request, target) = (&erasure.request, &erasure.request.target);
            for own in state.sources_of(context) {
                let is_own = context::of(&request.context) == own;
                parts.extend((is_own && is_followed(target)).then(|| (own, Part::Events(target.clone()))));
                // The list must not depend on the managers, which may change between two pages.
                parts.extend((!is_own || is_followed(target)).then(|| (own, Part::Records(erasure.clone()))));
            }
        }
        (Self::Listed(parts, managers, last), through)
    }

    fn page(&self, events: &EventReader, (number, from): Cursor) -> Result<(Vec<Stored>, Option<Cursor>), ReadError> {
        let scan = |context, number, from| {
            let page = events.read(&Query { from, limit: PAGE_EVENTS_MAX, ..Query::all(context) })?;
            Ok::<_, ReadError>((page.events, page.more.then_some((number, page.next.0))))
        };
        let (parts, managers, last) = match self {
            Self::Stubs(context, entry) => {
                return scan(*context, number, events.position_at(*context, *entry)?.max(Position(from)));
            }
            Self::Listed(parts, managers, last) => (parts, managers, *last),
        };
        let (mut found, mut examined) = (Vec::new(), 0);
        for (nth, (context, part)) in (0_u64..).zip(parts).skip_while(|(nth, _)| *nth < number) {
            let from = Position(if nth == number { from } else { 0 });
            let mut positions: Vec<Position> = match part {
                Part::Events(target) => match target.plan() {
                    Some(plan) => selected_from(events, *context, plan, from, ERASED_PAGE_MAX + 1)?,
                    // Erasures below level 17 have no bounds.
                    None => {
                        let (page, next) = scan(*context, nth, from)?;
                        found.extend(page);
                        return Ok((found, next.or(Some((nth + 1, 0)))));
                    }
                },
                Part::Records(erasure) => {
                    let taken = managers.taken_by(events, &erasure.request, (erasure.index, last))?;
                    let own = taken.into_iter().filter(|it| it.context == *context);
                    own.flat_map(|it| it.records.into_keys()).filter(|position| *position >= from).collect()
                }
            };
            positions.sort_unstable();
            for position in positions {
                if examined == ERASED_PAGE_MAX {
                    return Ok((found, Some((nth, position.0))));
                }
                examined += 1;
                found.extend(events.get(*context, position)?);
            }
        }
        Ok((found, None))
    }
}

/// Returns whether a copy repeats an erasure. A context that is deleted may have moved to its copy. Erasing by time and
/// closing the books depend on the processors, processes and snapshots of a cluster, and the copy has its own.
fn is_followed(target: &Target) -> bool {
    match target.plan() {
        Some(plan) => matches!(plan.selector, Selector::Stream(_) | Selector::Tag(_) | Selector::Position(_)),
        None => matches!(target, Target::Stream(_) | Target::Tag(_) | Target::Event(..)),
    }
}

impl Engine {
    /// Catches up with the log, and returns the context with this name.
    async fn fresh_context(&self, name: Option<&String>) -> Result<ContextId, ApiError> {
        self.cluster().barrier().await.map_err(|error| self.api_error(error))?;
        let context = context_of(name);
        self.check_listed(context).map(|()| context)
    }
}

fn pair(text: &str) -> Option<Cursor> {
    let (first, second) = text.split_once('-')?;
    Some((first.parse().ok()?, second.parse().ok()?))
}

fn bad_cursor() -> ApiError {
    ApiError::new(&codes::BAD_QUERY, "`after` is not the `next` of a page")
}
