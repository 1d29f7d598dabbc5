//! The command bus and the query bus. Their state is in the host's memory, and delivery is at most once.
//!
//! A handler's stream is always read at once, into the bounded mailboxes of the calls that wait for it. A slow caller
//! therefore blocks no other call, and a handler may itself send commands and queries.

mod admission;
mod commands;
mod gather;
mod handler;
mod handlers;
mod instructions;
mod mailbox;
mod queries;
mod subscription;
mod subscriptions;

pub(crate) use admission::Admission;
pub(crate) use commands::CommandBus;
pub(crate) use queries::QueryBus;
