//! What handlers need of their process: threads, and warnings that are logged once.

pub mod once;
pub mod threads;
