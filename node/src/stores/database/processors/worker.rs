//! A worker with its tasks: it calls the handler for the events of one segment.

use std::{collections::VecDeque, sync::Arc};

use evener_api::internal::NextDeadLetter;
use evener_core::{
    coordinator::{
        Input::{Report, WorkerPaused},
        WorkerId,
    },
    segment::Segment,
    segment_worker::{Effect, Input, Settings},
};
use futures::FutureExt;
use tokio::task::JoinSet;

use super::{
    message::Message,
    program::{Program, ProgramHost},
    timers::{Target, Timers},
};
use crate::{
    delivery::{
        handling::{Admission, Handling, LatestReset},
        logging::failures::LINE_WAIT,
    },
    event::LogEvent,
};

/// A worker and its tasks, which end with it.
pub(super) struct RunningWorker {
    id: WorkerId,
    program: Arc<Program>,
    handling: Handling,
    tries: JoinSet<()>,
}

impl Drop for RunningWorker {
    /// Logs what has waited to be combined with more of its kind.
    fn drop(&mut self) {
        self.handling.log(self.program.now(), true);
    }
}

impl RunningWorker {
    pub(super) fn new(id: WorkerId, settings: Settings, reset: LatestReset, program: Arc<Program>) -> Self {
        let (segment, epoch) = settings.claim.unwrap_or_default();
        let checkpoint = program.checkpoint(Segment { id: segment.0, mask: settings.mask }, epoch);
        let (name, handlers) = (program.name.clone(), program.handlers.clone());
        let (sequencing, evidence) = (&program.definition.sequencing, program.evidence.clone());
        let handling =
            Handling::new(name, sequencing, settings, reset, (handlers, &program.runner), checkpoint, evidence);
        Self { id, program, handling, tries: JoinSet::new() }
    }

    /// Takes one input, and adds what follows from it to the queue and the timers of the driver.
    pub(super) fn step(&mut self, input: Input<Arc<LogEvent>>, queue: &mut VecDeque<Message>, timers: &mut Timers) {
        let (id, program, now) = (self.id, &self.program, self.program.now());
        let host = || (program.runner.clone(), ProgramHost(program.clone()));
        while self.tries.try_join_next().is_some() {}
        for effect in self.handling.step(now, input) {
            let messages = program.messages.clone();
            let answer = move |input| drop(messages.send(Message::Worker(id, input)));
            match effect {
                Effect::Run { run, works, attempt, overlap } => {
                    self.handling.run(host(), (run, overlap), (works, attempt), Admission::default(), answer)
                }
                Effect::StopRun => self.handling.stop_runs(),
                Effect::Try { sequence, position, attempt, lease, mask, replaying } => {
                    let ((segment, epoch), first) = (lease.claim(), NextDeadLetter { position, attempt, replaying });
                    let checkpoint = program.checkpoint(Segment { id: segment.0, mask }, epoch);
                    let (lease, admission) = ((lease, mask), Admission::default());
                    let tried = self.handling.try_dead_letters(host(), lease, checkpoint, sequence, first, admission);
                    self.tries.spawn(tried.map(answer));
                }
                // All dead letters are listed, at the level of the tables.
                Effect::List { .. } => {}
                Effect::Report(report) => queue.push_back(Message::Coordinator(Report(id, report))),
                Effect::ReportPaused => queue.push_back(Message::Coordinator(WorkerPaused(id))),
                Effect::WakeAt(at) => timers.wake_at(Target::Worker(id), at),
            }
        }
        if self.handling.log(now, false) {
            timers.wake_at(Target::Worker(id), now.after(LINE_WAIT));
        }
    }
}
