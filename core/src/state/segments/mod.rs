//! The rules for the work of segments: progress, emitted events, dead letters, loans, splits and merges.

pub(super) mod advance;
mod dead_letters;
mod emit;
mod loans;
mod reshape;
