//! The room for proposals that wait or are under way on a node (P10).

use crate::{
    config::Proposer as Settings,
    error::Error,
    tenant::{self, Pool, PoolPermit},
};

/// The commands and the bytes that are reserved.
#[derive(Debug, Default)]
pub(crate) struct Capacity {
    commands: Pool,
    bytes: Pool,
}

/// A share of a capacity, released when dropped.
pub(crate) type Reservation = [PoolPermit; 2];

impl Capacity {
    /// Reserves room for commands with these bytes, for the tenant of this task.
    ///
    /// # Errors
    ///
    /// A limit would be exceeded.
    pub(crate) fn reserve(&self, commands: usize, bytes: usize, max: &Settings) -> Result<Reservation, Error> {
        let admit = |pool: &Pool, amount, limit, max| {
            pool.admit(tenant::current(), amount, max).ok_or_else(|| Error::overloaded(limit, max))
        };
        let commands = admit(&self.commands, commands, "proposer_commands_max", max.commands_max)?;
        Ok([commands, admit(&self.bytes, bytes, "proposer_bytes_max", max.bytes_max)?])
    }

    /// Returns the number of commands for which room is reserved.
    pub(crate) fn commands(&self) -> usize {
        self.commands.total()
    }
}
