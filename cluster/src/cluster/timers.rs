//! Setting and cancelling timers, in the steps that [`evener_core::events::timer`] describes.

mod again;
mod cancel;
mod clock;
pub(crate) mod export;
pub(crate) mod import;
pub(crate) mod records;
pub(crate) mod recurrence;
mod renames;
mod renewal;

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use evener_core::{
    command::{Command, Outcome, commands_of},
    common::{ContextId, FeatureLevel, LogIndex, Position, Timestamp},
    erasure::compaction::DROPPED_TYPE,
    events::{
        append::{Append, Appended, Checked, Refusal, Request, Stamp},
        timer::{self, Effect, Guard, NewTimer, Record, TimerChange},
        tracking::Tracking,
    },
};
use evener_store::{encoding::payload::EncodedCommand, events::timer::to_record};
use futures::future::try_join_all;
use tokio::time::{Instant, timeout_at};
use uuid::Uuid;

use super::{Cluster, append::answer_of, keys::guarded};
use crate::{
    error::Error,
    propose::proposal::Group,
    unique_id::{IdPurpose, unique_id},
};

/// A node's own part in timers.
#[derive(Default)]
pub(crate) struct LocalTimers {
    /// The number of ids that it has given to records.
    records: AtomicU64,
    /// The milliseconds by which a test has advanced the time of timers.
    advanced_ms: AtomicU64,
}

/// The result of one attempt: the answer, or the entry that must be applied here before the next one.
enum Attempt {
    Answered(Appended),
    Retry(LogIndex),
}

impl Cluster {
    /// Appends events, of which there may be none, and changes timers of their context: all of that, or nothing. A
    /// request without events is identified by its id.
    ///
    /// # Errors
    ///
    /// Those of [`Cluster::append`].
    pub async fn append_timed(&self, request: &Request, changes: &[TimerChange]) -> Result<Appended, Error> {
        self.check_running()?;
        let deadline = Instant::now() + self.config.proposer.deadline;
        let conditions = changes.iter().flat_map(|change| &change.set).flat_map(|timer| &timer.conditions);
        let marker = conditions.clone().chain(&request.conditions).map(|condition| condition.marker).max();
        let is_known = self.knows_context(request.context)?;
        // These records are stored before the log can refuse the append. So a node that lags must first learn whether
        // it is a repetition, or it would store a timer again that has been erased since.
        let stores_first = !request.events.is_empty() && changes.iter().any(|change| change.set.is_some());
        if stores_first || !is_known || marker.is_some_and(|marker| marker > self.events.head(request.context)) {
            self.barrier().await?;
        }
        timer::within(&self.state().limits, &request.events, changes)?;
        let head = self.events.head(request.context);
        if let Some((condition, it)) = (0..).zip(conditions.clone()).find(|(_, condition)| condition.marker > head) {
            return Err(Refusal::Ahead { condition, marker: it.marker, head }.into());
        }
        let dropped = Position(1)..self.events.first(request.context);
        if let Some((condition, it)) = (0..).zip(conditions).find(|(_, condition)| dropped.contains(&condition.marker))
        {
            return Err(Refusal::Conflict { condition, position: it.marker, kind: DROPPED_TYPE.into() }.into());
        }
        let mut changes = changes.to_vec();
        self.keep_schedules(request.context, changes.iter_mut().collect(), true).await?;
        let (changes, mut is_repeated) = (&changes[..], false);
        loop {
            let attempt = match request.events.is_empty() {
                true => self.change_alone(request, changes, deadline).await,
                false => self.change_with_events(request, changes, deadline).await,
            };
            let index = match attempt {
                Ok(Attempt::Answered(appended)) => return Ok(appended),
                Ok(Attempt::Retry(index)) => index,
                // The earlier attempt may have been the second copy of one that is stored.
                Err(error) if is_repeated && error.refusal.is_none() => return Err(Error::unknown(error.message)),
                Err(error) => return Err(error),
            };
            is_repeated = true;
            let applied = timeout_at(deadline, self.applied_state.view.wait_applied(index)).await;
            if applied.is_err() || Instant::now() >= deadline {
                return Err(Error::unknown("this node has not received the append's entry in time"));
            }
        }
    }

    async fn change_with_events(
        &self,
        request: &Request,
        changes: &[TimerChange],
        deadline: Instant,
    ) -> Result<Attempt, Error> {
        let stamp = match self.check(request, deadline).await? {
            Checked::Answered(appended) => return Ok(Attempt::Answered(appended)),
            Checked::Refused(refusal) => return Err(refusal.into()),
            Checked::Passed(stamp) => stamp,
        };
        let guard = self.key_guard(request.context, &request.conditions, deadline).await?;
        self.check_disk()?;
        let timers = self.store_timers(request.context, &[changes], deadline).await?.pop().flatten();
        let timers = guarded(request.context, timers, guard);
        self.propose_attempt(request.context, Append { timers, ..Append::new(request.clone(), stamp) }).await
    }

    async fn change_alone(&self, of: &Request, changes: &[TimerChange], deadline: Instant) -> Result<Attempt, Error> {
        let (context, now) = (of.context, self.time_for_setting(changes, deadline).await?);
        let record = |(nth, change)| to_record(self.own_record_id(context, of.request, nth), context, change);
        let mut events: Vec<_> = (0..).zip(changes).map(record).collect();
        events.iter_mut().take(1).for_each(|first| first.tags.extend(self.key_record_tags(of, changes)));
        let records = Request { context: ContextId::TIMERS, request: of.request, events, ..Request::default() };
        // Without events or the position of a source, a check would not look at the conditions. It comes first, so that
        // a conflict that followed an earlier attempt is not reported without that attempt.
        let checked = self.check(&Request { tracking: Some(Tracking::default()), ..of.clone() }, deadline).await?;
        let answer = |repeated| {
            let head = self.events.head(context);
            Attempt::Answered(Appended { first: head, next: head, repeated })
        };
        let Some(stamp) = self.unless_stored(&records, deadline).await? else { return Ok(answer(true)) };
        let guard = match checked {
            Checked::Passed(Stamp { checked_to, heads }) => {
                let expect = of.expect.iter().cloned().zip(heads).collect();
                Guard { checked_to, conditions: of.conditions.clone(), expect }
            }
            Checked::Refused(refusal) => return Err(refusal.into()),
            Checked::Answered(_) => unreachable!("only events are repeated"),
        };
        self.check_disk()?;
        let step = |(nth, change): (u32, &TimerChange)| {
            (change.key.clone(), due(change, now).map(|due| (due, Record::Own(nth))))
        };
        let timers = Some(Box::new(Effect::Change { context, guard, steps: (0..).zip(changes).map(step).collect() }));
        Ok(match self.propose_attempt(ContextId::TIMERS, Append { timers, ..Append::new(records, stamp) }).await? {
            Attempt::Answered(appended) => answer(appended.repeated),
            retry @ Attempt::Retry(_) => retry,
        })
    }

    /// Returns the id of a record that a request without events stores.
    #[must_use]
    pub fn own_record_id(&self, context: ContextId, request: Uuid, nth: u64) -> Uuid {
        // A context that was created again knows no request of the deleted one.
        let deleted = self.key_space(context).since.0;
        let request = Uuid::from_u128(request.as_u128() ^ u128::from(deleted) << 64);
        unique_id(request, IdPurpose::Timer, u64::from(context.0) << 32 | nth)
    }

    async fn propose_attempt(&self, context: ContextId, append: Append) -> Result<Attempt, Error> {
        let (index, outcomes) = self.proposer.propose(Group::new(context, &[Command::Append(append)])).await?;
        answer_of(outcomes.into_iter().next()).map_or(Ok(Attempt::Retry(index)), |it| it.map(Attempt::Answered))
    }

    /// Stores the records for the changes of several appends, and returns the effect of each. A record has no effect
    /// until one of these is applied.
    pub(super) async fn store_timers(
        &self,
        context: ContextId,
        all: &[&[TimerChange]],
        deadline: Instant,
    ) -> Result<Vec<Option<Box<Effect>>>, Error> {
        let set = || all.iter().copied().flatten().filter(|change| change.has_record());
        let keys = set().filter(|change| change.set.is_some()).map(|change| change.key.as_str());
        if let Some(Outcome::Refused(why)) = self.state().timers_refusal(context, keys) {
            return Err(why.into());
        }
        let (mut places, mut now) = (Vec::new(), Timestamp(0));
        if set().next().is_some() {
            self.check_disk()?;
            now = self.time_for_setting(Vec::from_iter(set()), deadline).await?;
        }
        while places.len() < set().count() {
            let checked_to = self.records_head();
            let append = |change| {
                let events = vec![timer::record::with_cause(to_record(self.new_record_id(), context, change), change)];
                Append { checked_to, events, ..Append::default() }
            };
            let decided = self.propose_appends(ContextId::TIMERS, set().map(append).collect(), false).await?;
            let place = |(index, outcome): &(LogIndex, Outcome)| match outcome {
                Outcome::Appended(appended) => Some((appended.first, *index)),
                _ => None,
            };
            places = decided.iter().filter_map(place).collect();
            if places.len() < decided.len() {
                // Some were sent twice, or this node lags.
                let last = decided.iter().map(|(index, _)| *index).max().unwrap_or_default();
                let applied = timeout_at(deadline, self.applied_state.view.wait_applied(last)).await;
                applied.ok().filter(|()| Instant::now() < deadline).ok_or(Refusal::Retry)?;
            }
        }
        let (mut places, can_continue) = (places.into_iter(), self.check_level(FeatureLevel::SAFE_DEFAULTS).is_ok());
        let mut step = |change: &TimerChange| {
            let place = change.has_record().then(|| match places.next().expect("each has a record") {
                (position, entry) if can_continue && change.continues.is_some() => Record::Continuing(position, entry),
                (position, entry) => Record::Stored(position, entry),
            });
            (change.key.clone(), due(change, now).zip(place))
        };
        let effect = |changes: &&[TimerChange]| {
            let steps = changes.iter().map(&mut step).collect();
            (!changes.is_empty()).then(|| Box::new(Effect::Change { context, guard: Guard::default(), steps }))
        };
        Ok(all.iter().map(effect).collect())
    }

    /// Proposes appends in as few groups as possible, and returns the entry and the outcome of each.
    pub(crate) async fn propose_appends(
        &self,
        context: ContextId,
        appends: Vec<Append>,
        as_leader: bool,
    ) -> Result<Vec<(LogIndex, Outcome)>, Error> {
        // A renewal may use the disk's reserve, because the erasure that waits for it frees space.
        let is_renewal =
            |append: &Append| matches!(append.timers.as_deref(), Some(Effect::Renew(..) | Effect::Drop(..)));
        let events = appends.iter().map(|append| if is_renewal(append) { 0 } else { append.events.len() as u32 });
        let events: Vec<_> = events.collect();
        let commands: Vec<_> = appends.into_iter().map(|it| EncodedCommand::new(&Command::Append(it))).collect();
        let (sizes, settings) = (Vec::from_iter(commands.iter().map(EncodedCommand::bytes)), &self.config.proposer);
        let groups = commands_of(&sizes, settings.entry_bytes_max, settings.entry_commands_max).into_iter();
        let decided = groups.map(|range| {
            let (events, commands) = (events[range.clone()].iter().sum(), commands[range].to_vec());
            let group = Group { context, events, repeatable: !as_leader, commands };
            async move {
                if as_leader {
                    self.proposer.propose_as_leader(group).await
                } else {
                    self.proposer.propose(group).await
                }
            }
        });
        let decided = try_join_all(decided).await?.into_iter();
        Ok(decided.flat_map(|(index, outcomes)| outcomes.into_iter().map(move |outcome| (index, outcome))).collect())
    }

    fn new_record_id(&self) -> Uuid {
        unique_id(self.config.random_id, IdPurpose::Timer, self.timers.records.fetch_add(1, Relaxed))
    }

    /// Keeps all timers from firing, or lets them fire again, also after a step of the clocks.
    ///
    /// # Errors
    ///
    /// Those of [`Cluster::append`].
    pub async fn pause_timers(&self, is_paused: bool) -> Result<(), Error> {
        self.propose(Command::pause_timers(is_paused)).await?;
        if !is_paused {
            self.trust_time(true).await?;
        }
        self.barrier().await.map(drop)
    }

    /// Returns the position of the next record.
    fn records_head(&self) -> Position {
        self.events.head(ContextId::TIMERS)
    }
}

/// Returns the due time of a timer whose recurrence was checked, unless the change cancels it.
fn due(change: &TimerChange, now: Timestamp) -> Option<Timestamp> {
    let first = |timer: &NewTimer| recurrence::first_due(&timer.due, now).unwrap_or(timer::DUE_MAX);
    change.continues.or_else(|| change.set.as_ref().map(first))
}
