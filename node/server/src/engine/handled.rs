//! Waits until a processor has handled the events of an append.
//!
//! The log has the answer in the end. The owners of the events' segments know of a success sooner, so they are asked
//! too.

use std::{collections::BTreeMap, ops::Range, time::Duration};

use bytes::Bytes;
use evener_api::internal::{Answer, LatelyHandled, PageSize, timers::context_of};
use evener_cluster::SearchPhase;
use evener_core::{
    id::{ContextId, FeatureLevel, NodeId, Position, ProcessorId},
    processor::{Handler, Processor},
    skips::Passed,
    state::{Fate, Routed, State},
    version::Role,
};
use futures::{StreamExt, stream::FuturesUnordered};
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep, sleep_until, timeout, timeout_at};

use super::{
    handling::{cause_of, no_event},
    local::Engine,
    read,
};
use crate::{
    api::{AwaitHandled, Consistency, HANDLED_WAIT_MAX, HandledState, Read},
    codes,
    error::ApiError,
    literal::Literal,
};

/// How long an owner holds one question, which its asker cannot withdraw.
const QUESTION_WAIT: Duration = Duration::from_millis(250);
/// After this time without an owner's answer, all nodes report their progress without delay, which costs entries.
const HURRY_AFTER: Duration = Duration::from_millis(20);
const YES: &[u8] = b"handled";

/// What an owner is asked.
#[derive(Serialize, Deserialize)]
struct Question {
    handled: Vec<u64>,
}

impl Answer<AwaitHandled> for Engine {
    async fn answer(&self, request: &AwaitHandled) -> Result<HandledState, ApiError> {
        let (begun, name) = (Instant::now(), request.name.as_str());
        let until = begun + request.wait_ms.map_or(HANDLED_WAIT_MAX, Duration::from_millis).min(HANDLED_WAIT_MAX);
        let (context, range) = (context_of(request.context.as_ref()), Position(request.first)..Position(request.next));
        self.wait_for_level(FeatureLevel::PROCESSES, "does not record which events are skipped").await?;
        // An application's first request may overtake the start of its worker.
        if self.cluster().state().id_of(name).is_none() {
            let mut changes = self.cluster().changes();
            while self.cluster().state().id_of(name).is_none()
                && matches!(timeout_at(until, changes.changed()).await, Ok(Ok(())))
            {}
        }
        let (id, mut events) = self.awaited_events(name, context, range).await?;
        let owners = owners(&self.cluster().state(), id, &events);
        let mut answers: FuturesUnordered<_> =
            owners.into_iter().map(|(node, marks)| self.handled_by(node, marks)).collect();
        let mut applied = self.cluster().applied();
        loop {
            applied.mark_unchanged();
            let waits_for =
                remove_handled(&self.cluster().state(), name, id, &mut events, begun.elapsed() >= QUESTION_WAIT)?;
            if waits_for.is_none() || Instant::now() >= until {
                return Ok(Literal::<HandledState> { handled: waits_for.is_none(), waits_for }.build());
            }
            let changed = async {
                if begun.elapsed() < HURRY_AFTER
                    && timeout_at(begun + HURRY_AFTER, applied.changed()).await.is_ok_and(|it| it.is_ok())
                {
                    return;
                }
                self.cluster().await_progress();
                // Many long waits must not all wake for each entry.
                sleep(begun.elapsed() / 16).await;
                drop(timeout(QUESTION_WAIT, applied.changed()).await);
            };
            tokio::select! {
                biased;
                Some(marks) = answers.next() => marks.iter().for_each(|mark| drop(events.remove(mark))),
                () = sleep_until(until) => {}
                () = changed => {}
            }
        }
    }
}

impl Engine {
    /// Returns the processor, and the events in a range by their marks.
    async fn awaited_events(
        &self,
        name: &str,
        context: ContextId,
        range: Range<Position>,
    ) -> Result<(ProcessorId, BTreeMap<u64, Routed>), ApiError> {
        let (cluster, head) = (self.cluster(), || self.cluster().events().head(context));
        if head() < range.end || cluster.state().id_of(name).is_none() {
            read::fresh(self).await.map_err(|error| error.hint("try again"))?;
        }
        let (id, own) = check(&cluster.state(), name, context, &range)?;
        if head() < range.end {
            return Err(no_event(Position(range.end.0 - 1)));
        }
        let (mut from, mut events) = (range.start, BTreeMap::new());
        while from < range.end {
            let read = Read { context, from, to: Some(range.end), consistency: Consistency::Local, ..Read::default() };
            let mut page = read::read(self, &read, PageSize::SMALL).await?.unpack()?;
            for stored in page.events.iter_mut().filter(|_| own != context) {
                let at = stored.position;
                let found =
                    cluster.search(SearchPhase::Continue, move |events| events.position_in(own, context, at)).await;
                let found =
                    found.map_err(|error| self.api_error(error))?.map_err(|error| read::unread(error.into()))?;
                stored.position = found.ok_or_else(|| failed(name, at, "its context was not merged at that time"))?;
            }
            let state = cluster.state();
            let processor = state.after_resets(id).ok_or_else(|| unknown(name))?;
            for stored in &page.events {
                for routed in Routed::all(&processor, &stored.event, stored.position) {
                    if stored.event.is_erased() && routed.is_selected {
                        return Err(failed(
                            name,
                            stored.position,
                            "at least the log cannot tell, because it is erased",
                        ));
                    }
                    let component = processor.definition.sequencing.component_name(routed.component);
                    let first =
                        LatelyHandled::first_mark(&state, id, processor.generation, component.unwrap_or_default());
                    events.insert(first.wrapping_add(routed.position.0), routed);
                }
            }
            from = if page.end { range.end } else { page.next };
        }
        Ok((id, events))
    }

    /// Returns these marks once a node has handled their events, or never.
    async fn handled_by(&self, node: NodeId, marks: Vec<u64>) -> Vec<u64> {
        let question = Question { handled: marks };
        let bytes = Bytes::from(serde_json::to_vec(&question).expect("it is plain values"));
        loop {
            let asked = Instant::now();
            let is_handled = if node == self.cluster().me() {
                self.board().handled().wait(&question.handled).await
            } else {
                self.cluster().ask_member(node, bytes.clone(), 2 * QUESTION_WAIT).await.is_ok_and(|it| it == YES)
            };
            if is_handled {
                return question.handled;
            }
            sleep_until(asked + QUESTION_WAIT).await;
        }
    }
}

/// Answers the question of another member; `None` if it is about something else.
pub(super) async fn answer_member(engine: &Engine, question: &[u8]) -> Option<Bytes> {
    let Question { handled } = serde_json::from_slice(question).ok()?;
    let is_handled = timeout(QUESTION_WAIT, engine.board().handled().wait(&handled)).await == Ok(true);
    Some(Bytes::from_static(if is_handled { YES } else { b"" }))
}

/// Returns a processor and its context, if it can be asked about these events.
fn check(
    state: &State,
    name: &str,
    context: ContextId,
    range: &Range<Position>,
) -> Result<(ProcessorId, ContextId), ApiError> {
    let processor = state.processor(name).ok_or_else(|| unknown(name))?;
    let (own, max) = (processor.definition.context, state.limits.append_events_max);
    if own != context && state.sources_of(own).all(|source| source != context) {
        let why = format!("processor {name} handles the events of the context {}", state.context_name(own));
        return Err(
            ApiError::new(&codes::BAD_QUERY, why).hint("name the context of the append, with `context` or --context")
        );
    }
    if range.end.0.checked_sub(range.start.0).is_none_or(|count| count > u64::from(max)) {
        let why = format!("`next` must be from 0 to {max} positions after `first` (append_events_max)");
        return Err(ApiError::new(&codes::BAD_QUERY, why).hint("pass both as the append has returned them"));
    }
    Ok((processor.id, own))
}

/// Returns the marks of the events that each node may handle.
fn owners(state: &State, id: ProcessorId, events: &BTreeMap<u64, Routed>) -> BTreeMap<NodeId, Vec<u64>> {
    let mut owners = BTreeMap::<NodeId, Vec<u64>>::new();
    for (mark, event) in events.iter().filter(|(_, event)| event.is_selected) {
        let shares = state.processors.get(&id).into_iter().flat_map(|processor| event.shares(processor));
        shares.filter_map(|share| share.claim.owner).for_each(|owner| owners.entry(owner).or_default().push(*mark));
    }
    owners.values_mut().for_each(Vec::dedup);
    owners
}

/// Removes the events that the log has as handled, and returns what the others wait for.
fn remove_handled(
    state: &State,
    name: &str,
    id: ProcessorId,
    events: &mut BTreeMap<u64, Routed>,
    have_owners_answered: bool,
) -> Result<Option<String>, ApiError> {
    let (processor, mut done) = (state.after_resets(id).ok_or_else(|| unknown(name))?, Vec::new());
    for (mark, event) in events.iter() {
        let fate = state.fate(&processor, event);
        match (fate, cause_of(fate, event.position)) {
            // No handler could be called, as during a deployment.
            (Fate::Stalled(stall), _) if stall.failure.attempt == 0 => {}
            (Fate::SetAside(_, aside), _) if aside.first().attempts == 0 => {}
            (Fate::SetAside(_, aside), Some(cause)) if aside.due().is_some() => {
                return Err(failed(name, event.position, &format!("{cause} (it will be retried)")));
            }
            (Fate::Passed(Passed::Unknown), _) if have_owners_answered => {
                let why = "at least the log cannot tell, because it precedes an upgrade or a change of the criteria";
                return Err(failed(name, event.position, why));
            }
            (_, Some(cause)) => return Err(failed(name, event.position, &cause)),
            (Fate::NotSelected | Fate::Passed(Passed::Handled), None) => done.push(*mark),
            // Under its plain name, the next request waits for its successor.
            _ if processor.role == Role::Previous && name.contains('@') => {
                return Err(failed(name, event.position, "another version has replaced it"));
            }
            _ => {}
        }
    }
    done.iter().for_each(|mark| drop(events.remove(mark)));
    Ok(events.values().next().map(|event| waits_for(state, &processor, event)))
}

fn waits_for(state: &State, processor: &Processor, event: &Routed) -> String {
    let stall = event.shares(processor).find_map(|share| share.stalled.as_ref());
    match stall {
        _ if processor.paused => "the processor is paused".into(),
        _ if lacks_worker(state, processor) => "no worker is connected".into(),
        Some(stall) => format!("its segment is stalled at event {}: {}", stall.position, stall.failure.cause),
        None if event.shares(processor).any(|share| share.claim.owner.is_none()) => "its segment has no owner".into(),
        None => format!("event {} is being handled, or waits for earlier ones", event.position),
    }
}

pub(super) fn lacks_worker(state: &State, processor: &Processor) -> bool {
    processor.definition.handler == Handler::Remote && state.workers(processor.id).next().is_none()
}

/// Returns the error for an event that a processor has failed at or skipped.
pub(super) fn failed(name: &str, position: Position, cause: &str) -> ApiError {
    ApiError::new(&codes::HANDLING_FAILED, format!("processor {name} has not handled event {position}: {cause}"))
}

fn unknown(name: &str) -> ApiError {
    ApiError::new(&codes::UNKNOWN_PROCESSOR, format!("there is no processor {name}"))
}
