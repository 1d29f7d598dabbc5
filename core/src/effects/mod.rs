//! What handlers write: checkpoints in a user's database, the records of process managers, and events that could feed
//! their own handler.

pub mod checkpoint;
pub mod feedback;
pub mod process;
