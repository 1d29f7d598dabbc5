//! Cancelling one timer, with an answer that says whether the request has ended it.
//!
//! The request stores one of two records, so a repetition finds the first answer. The record of a cancellation is
//! stored only together with the end of the very timer that was read, which may fire first.

use evener_core::{
    command::{Command, Outcome, RefusalReason},
    common::ContextId,
    events::{
        append::{Append, Checked, Request, Stamp},
        timer::{self, Effect, Guard, Seen, TimerChange},
    },
};
use evener_store::events::timer::to_record;
use tokio::time::{Instant, timeout_at};
use uuid::Uuid;

use super::Cluster;
use crate::{
    cluster::append::answer_of,
    error::{Error, ErrorReason},
    propose::proposal::Group,
};

/// The number of the record of a request that has found no timer. No other request has so many records.
const NOT_PENDING: u64 = u32::MAX as u64;

impl Cluster {
    /// Cancels a timer, and returns whether this request has ended one, also if it is repeated.
    ///
    /// # Errors
    ///
    /// Those of [`Cluster::append`].
    pub async fn cancel_timer(&self, context: ContextId, key: &str, request: Uuid) -> Result<bool, Error> {
        self.check_running()?;
        let (deadline, change) = (Instant::now() + self.config.proposer.deadline, [TimerChange::new(key.into(), None)]);
        let mut last = self.barrier().await?;
        timer::within(&self.state().limits, &[], &change)?;
        if let Some(Outcome::Refused(why)) = self.state().timers_refusal(context, [].into_iter()) {
            return Err(why.into());
        }
        let [ended, not_pending] = [0, NOT_PENDING].map(|nth| {
            let events = vec![to_record(self.own_record_id(context, request, nth), context, &change[0])];
            Request { context: ContextId::TIMERS, request, events, ..Request::default() }
        });
        let late = || Error::unknown("this node has not received the cancellation's entry in time");
        while Instant::now() < deadline {
            timeout_at(deadline, self.applied_state.view.wait_applied(last)).await.map_err(|_| late())?;
            let (pending, as_of) = self.with_state(|state, last| (state.timers.get(context, key), last));
            // The index follows the state, and must have an earlier attempt that has ended the timer.
            self.applied_state.view.wait_applied(as_of).await;
            let Some(ended_stamp) = self.unless_stored(&ended, deadline).await? else { return Ok(true) };
            let Some(stamp) = self.unless_stored(&not_pending, deadline).await? else { return Ok(false) };
            let (append, effect) = match pending {
                Some(timer) => {
                    let seen = Seen { key: key.into(), record: timer.record, as_of };
                    (Append::new(ended.clone(), ended_stamp), Effect::Drop(context, seen))
                }
                None => {
                    let nothing = Effect::Change { context, guard: Guard::default(), steps: Vec::new() };
                    (Append::new(not_pending.clone(), stamp), nothing)
                }
            };
            self.check_disk()?;
            let command = Command::Append(Append { timers: Some(effect.into()), ..append });
            let (index, outcomes) = self.proposer.propose(Group::new(ContextId::TIMERS, &[command])).await?;
            let outcome = outcomes.into_iter().next();
            if outcome != Some(Outcome::Refused(RefusalReason::Outdated))
                && let Some(answer) = answer_of(outcome)
            {
                return answer.map(|_| pending.is_some());
            }
            last = index;
        }
        Err(late())
    }

    /// Checks the append of a record; returns `None` if it is stored already.
    pub(super) async fn unless_stored(&self, record: &Request, deadline: Instant) -> Result<Option<Stamp>, Error> {
        match self.check(record, deadline).await {
            Ok(Checked::Passed(stamp)) => Ok(Some(stamp)),
            Ok(Checked::Answered(_)) => Ok(None),
            Err(error) if error.reason == Some(ErrorReason::OnlyStubs) => Ok(None),
            Ok(Checked::Refused(refusal)) => Err(refusal.into()),
            Err(error) => Err(error),
        }
    }
}
