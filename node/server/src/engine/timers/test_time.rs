//! Skips time on a test node, from one timer to the next, so that handlers react to each as they would in real time.

use std::{collections::BTreeMap, ops::Range, time::Duration};

use evener_api::internal::Answer;
use evener_core::{
    common::{Epoch, Position, ProcessorId, Timestamp},
    processor::Processor,
    state::State,
};
use evener_store::events::Query;
use tokio::time::{Instant, sleep};

use crate::{
    api::{AdvanceTime, AdvancedTime},
    codes,
    engine::{
        local::{ANSWER_WAIT, Engine},
        processors::{
            database,
            handled::{failed, lacks_worker},
        },
    },
    error::ApiError,
    text::describe::time_text,
};

/// A failure is final for a test unless it is retried within this time: `test_retry_wait_max`.
const RETRY_WAIT_MAX_MS: u32 = 2_000;
/// The most that a node skips in all, which is a century: `test_skip_max`.
const SKIP_MAX: Duration = Duration::from_secs(36_525 * 86_400);
const POLL_INTERVAL: Duration = Duration::from_millis(2);

impl Answer<AdvanceTime> for Engine {
    async fn answer(&self, request: &AdvanceTime) -> Result<AdvancedTime, ApiError> {
        let (begun, cluster) = (Instant::now(), self.cluster());
        loop {
            let fences = cluster.with_state(|state, _| {
                let running = state.processors.values().filter(|it| !it.paused);
                Vec::from_iter(running.map(|it| (it.id, database::fence(state, it.id))))
            });
            let waits_for =
                match self.advance_once(Duration::from_millis(request.skipped_ms), request.allow_failures)? {
                    None => self.unconfirmed(fences).await,
                    busy => busy,
                };
            if waits_for.is_none() || begun.elapsed() >= ANSWER_WAIT {
                crate::engine::events::read::indexed(self).await?;
                let (skipped_ms, now) = (Timestamp(0).after(cluster.advanced()).0, time_text(cluster.log_time()));
                return Ok(AdvancedTime { settled: waits_for.is_none(), skipped_ms, now, waits_for });
            }
            cluster.await_progress();
            sleep(POLL_INTERVAL).await;
        }
    }
}

impl Engine {
    /// Returns why the progress of one of these processors does not count yet.
    async fn unconfirmed(&self, fences: Vec<(ProcessorId, Epoch)>) -> Option<String> {
        for (id, fence) in fences {
            if let Some(doubt) = database::confirm(self, id, fence).await.doubt(Position(u64::MAX)) {
                return Some(doubt);
            }
        }
        None
    }

    /// Returns the positions ahead of each processor that have none of its events. It takes a second to report those.
    fn quiet_ranges(&self) -> Result<BTreeMap<ProcessorId, Range<Position>>, ApiError> {
        let of = |it: &Processor| {
            (it.id, it.definition.context, it.definition.criteria.clone(), it.low().unwrap_or_default())
        };
        let all = Vec::from_iter(self.cluster().state().processors.values().map(of));
        let ranges = all.iter().map(|&(id, context, ref criteria, from)| {
            let page = self.cluster().events().read(&Query { from, criteria, ..Query::all(context) });
            page.map(|page| (id, from..page.events.first().map_or(page.next, |first| first.position)))
        });
        ranges.collect::<Result<_, _>>().map_err(crate::engine::events::read::unread)
    }

    /// Skips to the next timer if all is idle. Returns what is left to wait for.
    fn advance_once(&self, total: Duration, allows_failures: bool) -> Result<Option<String>, ApiError> {
        let cluster = self.cluster();
        let Some(turn) = self.test_time().filter(|_| cluster.state().members.len() == 1) else {
            let error =
                ApiError::new(&codes::REFUSED_BY_CLUSTER, "only a test node without other members can skip time");
            return Err(error.hint("start one on an empty directory with `evener serve --bootstrap --test-node`"));
        };
        if total > SKIP_MAX {
            return Err(ApiError::new(&codes::BAD_BODY, "a test node skips at most 100 years (test_skip_max)")
                .hint("skip less, or start another node"));
        }
        let _turn = turn.lock();
        let Some(now) = cluster.time_for_firing() else { return Ok(Some("the node is starting".into())) };
        let quiet = self.quiet_ranges()?;
        let due = {
            let state = cluster.state();
            let running = state.processors.values().filter(|it| !it.paused && !it.role.is_released());
            let busy = running
                .map(|it| activity(&state, it, quiet.get(&it.id), allows_failures))
                .collect::<Result<Vec<_>, _>>()?;
            let promotion =
                state.processors.values().any(|it| it.role == evener_core::processor::version::Role::Leaving);
            if let Some(busy) =
                busy.into_iter().flatten().next().or(promotion.then(|| "a promotion is under way".into()))
            {
                return Ok(Some(busy));
            }
            state.timers.first_due().filter(|_| !state.timers.is_paused)
        };
        let (wait, left) = (due.map_or(Duration::MAX, |due| due.since(now)), total.saturating_sub(cluster.advanced()));
        if !wait.min(left).is_zero() {
            cluster.advance_time(wait.min(left));
        }
        Ok((wait <= left).then(|| "timers keep firing".into()))
    }
}

/// Returns what a processor has yet to do.
fn activity(
    state: &State,
    processor: &Processor,
    quiet: Option<&Range<Position>>,
    allows_failures: bool,
) -> Result<Option<String>, ApiError> {
    let name = state.address(processor);
    let fails = |position, cause| {
        if allows_failures {
            Ok(())
        } else {
            Err(failed(&name, position, cause).hint("fix the handler, or pass `allow_failures`"))
        }
    };
    let is_resetting = state.resets.contains_key(&processor.id) || processor.replay.iter().any(|it| it.awaits_hook());
    let mut activity = is_resetting.then(|| "is being reset".to_owned());
    for aside in processor.set_aside.values() {
        if aside.is_parked() && aside.cause.is_empty() {
            activity = activity.or_else(|| Some(format!("has yet to handle event {}", aside.first().position)));
        } else if aside.due().is_some() && (aside.wait_ms <= RETRY_WAIT_MAX_MS || aside.first().attempts == 0) {
            activity = Some(format!("retries event {}: {}", aside.first().position, aside.cause));
        } else {
            fails(aside.first().position, &aside.cause)?;
        }
    }
    let head = state.head(processor.definition.context);
    let is_idle = |token| token >= head || quiet.is_some_and(|it| it.start <= token && it.end >= head);
    for record in processor.segments.values().filter(|record| !is_idle(record.token.low())) {
        match record.stalled.as_deref() {
            Some(it) if it.failure.attempt > 0 && (it.failure.is_last() || it.failure.wait_ms > RETRY_WAIT_MAX_MS) => {
                fails(it.position, &it.failure.cause)?;
            }
            Some(it) => activity = Some(format!("is stalled at event {}: {}", it.position, it.failure.cause)),
            None if lacks_worker(state, processor) => activity = Some("has no worker".into()),
            None => activity = activity.or_else(|| Some(format!("has yet to pass event {}", record.token.low()))),
        }
    }
    Ok(activity.map(|activity| format!("processor {name} {activity}")))
}
