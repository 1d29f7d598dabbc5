//! Handlers outside this process: handler programs, webhooks and workers.

pub(crate) mod exec;
pub mod remote;
pub(crate) mod webhook;
