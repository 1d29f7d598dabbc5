//! The room for proposals that wait or are under way on a node (P10).

use std::sync::Arc;

use parking_lot::Mutex;

use crate::{config::Proposer as Settings, error::Error};

/// The commands and the bytes that are reserved.
#[derive(Debug, Default)]
pub(crate) struct Capacity(Mutex<(usize, usize)>);

/// A share of a capacity, released when dropped.
#[derive(Debug, Default)]
pub(crate) struct Reservation {
    of: Arc<Capacity>,
    commands: usize,
    bytes: usize,
}

impl Capacity {
    /// Reserves room for commands with these bytes.
    ///
    /// # Errors
    ///
    /// A limit would be exceeded.
    pub(crate) fn reserve(
        self: &Arc<Self>,
        commands: usize,
        bytes: usize,
        max: &Settings,
    ) -> Result<Reservation, Error> {
        let mut taken = self.0.lock();
        if taken.0 + commands > max.commands_max {
            return Err(Error::overloaded("proposer_commands_max", max.commands_max));
        }
        if taken.1 + bytes > max.bytes_max {
            return Err(Error::overloaded("proposer_bytes_max", max.bytes_max));
        }
        *taken = (taken.0 + commands, taken.1 + bytes);
        Ok(Reservation { of: self.clone(), commands, bytes })
    }

    /// Returns the number of commands for which room is reserved.
    pub(crate) fn commands(&self) -> usize {
        self.0.lock().0
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        let mut taken = self.of.0.lock();
        *taken = (taken.0 - self.commands, taken.1 - self.bytes);
    }
}
