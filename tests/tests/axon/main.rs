//! Axon applications on real nodes.
#![allow(clippy::unwrap_used)]

mod bus;
mod processors;
