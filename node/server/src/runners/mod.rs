//! Handlers outside this process: programs, webhooks, and clients that connect.

pub(crate) mod exec;
pub(crate) mod remote;
pub(crate) mod webhook;
