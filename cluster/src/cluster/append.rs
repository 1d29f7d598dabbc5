//! Appends: checked against the state applied here, then proposed to the log.

use std::{
    borrow::Cow,
    sync::{Arc, atomic::Ordering::Relaxed},
};

use evener_core::{
    command::{Invalid, NotFound, Outcome, RefusalReason},
    common::{ContextId, Limits, LogIndex, Position},
    events::{
        EventContent, ReadVersion,
        append::{self, Appended, Checked, Refusal, Request, Stamp},
        context,
        idempotency::key_tag,
    },
};
use evener_store::events::{
    PAGE_PROBES_MAX,
    history::{HistorySearch, SHORT_CHECK_PROBES_MAX},
};
use tokio::time::{Instant, timeout_at};

use super::{Cluster, propose::RETRY_DELAY, read_version::outdated};
use crate::{
    error::{Class, Error, ErrorReason},
    liveness::disk_reserve,
    propose::{
        proposal::Group,
        refusal::{AppendRefusal, Unrepaired},
    },
    queues::searches::SearchPhase,
};

/// What makes a condition cheaper.
const NARROWER: &str = "read with the same criteria first and use the marker of that read, or add a rare tag";

impl Cluster {
    /// Awaits appends that are made together: they enter the log together, unless some need a longer check.
    pub async fn together<T>(&self, appends: impl Future<Output = T>) -> T {
        self.proposer.together(appends).await
    }

    /// Appends events: all or none.
    ///
    /// # Errors
    ///
    /// After an error of [`Class::Unknown`] the events may have been stored: retry with the same ids. After any other
    /// error they were not.
    pub async fn append(&self, request: &Request<impl EventContent + Clone>) -> Result<Appended, Error> {
        self.append_on(None, request).await
    }

    /// Appends the events of a decision, unless its [read version](Self::read_version) is out of date at their place in
    /// the log.
    ///
    /// # Errors
    ///
    /// That, or those of [`append`](Self::append).
    pub async fn append_on(
        &self,
        read_version: Option<&ReadVersion>,
        request: &Request<impl EventContent + Clone>,
    ) -> Result<Appended, Error> {
        self.check_running()?;
        let deadline = Instant::now() + self.config.proposer.deadline;
        // Rare waits are boxed: an append's future is moved several times on its way to a task, and would be
        // kilobytes long if it held all of them in place.
        if !self.knows_context(request.context)? {
            Box::pin(self.wait_for_context(request.context, deadline)).await?;
        }
        // The marker may come from a read on a node that has applied more of the log than this one.
        let marker = request.conditions.iter().map(|condition| condition.marker).max();
        if marker.is_some_and(|marker| marker > self.events.head(request.context)) {
            Box::pin(self.barrier()).await?;
        }
        self.check_and_propose(request, read_version, deadline, None).await
    }

    /// Checks and proposes an append until the log has decided on it. `retry` is the entry in which the log has
    /// answered an earlier attempt with [`Refusal::Retry`].
    pub(super) async fn check_and_propose(
        &self,
        request: &Request<impl EventContent + Clone>,
        read_version: Option<&ReadVersion>,
        deadline: Instant,
        mut retry: Option<LogIndex>,
    ) -> Result<Appended, Error> {
        let mut request = Cow::Borrowed(request);
        loop {
            // Too many entries lie between the check and the append's place, or one with the same id, which may be an
            // earlier attempt: it is checked again, up to that place.
            if let Some(index) = retry {
                let applied = Box::pin(timeout_at(deadline, self.applied_state.view.wait_applied(index))).await;
                applied.map_err(|_| Error::unknown("this node has not received the append's entry in time"))?;
            }
            // The check runs outside apply, against the state applied here. A request refused now would be refused
            // at its place in the log too, because history only grows.
            let is_repeated = retry.is_some();
            let unknown = |error: Error| if is_repeated { Error::unknown(error.message) } else { error };
            // Before the check, which then finds any earlier attempt that was stored while the read version held.
            let is_outdated = read_version.is_some_and(|version| self.state().outdates(*version));
            let stamp = match self.check(&request, deadline).await.map_err(unknown)? {
                Checked::Answered(appended) => return Ok(appended),
                Checked::Passed(_) | Checked::Refused(Refusal::Ahead { .. }) if is_outdated => return Err(outdated()),
                Checked::Refused(refusal) => return Err(refusal.into()),
                Checked::Passed(_) if is_repeated && Instant::now() >= deadline => return Err(Refusal::Retry.into()),
                Checked::Passed(stamp) => stamp,
            };
            // A repeated append that is already stored was answered above.
            self.check_disk()?;
            let loaded = read_version.map(|it| it.applied);
            let group = if key_tag(&request.conditions).is_some() {
                Box::pin(self.keyed_group(loaded, &request, stamp.clone(), deadline)).await.map_err(unknown)?
            } else {
                Group::append_after(loaded, &request, &stamp)
            };
            let (index, outcomes) = self.proposer.propose(group).await?;
            self.barriers.answered.fetch_max(index.0, Relaxed);
            if let Some(answer) = answer_of(outcomes.into_iter().next()) {
                return answer;
            }
            retry = Some(index);
            if !request.conditions.is_empty() {
                with_later_markers(request.to_mut(), &stamp);
            }
        }
    }

    /// Returns whether a context is known here, or an error if events cannot be appended to it.
    pub(super) fn knows_context(&self, context: ContextId) -> Result<bool, Error> {
        let state = self.state();
        match state.contexts.get(&context).filter(|_| self.is_own(&state)) {
            // Its head depends on other contexts, so the log would record the refusal with a position that changes.
            Some(context) if !context.merges.is_empty() => {
                Err(RefusalReason::Invalid(Invalid::MergedContext(context.name.clone())).into())
            }
            known => Ok(known.is_some()),
        }
    }

    /// Waits for a context that may have been created on another node a moment ago.
    async fn wait_for_context(&self, context: ContextId, deadline: Instant) -> Result<(), Error> {
        self.wait_bootstrapped(deadline).await?;
        if !self.knows_context(context)? {
            self.barrier().await?;
        }
        self.knows_context(context)?
            .then_some(())
            .ok_or_else(|| RefusalReason::NotFound(NotFound::Context(context)).into())
    }

    /// Checks an append against the state applied here.
    pub(crate) async fn check(
        &self,
        request: &Request<impl EventContent>,
        deadline: Instant,
    ) -> Result<Checked, Error> {
        let checked = self.check_here(request, deadline).await;
        let Some(position) = first_found(&checked).filter(|_| !context::FIXED.contains(&request.context)) else {
            return checked;
        };
        // The ids may be those of a deleted context of this name, and then nothing has stored these events.
        Box::pin(async move {
            self.barrier().await?;
            let is_deleted = position < self.state().start(request.context);
            if is_deleted { self.check_here(request, deadline).await } else { checked }
        })
        .await
    }

    /// Checks an append without catching up. A check that reads far back continues on a search thread.
    async fn check_here(&self, request: &Request<impl EventContent>, deadline: Instant) -> Result<Checked, Error> {
        let limits = self.state().limits;
        if let Some(checked) = self.check_briefly(request, &limits) {
            return Ok(checked);
        }
        Box::pin(timeout_at(deadline, self.check_far_back(request.owned(), limits))).await.unwrap_or_else(|_| {
            let message =
                format!("the conditions were not checked within {:?}: {NARROWER}", self.config.proposer.deadline);
            Err(Error::new(Class::Overloaded, message).retry_after(RETRY_DELAY))
        })
    }

    /// Checks an append if that takes about a millisecond at most.
    pub(crate) fn check_briefly(&self, request: &Request<impl EventContent>, limits: &Limits) -> Option<Checked> {
        // After an error, the longer check repairs the index, or fails as well.
        let past = HistorySearch::of(request.context, &self.quick_events, SHORT_CHECK_PROBES_MAX);
        let check = || check_in(&past, limits, request).ok().flatten();
        // The load of a decision has just read the same pages of the index.
        if request.is_guarded() { self.events.cache().load(check) } else { check() }
    }

    /// Checks an append among the short reads, among the long ones if it takes as long as a few pages, and otherwise in
    /// a queue of its own: so checks delay only those of a similar length.
    async fn check_far_back(&self, request: Request, limits: Limits) -> Result<Checked, Error> {
        let (request, max) = (Arc::new(request), self.config.searches.condition_probes_max);
        let (short, long) = (2 * SHORT_CHECK_PROBES_MAX, 4 * PAGE_PROBES_MAX);
        for (queue, probes) in [(&self.short_searches, short), (&self.searches, long), (&self.long_checks, max)] {
            let (events, request, probes) = (self.events.clone(), request.clone(), probes.min(max));
            let check = move |cancelled| {
                check_in(&HistorySearch::of(request.context, &events, probes).until(cancelled), &limits, &request)
            };
            if let Some(checked) = queue.run(SearchPhase::Start, check).await?? {
                return Ok(checked);
            }
        }
        // The probes differ between nodes, so another one may have stored an earlier attempt.
        self.barrier().await?;
        if let Some(checked) = check_in(&HistorySearch::of(request.context, &self.events, 0), &limits, &request)? {
            return Ok(checked);
        }
        let message =
            format!("the conditions need more than {max} probes of the index (condition_probes_max): {NARROWER}");
        Err(Error { reason: Some(ErrorReason::ConditionBudget), ..Error::new(Class::Invalid, message) })
    }

    /// Waits until the first entry of the log is applied here. Before that, a node that has just joined knows no
    /// contexts and no limits, and would refuse requests that the cluster accepts.
    async fn wait_bootstrapped(&self, deadline: Instant) -> Result<(), Error> {
        let mut applied = self.applied();
        let bootstrapped = timeout_at(deadline, applied.wait_for(|_| self.is_bootstrapped())).await;
        let late =
            || Error::new(Class::Overloaded, "this node has not received the cluster's log yet; ask another one");
        bootstrapped.map(|_| ()).map_err(|_| late().retry_after(RETRY_DELAY))
    }

    /// Returns why appends are refused, or `None` if they are accepted: the disk reserve is reached, or damage is not
    /// repaired.
    pub(crate) fn append_refusal(&self) -> Option<AppendRefusal> {
        if let Some(why) = self.unrepaired.lock().as_ref().and_then(Unrepaired::refusal) {
            return Some(why);
        }
        let blocking = self.blocking_disks.borrow().clone();
        let details = || disk_reserve::refusal(&self.names_of(&blocking), *self.disk_status.borrow());
        (!blocking.is_empty()).then(|| AppendRefusal::DiskReserve(details()))
    }

    /// Returns an error while appends are refused.
    pub(crate) fn check_disk(&self) -> Result<(), Error> {
        self.append_refusal().map_or(Ok(()), |why| Err(why.into()))
    }
}

/// Returns the answer to an append that has this outcome in the log; `None` if it must be checked again.
pub(super) fn answer_of(outcome: Option<Outcome>) -> Option<Result<Appended, Error>> {
    Some(match outcome {
        Some(Outcome::Appended(appended)) => Ok(appended),
        Some(Outcome::AppendRefused(Refusal::Retry)) => return None,
        Some(Outcome::AppendRefused(refusal)) => Err(refusal.into()),
        Some(Outcome::Refused(why)) => Err(why.into()),
        other => Err(Error::unknown(format!("unexpected answer: {other:?}"))),
    })
}

/// Checks an append; returns `None` if the search ended before the result was known.
fn check_in(
    past: &HistorySearch<'_>,
    limits: &Limits,
    request: &Request<impl EventContent>,
) -> Result<Option<Checked>, Error> {
    Ok(match past.checked(append::check_with_stubs(past, limits, request))?? {
        Checked::Passed(_) if past.is_exhausted() => None,
        // A refusal stays a refusal, whatever the rest of the history holds.
        checked => Some(checked),
    })
}

/// Returns the position of an event that a check has found under one of the append's ids.
fn first_found(checked: &Result<Checked, Error>) -> Option<Position> {
    let refusal = match checked {
        Ok(Checked::Passed(_)) => return None,
        Ok(Checked::Answered(appended)) => return appended.repeated.then_some(appended.first),
        Ok(Checked::Refused(refusal)) => refusal,
        Err(error) => error.refusal.as_deref()?,
    };
    let Refusal::Duplicate { stored, other } = refusal else { return None };
    stored.first().or(other.first()).map(|(_, position)| *position)
}

/// Moves the markers of the conditions to the position up to which they were checked: no earlier event matches, so
/// earlier events need not be checked again.
fn with_later_markers<E>(request: &mut Request<E>, stamp: &Stamp) {
    for condition in &mut request.conditions {
        condition.marker = condition.marker.max(stamp.checked_to);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn future_bytes<'a, F: Future>(_: impl FnOnce(&'a Cluster, &'a Request) -> F) -> usize {
        size_of::<F>()
    }

    /// An HTTP request may hold thousands of appends, each with a future of its own that is moved several times.
    #[test]
    fn the_future_of_an_append_is_small() {
        let bytes = future_bytes(Cluster::append);
        assert!(bytes <= 1024, "{bytes} bytes");
    }
}
