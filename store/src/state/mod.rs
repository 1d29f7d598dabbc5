//! Copies of the replicated state: in the checkpoint file, and in the log itself.

pub mod baseline;
pub mod checkpoint;
