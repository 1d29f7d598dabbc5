//! The process that a node runs in: its logs, threads, open files and health.

#[cfg(server)]
pub(crate) mod health;
#[cfg(server)]
pub(crate) mod log_writer;
#[cfg(server)]
pub mod logs;
pub(crate) mod once;
#[cfg(server)]
pub(crate) mod open_files;
#[cfg(server)]
pub(crate) mod thread_progress;
pub(crate) mod threads;
#[cfg(server)]
pub(crate) mod usage;
