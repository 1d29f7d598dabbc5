//! The assembly of a node from its settings.

pub mod arguments;
mod client_listener;
mod definitions;
pub mod environment;
mod layout;
pub mod running_node;
