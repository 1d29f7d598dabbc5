//! The tests that depend on the features of this crate. Each feature links one integration, and adds its tests.
#![allow(clippy::unwrap_used, reason = "a panic in a test is its report")]

#[cfg(any(feature = "axon", feature = "brokers"))]
#[cfg_attr(not(feature = "brokers"), allow(dead_code, reason = "the tests of Axon use only a part"))]
#[path = "brokers/process.rs"]
mod process;

#[cfg(feature = "axon")]
mod axon;
#[cfg(feature = "brokers")]
mod brokers;
mod fuzz;
#[cfg(feature = "mongodb")]
mod mongodb;
mod storage;
#[cfg(feature = "otlp")]
mod traces;
