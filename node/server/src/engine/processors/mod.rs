//! How far processors have come: their lag, their dead letters, and what has become of one event.

pub(super) mod busiest;
pub(super) mod database;
pub(crate) mod dead_letters;
pub(super) mod handled;
mod handling;
pub(crate) mod lag;
pub(super) mod limit;
mod replay;
mod tree;
