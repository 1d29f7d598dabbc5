//! What is allowed to happen: every rule of Evener as pure values and functions.
//!
//! Nothing here uses a clock, a file, a thread or randomness, which `no_std` enforces: whatever a rule needs from
//! outside is an argument, and whatever it requests is its result.
//!
//! A [`processor`] handles [`events`], and is cut into [`segment`]s. A node owns a segment by a [`claim`], and
//! [`balance`] plans which node gets which. On each node, the processor's [`coordinator`] reads the log and feeds one
//! [`segment_worker`] for each segment, which calls the handler and retries with [`backoff`]. What the nodes must agree
//! on is in the replicated [`state`], which only [`command`]s change.
//!
//! The modules are declared from the lowest layer up: each imports only those before it.
#![no_std]
extern crate alloc;
#[cfg(any(test, feature = "testing"))]
extern crate std;

pub mod common;

pub mod events;

pub mod backoff;
pub mod claim;
pub mod segment;

pub mod processor;

pub mod access;
pub mod erasure;

pub mod command;

pub mod membership;

pub mod status;

pub mod segment_worker;

pub mod effects;

pub mod state;

pub mod balance;
pub mod coordinator;
pub mod delivery;
