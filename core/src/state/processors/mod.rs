//! The rules for whole processors: edits, resets, versions, workers, databases and failures.

mod added;
mod blame;
mod databases;
pub(super) mod delivery_status;
mod drain;
mod edit;
mod past;
mod programs;
mod reset;
mod skips;
mod versions;
mod workers;
