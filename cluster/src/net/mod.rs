//! Communication between two nodes: byte streams, messages, the handshake, and links that carry requests.

pub mod handshake;
pub mod link;
pub mod message;
#[cfg(any(test, feature = "testing"))]
pub mod sim_wire;
pub mod transport;
