//! What the dry run of an erasure names beside its events.

use std::io;

use evener_cluster::SearchPhase;
use evener_core::{
    common::{ContextId, Position, Timestamp, plural::some},
    erasure::{
        Erase,
        requests::{ErasurePlan, Selector},
        snapshot_context,
    },
    events::context,
    state::State,
};
use evener_store::{
    EventReader,
    eraser::{Live, Managers, Snapshots, Taken, count_from},
};

use crate::{
    delivery::cause_id,
    engine::{applications, change::losses::of_context, local::Engine},
    error::ApiError,
    text::describe::time_text,
};

/// How far the log's time may be ahead of the clocks before a selection by time warns of it.
const AHEAD_MS_MAX: u64 = 60_000;

/// Returns all else that would be lost or missing.
pub(super) async fn of(engine: &Engine, request: &Erase) -> Result<Vec<String>, ApiError> {
    let Some(plan) = request.target.plan().cloned() else { return Ok(Vec::new()) };
    let (context, now) = (context::of(&request.context), engine.cluster().wall_time());
    let mut readers = applications::readers(engine).await;
    readers.retain(|(_, own, _)| *own == context);
    let (rules, mut known) = engine.cluster().with_state(|state, _| {
        let needed = state.needed_by_processors(context);
        readers.extend(needed.map(|(it, first)| (it.definition.name.clone(), it.definition.context, first)));
        (state.storage.rules_for_reads(), in_state(state, context, &plan, request.events, now))
    });
    let (managers, request) = (Managers::of(&engine.cluster().state(), cause_id), request.clone());
    let is_one_event = matches!(plan.selector, Selector::Position(_));
    let timers = if is_one_event { 0 } else { request.target.timer_events().len() as u64 };
    known.extend(
        (timers > 0).then(|| format!("{} of restored timers would be erased, fired or not", some(timers, "event"))),
    );
    let found = engine.search_events(SearchPhase::Continue, move |reader| {
        let snapshots = of_snapshots(&Snapshots { reader, rules: &rules, of: context }, &plan);
        // Counting them would mean reading the whole context.
        let taken = (!plan.deletes).then(|| managers.taken_by(reader, &request, (plan.prepared, plan.prepared)));
        let processes = taken.map(of_processes).unwrap_or_default();
        // The others are refused if a processor needs their events.
        readers.retain(|_| !matches!(plan.selector, Selector::Before(_) | Selector::BeforeSnapshot(..)));
        let missed = readers.iter().map(|processor| of_processor(reader, context, &plan, processor));
        let all = snapshots.into_iter().chain(processes).map(Ok).chain(missed.filter_map(Result::transpose));
        Ok(all.collect::<io::Result<Vec<_>>>()?)
    });
    Ok([found.await?, known].concat())
}

fn of_snapshots(snapshots: &Snapshots<'_>, plan: &ErasurePlan) -> Vec<String> {
    let line = |(name, (count, records))| {
        let erased = format!("{} named {name} would be erased", some(count, "snapshot"));
        match records {
            0 => erased,
            _ => format!("{erased}, including the only record of the erased events of {}", some(records, "stream")),
        }
    };
    match snapshots.taken_by(plan) {
        Ok(counts) => counts.into_iter().map(line).collect(),
        // An operator must be able to confirm an erasure while the archive is unavailable.
        Err(error) => vec![format!("snapshots would be erased, but cannot be counted: {error}")],
    }
}

fn of_processes(taken: io::Result<Vec<Taken>>) -> Vec<String> {
    let taken = match taken {
        Ok(taken) => taken,
        Err(error) => return vec![format!("records of processes would be erased, but cannot be counted: {error}")],
    };
    let records: u64 = taken.iter().map(|it| it.records.len() as u64).sum();
    let erased = format!("{} of process managers would be erased, with their timers", some(records, "record"));
    let line = |live, outcome: &str| {
        let mut all = taken.iter().filter(|it| it.live == Some(live));
        let (first, others) = (&all.next()?.stream, all.count());
        Some(format!(
            "the process {first}{} {outcome}",
            if others > 0 { format!(" and {others} more") } else { String::new() }
        ))
    };
    let incomplete = "would keep the records for other events, and get dead letters until you end it";
    let lines =
        [(records > 0).then_some(erased), line(Live::Ended, "would be ended"), line(Live::Incomplete, incomplete)];
    lines.into_iter().flatten().collect()
}

fn of_processor(
    reader: &EventReader,
    context: ContextId,
    plan: &ErasurePlan,
    (name, own, first): &(String, ContextId, Position),
) -> io::Result<Option<String>> {
    let count = count_from(reader, context, plan, (*own, *first))?;
    let events = some(count, "event");
    Ok((count > 0).then(|| {
        format!("processor {name} would miss up to {events} that it has not handled, with any dead letters and edits")
    }))
}

fn in_state(state: &State, context: ContextId, plan: &ErasurePlan, events: u64, now: Timestamp) -> Vec<String> {
    let mut losses = if plan.deletes { of_context(state, context) } else { Vec::new() };
    let timers = state.timers.contexts.get(&context).map_or(0, |schedule| schedule.count() as u64);
    match &plan.selector {
        Selector::Before(time) if *time > now.max(state.recorded) => {
            losses.push("the time is in the future, so even the latest events would be erased".into());
        }
        Selector::Before(_) if state.recorded.0 > now.0.saturating_add(AHEAD_MS_MAX) => {
            let time = time_text(state.recorded);
            losses
                .push(format!("the log's time is ahead, at {time}: events may be older than recorded, and would stay"));
        }
        Selector::BeforeSnapshot(_, name) => {
            losses.push(format!("the snapshot {name} would stay, and could not be derived again"));
        }
        Selector::Stream(_) | Selector::Tag(_) | Selector::Context if timers > 0 => {
            let which = if plan.selector == Selector::Context { "" } else { "any match among " };
            losses.push(format!("{which}{} would be erased, and never fire", some(timers, "pending timer")));
        }
        _ => {}
    }
    if events > 0 {
        let merged = state.contexts.values().filter(|it| it.merges.iter().any(|source| source.context == context));
        losses.extend(merged.map(|it| format!("the merged context {} would lose the events too", it.name)));
        if state.storage.copies.contexts.values().any(|failed| *failed == context) {
            losses.push("the causes of their failures would be erased, also in the context system".into());
        }
        if context == ContextId::SYSTEM {
            losses.push("any audit events among them would be lost, also for `erase --repeat`".into());
        } else if context == snapshot_context() {
            losses.push("they are snapshots: a stream whose earlier events are erased could not be loaded".into());
        }
    }
    losses
}
