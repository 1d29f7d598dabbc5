//! Applies the changes of [`Orders`](crate::erasure::orders::Orders).

use crate::{command::Outcome, erasure::orders::OrdersChange, id::LogIndex, state::State};

impl State {
    pub(super) fn change_orders(&mut self, _index: LogIndex, change: &OrdersChange) -> Outcome {
        match *change {}
    }
}
