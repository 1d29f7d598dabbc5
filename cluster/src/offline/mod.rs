//! Work on the data directory of a node that is not running.

pub mod accept_loss;
pub(crate) mod replay;
pub mod restore;
mod time_reset;
pub mod verify;
