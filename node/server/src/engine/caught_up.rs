//! Waits until a processor has caught up. A token at the head does not mean that every event was handled, so the wait
//! includes retries, and ends at a dead sequence.

use std::{sync::Arc, time::Duration};

use evener_api::internal::{Answer, RETRIES_POLL};
use evener_core::{
    common::{Generation, Position, ProcessorId, plural::some},
    delivery::interest::Interest,
    processor::dead_letter::Unfinished,
    status::SegmentState,
};
use tokio::{
    sync::Notify,
    time::{Instant, sleep_until, timeout_at},
};

use crate::{
    api::{AwaitCaughtUp, CatchUp, CaughtUpState, HANDLED_WAIT_MAX, Processor, Segment, ask},
    engine::{local::Engine, processors::handled::lacks_worker},
    error::ApiError,
};

/// The time between two looks at an application's processor, whose progress the log does not announce. Each look at
/// another processor asks its owners to report their progress without delay.
const LOOK_EVERY: Duration = Duration::from_millis(50);

impl Answer<AwaitCaughtUp> for Engine {
    async fn answer(
        &self,
        AwaitCaughtUp { name, position, wait_ms, .. }: &AwaitCaughtUp,
    ) -> Result<CaughtUpState, ApiError> {
        let until = Instant::now() + wait_ms.map_or(HANDLED_WAIT_MAX, Duration::from_millis).min(HANDLED_WAIT_MAX);
        if position.is_none() {
            self.cluster().barrier().await.map_err(|error| self.api_error(error))?;
        }
        let (mut position, waker) = (*position, Arc::new(Notify::new()));
        loop {
            let (premises, head) = self.cluster().with_state(|state, _| {
                let known = state.id_of(name).and_then(|id| state.after_resets(id));
                known.map(|it| ((it.id, it.generation), state.head(it.definition.context))).unzip()
            });
            // The watch begins before the look, so that no later change is missed.
            let interest =
                premises.zip(position.map(Position).or(head)).map(|((id, _), goal)| Interest::in_progress(id, goal));
            let _watcher = interest.map(|interest| self.cluster().watch(interest, waker.clone()));
            let processor = self.answer(&ask::Processor(name.clone())).await?;
            let goal = *position.get_or_insert(processor.head);
            let lacks = behind(&processor, goal);
            let has_passed = lacks.is_none();
            let mut found = lacks.unwrap_or_else(|| self.retries(&processor, premises, Position(goal)));
            if matches!(found.state, CatchUp::CaughtUp | CatchUp::Dead) || Instant::now() >= until {
                let state = self.cluster().state();
                if found.state == CatchUp::Behind && state.processor(name).is_some_and(|it| lacks_worker(&state, it)) {
                    found.waits_for.iter_mut().for_each(|text| *text += ", and no worker is connected");
                }
                return Ok(CaughtUpState { position: goal, processor, ..found });
            }
            let next = until.min(Instant::now() + if premises.is_some() { RETRIES_POLL } else { LOOK_EVERY });
            // Once the tokens have passed the goal, any progress would wake this task.
            if has_passed { sleep_until(next).await } else { drop(timeout_at(next, waker.notified()).await) }
        }
    }
}

impl Engine {
    /// Returns the state of the events that a processor has passed, and set aside. `premises` are its
    /// id and its generation before its tokens were read.
    fn retries(
        &self,
        Processor { name, state, .. }: &Processor,
        premises: Option<(ProcessorId, Generation)>,
        goal: Position,
    ) -> CaughtUpState {
        let applied = self.cluster().state();
        // A reset that is pending drops the dead letters.
        let known = applied.id_of(name).and_then(|id| applied.after_resets(id));
        if known.as_ref().map(|it| (it.id, it.generation)) != premises {
            return missing(CatchUp::Behind, format!("{name} has just changed"));
        }
        match known.as_ref().and_then(|known| known.unfinished_before(goal)) {
            None => CaughtUpState { state: CatchUp::CaughtUp, ..CaughtUpState::default() },
            Some(Unfinished::Dead(count, cause)) => CaughtUpState::dead(name, count, cause),
            Some(Unfinished::Retried(_)) if *state == SegmentState::Paused => paused(name),
            Some(Unfinished::Retried(cause)) => {
                let hint = Some(format!("see: evener dead-letter list {name}"));
                let cause = cause.lines().next().map(str::to_owned);
                CaughtUpState { cause, hint, ..missing(CatchUp::Behind, format!("{name} retries events")) }
            }
        }
    }
}

/// Returns what a processor lacks to have passed a position, if anything.
fn behind(processor: &Processor, goal: u64) -> Option<CaughtUpState> {
    let Processor { name, head, segments, .. } = processor;
    if *head < goal {
        return Some(missing(CatchUp::Behind, format!("the server has applied {head} of {goal} events")));
    }
    // An application's token may be beyond the head, where it has no lag and handles nothing.
    if segments.iter().any(|segment| segment.token > *head && segment.state == SegmentState::Stalled) {
        let hint = Some(format!("see: evener why {name}"));
        return Some(CaughtUpState {
            hint,
            ..missing(CatchUp::Blocked, format!("{name} has a token beyond the head"))
        });
    }
    // The token of a segment that runs soon passes the events that it does not select, and callers may expect that.
    let is_behind = |it: &&Segment| it.token < goal && (it.lag_events > 0 || moves_token(it.state));
    let behind: Vec<_> = segments.iter().filter(is_behind).collect();
    behind.first()?;
    Some(match (processor.state, behind.iter().find(|segment| !segment.state.makes_progress())) {
        (SegmentState::Replaced, _) => {
            let note = processor.note.as_deref().unwrap_or("another version has replaced it");
            missing(CatchUp::Blocked, format!("{name} has events left, and {note}"))
        }
        (SegmentState::Paused, _) => paused(name),
        (_, Some(Segment { id, state, reason, retry_at, .. })) => {
            let again = retry_at.as_ref().map(|at| format!("retry at {at}; ")).unwrap_or_default();
            let hint = Some(format!("{again}see: evener processor show {name}"));
            CaughtUpState {
                cause: reason.clone(),
                hint,
                ..missing(CatchUp::Blocked, format!("{name}/{id} is {state}"))
            }
        }
        (_, None) if behind.iter().all(|segment| segment.lag_events == 0) => {
            missing(CatchUp::Behind, format!("{name} has yet to record that it has passed the latest events"))
        }
        (_, None) => {
            let lag = some(behind.iter().map(|segment| segment.lag_events).sum(), "event");
            let cause = behind.iter().find_map(|segment| segment.reason.clone());
            CaughtUpState { cause, ..missing(CatchUp::Behind, format!("{name} has a lag of {lag}")) }
        }
    })
}

const fn moves_token(state: SegmentState) -> bool {
    state.makes_progress() || matches!(state, SegmentState::Preparing | SegmentState::Leaderless)
}

fn paused(name: &str) -> CaughtUpState {
    let hint = Some(format!("resume with: evener processor resume {name}"));
    CaughtUpState { hint, ..missing(CatchUp::Blocked, format!("{name} is paused")) }
}

fn missing(state: CatchUp, what: String) -> CaughtUpState {
    CaughtUpState { state, waits_for: Some(what), ..CaughtUpState::default() }
}

#[cfg(test)]
mod tests {
    use SegmentState::{CaughtUp, Flooded, Moving, Paused, Running, Stalled, Unknown, Unowned};

    use super::*;

    const HEAD: u64 = 10;

    /// Returns the answer for segments with these states and lags, whose tokens are before the head.
    fn answer(all: &[(SegmentState, u64)], goal: u64) -> Option<(CatchUp, String)> {
        let segment = |(id, (state, lag_events)): (u32, &(SegmentState, u64))| {
            let (token, reason) = (if *state == CaughtUp { HEAD } else { 5 }, Some("why".into()));
            Segment { id, state: *state, lag_events: *lag_events, token, reason, ..Segment::default() }
        };
        let (segments, state) =
            ((0..).zip(all).map(segment).collect(), SegmentState::overall(all.iter().map(|it| it.0), false));
        let processor = Processor { name: "p".into(), head: HEAD, state, segments, ..Processor::default() };
        behind(&processor, goal).map(|it| (it.state, it.why()))
    }

    #[test]
    fn only_the_events_before_the_position_are_waited_for() {
        assert_eq!(answer(&[(CaughtUp, 0), (Unowned, 0), (Paused, 0)], HEAD), None);
        assert_eq!(answer(&[(Running, 5)], 5), None);
        let lagging = answer(&[(Running, 1), (Moving, 1), (Unowned, 0)], HEAD);
        assert_eq!(lagging, Some((CatchUp::Behind, "p has a lag of 2 events: why".into())));
        let unapplied = answer(&[(CaughtUp, 0)], HEAD + 1);
        assert_eq!(unapplied, Some((CatchUp::Behind, "the server has applied 10 of 11 events".into())));
    }

    #[test]
    fn a_segment_that_needs_more_than_time_blocks_the_wait() {
        assert_eq!(answer(&[(Paused, 1)], HEAD), Some((CatchUp::Blocked, "p is paused".into())));
        for state in [Stalled, Flooded, Unowned, Unknown] {
            assert_eq!(
                answer(&[(Running, 3), (state, 4)], HEAD),
                Some((CatchUp::Blocked, format!("p/1 is {state}: why")))
            );
        }
    }
}
