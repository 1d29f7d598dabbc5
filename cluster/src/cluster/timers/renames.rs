//! Recording [renamed types](evener_core::events::timer::renames).

use std::collections::BTreeSet;

use evener_core::{
    command::Outcome,
    common::{ContextId, FeatureLevel},
    events::{
        append::Append,
        timer::{
            Effect,
            renames::{Rename, Renames},
        },
    },
};

use super::Cluster;
use crate::error::Error;

impl Cluster {
    /// Records renames in a context, unless the log has them. That must precede the events with the new names.
    ///
    /// # Errors
    ///
    /// Those of [`Cluster::append`].
    pub async fn record_renames(&self, context: ContextId, renames: Vec<Rename>) -> Result<(), Error> {
        let is_new = |it: &Rename| self.state().renames.get(&context).is_none_or(|known| !known.all.contains(it));
        let new = Vec::from_iter(BTreeSet::from_iter(renames).into_iter().filter(is_new));
        if new.is_empty() {
            return Ok(());
        }
        // This node may lack the context, or the raise of the level.
        self.barrier().await?;
        if self.check_level(FeatureLevel::SAFE_DEFAULTS).is_err() {
            return Ok(());
        }
        refused(new.iter().find_map(|rename| self.state().rename_refusal(context, rename)))?;
        let append = |rename| Append { timers: Some(Effect::Rename(rename).into()), ..Append::default() };
        let decided = self.propose_appends(context, new.into_iter().map(append).collect(), false).await?;
        refused(decided.into_iter().map(|(_, outcome)| outcome).find(|outcome| *outcome != Outcome::Done))
    }

    /// Returns the renames of a context.
    pub(crate) fn renames(&self, context: ContextId) -> Renames {
        self.state().renames.get(&context).cloned().unwrap_or_default()
    }
}

fn refused(outcome: Option<Outcome>) -> Result<(), Error> {
    match outcome {
        None => Ok(()),
        Some(Outcome::Refused(why)) => Err(why.into()),
        Some(other) => Err(Error::unknown(format!("unexpected answer: {other:?}"))),
    }
}
