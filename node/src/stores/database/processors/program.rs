//! What all tasks of a running processor share.

use std::{sync::Arc, time::Duration};

use evener_api::internal::{DeadLetterHost, Emitted, Handlers, Host, NextDeadLetter, SegmentCheckpoint, fault_of};
use evener_core::{
    command::{DEFAULT_DEADLINE, SequenceLease},
    common::{Epoch, Moment, NodeId, Position, ProcessorId},
    delivery::back_pressure::part_of_limit,
    effects::feedback::{Chain, Repetition},
    events::{Criteria, Event},
    processor::{
        Definition,
        dead_letter::SequenceKey,
        version::{Role, split},
    },
    segment::Segment,
    segment_worker::Fault,
};
use parking_lot::Mutex;
use prometheus_client::metrics::counter::Counter;
use tokio::{sync::watch, time::Instant};

use super::{
    lease::Lease,
    message::Messages,
    refused::RefusedEvents,
    table::{Known, LIMITS},
};
use crate::{
    api::Read,
    delivery::{Cause, add_cause, evidence::SharedEvidence, prepare_emitted, verdict_on_feedback},
    error::ApiError,
    event::LogEvent,
    handler::{Runner, Verdict},
    metrics::count_dropped_emits,
    stores::database::{append::check_payload, backend::Database, page},
};

/// One session of a processor in this program.
pub(super) struct Program {
    pub name: Arc<str>,
    /// Its number in the state.
    pub id: ProcessorId,
    pub definition: Definition,
    pub runner: Arc<dyn Runner>,
    pub handlers: Handlers,
    pub database: Arc<dyn Database>,
    pub me: NodeId,
    pub lease: Lease,
    /// The state of the tables, as this program knows it.
    pub known: watch::Receiver<Known>,
    pub messages: Messages,
    pub refused: Arc<RefusedEvents>,
    pub emits_dropped: Counter,
    pub started: Instant,
    /// Which events were wanted at the last read: those of all programs that run the processor.
    pub wanted: Mutex<Criteria>,
    pub evidence: Arc<SharedEvidence>,
}

/// A program, as its handlers use it.
pub(super) struct ProgramHost(pub Arc<Program>);

impl Host for ProgramHost {
    async fn lease_held(&self) {
        self.0.lease.held().await;
    }

    fn accept(&self, event: &LogEvent, replaying: bool, verdict: Verdict, emitted: &mut Emitted) -> Option<Fault> {
        let fault = fault_of(self.0.emit(event, replaying, verdict, emitted), self.random());
        // Not every database can store the character NUL in a text.
        fault.map(|fault| Fault { cause: fault.cause.replace('\0', "\u{fffd}"), ..fault })
    }

    fn wants(&self, event: &LogEvent) -> bool {
        self.0.wanted.lock().matches_event(&event.event)
    }

    fn part_of_limit(&self) -> f64 {
        let state = &self.0.known.borrow().state;
        state.processors.get(&self.0.id).map_or(1.0, |processor| part_of_limit(state, processor, self.0.me))
    }

    fn deadline(&self) -> Option<Duration> {
        let Program { runner, known, id, .. } = &*self.0;
        (runner.takes_default_deadline() && known.borrow().state.has_default_deadline(*id)).then_some(DEFAULT_DEADLINE)
    }

    async fn after_emit(&self, event: &LogEvent, verdict: Verdict) -> Verdict {
        let Verdict::Emitted { events } = &verdict else { return verdict };
        match self.0.repetition(event, events).await {
            Ok(None) => verdict,
            Ok(Some(repetition)) => verdict_on_feedback(repetition, &self.0.name, event.position),
            Err(error) => Verdict::unable(format!("failed to find the causes of the event: {error}")),
        }
    }

    fn random(&self) -> u16 {
        rand::random()
    }
}

impl DeadLetterHost for ProgramHost {
    async fn dead_letter(&self, _: &SequenceKey, position: Position) -> Result<Arc<LogEvent>, String> {
        self.0.event(position).await
    }

    fn next_dead_letter(
        &self,
        lease: SequenceLease,
        sequence: &SequenceKey,
        position: Position,
    ) -> Option<NextDeadLetter> {
        let known = self.0.known.borrow();
        NextDeadLetter::after(known.state.processors.get(&self.0.id)?, self.0.me, lease, sequence, position)
    }
}

impl Program {
    /// Moves the events of a verdict into `emitted`, and returns the verdict on the handled event. Events that cannot
    /// be appended are a failure of the handler.
    fn emit(&self, event: &LogEvent, replaying: bool, verdict: Verdict, emitted: &mut Emitted) -> Verdict {
        let Verdict::Emitted { events } = verdict else { return verdict };
        if replaying && !self.runner.emits_in_replay() {
            count_dropped_emits(&self.name, &self.emits_dropped, events.len());
            return Verdict::Handled;
        }
        if let Some(cause) = self.refused.take(event.position) {
            return Verdict::retry(cause);
        }
        let cause = Cause { processor: &self.name, version: 1, component: "", context: self.definition.context, event };
        let prepared = prepare_emitted(events, &cause, &LIMITS);
        match prepared.and_then(|events| events.iter().try_for_each(check_payload).map(|()| events)) {
            Ok(mut events) => {
                evener_api::internal::former_types::take(&mut events);
                let mut output = events.into();
                add_cause(&mut output, &event.event, &LIMITS, 0);
                emitted.push((event.position, output));
                Verdict::Handled
            }
            Err(cause) => Verdict::retry(cause),
        }
    }

    /// Returns how a reaction to an event would continue a [loop](evener_core::effects::feedback).
    async fn repetition(&self, handled: &LogEvent, reaction: &[Event]) -> Result<Option<Repetition>, String> {
        let is_named = self.runner.names_type(handled.kind())
            || self.definition.criteria.0.iter().flat_map(|item| &item.types).any(|it| it == handled.kind());
        let Some(mut chain) = Chain::of(&handled.event).filter(|_| !is_named) else { return Ok(None) };
        while let Some(id) = chain.missing().map(|origin| origin.cause) {
            let position = page::position_of(&*self.database, self.definition.context, id).await;
            let Some(position) = position.map_err(|error| error.to_string())? else { break };
            chain.push(&self.event(position).await?.event);
        }
        Ok(chain.repetition((split(&self.name).0, ""), reaction, false))
    }

    /// Returns the time of its machines.
    pub(super) fn now(&self) -> Moment {
        // Rounded up, so that a moment that was waited for is never in the future.
        let elapsed = self.started.elapsed() + Duration::from_micros(999);
        Moment(u64::try_from(elapsed.as_millis()).unwrap_or(u64::MAX))
    }

    /// Returns when a moment is.
    pub(super) fn instant(&self, at: Moment) -> Instant {
        self.started + Duration::from_millis(at.0)
    }

    /// Returns the name of the present version, if this one follows it.
    pub(super) fn followed(&self) -> Option<String> {
        let state = self.known.borrow().state.clone();
        let processor = state.processors.get(&self.id).filter(|processor| processor.role == Role::Next)?;
        state.present_version(processor).map(|present| present.definition.name.clone())
    }

    /// Returns the head, and the criteria with which the events before it are read: those of all programs.
    pub(super) async fn read_wanted(&self) -> Result<(Position, Criteria), ApiError> {
        let (head, all) = self.database.wanted(&self.definition).await?;
        // Those of a later version of Evener may have another form; its programs handle their events themselves.
        let all = all.iter().filter_map(|json| serde_json::from_str::<Criteria>(json).ok());
        let criteria = all.fold(self.definition.criteria.clone(), |joined, other| joined.joined(&other));
        self.wanted.lock().clone_from(&criteria);
        Ok((head, criteria))
    }

    /// Reads one event.
    pub(super) async fn event(&self, position: Position) -> Result<Arc<LogEvent>, String> {
        let (context, to) = (self.definition.context, Some(position.next()));
        let read = Read { context, from: position, to, ..Read::default() };
        let page = page::read(&*self.database, &read).await.map_err(|error| error.to_string())?;
        let stored =
            page.events.into_iter().next().ok_or_else(|| format!("there is no event at position {position}"))?;
        Ok(Arc::new(LogEvent::from(stored)))
    }

    /// Makes the checkpoint of a claim, for handlers that take a `Checkpoint`.
    pub(super) fn checkpoint(&self, segment: Segment, epoch: Epoch) -> Arc<SegmentCheckpoint> {
        let (known, id) = (self.known.clone(), self.id);
        let state = move |look: &mut dyn FnMut(&evener_core::state::State, ProcessorId)| {
            let state = known.borrow().state.clone();
            look(&state, id);
        };
        Arc::new(SegmentCheckpoint::new(self.name.clone(), Arc::new(state), segment, epoch))
    }
}
