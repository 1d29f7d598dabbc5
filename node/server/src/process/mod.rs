//! The process that a node runs in: its logs, threads, open files and health.

pub(crate) mod health;
pub(crate) mod log_writer;
pub mod logs;
pub(crate) mod open_files;
pub(crate) mod thread_progress;
pub(crate) mod usage;

pub(crate) use evener_api::internal::process::{once, threads};
