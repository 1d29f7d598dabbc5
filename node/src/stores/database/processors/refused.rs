//! Emitted events that the database refused, for example because of a constraint of its owner.

use std::collections::BTreeMap;

use evener_core::common::Position;
use parking_lot::Mutex;

use crate::{codes, error::ApiError, stores::database::events::REFUSAL};

/// The events for which a handler emitted what the database refused, with the cause. Each is handled once more, and its
/// result is this cause: the result of the first time was reported as a success.
#[derive(Default)]
pub(super) struct RefusedEvents(Mutex<BTreeMap<Position, String>>);

impl RefusedEvents {
    /// Adds an event if the error means that the database refuses what was emitted for it, now and later.
    pub(super) fn insert_if_refused(&self, handled: Position, error: &ApiError) {
        if error.is(&codes::BAD_EVENT) {
            let why = error.message.trim_start_matches(REFUSAL);
            let cause = format!("the database cannot store what the handler emitted: {why}");
            self.0.lock().insert(handled, cause);
        }
    }

    pub(super) fn contains(&self, handled: Position) -> bool {
        self.0.lock().contains_key(&handled)
    }

    /// Removes an event and returns the cause.
    pub(super) fn take(&self, handled: Position) -> Option<String> {
        self.0.lock().remove(&handled)
    }
}
