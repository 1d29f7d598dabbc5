//! Events that handlers emitted: each command is checked against the history applied here, then proposed to the log.

use evener_core::{
    command::{Command, Emit, Outcome, commands_of},
    common::{ContextId, Limits, LogIndex},
    events::{
        Event,
        append::{self, Append, Checked, History, Refusal, Request},
        timer::TimerChange,
    },
};
use evener_store::events::history::{HistorySearch, SHORT_CHECK_PROBES_MAX};
use futures::future::try_join_all;
use tokio::time::Instant;

use super::Cluster;
use crate::{error::Error, propose::proposal::Group};

impl Cluster {
    /// Stores events that handlers emitted in `context`, with their changes of timers, and waits until that is applied
    /// here. The commands enter the log in their order, and each is processed separately. Emitted events whose ids are
    /// stored already are left out.
    ///
    /// # Errors
    ///
    /// As [`Cluster::append`]. Some of the commands may have been processed.
    pub async fn emit(&self, context: ContextId, emits: Vec<(Emit, Vec<TimerChange>)>) -> Result<Vec<Outcome>, Error> {
        self.check_running()?;
        let (mut emits, mut timers): (Vec<_>, Vec<Vec<_>>) = emits.into_iter().unzip();
        let bytes =
            |(emit, timers): (&Emit, &Vec<_>)| emit.bytes() + timers.iter().map(TimerChange::bytes).sum::<usize>();
        let sizes: Vec<usize> = emits.iter().zip(&timers).map(bytes).collect();
        // The records of timers are stored before the log can refuse their command. One that is sent again must not
        // store them again, because they may have been erased since.
        if timers.iter().flatten().any(TimerChange::has_record) {
            self.barrier().await?;
            let state = self.state();
            for (emit, timers) in emits.iter_mut().zip(&mut timers) {
                if state.strip_if_past(emit) {
                    timers.clear();
                }
            }
        }
        if timers.iter().any(|timers| !timers.is_empty()) {
            Box::pin(self.keep_schedules(context, timers.iter_mut().flatten().collect(), false)).await?;
            let (timers, deadline) = (Vec::from_iter(timers.iter().map(Vec::as_slice)), self.config.proposer.deadline);
            let effects = Box::pin(self.store_timers(context, &timers, Instant::now() + deadline)).await?;
            emits.iter_mut().zip(effects).for_each(|(emit, effect)| emit.append.timers = effect);
        }
        let commands = self.checked(context, emits)?;
        self.check_levels(&commands)?;
        if commands.iter().filter_map(Command::append).any(|append| !append.events.is_empty()) {
            self.check_disk()?;
        }
        let settings = &self.config.proposer;
        let together = commands_of(&sizes, settings.entry_bytes_max, settings.entry_commands_max);
        let decided = together.into_iter().map(|range| self.proposer.propose(Group::new(context, &commands[range])));
        let decided = try_join_all(decided).await?;
        let last = decided.iter().map(|(index, _)| *index).max().unwrap_or(LogIndex(0));
        self.applied_state.view.wait_applied(last).await;
        Ok(decided.into_iter().flat_map(|(_, outcomes)| outcomes).collect())
    }

    /// Returns the commands as the log stores them: without events that it has already.
    fn checked(&self, context: ContextId, emits: Vec<Emit>) -> Result<Vec<Command>, Error> {
        let limits = self.state().limits;
        let past = HistorySearch::of(context, &self.events, SHORT_CHECK_PROBES_MAX);
        let check = |mut emit: Emit| {
            let Append { events, timers, .. } = emit.append;
            emit.append = Append { timers, ..new_events(&past, &limits, context, events)? };
            Ok(Command::Emit(emit))
        };
        let commands = emits.into_iter().map(check).collect::<Result<_, Error>>();
        past.checked(commands)?
    }
}

/// Returns the append of those events that are not stored yet. The id of an emitted event follows from the event for
/// which it was emitted, so one with the same id was emitted for the same event before a reset.
fn new_events(
    past: &HistorySearch<'_>,
    limits: &Limits,
    context: ContextId,
    events: Vec<Event>,
) -> Result<Append, Refusal> {
    let mut request = Request { context, events, ..Request::default() };
    loop {
        match append::check(past, limits, &request) {
            Checked::Passed(stamp) => return Ok(Append::new(request, stamp)),
            Checked::Answered(_) => return Ok(Append { checked_to: past.head(context), ..Append::default() }),
            Checked::Refused(Refusal::Duplicate { stored, other }) => {
                let is_known = |event: &Event| stored.iter().chain(&other).any(|(id, _)| *id == event.id);
                request.events.retain(|event| !is_known(event));
            }
            Checked::Refused(refusal) => return Err(refusal),
        }
    }
}
