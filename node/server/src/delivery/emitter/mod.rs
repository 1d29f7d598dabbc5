//! Takes the verdicts of handlers, and prepares the events that they emit for the log: their ids, and the checks of an
//! append.

mod causes;
mod feedback;
mod own_streams;
mod positional_id;
mod processes;
mod redelivery;
mod scope;
mod timers;

use std::{sync::Arc, time::Duration};

use evener_api::internal::{DeadLetterHost, Emitted, Host, NextDeadLetter, OwnStream, OwnStreams, TimerSink, fault_of};
use evener_core::{
    command::{Output, SequenceLease},
    common::{ContextId, Limits, Position, ProcessorId, SessionId},
    delivery::back_pressure::part_of_limit,
    delivery::unstored,
    events::{
        Event,
        append::{self, History, Request},
        causation::PROCESSOR_SOURCE,
    },
    processor::{dead_letter::SequenceKey, version::split},
    segment_worker::Fault,
};
use evener_store::events::{
    ReadError,
    history::{HistorySearch, SHORT_CHECK_PROBES_MAX},
};

pub(crate) use self::causes::shown_id;
pub(crate) use self::redelivery::sift;
pub use self::{causes::add_cause, feedback::verdict_on_feedback, positional_id::PositionalId};
use super::NodeServices;
use crate::{
    cloudevent,
    event::LogEvent,
    handler::{Delivery, Runner, Verdict},
    metrics::{
        HandlerMetrics,
        activity::{Failure, Tally, quote},
    },
    text::describe,
    trace::{self, TraceContext},
};

/// A processor on this node, of which handlers run.
#[derive(Clone)]
pub(crate) struct HandlingNode {
    pub services: Arc<NodeServices>,
    pub processor: Arc<str>,
    pub processor_id: ProcessorId,
    pub version: u32,
    /// See [`LatelyHandled::first_mark`](evener_api::internal::LatelyHandled::first_mark).
    pub first_mark: u64,
    /// The name of the component, if the processor has several.
    pub component: String,
    pub component_id: evener_core::common::ComponentId,
    pub context: ContextId,
    pub runner: Arc<dyn Runner>,
    pub metrics: HandlerMetrics,
    pub tally: Arc<Tally>,
    /// The latest round of erasures before the calls.
    pub round: evener_core::common::LogIndex,
    /// The session in which the events were assigned to this node.
    pub session: Option<SessionId>,
    pub timers: TimerSink,
    pub own_streams: Option<Arc<OwnStreams>>,
    /// The event whose emissions the log must have before a handler is called.
    pub awaited: Option<unstored::Cause>,
    /// The last dead letter that a try may reach.
    pub last_dead_letter: Position,
}

impl Host for HandlingNode {
    async fn lease_held(&self) {
        self.services.ensure_session(self.session).await;
    }

    async fn may_begin(&self) -> bool {
        match &self.awaited {
            Some(cause) => Box::pin(self.becomes_settled(cause)).await,
            None => true,
        }
    }

    fn accept(&self, event: &LogEvent, replaying: bool, verdict: Verdict, emitted: &mut Emitted) -> Option<Fault> {
        if verdict == Verdict::Handled {
            self.services.board.handled().add(self.first_mark.wrapping_add(event.position.0));
        }
        let verdict = self.emit(event, replaying, verdict, emitted);
        self.count(event, &verdict);
        fault_of(verdict, self.random())
    }

    fn wants_stubs(&self) -> bool {
        self.services.look(|state, _| state.storage.stub_readers.contains(&self.processor_id))
    }

    fn wants(&self, event: &LogEvent) -> bool {
        self.services.look(|state, _| {
            let processor = state.processors.get(&self.processor_id);
            processor.is_some_and(|processor| processor.definition.criteria.matches_event(&event.event))
        })
    }

    fn deadline(&self) -> Option<Duration> {
        self.services.look(|state, _| self.services.deadline(state, self.processor_id, &*self.runner))
    }

    fn part_of_limit(&self) -> f64 {
        let (id, me) = (self.processor_id, self.services.me());
        self.services.look(|state, _| state.processors.get(&id).map_or(1.0, |it| part_of_limit(state, it, me)))
    }

    fn timers(&self) -> TimerSink {
        self.timers.clone()
    }

    fn own_streams(&self) -> Option<Arc<OwnStreams>> {
        self.own_streams.clone()
    }

    async fn before_process(&self, delivery: &mut Delivery) -> Option<Verdict> {
        self.prepare_delivery(delivery).await.err()
    }

    async fn after_process(&self, own: Arc<OwnStream>, position: Position, verdict: Verdict) -> Verdict {
        self.complete_verdict(own, position, verdict).await.unwrap_or_else(|failure| failure)
    }

    async fn after_emit(&self, event: &LogEvent, verdict: Verdict) -> Verdict {
        self.without_feedback(event, verdict).await
    }

    fn random(&self) -> u16 {
        self.services.random()
    }

    fn observe(&self, took: Duration) {
        self.metrics.observe(took);
        self.tally.meter.observe(took);
    }
}

impl DeadLetterHost for HandlingNode {
    async fn dead_letter(&self, sequence: &SequenceKey, position: Position) -> Result<Arc<LogEvent>, String> {
        self.services.dead_letter(self.context, self.processor_id, sequence, position).await
    }

    fn next_dead_letter(
        &self,
        lease: SequenceLease,
        sequence: &SequenceKey,
        position: Position,
    ) -> Option<NextDeadLetter> {
        self.services.look(|state, _| {
            let processor = state.processors.get(&self.processor_id)?;
            let next = NextDeadLetter::after(processor, self.services.me(), lease, sequence, position);
            next.filter(|next| next.position <= self.last_dead_letter)
        })
    }
}

impl HandlingNode {
    /// Counts the result of an attempt, for the metrics and the status.
    fn count(&self, event: &LogEvent, verdict: &Verdict) {
        let (label, cause) = match verdict {
            Verdict::Handled | Verdict::Emitted { .. } => {
                self.metrics.handled();
                return self.tally.meter.handled(1);
            }
            Verdict::Retry { cause, .. } => ("retry", cause),
            Verdict::SetAside { cause } => ("set-aside", cause),
            Verdict::Skip { cause } => ("skip", cause),
            Verdict::Unable { cause, .. } | Verdict::NoHandler { cause } => ("unable", cause),
            Verdict::Left { .. } => return,
        };
        self.metrics.failed(label);
        let key = self.services.look(|state, _| {
            let sequencing = &state.processors.get(&self.processor_id)?.definition.sequencing;
            let policy = sequencing.of_component(self.component_id);
            Some(quote(&evener_core::segment_worker::EventNames::sequence(event, policy))).filter(|key| !key.is_empty())
        });
        let key = key.filter(|_| event.stub().is_none());
        let (at, position) = (tokio::time::Instant::now(), event.position);
        self.tally.failed(Failure { at, position, key, text: quote(cause), round: self.round });
    }

    /// Returns the context of what its handlers emit.
    fn emits_to(&self) -> ContextId {
        self.services.look(|state, _| state.emits_to(self.processor_id))
    }

    fn is_merged(&self) -> bool {
        self.services.look(|state, _| state.is_merged(self.context))
    }

    /// Moves the events of a verdict into `emitted`, and returns the verdict on the handled event. Events that the log
    /// would refuse are a failure of the handler.
    fn emit(&self, event: &LogEvent, replaying: bool, verdict: Verdict, emitted: &mut Emitted) -> Verdict {
        let Verdict::Emitted { mut events } = verdict else { return verdict };
        let mut timers = self.timers.take(event.position);
        if replaying {
            // They would revive timers that have fired or were cancelled since.
            timers.clear();
        }
        if replaying && (events.is_empty() || !self.runner.emits_in_replay()) {
            self.metrics.dropped_emits(events.len());
            return Verdict::Handled;
        }
        let limits = self.services.look(|state, _| state.limits);
        let Self { processor, version, component, .. } = self;
        let cause = Cause { processor, version: *version, component, context: self.context, event };
        self.mark_other_streams(&mut events, event);
        let events = match prepare(events, &cause, &limits) {
            Ok(events) => events,
            Err(cause) => return Verdict::retry(cause),
        };
        if let Err(cause) = self.prepare_timers(&mut timers, &events, &cause, &limits) {
            return Verdict::retry(cause);
        }
        if let Err(failure) = self.check_timer_keys(&timers) {
            return failure;
        }
        let events = self.unrecognized(events, event.position);
        match events.and_then(|events| self.scoped(events, &mut timers, event)).map(|events| within(events, &limits)) {
            Ok(Ok(events)) => {
                let mut output = Output { events, timers };
                add_cause(&mut output, &event.event, &limits, 0);
                emitted.push((event.position, output));
                Verdict::Handled
            }
            Ok(Err(cause)) => Verdict::retry(cause),
            Err(error) => Verdict::unable(format!("failed to look up the ids of emitted events: {error}")),
        }
    }

    /// Returns the events that are not stored under a [`PositionalId`], with the ids under which they are appended.
    /// This node has applied its claim, and therefore everything that former owners emitted.
    fn unrecognized(&self, mut events: Vec<Event>, cause: Position) -> Result<Vec<Event>, ReadError> {
        let (reader, context) = (self.services.cluster().events(), self.context);
        if self.is_merged() {
            // Its sources may use one id for different events, which their positions tell apart.
            events.iter_mut().for_each(|event| PositionalId::of(event, context, cause).assign(event));
            return Ok(events);
        }
        if self.emits_to() != context {
            return Ok(events);
        }
        let history = HistorySearch::of(context, reader, SHORT_CHECK_PROBES_MAX);
        events.retain(|event| {
            !PositionalId::of(event, context, cause).is_stored(event, |id| history.event_id(context, id))
        });
        history.checked(events)
    }
}

/// What emitted events follow from.
#[derive(Clone, Copy)]
pub struct Cause<'a> {
    /// The name of the processor.
    pub processor: &'a str,
    /// Its version.
    pub version: u32,
    /// The name of the component that handled the event; empty if the processor has no others.
    pub component: &'a str,
    /// The context that the processor reads.
    pub context: ContextId,
    /// The event that was handled.
    pub event: &'a LogEvent,
}

/// Returns the events that a handler emitted as they are appended, or why they cannot be.
pub fn prepare(mut events: Vec<Event>, cause: &Cause<'_>, limits: &Limits) -> Result<Vec<Event>, String> {
    for (number, event) in events.iter_mut().enumerate() {
        identify(event, cause, number);
        let refused = |error| format!("event {number} that the handler emitted cannot be appended: {error}");
        cloudevent::without_empty(event);
        cloudevent::check_emitted(event, cause.context).map_err(refused)?;
    }
    let mut request = Request { events, ..Request::default() };
    // Unlike the context of the handler's span, that of the cause is the same in every attempt.
    if trace::is_on()
        && let Some(context) = TraceContext::of_event(&cause.event.event)
    {
        context.add_to(&mut request, limits);
    }
    within(request.events, limits)
}

/// Returns the events if they are within the limits of an append. Their ids count towards these.
fn within(events: Vec<Event>, limits: &Limits) -> Result<Vec<Event>, String> {
    let request = Request { events, ..Request::default() };
    let refused =
        |refusal| format!("the events that the handler emitted cannot be appended: {}", describe::refusal(&refusal));
    append::within(limits, &request).map_err(refused)?;
    Ok(request.events)
}

/// Gives an emitted event the id that follows from the handled event, so that it is recognized if it is emitted again.
/// The source is part of the id, so the default one is the same on every node. All versions of a processor give the
/// same id: what the previous version has emitted is not emitted again.
pub(crate) fn identify(event: &mut Event, cause: &Cause<'_>, number: impl std::fmt::Display) {
    let Cause { processor, version, component, context, event: handled } = *cause;
    let processor = split(processor).0;
    if event.source.is_empty() {
        event.source = format!("{PROCESSOR_SOURCE}{processor}");
    }
    let component = if component.is_empty() { "0" } else { component };
    let given = format!("{processor}/{version}/{component}/{}/{number}", cause_id(context, &handled.event));
    event.id = cloudevent::derived_id(&event.source, &given);
    event.given_id = Some(given);
}

/// Returns what stands for a handled event in the ids of emitted ones.
pub(crate) fn cause_id(context: ContextId, handled: &Event) -> uuid::Uuid {
    match handled {
        Event { id, given_id: Some(_), .. } => *id,
        // Positional ids contain it as it is.
        Event { id, .. } if context != ContextId::DEFAULT => *id,
        // A copy of the event in another store has this id.
        Event { id, source, .. } => cloudevent::derived_id(source, &id.to_string()),
    }
}

#[cfg(test)]
mod tests {
    use evener_core::common::Timestamp;

    use super::*;
    use crate::event::Stored;

    fn id(processor: &str, component: &str, position: u64, event: &Event, number: usize) -> String {
        let (position, event) = (Position(position), event.clone());
        let event = &LogEvent::from(Stored { position, revision: None, recorded: Timestamp(0), event });
        let mut emitted = Event::default();
        identify(
            &mut emitted,
            &Cause { processor, version: 1, component, context: ContextId::default(), event },
            number,
        );
        emitted.given_id.unwrap()
    }

    #[test]
    fn p3_the_id_of_an_emitted_event_follows_from_the_handled_event() {
        let bare = Event { id: uuid::Uuid::from_u128(1), source: "/s".into(), ..Event::default() };
        let mut event = bare.clone();
        cloudevent::identify(&mut event);
        assert_eq!(id("p", "mails", 7, &event, 2), format!("p/1/mails/{}/2", event.id));
        for same in [id("p", "", 7, &event, 0), id("p@2", "", 8, &event, 0), id("p", "", 7, &bare, 0)] {
            assert_eq!(same, format!("p/1/0/{}/0", event.id));
        }
    }
}
