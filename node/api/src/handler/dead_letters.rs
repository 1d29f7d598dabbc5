//! A row of dead letters: the events of a sequence that was set aside, tried one after the other in one task.

use std::{future::Future, sync::Arc, time::Duration};

use evener_core::{
    command::SequenceLease,
    common::{NodeId, Position},
    processor::{Processor, dead_letter::SequenceKey},
    segment_worker::{Fault, FaultKind},
};
use tokio::time::Instant;

use super::{
    Delivery, Emitted, Handlers, Host, Runner, SequenceGuard, SequenceLocks, Timing, run::unless_unwanted, stubs,
};
use crate::event::LogEvent;

/// How long dead letters of a sequence are tried one after the other before the results are reported.
const TRY_TIME_MAX: Duration = Duration::from_millis(100);

/// A dead letter to try.
#[derive(Clone, Copy, Debug)]
pub struct NextDeadLetter {
    /// The position of its event.
    pub position: Position,
    /// The number of the attempt.
    pub attempt: u32,
    /// Whether the event is a replay.
    pub replaying: bool,
}

impl NextDeadLetter {
    /// Returns the dead letter after the one at `position`, if `node` may still try it under this lease.
    pub fn after(
        processor: &Processor,
        node: NodeId,
        lease: SequenceLease,
        sequence: &SequenceKey,
        position: Position,
    ) -> Option<Self> {
        if processor.paused {
            return None;
        }
        let dead_letter = processor.next_dead_letter(node, lease, sequence, position)?;
        Some(Self {
            position: dead_letter.position,
            attempt: dead_letter.attempts + 1,
            replaying: dead_letter.replaying,
        })
    }
}

/// Where dead letters come from.
pub trait DeadLetterHost: Host {
    /// Returns the event of a dead letter, with its payload if that was edited.
    fn dead_letter(
        &self,
        sequence: &SequenceKey,
        position: Position,
    ) -> impl Future<Output = Result<Arc<LogEvent>, String>> + Send;

    /// Returns the next dead letter: see [`NextDeadLetter::after`].
    fn next_dead_letter(
        &self,
        lease: SequenceLease,
        sequence: &SequenceKey,
        position: Position,
    ) -> Option<NextDeadLetter>;
}

/// See the module.
pub struct DeadLetterRun<H, D> {
    /// The source of the dead letters.
    pub host: H,
    /// The pool on which handlers run.
    pub handlers: Handlers,
    /// The processor's handlers.
    pub runner: Arc<dyn Runner>,
    /// The processor's name.
    pub processor: Arc<str>,
    /// The lease under which the dead letters are tried.
    pub lease: SequenceLease,
    /// The most dead letters that are tried.
    pub calls_max: usize,
    /// The time limit of the deliveries.
    pub timing: Timing,
    /// Makes the delivery of an event from its attempt and whether it is a replay.
    pub deliver: D,
}

impl<H: DeadLetterHost, D: Fn(Arc<LogEvent>, u32, bool, SequenceGuard) -> Delivery> DeadLetterRun<H, D> {
    /// Passes the first dead letter of a sequence to the handler, and then the following ones until one is not handled
    /// or emits events. Adds what they emitted. Returns the positions that were tried, and the fault of the last one.
    pub async fn handle(
        &self,
        sequence: &SequenceKey,
        first: NextDeadLetter,
        emitted: &mut Emitted,
    ) -> (Vec<Position>, Option<Fault>) {
        let (mut positions, mut next, begun) = (Vec::new(), Some(first), Instant::now());
        let mut fault = None;
        while let Some(dead_letter) = next {
            positions.push(dead_letter.position);
            fault = self.handle_one(sequence, dead_letter, emitted).await;
            let ends = fault.is_some()
                || self.timing.is_abandoned()
                || !emitted.is_empty()
                || positions.len() >= self.calls_max
                || begun.elapsed() > TRY_TIME_MAX;
            next = if ends { None } else { self.host.next_dead_letter(self.lease, sequence, dead_letter.position) };
        }
        (positions, fault)
    }

    async fn handle_one(
        &self,
        sequence: &SequenceKey,
        dead_letter: NextDeadLetter,
        emitted: &mut Emitted,
    ) -> Option<Fault> {
        let NextDeadLetter { position, attempt, replaying } = dead_letter;
        let event = match self.host.dead_letter(sequence, position).await {
            Ok(event) => event,
            // The event could not be read, so the handler was not called.
            Err(cause) => {
                return Some(Fault { cause, kind: FaultKind::Unable, after: None, random: self.host.random() });
            }
        };
        let processor = SequenceLocks::of_processor(&self.processor);
        let has_deadline = || self.timing.allowed.or(self.runner.deadline()).is_some();
        let guard = match self.handlers.sequence_locks().lock_in_time(processor, sequence.hash(), has_deadline).await {
            Ok(guard) => guard,
            Err(verdict) => return self.host.accept(&event, replaying, verdict, emitted),
        };
        self.host.lease_held().await;
        let begun = Instant::now();
        let delivery = (self.deliver)(event.clone(), attempt, replaying, guard);
        let verdict = stubs::one(&self.host, delivery, |delivery| self.handlers.run(&self.runner, delivery)).await;
        let verdict = unless_unwanted(&self.host, &event, verdict);
        self.host.observe(begun.elapsed());
        self.host.accept(&event, replaying, verdict, emitted)
    }
}
