//! Applies the changes of [`Retention`](crate::erasure::retention::Retention).

use crate::{command::Outcome, erasure::retention::RetentionChange, id::LogIndex, state::State};

impl State {
    pub(super) fn change_retention(&mut self, _index: LogIndex, change: &RetentionChange) -> Outcome {
        match *change {}
    }
}
