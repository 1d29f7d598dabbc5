//! The tags and keys that erasures [conceal](evener_core::events::conceal).

use evener_core::common::{ContextId, Position};

use super::{EventReader, ReadError};
use crate::{encoding::codec::borrow_event, index::Names};

impl EventReader {
    /// Returns a reader whose stubs keep their tags and keys, so that they have the sequences of their events. Nothing
    /// that it reads may be shown.
    #[must_use]
    pub fn for_routing(&self) -> Self {
        Self { names: Names::Stored, ..self.clone() }
    }

    /// Returns whether the event at a position is erased together with its tags and its key, or is dropped.
    ///
    /// # Errors
    ///
    /// The disk fails, or the entry of the event is missing or cannot be decoded.
    pub fn is_concealed(&self, context: ContextId, position: Position) -> Result<bool, ReadError> {
        if position < self.first(context) {
            return Ok(true);
        }
        let mut is_concealed = false;
        self.fetch_stored(&self.index.run(context, position, 1)?, 0, |location, own, event| {
            is_concealed = self.index.conceals(own, location.index, &borrow_event(event)?);
            Ok(true)
        })?;
        Ok(is_concealed)
    }
}
