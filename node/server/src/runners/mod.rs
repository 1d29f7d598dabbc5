//! Handlers outside this process: programs, webhooks, and clients that connect.

pub(crate) mod exec;
pub mod remote;
pub(crate) mod webhook;
