//! The client of an Evener cluster: the crate [`evener`](https://docs.rs/evener) without the server. Add it under that
//! name, which `#[derive(Event)]` and the manual use:
//!
//! ```sh
//! cargo add evener-client --rename evener
//! ```
//!
//! [`Node::connect`] returns a handle that appends, reads, decides, operates processors and handles events.
//!
//! Its types are those of `evener`, so a program can use both crates. With the feature `node` or `testing`, this crate
//! re-exports the whole of `evener`.

#[doc(inline)]
pub use evener_node::*;
