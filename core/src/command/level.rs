//! The feature level that a command needs.

use super::{Change, Command, DeadLetterMove, Operate, WorkerChange};
use crate::{
    common::FeatureLevel,
    events::{
        append::Append,
        timer::{Effect, Record},
    },
    processor::scale::Scale,
};

impl Command {
    /// Returns the command that keeps all timers from firing, or lets them fire again.
    #[must_use]
    pub fn pause_timers(is_paused: bool) -> Self {
        Self::Append(Append { timers: Some(Effect::Pause(is_paused).into()), ..Append::default() })
    }

    /// Returns the level that all members must understand before the command may be proposed; 0 if the previous
    /// release understands it.
    #[must_use]
    pub fn level(&self) -> FeatureLevel {
        let is_new = match self.append().and_then(|append| append.timers.as_deref()) {
            Some(Effect::Change { steps, .. }) => {
                steps.iter().any(|it| matches!(it.1, Some((_, Record::Continuing(..)))))
            }
            Some(effect) => matches!(effect, Effect::Rename(_)),
            None if let Self::Advance(advance) = self => {
                advance.items.iter().flat_map(|item| &item.dead_letters).any(DeadLetterMove::has_excuse)
            }
            None if let Self::HandOver(hand_over) = self => {
                hand_over.dead_letters.iter().any(DeadLetterMove::has_excuse)
            }
            None => matches!(
                self,
                Self::Previewed(..)
                    | Self::Observed(..)
                    | Self::Operate(Operate {
                        change: Change::EditKeeping(..)
                            | Change::SetLimit(..)
                            | Change::Scale(_, Some(Scale::AUTOMATIC)),
                        ..
                    })
                    | Self::Workers(WorkerChange::Automatic { .. } | WorkerChange::Reshape(..))
                    | Self::Workers(WorkerChange::AnnounceAfter(..))
            ),
        };
        if is_new { FeatureLevel::SAFE_DEFAULTS } else { FeatureLevel(0) }
    }
}
