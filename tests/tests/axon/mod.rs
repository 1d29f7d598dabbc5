//! Axon's protocol, on real nodes.

mod bus;
mod processors;
mod store;

mod contexts;
mod copy;
mod sample;
mod streams;
mod suites;

const EVENER: &str = env!("CARGO_BIN_EXE_evener-under-test");
