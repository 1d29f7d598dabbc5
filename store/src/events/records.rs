//! Reads the records of timers.

use evener_core::{
    common::{ContextId, LogIndex, Position},
    events::Event,
};

use super::{EventReader, FETCH_BYTES_MAX, PAGE_BYTES_MAX, ReadError};
use crate::encoding::codec::take_event;

impl EventReader {
    /// Returns the records at these ascending positions, or as many of the first ones as fit into a page.
    ///
    /// # Errors
    ///
    /// The disk or the archive fails, or an entry is missing or cannot be decoded.
    pub fn records(&self, positions: &[Position]) -> Result<Vec<Event>, ReadError> {
        let mut locations = Vec::with_capacity(positions.len());
        for run in positions.chunk_by(|one, next| one.next() == *next) {
            let end = locations.len() + run.len();
            while locations.len() < end {
                let position = positions[locations.len()];
                let found = self.index.run(ContextId::TIMERS, position, end - locations.len())?;
                if found.is_empty() {
                    return Err(ReadError::Missing { position, index: LogIndex(0) });
                }
                locations.extend(found);
            }
        }
        let (mut records, mut bytes) = (Vec::with_capacity(positions.len()), 0);
        self.fetch_each(&locations, FETCH_BYTES_MAX, |_, _, event| {
            records.push(take_event(event)?);
            bytes += event.len();
            Ok(bytes >= PAGE_BYTES_MAX)
        })?;
        Ok(records)
    }
}
