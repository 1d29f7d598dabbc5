//! The assembly of a node from its settings.

pub mod arguments;
mod client_listener;
mod definitions;
pub mod environment;
pub mod running_node;
