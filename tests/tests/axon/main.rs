//! Axon's protocol, on real nodes.

#![allow(clippy::unwrap_used, reason = "a test's helpers may panic, too")]

mod bus;
mod processors;
mod store;

mod contexts;
mod copy;
mod sample;
mod streams;
mod suites;

const EVENER: &str = env!("CARGO_BIN_EXE_evener-under-test");
