//! The client of an Evener cluster: the crate [`evener`](https://docs.rs/evener) without the server. Add it under that
//! name, which `#[derive(Event)]` and the manual use:
//!
//! ```sh
//! cargo add evener-client --rename evener
//! ```
//!
//! [`Node::connect`] returns a handle that appends, reads, decides, operates processors and handles events.
//!
//! Its types are distinct from those of `evener`. If one program uses both, for example through a shared crate of
//! events, enable the feature `node`: this crate then re-exports `evener`. So does the feature `testing`.
#![cfg(not(test))]
#![allow(rustdoc::broken_intra_doc_links, reason = "shared items refer to those of the server")]

#[cfg(feature = "node")]
pub use evener_node::*;

// A feature of `evener` cannot remove the server: programs that set `default-features = false` must keep it.
#[cfg(not(feature = "node"))]
#[allow(dead_code, unused_imports, unreachable_pub, reason = "the server uses them, and is linted with them")]
#[path = "src/lib.rs"]
mod sources;

#[cfg(not(feature = "node"))]
pub use sources::*;

/// The requests to a node, and its replies.
#[cfg(not(feature = "node"))]
pub mod engine {
    pub use crate::api::*;
}
