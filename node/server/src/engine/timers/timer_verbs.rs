//! Answers the requests about timers.

use std::time::Duration;

use evener_api::internal::{Answer, TimersChanged, former_types, timers::context_of};
use evener_cluster::{ListedTimer, SearchPhase, first_due};
use evener_core::{
    command::Output,
    common::{ContextId, Position},
    events::{
        Criteria, Event,
        append::Request,
        conceal::concealed,
        timer::{
            Recurrence, TimerChange,
            dropped::{self, Dropped},
        },
    },
};
use evener_store::{
    EventReader, Stored,
    events::{Query, ReadError},
};
use tokio::time::Instant;

use crate::{
    api::{
        CancelTimer, CancelledTimer, DroppedTimer, DroppedTimerPage, ListDroppedTimers, ListTimers, PauseTimers,
        PendingTimer, ResumeTimers, TIMERS_PAGE, TIMERS_PAGE_MAX, TimedAppend, TimerPage, TimerSummary,
    },
    codes,
    delivery::add_cause,
    engine::{
        events::{appends::AppendOptions, read},
        local::Engine,
    },
    error::ApiError,
    text::describe::time_text,
    wire::timers::{event_json, expect_json},
};

impl Answer<TimedAppend> for Engine {
    async fn answer(&self, request: &TimedAppend) -> Result<TimersChanged, ApiError> {
        let (TimedAppend { mut append, mut timers }, begun) = (request.clone().prepared()?, Instant::now());
        self.admit(&append, &AppendOptions { may_be_empty: true, ..AppendOptions::default() })?;
        for (key, timer) in timers.iter().filter_map(|change| Some((&change.key, change.set.as_ref()?))) {
            let invalid = |why| ApiError::new(&codes::INVALID_APPEND, format!("timer {key:?}: {why}"));
            first_due(&timer.due, self.cluster().wall_time())
                .map_err(|why| invalid(why).hint("correct the recurrence; nothing was stored"))?;
        }
        let renames =
            former_types::take(append.events.iter_mut().chain(timers.iter_mut().filter_map(TimerChange::event_mut)));
        self.cluster().record_renames(append.context, renames).await.map_err(|error| self.api_error(error))?;
        let mut output = Output { events: Vec::new(), timers };
        if let Some(cause) = append.events.last() {
            let limits = self.cluster().state().limits;
            add_cause(&mut output, cause, &limits, append.events.iter().map(Event::size).sum());
        }
        let timers = output.timers;
        let answer = async {
            match self.cluster().append_timed(&append, &timers).await {
                Err(error) => self.cluster().append_timed(&self.in_stored_trace(&append, error).await?, &timers).await,
                stored => stored,
            }
        };
        let appended = self.conclude(begun, &append, answer.await)?;
        let not_set = self.cluster().timer_not_set(append.context, appended, &timers).await;
        if let Some(key) = not_set.map_err(|error| self.api_error(error))? {
            let why =
                format!("the events are already stored at position {}, without the timer {key:?}", appended.first);
            return Err(
                ApiError::new(&codes::PARTLY_STORED, why).hint("set the timer alone, or give the events new ids")
            );
        }
        Ok(appended.into())
    }
}

impl Answer<CancelTimer> for Engine {
    async fn answer(&self, request: &CancelTimer) -> Result<CancelledTimer, ApiError> {
        let (key, context) = (request.key.clone(), context_of(request.context.as_ref()));
        let append = Request { context, request: request.request_id.unwrap_or_default(), ..Request::default() };
        let append = TimedAppend { append, timers: vec![TimerChange::new(key.clone(), None)] }.prepared()?.append;
        self.admit(&append, &AppendOptions { may_be_empty: true, ..AppendOptions::default() })?;
        let cancelled = self.cluster().cancel_timer(context, &key, append.request).await;
        let was_pending = cancelled.map_err(|error| self.api_error(error))?;
        Ok(CancelledTimer { key, was_pending })
    }
}

impl Answer<ListTimers> for Engine {
    async fn answer(&self, request: &ListTimers) -> Result<TimerPage, ApiError> {
        let (context, limit) = self.check_page(request.context.as_ref(), request.limit, "after").await?;
        let (prefix, mut after) = (request.prefix.as_deref().unwrap_or_default(), request.after.clone());
        // An erased timer never fires. Even a hash in place of its key would reveal the key to searches by prefix.
        let (timers, has_more) = loop {
            let found = self.cluster().timers(context, (prefix, after.as_deref()), limit).await;
            let (mut timers, has_more) = found.map_err(|error| self.api_error(error))?;
            after = timers.last().map(|last| last.key.to_string());
            timers.retain(|timer| timer.stored.is_some());
            if !timers.is_empty() || !has_more || after.is_none() {
                break (timers, has_more);
            }
        };
        let next = timers.last().filter(|_| has_more).map(|last| last.key.to_string());
        let (pending, paused) = self.cluster().with_state(|state, _| {
            (state.timers.contexts.get(&context).map_or(0, |schedule| schedule.count() as u64), state.timers.is_paused)
        });
        let (timers, held) = (timers.into_iter().map(shown).collect(), self.cluster().clock_step().is_some());
        let skipped_ms = u64::try_from(self.cluster().advanced().as_millis()).ok().filter(|ms| *ms > 0);
        Ok(TimerPage { timers, next, pending, paused, held, skipped_ms })
    }
}

fn shown(ListedTimer { key, pending, stored }: ListedTimer) -> PendingTimer {
    let (Request { events, conditions, expect, .. }, recurrence) =
        stored.map(|it| (it.append, it.recurrence)).unwrap_or_default();
    let (every_ms, cron, time_zone) = recurrence.map(Recurrence::into_parts).unwrap_or_default();
    let (event, expect) = (events.first().map(event_json), expect.iter().map(expect_json).collect());
    let conditions = conditions.iter().map(|condition| serde_json::json!(condition)).collect();
    let (key, due) = (key.to_string(), time_text(pending.due));
    PendingTimer { key, due, event, conditions, expect, every_ms, cron, time_zone }
}

impl Answer<ListDroppedTimers> for Engine {
    async fn answer(&self, request: &ListDroppedTimers) -> Result<DroppedTimerPage, ApiError> {
        let (context, limit) = self.check_page(request.context.as_ref(), request.limit, "before").await?;
        let wrong = |_| ApiError::new(&codes::BAD_QUERY, "`before` is not the `next` of a page");
        let to = request.before.as_deref().map(str::parse).transpose().map_err(wrong)?.map(Position);
        let deleted = self.cluster().state().deleted_at(context);
        let (key, criteria) = (request.key.clone(), Criteria::types([dropped::kind(context)]));
        let found = self.search_events(SearchPhase::Start, move |events| {
            let (context, criteria, stream) = (ContextId::TIMERS, &criteria, key.as_deref());
            let from = events.position_at(context, deleted.unwrap_or_default())?;
            let query = Query { context, from, to, limit: limit + 1, criteria, stream, backwards: true };
            events.walk(query).take(limit + 1).map(|it| without_erased_key(events, it?)).collect::<Result<Vec<_>, _>>()
        });
        let found = found.await?;
        let next = found.get(limit).map(|older| older.position.next().0.to_string());
        let timers = found.into_iter().take(limit).filter_map(|Stored { event, recorded, .. }| {
            let (key, due, Dropped { reason, detail }) = Dropped::from_event(event)?;
            Some(DroppedTimer { key, due: time_text(due), dropped: time_text(recorded), reason, detail })
        });
        Ok(DroppedTimerPage { timers: timers.collect(), next })
    }
}

/// Conceals the key in the report of a dropped timer, if the event of that timer is erased.
fn without_erased_key(events: &EventReader, mut report: Stored) -> Result<Stored, ReadError> {
    let record = report.event.tags.first().and_then(|tag| dropped::record_in(tag));
    if record.map_or(Ok(false), |record| events.is_concealed(ContextId::TIMERS, record))? {
        report.event.stream = report.event.stream.map(|key| concealed(&key).into_owned());
    }
    Ok(report)
}

impl Answer<PauseTimers> for Engine {
    async fn answer(&self, request: &PauseTimers) -> Result<TimerSummary, ApiError> {
        self.pause_timers(true, request.dry_run).await
    }
}

impl Answer<ResumeTimers> for Engine {
    async fn answer(&self, request: &ResumeTimers) -> Result<TimerSummary, ApiError> {
        self.pause_timers(false, request.dry_run).await
    }
}

impl Engine {
    /// Returns the context and the length of a page, once this node is up to date.
    async fn check_page(
        &self,
        context: Option<&String>,
        limit: Option<u64>,
        cursor: &str,
    ) -> Result<(ContextId, usize), ApiError> {
        let (context, limit) = (context_of(context), limit.unwrap_or(TIMERS_PAGE));
        if limit > TIMERS_PAGE_MAX {
            let why = format!("`limit` is {limit}, and a page has at most {TIMERS_PAGE_MAX} timers (timers_page_max)");
            return Err(
                ApiError::new(&codes::BAD_QUERY, why).hint(format!("pass the `next` of each page as `{cursor}`"))
            );
        }
        read::fresh(self).await.map_err(|error| error.hint("try again"))?;
        self.check_listed(context)?;
        Ok((context, limit as usize))
    }

    async fn pause_timers(&self, is_paused: bool, dry_run: bool) -> Result<TimerSummary, ApiError> {
        self.cluster().barrier().await.map_err(|error| self.api_error(error))?;
        if !is_paused {
            self.await_imported().await?;
        }
        if !dry_run {
            self.cluster().pause_timers(is_paused).await.map_err(|error| self.api_error(error))?;
        }
        Ok(self.timer_summary())
    }

    /// Returns the contexts whose timers are due, each with the time for which the first one has been.
    pub(in crate::engine) fn overdue_timers(&self) -> Vec<(String, Duration)> {
        let now = self.cluster().agreed_time().unwrap_or_else(|| self.cluster().wall_time());
        let state = self.cluster().state();
        let first = |(id, it): (&ContextId, &evener_core::events::timer::Schedule)| {
            Some((state.context_name(*id), now.since(it.first_due().filter(|due| *due < now)?)))
        };
        state.timers.contexts.iter().filter_map(first).collect()
    }

    pub(in crate::engine) fn timer_summary(&self) -> TimerSummary {
        let overdue = self.overdue_timers().into_iter().map(|(_, overdue)| overdue).max().unwrap_or_default();
        let (pending, paused) = self.cluster().with_state(|it, _| (it.timers.count() as u64, it.timers.is_paused));
        let held = self.cluster().clock_step().is_some();
        TimerSummary { pending, overdue_seconds: overdue.as_secs_f64(), paused, held }
    }
}
