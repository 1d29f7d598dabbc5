//! Processors and their segments as the API shows them, each with its lag: the number of events that it still has to
//! handle, not the number that it still has to read.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use evener_api::internal::Blocker;
use evener_cluster::SearchPhase;
use evener_core::{
    claim::Motion,
    common::{ContextId, Limits, NodeId, Position, SegmentId, Timestamp},
    processor::{
        self, Definition, LimitUsage, OnError, Reshape, SegmentRecord, UsageLevel,
        dead_letter::{self, SequenceKey},
        scale::Scale,
        version,
    },
    state::State,
    status::{Observed, SegmentState},
};
use evener_store::{
    EventReader,
    events::{Query, ReadError},
};
use serde_json::Value;
use tokio::time::timeout;

use super::{dead_letters, limit, replay};
use crate::{
    api::{Processor, Room, Segment, SetAside, Used, WantedBy},
    codes,
    engine::{
        change::{reset_waits_for, versions},
        cluster::node_status::why_unowned,
        local::{
            Engine, Now, OfProcessors,
            lag_counter::Lags,
            pace::{self, Pace},
        },
    },
    error::ApiError,
    model::definition::Fields,
    status::{LocalStall, SegmentsWanted},
    text::describe::time_text,
};

/// How long a request waits for the times of parked events.
const PARKED_READ_WAIT: Duration = Duration::from_millis(500);

/// Measures the processors until the node stops.
pub async fn measure_paces(engine: Engine) {
    loop {
        tokio::time::sleep(pace::INTERVAL).await;
        engine.paces().measure(tokio::time::Instant::now(), &engine.cluster().state());
        engine.monitor().stall_timer.measure(tokio::time::Instant::now(), &engine.cluster().state());
        engine.metrics().activity.measure(tokio::time::Instant::now(), &engine.cluster().state());
        engine.monitor().remote.measure(tokio::time::Instant::now());
        engine.monitor().measure_cpu(tokio::time::Instant::now());
        engine.lag_counter().forget_unused();
        engine.cluster().with_state(|state, _| engine.board().retain_databases(|id| state.processors.contains_key(id)));
    }
}

/// Returns all processors.
pub(in crate::engine) async fn processors(engine: &Engine, reported: &OfProcessors) -> Vec<Processor> {
    let mut names: Vec<String> = {
        let state = engine.cluster().state();
        state.processors.values().map(|processor| state.address(processor)).collect()
    };
    names.sort_unstable();
    let mut processors = Vec::with_capacity(names.len());
    for name in names {
        // It may have been deleted in the meantime.
        processors.extend(processor(engine, &name, reported, false).await.map(|processor| *processor).ok());
    }
    processors
}

/// Checks that there is a processor with this name.
pub(in crate::engine) fn find(engine: &Engine, name: &str) -> Result<(), ApiError> {
    let state = engine.cluster().state();
    state.processor(name).map(|_| ()).ok_or_else(|| unknown(name))
}

pub(in crate::engine) fn unknown(name: &str) -> ApiError {
    ApiError::new(&codes::UNKNOWN_PROCESSOR, format!("there is no processor {name}"))
}

/// Returns one processor, with the status that its nodes report. A replaced version has a lag only if the client
/// `may_wait` for it: in lists, that would raise alarms.
pub(in crate::engine) async fn processor(
    engine: &Engine,
    name: &str,
    reported: &OfProcessors,
    may_wait: bool,
) -> Result<Box<Processor>, ApiError> {
    let now = Now::of(engine.cluster());
    let ((address, note), known, mut segments, head) = {
        let state = engine.cluster().state();
        // Otherwise a processor whose reset is pending would seem to have caught up.
        let known = state.id_of(name).and_then(|id| state.after_resets(id)).ok_or_else(|| unknown(name))?;
        let known = &*known;
        let full = state.full_nodes();
        let (mut set_aside, mut parked) = (set_aside_by_segment(known), by_segment(known, known.parked()));
        let segments = known.segments.iter().map(|(id, record)| {
            let set_aside = set_aside.remove(id).unwrap_or_default();
            let mut segment = segment(&state, known, record, &set_aside, &full, now);
            if may_wait || known.role != version::Role::Previous {
                show_parked(&mut segment, &parked.remove(id).unwrap_or_default());
            }
            segment
        });
        let segments = segments.collect::<Vec<_>>();
        let light = known.without_dead_letters();
        let aside = SetAside {
            sequences: known.failed().count() as u64,
            letters: known.failed_events(),
            dead: known.dead() as u64,
        };
        let room = room(known, &state.limits);
        let names = (state.address(known), note(&state, known));
        (names, (light, aside, room), segments, state.head(known.definition.context))
    };
    let (known, set_aside, room) = known;
    let definition = definition_shown(engine, &known.definition);
    let name = known.definition.name.as_str();
    let has_lag = may_wait || known.role != version::Role::Previous;
    let lags = if has_lag { engine.lag_counter().count(engine.cluster(), &known, head).await } else { Lags::default() };
    let pace = engine.paces().of(known.id);
    let now = now.log;
    let parked = segments.iter().filter(|segment| segment.lag_events > 0).map(|segment| Position(segment.token));
    let parked = parked.collect::<Vec<_>>();
    let parked = recorded_at(engine, known.definition.context, parked).await;
    let has_leader = engine.cluster().leadership().borrow().deciding_leader().is_some();
    for (segment, record) in segments.iter_mut().zip(known.segments.values()) {
        let lag = lags.of(record);
        let oldest = parked.get(&Position(segment.token)).copied().filter(|_| segment.lag_events > 0).or(lag.oldest);
        segment.lag_events += lag.events;
        let oldest = oldest.map(|oldest| now.since(oldest).as_secs_f64());
        segment.lag_seconds = oldest.unwrap_or(0.0);
        let stall = reported.stalls.iter().find(|stall| is_of(stall, name, segment));
        if let Some(stall) = stall.filter(|_| SegmentState::in_log(&known, record).is_none()) {
            show_stall(segment, stall, reported.blockers.get(&stall.epoch));
        }
        let observed = Observed { has_leader, stall: stall.map(|it| it.state), has_lag: segment.lag_events > 0 };
        segment.state = SegmentState::of(&known, record, observed);
        segment.display_state = display_state(segment.state, segment.set_aside.sequences);
    }
    let overall = SegmentState::overall(segments.iter().map(|segment| segment.state), known.paused);
    // Under a steady load, the latest events are always on their way.
    let has_backlog = segments.iter().any(|segment| segment.lag_seconds >= pace::INTERVAL.as_secs_f64());
    let mut shown = Box::new(Processor {
        name: address,
        version: version::split(name).1,
        state: overall,
        display_state: display_state(overall, set_aside.sequences),
        head: head.0,
        segments,
        set_aside,
        definition,
        note,
        automatic: known.is_automatic(),
        skipped: known.skipped,
        replay: replay::status(&known, now, pace),
        lag_is_estimated: lags.is_estimated,
        eta_seconds: pace
            .filter(|_| has_backlog && overall != SegmentState::Stalled)
            .and_then(|pace| eta(&known, head, pace)),
        room,
        segments_wanted: wanted_by(name, reported),
        ..Processor::default()
    });
    limit::show(&mut shown, (&engine.cluster().state(), &known), reported, pace);
    Ok(shown)
}

/// Shows parked events as lag, and the segment before the first of them. Clients of every release wait for tokens and
/// lags.
fn show_parked(segment: &mut Segment, parked: &[Sequence<'_>]) {
    for (_, aside) in parked {
        let position = aside.first().position.0;
        segment.token = segment.token.min(position);
        segment.lag_events += aside.dead_letters.len() as u64;
        if let Some(cause) = aside.cause.lines().next().filter(|_| segment.reason.is_none()) {
            segment.attempt = Some(0);
            segment.reason =
                Some(format!("the event at position {position} waits until its handler can be called: {cause}"));
        }
    }
}

/// Returns when these events were recorded, unless the log is too busy to be read.
async fn recorded_at(engine: &Engine, context: ContextId, positions: Vec<Position>) -> BTreeMap<Position, Timestamp> {
    if positions.is_empty() {
        return BTreeMap::new();
    }
    let read = move |events: &EventReader| {
        let mut times = BTreeMap::new();
        for &from in &positions {
            let page = events.read(&Query { from, limit: 1, ..Query::all(context) })?;
            times.extend(page.events.first().map(|stored| (from, stored.recorded)));
        }
        Ok::<_, ReadError>(times)
    };
    let times = timeout(PARKED_READ_WAIT, engine.search_events(SearchPhase::Start, read)).await;
    times.ok().and_then(Result::ok).unwrap_or_default()
}

/// Returns what is unusual about a processor.
fn note(state: &State, known: &processor::Processor) -> Option<String> {
    let rate = known.rate.map(|rate| {
        let name = state.address(known);
        format!(
            "it handles at most {rate} events per second: `evener processor throttle {name} --unlimited` removes \
                 the limit"
        )
    });
    let scale = known.bounds().map(|Scale { min, max }| {
        format!("its segments are split and merged automatically, between {min} and {max} of them")
    });
    let as_new = known.replay.as_ref().filter(|replay| replay.as_new);
    let as_new = as_new.map(|_| "its replay delivers the events as new".to_owned());
    let is_hung = state.sessions.values().any(|session| !session.announced(known.id).overdue.is_empty());
    let hung = is_hung.then(|| "a worker has missed a deadline: `evener cluster status` names it".to_owned());
    let notes = [versions::note(state, known), hung, rate, scale, reset_waits_for(state, known.id), as_new];
    let notes: Vec<String> = notes.into_iter().flatten().collect();
    (!notes.is_empty()).then(|| notes.join("; "))
}

/// Returns a definition as people write it: with the name of its context.
fn definition_shown(engine: &Engine, definition: &Definition) -> Value {
    let fields = Fields::from(definition).masked();
    let state = engine.cluster().state();
    let context = fields.context.is_some().then(|| state.context_name(definition.context));
    let id = state.defined(&definition.name).map(|known| known.id);
    let stubs = id.is_some_and(|id| state.storage.stub_readers.contains(&id));
    let mut shown = serde_json::to_value(Fields { context, stubs, ..fields }).expect("a definition is plain values");
    let target = id.and_then(|id| state.emit_targets.get(&id)).map(|target| state.context_name(*target));
    let deadline = crate::model::deadline::field(id.and_then(|id| state.deadline(id)));
    for (name, value) in deadline.into_iter().chain(crate::model::emit_to::field(target.as_deref())) {
        shown[name] = value;
    }
    shown
}

/// Returns the nodes whose programs request another number of segments than a processor has, by name.
fn wanted_by(processor: &str, reported: &OfProcessors) -> Vec<WantedBy> {
    let of = reported.segments_wanted.iter().filter(|(_, wanted)| wanted.processor == processor);
    let by = |(node, wanted): &(String, SegmentsWanted)| {
        let SegmentsWanted { stored, wanted, .. } = *wanted;
        WantedBy { node: node.clone(), stored, wanted }
    };
    let mut nodes: Vec<WantedBy> = of.map(by).collect();
    nodes.sort_by(|a, b| a.node.cmp(&b.node));
    nodes
}

/// Returns the displayed state: events that are set aside were passed, but not handled.
pub(in crate::engine) fn display_state(state: SegmentState, sequences: u64) -> String {
    match (state, sequences) {
        (SegmentState::CaughtUp | SegmentState::Running, 1..) => format!("{sequences} set aside"),
        _ => state.to_string(),
    }
}

/// Shows each segment before an event that is still to be handled, although its token has passed that. Clients of every
/// release wait for tokens and lags.
pub(in crate::engine) fn show_behind(shown: &mut Processor, from: Position, state: SegmentState, reason: Option<&str>) {
    for segment in shown.segments.iter_mut().filter(|segment| segment.token > from.0) {
        (segment.token, segment.lag_events, shown.lag_is_estimated) = (from.0, segment.lag_events.max(1), true);
        if segment.state == SegmentState::CaughtUp {
            (segment.state, segment.reason) = (state, reason.map(str::to_owned).or(segment.reason.take()));
            segment.display_state = display_state(state, segment.set_aside.sequences);
        }
    }
    shown.state = SegmentState::overall(shown.segments.iter().map(|it| it.state), shown.state == SegmentState::Paused);
    shown.display_state = display_state(shown.state, shown.set_aside.sequences);
}

/// A sequence that is set aside.
pub(in crate::engine) type Sequence<'p> = (&'p SequenceKey, &'p dead_letter::SetAside);

/// Returns the sequences of each segment that failures have set aside.
pub(in crate::engine) fn set_aside_by_segment(
    processor: &processor::Processor,
) -> BTreeMap<SegmentId, Vec<Sequence<'_>>> {
    by_segment(processor, processor.failed())
}

/// Groups sequences by their segments, in one pass: no entry of the log is applied meanwhile.
fn by_segment<'p>(
    processor: &processor::Processor,
    sequences: impl Iterator<Item = Sequence<'p>>,
) -> BTreeMap<SegmentId, Vec<Sequence<'p>>> {
    let mut all = BTreeMap::<_, Vec<_>>::new();
    for (key, aside) in sequences {
        if let Some((id, _)) = processor.segment_of(key.hash()) {
            all.entry(*id).or_default().push((key, aside));
        }
    }
    all
}

pub(in crate::engine) const fn add_set_aside(sum: &mut SetAside, SetAside { sequences, letters, dead }: SetAside) {
    *sum = SetAside { sequences: sum.sequences + sequences, letters: sum.letters + letters, dead: sum.dead + dead };
}

/// Returns a segment without its lag and its state.
fn segment(
    state: &State,
    processor: &processor::Processor,
    record: &SegmentRecord,
    set_aside: &[Sequence<'_>],
    full: &BTreeSet<NodeId>,
    now: Now,
) -> Segment {
    let sequencing = &processor.definition.sequencing;
    let mut segment = Segment {
        id: record.segment.id,
        mask: record.segment.mask,
        component: sequencing.component_name(sequencing.component_of(record.segment).0).map(str::to_owned),
        owner: record.claim.owner.map(|owner| state.name_of(owner)),
        epoch: record.claim.epoch.0,
        token: record.token.low().0,
        replay_until: record.token.replay_end().map(|end| end.0),
        ..Segment::default()
    };
    show_pin(&mut segment, state, processor, record);
    show_set_aside(&mut segment, state, processor, set_aside, now);
    if let Some(stall) = record.incident() {
        segment.attempt = Some(stall.failure.attempt);
        segment.retry_at = (!stall.failure.is_last()).then(|| now.due_text(stall.recorded.after(stall.failure.wait())));
        segment.waits_with = Some(stall.position.0);
        let position = stall.position;
        let cause = stall.failure.cause.lines().next().unwrap_or_default();
        segment.reason = Some(match processor.definition.on_error {
            OnError::Stop => format!(
                "the event at position {position} blocks it until that is handled: {cause}; fix the cause, or make \
                 the handler return `skip` or `set-aside` for such events"
            ),
            OnError::SetAside | OnError::Skip => {
                format!("it is waiting at the event at position {position} until its handler can be called: {cause}")
            }
        });
    } else if let Some(stall) = &record.stalled {
        segment.retry_at = Some(now.due_text(stall.recorded.after(stall.failure.wait())));
        let cause = stall.failure.cause.lines().next().unwrap_or_default();
        segment.reason = Some(format!("it is limited by the handler's service: {cause}"));
    }
    let mut hung = state.troubles.get(&processor.id).into_iter().flat_map(|troubles| troubles.hung());
    if let Some((node, call)) = hung.find(|(_, call)| call.segment == record.segment.name() && record.stalled.is_none())
    {
        segment.waits_with = (!call.is_batch).then_some(call.position.0);
        let (position, node) = (call.position, state.name_of(node));
        segment.reason =
            Some(format!("the handler on node {node} has not returned from the event at position {position}"));
    }
    if processor.role.is_released() && record.claim.owner.is_none() {
        segment.reason.get_or_insert_with(|| "another version has replaced it".to_owned());
        return segment;
    }
    if processor.must_leave(record) {
        let what = match record.reshape {
            _ if processor.role.is_released() => "replaced by another version",
            Some(Reshape::Split) => "split",
            _ => "merged with its sibling",
        };
        segment.reason = Some(format!("it will be {what} once its running handlers end"));
    } else if record.claim.owner.is_none() {
        segment.reason = Some(why_unowned(state, processor, record, full));
    } else if let Some(reason) = moving(state, &record.claim.motion) {
        segment.reason = Some(reason);
    } else if record.reshape.is_some() && segment.reason.is_none() {
        segment.reason = Some("it will be merged with its sibling once the sibling's running handler ends".to_owned());
    }
    segment
}

/// Shows the node that an operator pinned it to, and the reason.
fn show_pin(segment: &mut Segment, state: &State, processor: &processor::Processor, record: &SegmentRecord) {
    let Some(pin) = &record.claim.pin else { return };
    let (node, name) = (state.name_of(pin.node), state.address(processor));
    let why = pin.reason.as_ref().map(|reason| format!(" ({reason})")).unwrap_or_default();
    let undo = format!("to undo this: `evener processor unpin {name} --segment N`");
    segment.reason = Some(format!("an operator pinned it to {node}{why}; {undo}"));
    segment.pinned = Some(node);
}

/// Shows the set-aside sequences of a segment, the cause of the one that is tried next, and any limit that is near.
fn show_set_aside(
    segment: &mut Segment,
    state: &State,
    processor: &processor::Processor,
    set_aside: &[Sequence<'_>],
    now: Now,
) {
    let mut next = None;
    for &(key, aside) in set_aside {
        segment.set_aside.sequences += 1;
        segment.set_aside.letters += aside.dead_letters.len() as u64;
        segment.set_aside.dead += u64::from(aside.due().is_none());
        let due = aside.due().unwrap_or(Timestamp(u64::MAX));
        if next.is_none_or(|(_, _, earliest)| due < earliest) {
            next = Some((key, aside, due));
        }
    }
    let Some((key, aside, _)) = next else { return };
    segment.attempt = Some(aside.first().attempts);
    segment.retry_at = aside.due().map(|due| now.due_text(due));
    let name = match state.may_show_sequence(processor, aside) {
        true => dead_letters::called(&processor.definition.sequencing, key),
        false => format!("of the event at position {}", aside.first().position),
    };
    let more = match segment.set_aside.sequences - 1 {
        0 => String::new(),
        more => format!(" (and {more} more in this segment)"),
    };
    let limit = near_limit(state, processor).map(|near| format!("; {near}")).unwrap_or_default();
    let cause = aside.cause.lines().next().unwrap_or_default();
    segment.reason = Some(match aside.is_catching_up() {
        true => format!("the sequence {name} has recovered, and is catching up{more}{limit}"),
        false => format!("the sequence {name} is set aside{more}: {cause}{limit}"),
    });
}

/// Returns what a processor has set aside of what it may.
fn room(processor: &processor::Processor, limits: &Limits) -> Room {
    let LimitUsage { used, max } = processor.sequences_usage(limits);
    let letters = processor.failed().map(|(_, aside)| aside.dead_letters.len() as u64).max().unwrap_or(0);
    Room {
        sequences: Used { used, max },
        letters: Used { used: letters, max: limits.letters_max.into() },
        all_letters: Used { used: processor.failed_events(), max: limits.all_letters_max.into() },
    }
}

/// Describes the limit that the set-aside sequences of a processor are near, if they are.
fn near_limit(state: &State, processor: &processor::Processor) -> Option<String> {
    let usage = processor.sequences_usage(&state.limits);
    let LimitUsage { used, max } = usage;
    (usage.level() > UsageLevel::Room)
        .then(|| format!("{used} of {max} sequences (sequences_max) are set aside; at the limit, segments stall"))
}

fn moving(state: &State, motion: &Motion) -> Option<String> {
    match motion {
        Motion::Stay => None,
        Motion::To(node) => Some(format!("it moves to {} once its running handlers end", state.name_of(*node))),
        Motion::Release => Some("it will be released once its running handlers end".to_owned()),
    }
}

/// Returns whether a stall belongs to this segment under its current claim.
fn is_of(stall: &LocalStall, processor: &str, segment: &Segment) -> bool {
    (stall.processor.as_str(), stall.segment, stall.epoch) == (processor, segment.id, segment.epoch)
}

/// Shows the reason for a stall that its owner reports.
fn show_stall(segment: &mut Segment, stall: &LocalStall, blocker: Option<&Blocker>) {
    segment.attempt = None;
    segment.retry_at = stall.retry_at.map(time_text);
    let name = &stall.processor;
    let see = match blocker == Some(&Blocker::Limit) || stall.state == SegmentState::Flooded {
        true => format!("; see the set-aside sequences: `evener dead-letter list {name}`"),
        false => String::new(),
    };
    segment.reason = Some(format!("{}{see}", stall.reason));
}

/// Returns the time, in seconds, after which a processor will have caught up with the log, if it gets nearer to it.
fn eta(processor: &processor::Processor, head: Position, pace: Pace) -> Option<f64> {
    let (left, faster) = (head.0 - processor.low()?.0.min(head.0), pace.passed - pace.appended);
    (left > 0 && faster > 0.0).then(|| left as f64 / faster)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_processor_with_set_aside_sequences_is_not_shown_as_caught_up() {
        use SegmentState::{CaughtUp, Running, Stalled};
        assert_eq!([display_state(CaughtUp, 2), display_state(Running, 2)], ["2 set aside", "2 set aside"]);
        assert_eq!([display_state(CaughtUp, 0), display_state(Stalled, 2)], ["caught-up", "stalled"]);
    }
}
