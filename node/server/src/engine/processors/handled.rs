//! Waits until a processor has handled the events of an append.
//!
//! The log has the answer in the end. The owners of the events' segments know of a success sooner, so they are asked
//! too. A success that only the log reports may be old, so the processor's database has to confirm it.

use std::{collections::BTreeMap, ops::Range, time::Duration};

use bytes::Bytes;
use evener_api::internal::{Answer, LatelyHandled, PageSize, timers::context_of};
use evener_cluster::SearchPhase;
use evener_core::{
    common::{ContextId, Epoch, Generation, LogIndex, NodeId, Position, ProcessorId},
    processor::{Handler, Processor, skips::Passed},
    state::{DeliveryStatus, Routed, State, WaitStatus},
};
use futures::{StreamExt, stream::FuturesUnordered};
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep, sleep_until, timeout, timeout_at};

use super::{database, handling::no_event, lag::unknown};
use crate::{
    api::{AwaitHandled, Consistency, HANDLED_WAIT_MAX, HandledState, Read},
    codes,
    engine::{events::read, local::Engine},
    error::ApiError,
};

/// How long an owner holds one question, which its asker cannot withdraw.
const QUESTION_WAIT: Duration = Duration::from_millis(250);
/// After this time without an owner's answer, all nodes report their progress without delay, which costs entries.
const HURRY_AFTER: Duration = Duration::from_millis(20);
/// The pause before a wait begins again, because a database lacks its events.
const DATABASE_PAUSE: Duration = Duration::from_millis(20);
const YES: &[u8] = b"handled";

/// What an owner is asked.
#[derive(Serialize, Deserialize)]
struct Question {
    handled: Vec<u64>,
    processor: ProcessorId,
}

/// The events of one request, and how far they have come.
struct Wait<'w> {
    name: &'w str,
    premises: Premises,
    /// The events that are left, by their marks.
    events: BTreeMap<u64, Routed>,
    /// The last event that the database has to confirm.
    unconfirmed: Option<Position>,
}

/// What a wait has to begin again for, if it changes: a promotion, a reset, a repair or an erasure.
#[derive(Clone, Copy, PartialEq, Eq)]
struct Premises {
    id: ProcessorId,
    generation: Generation,
    fence: Epoch,
    rewritten_at: LogIndex,
}

impl Premises {
    fn of(state: &State, name: &str) -> Result<Self, ApiError> {
        let processor = state.id_of(name).and_then(|id| state.after_resets(id)).ok_or_else(|| unknown(name))?;
        let (id, generation) = (processor.id, processor.generation);
        Ok(Self { id, generation, fence: database::fence(state, id), rewritten_at: state.rewritten_at() })
    }
}

impl Answer<AwaitHandled> for Engine {
    async fn answer(&self, request: &AwaitHandled) -> Result<HandledState, ApiError> {
        let (begun, name) = (Instant::now(), request.name.as_str());
        let until = begun + request.wait_ms.map_or(HANDLED_WAIT_MAX, Duration::from_millis).min(HANDLED_WAIT_MAX);
        let (context, range) = (context_of(request.context.as_ref()), Position(request.first)..Position(request.next));
        // Older logs do not record which events are skipped.
        self.cluster().wait_upgraded().await.map_err(|error| self.api_error(error))?;
        // An application's first request may overtake the start of its worker.
        if self.cluster().state().id_of(name).is_none() {
            let mut changes = self.cluster().changes();
            while self.cluster().state().id_of(name).is_none()
                && matches!(timeout_at(until, changes.changed()).await, Ok(Ok(())))
            {}
        }
        read::fresh_data(self).await?;
        loop {
            let mut wait = self.awaited_events(name, context, range.clone()).await?;
            let mut waits_for = self.wait_for_handlers(&mut wait, begun, until).await?;
            if let Some(position) = wait.unconfirmed.filter(|_| waits_for.is_none()) {
                waits_for = database::confirm(self, wait.premises.id, wait.premises.fence).await.doubt(position);
            }
            if waits_for.is_none() || Instant::now() >= until {
                read::indexed(self).await?;
                return Ok(HandledState { handled: waits_for.is_none(), waits_for });
            }
            if wait.events.is_empty() {
                sleep(DATABASE_PAUSE).await;
            }
        }
    }
}

impl Engine {
    /// Waits until no event is left, the premises change, or the time is over. Returns what is still waited for.
    async fn wait_for_handlers(
        &self,
        wait: &mut Wait<'_>,
        begun: Instant,
        until: Instant,
    ) -> Result<Option<String>, ApiError> {
        let (id, asked) = (wait.premises.id, Instant::now());
        let owners = owners(&self.cluster().state(), id, &wait.events);
        let mut answers: FuturesUnordered<_> =
            owners.into_iter().map(|(node, marks)| self.handled_by(node, id, marks)).collect();
        let mut applied = self.cluster().applied();
        loop {
            applied.mark_unchanged();
            let waits_for = {
                let state = self.cluster().state();
                if Premises::of(&state, wait.name)? != wait.premises {
                    return Ok(Some("the processor or its events have just changed".into()));
                }
                wait.remove_handled(&state, answers.is_empty() || asked.elapsed() >= QUESTION_WAIT)?
            };
            if waits_for.is_none() || Instant::now() >= until {
                return Ok(waits_for);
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
                Some(marks) = answers.next() => marks.iter().for_each(|mark| drop(wait.events.remove(mark))),
                () = sleep_until(until) => {}
                () = changed => {}
            }
        }
    }

    /// Returns the wait for the events in a range.
    async fn awaited_events<'w>(
        &self,
        name: &'w str,
        context: ContextId,
        range: Range<Position>,
    ) -> Result<Wait<'w>, ApiError> {
        let cluster = self.cluster();
        let premises = Premises::of(&cluster.state(), name)?;
        let (id, own) = (premises.id, check(&cluster.state(), name, context, &range)?);
        read::indexed(self).await?;
        if cluster.events().head(context) < range.end {
            return Err(no_event(Position(range.end.0 - 1)));
        }
        let (mut from, mut events) = (range.start, BTreeMap::new());
        while from < range.end {
            let read = Read { context, from, to: Some(range.end), consistency: Consistency::Local, ..Read::default() };
            let mut page = read::read(self, &read, PageSize::SMALL).await?.unpack()?;
            let next = if page.end { range.end } else { page.next };
            // Dropped stubs and the events of a deleted context leave gaps.
            if (page.events.len() as u64) < next.0 - from.0 {
                return Err(failed(name, from, Passed::Erased.cause().unwrap_or_default()));
            }
            for stored in &mut page.events {
                self.restore_names(context, stored).await?;
            }
            for stored in page.events.iter_mut().filter(|_| own != context) {
                let at = stored.position;
                let found =
                    self.search_events(SearchPhase::Continue, move |it| Ok(it.position_in(own, context, at)?)).await?;
                stored.position = found.ok_or_else(|| failed(name, at, "its context was not merged at that time"))?;
            }
            let state = cluster.state();
            let processor = state.processors.get(&id).ok_or_else(|| unknown(name))?;
            for stored in &page.events {
                for routed in Routed::all(&state, processor, &stored.event, stored.position) {
                    let component = processor.definition.sequencing.component_name(routed.component);
                    let first =
                        LatelyHandled::first_mark(&state, id, premises.generation, component.unwrap_or_default());
                    events.insert(first.wrapping_add(routed.position.0), routed);
                }
            }
            from = next;
        }
        Ok(Wait { name, premises, events, unconfirmed: None })
    }

    /// Returns these marks once a node has handled their events, or never.
    async fn handled_by(&self, node: NodeId, processor: ProcessorId, marks: Vec<u64>) -> Vec<u64> {
        let question = Question { handled: marks, processor };
        let bytes = Bytes::from(serde_json::to_vec(&question).expect("it is plain values"));
        loop {
            let asked = Instant::now();
            let is_handled = if node == self.cluster().me() {
                self.handles(&question).await
            } else {
                self.cluster().ask_member(node, bytes.clone(), 2 * QUESTION_WAIT).await.is_ok_and(|it| it == YES)
            };
            if is_handled {
                return question.handled;
            }
            sleep_until(asked + QUESTION_WAIT).await;
        }
    }

    /// Waits until this node's handlers have handled events. Returns `false` if the log has to answer instead.
    async fn handles(&self, question: &Question) -> bool {
        self.board().handled().wait(&question.handled).await && !database::is_known_to_differ(self, question.processor)
    }
}

/// Answers the question of another member; `None` if it is about something else.
pub(in crate::engine) async fn answer_member(engine: &Engine, question: &[u8]) -> Option<Bytes> {
    let question = serde_json::from_slice(question).ok()?;
    let is_handled = timeout(QUESTION_WAIT, engine.handles(&question)).await == Ok(true);
    Some(Bytes::from_static(if is_handled { YES } else { b"" }))
}

/// Returns the context of a processor, if it can be asked about these events.
fn check(state: &State, name: &str, context: ContextId, range: &Range<Position>) -> Result<ContextId, ApiError> {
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
    Ok(own)
}

/// Returns the marks of the events that each node may handle.
fn owners(state: &State, id: ProcessorId, events: &BTreeMap<u64, Routed>) -> BTreeMap<NodeId, Vec<u64>> {
    let mut owners = BTreeMap::<NodeId, Vec<u64>>::new();
    for (mark, event) in events.iter().filter(|(_, event)| event.is_proven_by_success()) {
        let records = state.processors.get(&id).into_iter().flat_map(|processor| event.segments(processor));
        records.filter_map(|record| record.claim.owner).for_each(|owner| owners.entry(owner).or_default().push(*mark));
    }
    owners.values_mut().for_each(Vec::dedup);
    owners
}

impl Wait<'_> {
    /// Removes the events that the log has as handled, and returns what the others wait for.
    fn remove_handled(&mut self, state: &State, have_owners_answered: bool) -> Result<Option<String>, ApiError> {
        let processor = state.after_resets(self.premises.id).ok_or_else(|| unknown(self.name))?;
        let mut done = Vec::new();
        for (mark, event) in &self.events {
            let status = state.delivery_status(&processor, event);
            self.unconfirmed = self.unconfirmed.max(status.needs_confirmation().then_some(event.position));
            match status.wait_status(event) {
                WaitStatus::Done => done.push(*mark),
                WaitStatus::Waiting => {}
                // An owner may know what the log cannot tell.
                WaitStatus::Failed(_)
                    if matches!(status, DeliveryStatus::Passed(Passed::Unknown)) && !have_owners_answered => {}
                WaitStatus::Failed(cause) => return Err(failed(self.name, event.position, &cause)),
            }
        }
        done.iter().for_each(|mark| drop(self.events.remove(mark)));
        Ok(self.events.values().next().map(|event| waits_for(state, &processor, event)))
    }
}

fn waits_for(state: &State, processor: &Processor, event: &Routed) -> String {
    let stall = event.segments(processor).find_map(|record| record.stalled.as_ref());
    match stall {
        _ if processor.paused => "the processor is paused".into(),
        _ if lacks_worker(state, processor) => "no worker is connected".into(),
        Some(stall) => format!("its segment is stalled at event {}: {}", stall.position, stall.failure.cause),
        None if event.is_added => "its added events are still to be delivered".into(),
        None if event.segments(processor).any(|record| record.claim.owner.is_none()) => {
            "its segment has no owner".into()
        }
        None => format!("event {} is being handled, or waits for earlier ones", event.position),
    }
}

pub(in crate::engine) fn lacks_worker(state: &State, processor: &Processor) -> bool {
    processor.definition.handler == Handler::Remote && state.workers(processor.id).next().is_none()
}

/// Returns the error for an event that a processor has failed at or skipped.
pub(in crate::engine) fn failed(name: &str, position: Position, cause: &str) -> ApiError {
    ApiError::new(&codes::HANDLING_FAILED, format!("processor {name} has not handled event {position}: {cause}"))
}
