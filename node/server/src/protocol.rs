//! What an integration needs to speak another product's gRPC protocol.
//!
//! `NodeBuilder::protocol` serves it on a port of its own, with the node's TLS,
//! tokens and memory budgets. Each request has a [`Caller`] among its extensions. A [`Connection`] is the client side.

mod connection;

pub use crate::server::protocol::{Caller, Pages, Protocol, Reserved, Task, Worker};
pub use connection::Connection;

/// Returns the gRPC code that Evener's own services give to an error.
#[must_use]
pub fn code_of(error: &crate::error::ApiError) -> tonic::Code {
    crate::wire::protobuf::error::code(error)
}
