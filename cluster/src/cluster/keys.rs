//! The part of appends in [idempotency keys](evener_core::events::idempotency).

use evener_core::{
    command::Command,
    common::{ContextId, FeatureLevel, LogIndex, Position},
    events::{
        EventContent,
        append::{Append, Checked, Condition, Request, Stamp},
        idempotency::{KeySpace, key_tag},
        timer::{Effect, Guard, TimerChange},
        tracking::Tracking,
    },
};
use tokio::time::Instant;

use super::Cluster;
use crate::{error::Error, propose::proposal::Group};

impl Cluster {
    /// Returns the keys of a context.
    #[must_use]
    pub fn key_space(&self, context: ContextId) -> KeySpace {
        KeySpace { context, since: self.deleted_at(context) }
    }

    /// Returns the tags for the first record of a request without events: none unless it has a key. The key of its
    /// first timer may list the other tags of the decision.
    pub(super) fn key_record_tags(&self, request: &Request, changes: &[TimerChange]) -> Vec<String> {
        let Some(key) = key_tag(&request.conditions) else { return Vec::new() };
        let listed = changes.first().map(|change| change.key.as_str()).filter(|listed| listed.starts_with(key));
        self.key_space(request.context).record_tags(listed.unwrap_or(key).split(' '))
    }

    /// Returns the group of a checked append that has a key.
    pub(super) async fn keyed_group(
        &self,
        loaded: Option<LogIndex>,
        request: &Request<impl EventContent>,
        stamp: Stamp,
        deadline: Instant,
    ) -> Result<Group, Error> {
        let guard = self.key_guard(request.context, &request.conditions, deadline).await?;
        let timers = guarded(request.context, None, guard);
        let append = Append { loaded, timers, ..Append::new(request.owned(), stamp) };
        Ok(Group::new(request.context, &[Command::Append(append)]))
    }

    /// Checks that no decision which only changes timers has the key of an append. Returns the guard that continues
    /// the check in the log, if the append has a key and all members evaluate that guard.
    pub(super) async fn key_guard(
        &self,
        context: ContextId,
        conditions: &[Condition],
        deadline: Instant,
    ) -> Result<Option<Guard>, Error> {
        let Some(key) = key_tag(conditions) else { return Ok(None) };
        let conditions = vec![Condition { criteria: self.key_space(context).criteria([key]), marker: Position(0) }];
        // Without events or the position of a source, a check would not look at the conditions.
        let tracking = Some(Tracking::default());
        let records = Request { context: ContextId::TIMERS, conditions, tracking, ..Request::default() };
        match self.check(&records, deadline).await? {
            Checked::Passed(Stamp { checked_to, .. }) => {
                let guard = Guard { checked_to, conditions: records.conditions, expect: Vec::new() };
                Ok((self.state().level >= FeatureLevel::SAFE_DEFAULTS).then_some(guard))
            }
            Checked::Refused(refusal) => Err(refusal.into()),
            Checked::Answered(_) => unreachable!("only events are repeated"),
        }
    }
}

/// Adds a guard to what an append with events does to timers.
pub(super) fn guarded(context: ContextId, effect: Option<Box<Effect>>, guard: Option<Guard>) -> Option<Box<Effect>> {
    let Some(guard) = guard else { return effect };
    let steps = match effect.map(|effect| *effect) {
        None => Vec::new(),
        Some(Effect::Change { steps, .. }) => steps,
        Some(other) => unreachable!("a request only changes timers: {other:?}"),
    };
    Some(Box::new(Effect::Change { context, guard, steps }))
}
