//! Applies the changes of [`Custody`](crate::erasure::custody::Custody).

use crate::{command::Outcome, erasure::custody::CustodyChange, id::LogIndex, state::State};

impl State {
    pub(super) fn change_custody(&mut self, _index: LogIndex, change: &CustodyChange) -> Outcome {
        match *change {}
    }
}
