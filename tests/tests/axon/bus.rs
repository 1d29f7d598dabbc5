//! The buses and the control stream on real nodes, with clients that can misbehave in ways that the Java one does not.

mod access;
pub(crate) mod clients;
mod commands;
mod hosting;
mod queries;
mod subscriptions;
