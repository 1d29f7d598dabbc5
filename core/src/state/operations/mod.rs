//! The changes that operators make: how each is applied, bound to its dry run, and remembered.

mod marks;
mod operate;
pub(super) mod operation;
