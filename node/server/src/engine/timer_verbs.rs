//! Answers the requests about timers.

use std::time::Duration;

use evener_cluster::ListedTimer;
use evener_core::{
    append::Request,
    command::RefusalReason,
    id::{ContextId, FeatureLevel},
    reason::NotFound,
    timer::TimerChange,
};
use tokio::time::Instant;

use super::{local::Engine, read};
use crate::{
    api::{
        Answer, CancelTimer, CancelledTimer, ListTimers, PauseTimers, PendingTimer, ResumeTimers, TIMERS_PAGE,
        TIMERS_PAGE_MAX, TimedAppend, TimerPage, TimerSummary, TimersChanged, timers::context_of,
    },
    codes,
    error::ApiError,
    literal::Literal,
    text::describe::time_text,
    wire::timers::{event_json, expect_json},
};

impl Answer<TimedAppend> for Engine {
    async fn answer(&self, request: &TimedAppend) -> Result<TimersChanged, ApiError> {
        let (TimedAppend { append, timers }, begun) = (request.clone().prepared()?, Instant::now());
        self.check_appendable(append.context)?;
        self.check_has_timers().await?;
        let answer = async {
            match self.cluster().append_timed(&append, &timers).await {
                Err(error) => self.cluster().append_timed(&self.in_stored_trace(&append, error).await?, &timers).await,
                stored => stored,
            }
        };
        self.answer_append(begun, &append, answer.await).map(Into::into)
    }
}

impl Answer<CancelTimer> for Engine {
    async fn answer(&self, request: &CancelTimer) -> Result<CancelledTimer, ApiError> {
        let (key, context) = (request.key.clone(), context_of(request.context.as_ref()));
        self.cluster().barrier().await.map_err(|error| self.api_error(error))?;
        let was_pending = self.cluster().state().timers.get(context, &key).is_some();
        let append = Request { context, request: request.request_id.unwrap_or_default(), ..Request::default() };
        self.answer(&TimedAppend { append, timers: vec![TimerChange { key: key.clone(), set: None }] }).await?;
        Ok(Literal::<CancelledTimer> { key, was_pending }.build())
    }
}

impl Answer<ListTimers> for Engine {
    async fn answer(&self, request: &ListTimers) -> Result<TimerPage, ApiError> {
        let (context, limit) = (context_of(request.context.as_ref()), request.limit.unwrap_or(TIMERS_PAGE));
        if limit > TIMERS_PAGE_MAX {
            let why = format!("`limit` is {limit}, and a page has at most {TIMERS_PAGE_MAX} timers (timers_page_max)");
            return Err(ApiError::new(&codes::BAD_QUERY, why).hint("pass the `next` of each page as `after`"));
        }
        read::fresh(self).await.map_err(|error| error.hint("try again"))?;
        if self.cluster().state().listed_context(context).is_none() {
            return Err(RefusalReason::NotFound(NotFound::Context(context)).into());
        }
        let keys = (request.prefix.as_deref().unwrap_or_default(), request.after.as_deref());
        let found = self.cluster().timers(context, keys, limit as usize).await;
        let (timers, has_more) = found.map_err(|error| self.api_error(error))?;
        let next = timers.last().filter(|_| has_more).map(|last| last.key.to_string());
        let (pending, paused) = self.cluster().with_state(|state, _| {
            (state.timers.contexts.get(&context).map_or(0, |schedule| schedule.count() as u64), state.timers.is_paused)
        });
        Ok(Literal::<TimerPage> { timers: timers.into_iter().map(shown).collect(), next, pending, paused }.build())
    }
}

fn shown(ListedTimer { key, pending, append }: ListedTimer) -> PendingTimer {
    let Request { events, conditions, expect, .. } = append.unwrap_or_default();
    let (event, expect) = (events.first().map(event_json), expect.iter().map(expect_json).collect());
    let conditions = conditions.iter().map(|condition| serde_json::json!(condition)).collect();
    Literal::<PendingTimer> { key: key.to_string(), due: time_text(pending.due), event, conditions, expect }.build()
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
    async fn check_has_timers(&self) -> Result<(), ApiError> {
        self.wait_for_level(FeatureLevel::TIMERS, "has no timers").await
    }

    async fn pause_timers(&self, is_paused: bool, dry_run: bool) -> Result<TimerSummary, ApiError> {
        self.cluster().barrier().await.map_err(|error| self.api_error(error))?;
        self.check_has_timers().await?;
        if !dry_run {
            self.cluster().pause_timers(is_paused).await.map_err(|error| self.api_error(error))?;
        }
        Ok(self.timer_summary())
    }

    /// Returns the contexts whose timers are due, each with the time for which the first one has been.
    pub(super) fn overdue_timers(&self) -> Vec<(String, Duration)> {
        let now = self.cluster().agreed_time().unwrap_or_else(|| self.cluster().wall_time());
        let state = self.cluster().state();
        let first = |(id, it): (&ContextId, &evener_core::timer::Schedule)| {
            Some((state.context_name(*id), now.since(it.first_due().filter(|due| *due < now)?)))
        };
        state.timers.contexts.iter().filter_map(first).collect()
    }

    pub(super) fn timer_summary(&self) -> TimerSummary {
        let overdue = self.overdue_timers().into_iter().map(|(_, overdue)| overdue).max().unwrap_or_default();
        let (pending, paused) = self.cluster().with_state(|it, _| (it.timers.count() as u64, it.timers.is_paused));
        Literal::<TimerSummary> { pending, overdue_seconds: overdue.as_secs_f64(), paused }.build()
    }
}
