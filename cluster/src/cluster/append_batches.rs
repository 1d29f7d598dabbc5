//! Appends whose callers do not keep the request, and the batches of [short ones](crate::propose::short_appends).
//!
//! A batch is checked from memory alone, on the threads of the cluster. An append that this does not decide is returned
//! to its caller, who makes it on its own: so all refusals come from one place.

use std::{pin::pin, sync::Arc, time::Duration};

use evener_core::{
    command::{Command, Outcome},
    common::{ContextId, LogIndex},
    events::{
        EventContent,
        append::{Append, Appended, Checked, Request},
    },
};
use futures::future::{self, BoxFuture, Either, FutureExt};
use tokio::time::{Instant, timeout};

use super::{Cluster, append::answer_of};
use crate::{
    error::Error,
    propose::{
        answers::drop_on,
        proposal::Group,
        proposer::Proposer,
        short_appends::{Batch, InFlight, Progress, QueuedAppend, UnfinishedAppend},
    },
};

/// The time after which a batch delays the next one no longer, so that each append has about its whole deadline.
const IN_FLIGHT_TIME: Duration = Duration::from_millis(50);

/// The future of an append. It has a name, since an opaque type would borrow the events of the request.
type StartedAppend<'c> = Either<QueuedAppend, BoxFuture<'c, Result<Appended, Box<UnfinishedAppend>>>>;

/// Closes the queue of a node when it is dropped.
struct Closing(Cluster);

impl Drop for Closing {
    fn drop(&mut self) {
        self.0.short_appends.close();
    }
}

impl Cluster {
    /// Starts an append; its future does not need the request. Short appends enter a batch.
    ///
    /// # Errors
    ///
    /// The append is not known to be stored: [`finish_append`](Self::finish_append) continues with it.
    pub fn start_append(&self, request: &Request<impl EventContent>) -> StartedAppend<'_> {
        if let Some(queued) = self.short_appends.push(request) {
            return Either::Left(queued);
        }
        let limits = self.state().limits;
        let is_usual = !request.is_guarded() && self.accepts_as_usual(request.context);
        Either::Right(match is_usual.then(|| self.check_briefly(request, &limits)).flatten() {
            Some(Checked::Passed(stamp)) => self.propose_alone(Group::append(request, &stamp)).boxed(),
            _ => {
                let unchecked = UnfinishedAppend { request: request.owned(), progress: Progress::Unchecked };
                future::err(Box::new(unchecked)).boxed()
            }
        })
    }

    async fn propose_alone(&self, group: Group) -> Result<Appended, Box<UnfinishedAppend>> {
        let (context, command) = (group.context, group.commands[0].clone());
        let decided = self.proposer.propose(group).await;
        match progress_of(&mut decided.map(|(index, outcomes)| (index, outcomes.into_iter()))) {
            Progress::Answered(Ok(appended)) => Ok(appended),
            progress => {
                let Ok(Command::Append(Append { request, events, .. })) = command.decode() else {
                    unreachable!("an append within the limits was encoded here")
                };
                let request = Request { context, request, events, ..Request::default() };
                Err(Box::new(UnfinishedAppend { request, progress }))
            }
        }
    }

    /// Returns whether nothing but the content of an append to this context can refuse, delay or change it.
    fn accepts_as_usual(&self, context: ContextId) -> bool {
        self.check_running().is_ok() && self.knows_context(context) == Ok(true) && self.append_refusal().is_none()
    }

    /// Finishes an append that its start has not stored, or returns why that has failed.
    ///
    /// # Errors
    ///
    /// Those of [`append`](Self::append).
    pub async fn finish_append(&self, append: &UnfinishedAppend) -> Result<Appended, Error> {
        let deadline = Instant::now() + self.config.proposer.deadline;
        match &append.progress {
            Progress::Unchecked => self.append(&append.request).await,
            Progress::Proposed => Err(Error::unknown("this node stopped while the proposal was under way")),
            Progress::Retry(index) => self.check_and_propose(&append.request, None, deadline, Some(*index)).await,
            Progress::Answered(answer) => answer.clone().map_err(|error| *error),
        }
    }

    /// Proposes batches until the node stops.
    pub(crate) async fn propose_batches(self) {
        let _closing = Closing(self.clone());
        loop {
            let limits = self.state().limits;
            let (batches, in_flight) = self.short_appends.take(limits).await;
            for (mut batch, in_flight) in batches.into_iter().zip(std::iter::repeat(Arc::new(in_flight))) {
                match self.check_batch(&mut batch) {
                    Some(group) => drop(tokio::spawn(propose(self.proposer.clone(), group, batch, in_flight))),
                    None => answer(batch),
                }
            }
            // Batches may be due without a pause, and Raft has the same thread.
            tokio::task::consume_budget().await;
        }
    }

    /// Returns the appends of a batch that pass their check, and marks them as proposed.
    fn check_batch(&self, batch: &mut Batch) -> Option<Group> {
        let (context, history) = (batch.context, self.events.view_of(batch.context));
        let has_same_limits = self.state().limits == batch.limits;
        let is_usual = has_same_limits
            && self.accepts_as_usual(context)
            && self.proposer.has_room(batch.callers.len(), batch.appends.bytes())
            // Such a context may have an event under another id than its own.
            && !history.has_underived_ids(context);
        if !is_usual {
            return None;
        }
        let (mut may_exist, mut events) = (history.may_have_ids(context, &batch.ids).into_iter(), 0);
        for caller in &mut batch.callers {
            if !may_exist.by_ref().take(caller.ids).fold(false, |any, one| any | one) {
                (caller.progress, events) = (Progress::Proposed, events + caller.events);
            }
        }
        let passed = (0..batch.callers.len()).filter(|nth| matches!(batch.callers[*nth].progress, Progress::Proposed));
        let commands = batch.appends.commands(passed, history.head(context));
        (events > 0).then_some(Group { context, events, repeatable: true, commands })
    }
}

/// Proposes the appends of a batch that have passed, and answers all its callers.
async fn propose(proposer: Arc<Proposer>, group: Group, mut batch: Batch, in_flight: Arc<InFlight>) {
    batch.answer(|progress| matches!(progress, Progress::Unchecked));
    let mut decided = pin!(proposer.propose(group));
    let in_time = timeout(IN_FLIGHT_TIME, &mut decided).await;
    drop(in_flight);
    let decided = match in_time {
        Ok(decided) => decided,
        Err(_) => decided.await,
    };
    let mut decided = decided.map(|(index, outcomes)| (index, outcomes.into_iter()));
    for caller in batch.callers.iter_mut().filter(|caller| matches!(caller.progress, Progress::Proposed)) {
        caller.progress = progress_of(&mut decided);
    }
    answer(batch);
}

/// Returns how far the next append of a proposal has come.
fn progress_of(decided: &mut Result<(LogIndex, impl Iterator<Item = Outcome>), Error>) -> Progress {
    match decided {
        Ok((index, outcomes)) => match answer_of(outcomes.next()) {
            Some(answer) => Progress::Answered(answer.map_err(Box::new)),
            None => Progress::Retry(*index),
        },
        Err(error) => Progress::Answered(Err(Box::new(error.clone()))),
    }
}

fn answer(batch: Batch) {
    drop_on(&batch.runtime.clone(), batch.callers.len(), batch);
}
