//! Resets, and the number of events that a reset affects.

use evener_api::internal::{PageSize, TimeRange, reset_change, reset_target};
use evener_cluster::SearchPhase;
use evener_core::{
    command::{self, Mark, Preview},
    common::{Epoch, Position, ProcessorId, plural::some},
    coordinator::STALLED,
    processor::{
        Processor, SegmentRecord,
        replay::{Replay, ReplayPhase, ResetTo},
        version::Role,
    },
    state::State,
};
use evener_store::{
    EventReader,
    events::{Query, ReadError},
};
use tokio::time::timeout;

use super::{
    Done,
    confirmation::is_known,
    losses::{EXPIRY, is_retained},
    perform, position_at, tables,
};
use crate::{
    api::Change,
    codes,
    engine::{
        events::read::read,
        local::{ANSWER_WAIT, Engine},
    },
    error::ApiError,
    model::reset::{ResetRequest, ResetTarget},
};

/// Maximum number of events that a dry run counts: a few seconds of reading.
const COUNT_EVENTS_MAX: u64 = 262_144;
/// Events that are read at a time.
const PAGE: usize = 512;

const AS_REPLAYS: &str = "every event that the processor had passed counts as a replay, even if it was skipped or \
    precedes the processor's start (dead letters do not); emits of replays are dropped by default, and counted in \
    evener_emits_dropped_total; --as-new delivers the events as new";
const AS_NEW: &str = "the events count as new, not as replays, even if they were handled before; their emits are \
    stored unless they already are";
const EFFECTS: &str =
    "the events take effect in its database again, and only a replay hook clears their earlier effects";
const ABANDONED: &str = "the rest of the replay is skipped, so rows that were cleared for it stay missing";
const IN_FLIGHT: &str = "no later progress was recorded, so only events that were in flight are delivered again";
const SKIPPED: &str =
    "after a reset back, skipped events count as replays and their emits are dropped, unless that reset has --as-new";

/// Resets a processor, or in a dry run counts the events that this would affect.
///
/// # Errors
///
/// The processor does not exist, the time is malformed or in the future, the position is beyond the head, there is no
/// replay to end, or the log cannot be read.
pub(super) async fn reset(
    engine: &Engine,
    name: String,
    request: &ResetRequest,
    change: &Change,
) -> Result<Done, ApiError> {
    let Change { reset: options, as_of, .. } = *change;
    let to = match reset_target(&request.to, options)? {
        ResetTarget::Known(to) => to,
        ResetTarget::At(time) => {
            ResetTo::At(position_at(engine, processor(engine, &name)?.definition.context, time).await?)
        }
        ResetTarget::ProducedAt(time) => {
            let fetch = |rest| async move { read(engine, &rest, PageSize::LARGE).await };
            ResetTo::At(TimeRange::first_since(&time, &processor(engine, &name)?.definition, fetch).await?)
        }
    };
    let role = engine.cluster().state().processor(&name).map(|processor| processor.role).unwrap_or_default();
    let command = reset_change(request.clone(), options, name.clone(), role, to)?;
    tables::check_cleared(engine, &name, to, change).await?;
    let marks = match command {
        _ if has_database(engine, &name) => EFFECTS,
        command::Change::ResetAsNew(..) => AS_NEW,
        _ => AS_REPLAYS,
    };
    let lost = if change.dry_run { None } else { lost(engine, &name, to).await };
    let is_new = !change.dry_run && !is_known(&engine.cluster().state(), change.operation);
    let skipped = if is_new { skipped(engine, &name, to, as_of).await } else { Touched::default() };
    let preview = Preview { as_of, skipped: skipped.skipped };
    let mut done = perform(engine, command, None, preview, change).await?;
    if !change.dry_run {
        if skipped.skipped > 0 && done.changed != Some(0) {
            done = done.noting(Some(&format!("it skips {}", skipped.events(skipped.skipped))));
        }
        if done.changed == Some(0) && matches!(to, ResetTo::Beginning | ResetTo::At(_)) {
            done.why = Some(IN_FLIGHT.into());
        }
        let is_replay = |replay: Replay| replay.phase != ReplayPhase::Ended || ResetTo::At(replay.from) == to;
        let note = match to {
            _ if role == Role::Previous => Some("this version is replaced, and handles nothing unless it is promoted"),
            ResetTo::ReplayEnd if marks == EFFECTS => Some(ABANDONED),
            ResetTo::ReplayEnd | ResetTo::TokensBeyondHead => None,
            _ if done.changed == Some(0) => None,
            ResetTo::Beginning => Some(marks),
            ResetTo::At(_) if processor(engine, &name).is_ok_and(|it| it.replay.is_some_and(is_replay)) => Some(marks),
            ResetTo::At(_) | ResetTo::Head => Some(SKIPPED),
        };
        return Ok(done.noting(lost.as_deref()).noting(note));
    }
    if to == ResetTo::TokensBeyondHead {
        let reported = engine.reported_by_owners(Some(&name)).await.stalls;
        let is_reported = |epoch: Epoch| reported.iter().any(|still| still.epoch == epoch.0 && still.state == STALLED);
        let is_stalled = |record: &&SegmentRecord| record.stalled.is_some() || is_reported(record.claim.epoch);
        let stalled = processor(engine, &name)?.segments.values().filter(is_stalled).count();
        let why = format!("{} would continue; nothing was changed", some(stalled as u64, "stalled segment"));
        return Ok(Done { changed: Some(stalled as u64), why: Some(why), ..done });
    }
    let touched = touched(engine, &name, to, done.as_of).await?;
    let skips = touched.skipped > 0 && to != ResetTo::ReplayEnd;
    let note = if touched.again > 0 { Some(marks) } else { skips.then_some(SKIPPED) };
    let state = engine.cluster().state();
    let expires = skips && state.processor(&name).is_some_and(|processor| is_retained(&state, processor));
    let done = Done { changed: Some(touched.again + touched.skipped), why: Some(touched.describe()), ..done };
    Ok(done.noting(expires.then_some(EXPIRY)).noting(note))
}

/// Counts the events that a reset is about to skip. A slow or unreadable log must not hold the reset up, so it counts
/// as empty.
async fn skipped(engine: &Engine, name: &str, to: ResetTo, as_of: Option<Mark>) -> Touched {
    let is_behind = |position| {
        let state = engine.cluster().state();
        let processor = state.id_of(name).and_then(|id| state.after_resets(id));
        processor.is_some_and(|it| it.pending_from() < Some(position))
    };
    if to != ResetTo::Head && !matches!(to, ResetTo::At(position) if is_behind(position)) {
        return Touched::default();
    }
    timeout(ANSWER_WAIT, touched(engine, name, to, as_of)).await.ok().and_then(Result::ok).unwrap_or_default()
}

/// Describes the erased and expired events that a reset cannot deliver, if there are any.
async fn lost(engine: &Engine, name: &str, to: ResetTo) -> Option<String> {
    let context = processor(engine, name).ok()?.definition.context;
    if !matches!(to, ResetTo::Beginning | ResetTo::At(_)) || !engine.cluster().state().may_have_erased(context) {
        return None;
    }
    let Ok(Touched { erased, dropped_before, more, .. }) = touched(engine, name, to, None).await else {
        return Some("the replay misses any erased or expired events".into());
    };
    let least = if more { "at least " } else { "" };
    let erased = (erased > 0).then(|| format!("the payload of {least}{}", some(erased, "erased or expired event")));
    let dropped = dropped_before.map(|first| format!("the expired events before position {first}"));
    let all: Vec<String> = erased.into_iter().chain(dropped).collect();
    (!all.is_empty()).then(|| format!("the replay misses {}", all.join(", and ")))
}

fn has_database(engine: &Engine, name: &str) -> bool {
    engine.cluster().with_state(|state, _| state.id_of(name).is_some_and(|id| state.databases.contains_key(&id)))
}

/// Describes what the pending resets of a processor wait for; `None` if it has none.
pub(in crate::engine) fn reset_waits_for(state: &State, id: ProcessorId) -> Option<String> {
    Some(match state.resets.get(&id)?.busy_node(state.processors.get(&id)?) {
        Some(node) => {
            let node = state.name_of(node);
            format!("the reset takes effect once the running handlers on {node} end (if one hangs, restart {node})")
        }
        None => "the reset takes effect once the processor's program has reported the progress in its database".into(),
    })
}

/// The number of events that a reset affects.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Touched {
    /// Events that are handled again.
    again: u64,
    /// Those of them that are erased.
    erased: u64,
    /// The first position that has an event, if the replay would begin among dropped ones.
    dropped_before: Option<Position>,
    /// Events that will not be handled.
    skipped: u64,
    /// Whether there are more, which were not counted.
    more: bool,
    /// Edited payloads of set-aside events that are handled again as they were stored.
    edited: usize,
}

impl Touched {
    fn events(self, count: u64) -> String {
        format!("{}{}", if self.more { "at least " } else { "" }, some(count, "event"))
    }

    fn describe(self) -> String {
        let events = |count| self.events(count);
        let mut effect = match (self.again, self.skipped) {
            (0, 0) => "handle no event again".to_owned(),
            (again, 0) => format!("handle {} again", events(again)),
            (0, skipped) => format!("skip {}", events(skipped)),
            (again, skipped) => format!("handle {} again and skip {skipped}", events(again)),
        };
        if self.erased > 0 {
            effect += &format!(", but miss the payload of {}", some(self.erased, "erased event"));
        }
        if let Some(first) = self.dropped_before {
            effect += &format!(", and miss the dropped events before position {first}");
        }
        if self.edited > 0 {
            effect += &format!(", and forget {}", some(self.edited as u64, "edited payload"));
        }
        format!("it would {effect}; nothing was changed")
    }
}

/// Counts the events that a reset affects, up to [`COUNT_EVENTS_MAX`].
async fn touched(engine: &Engine, name: &str, to: ResetTo, as_of: Option<Mark>) -> Result<Touched, ApiError> {
    let before = processor(engine, name)?;
    let mut after = before.clone();
    let first = engine.cluster().events().first(before.definition.context);
    let (head, edited, dropped_before, (parked_skipped, parked_kept)) = {
        let state = engine.cluster().state();
        let head = state.head(before.definition.context);
        let head = as_of.map_or(head, |mark| mark.until.min(head));
        let from = match to {
            ResetTo::Beginning => Some(Position(0)),
            ResetTo::Head => Some(head),
            ResetTo::At(position) => Some(position),
            ResetTo::ReplayEnd | ResetTo::TokensBeyondHead => None,
        };
        let sequences = state.processor(name).into_iter().flat_map(|processor| processor.set_aside.values());
        let edited = from.map_or(0, |from| sequences.map(|set_aside| set_aside.dead_letters.edited_from(from)).sum());
        let has_dropped = from.is_some_and(|from| from.max(state.start(before.definition.context)) < first);
        let parked = state.after_resets(before.id).zip(from).map(|(processor, from)| parked_around(&processor, from));
        (head, edited, has_dropped.then_some(first), parked.unwrap_or_default())
    };
    for record in after.segments.values_mut() {
        match to {
            ResetTo::Beginning => record.token.reset(Position(0)),
            ResetTo::Head => record.token.advance(head),
            ResetTo::At(position) => record.token.reset(position),
            ResetTo::ReplayEnd => record.token.end_replay(),
            ResetTo::TokensBeyondHead => {}
        }
    }
    let touched = engine.search_events(SearchPhase::Start, move |events| count(events, &before, &after, head)).await?;
    // The tokens have passed the parked events, which are not handled yet.
    let again = if touched.more { touched.again } else { touched.again.saturating_sub(parked_kept) };
    Ok(Touched { again, skipped: touched.skipped + parked_skipped, edited, dropped_before, ..touched })
}

/// Returns the numbers of parked events before a position, and from it on.
fn parked_around(processor: &Processor, position: Position) -> (u64, u64) {
    processor.parked().fold((0, 0), |(before, after), (_, parked)| {
        let mut earlier = parked.dead_letters.clone();
        let later = earlier.split_off(position);
        (before + earlier.len() as u64, after + later.len() as u64)
    })
}

fn count(events: &EventReader, before: &Processor, after: &Processor, head: Position) -> Result<Touched, ReadError> {
    let definition = &before.definition;
    let (context, criteria) = (definition.context, &definition.criteria);
    let mut touched = Touched::default();
    let mut from = before.low().into_iter().chain(after.low()).min().unwrap_or(head);
    // Events beyond the furthest token are not affected.
    let tokens = [before, after].map(|processor| processor.segments.values().flat_map(|record| record.token.items()));
    let head = tokens.into_iter().flatten().map(|item| item.next).max().unwrap_or(head).min(head);
    while from < head {
        if touched.again + touched.skipped >= COUNT_EVENTS_MAX {
            touched.more = true;
            break;
        }
        let (to, limit) = (Some(head), PAGE);
        let page = events.read(&Query { context, from, to, limit, criteria, stream: None, backwards: false })?;
        for stored in &page.events {
            // An event counts once, whatever the number of components that handle it.
            let wants = |processor: &Processor| match definition.sequencing.needs_program() {
                // Only the program that has it can apply the function.
                true => processor.low().is_some_and(|low| low <= stored.position),
                false => definition.sequencing.components().any(|(component, policy)| {
                    let hash = component.hash(&policy.name(&stored.event));
                    processor.segment_of(hash).is_some_and(|(_, record)| record.token.wants(hash, stored.position))
                }),
            };
            match (wants(before), wants(after)) {
                (false, true) => {
                    touched.again += 1;
                    touched.erased += u64::from(stored.event.is_erased());
                }
                (true, false) => touched.skipped += 1,
                _ => {}
            }
        }
        from = page.next;
    }
    Ok(touched)
}

/// Returns the processor after its pending resets, without its dead letters, which may be many.
fn processor(engine: &Engine, name: &str) -> Result<Processor, ApiError> {
    let state = engine.cluster().state();
    let unknown = || ApiError::new(&codes::UNKNOWN_PROCESSOR, format!("there is no processor {name}"));
    state.id_of(name).and_then(|id| state.after_resets(id)).map(|it| it.without_dead_letters()).ok_or_else(unknown)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_dry_run_counts_in_words() {
        let words = |again, skipped, more| Touched { again, skipped, more, ..Touched::default() }.describe();
        assert_eq!(words(0, 0, false), "it would handle no event again; nothing was changed");
        assert_eq!(words(1, 0, false), "it would handle 1 event again; nothing was changed");
        assert_eq!(words(7, 2, true), "it would handle at least 7 events again and skip 2; nothing was changed");
        assert_eq!(words(0, 3, false), "it would skip 3 events; nothing was changed");
    }
}
