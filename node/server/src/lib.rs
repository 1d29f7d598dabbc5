//! A node of Evener: its actors, the engine that answers requests, and its ports.
//!
//! Use it through `evener`. Only what that crate exports is a stable interface.

use evener_api::{
    api, client, cloudevent, codes, error, event, handler,
    internal::{connector, log, model, text},
    status, trace, wire,
};

// Each module imports only those before it, which `tidy` checks.

pub mod object_storage;
pub mod settings;

mod process;

#[doc(hidden)]
pub mod metrics;

mod runners;
mod security;

mod delivery;

#[doc(hidden)]
pub mod actors;
mod backup;
pub mod engine;

mod server;

mod node;
pub mod protocol;

#[cfg(any(test, feature = "testing"))]
mod fuzz;
#[doc(hidden)]
pub mod internal;

/// The version of Evener and, if it is known, the commit that it was built from: `0.2.0+1a2b3c4d`.
///
/// A debug build of a working copy omits the commit. Any build can name it in the environment variable `EVENER_COMMIT`.
pub const VERSION: &str = concat!(env!("CARGO_PKG_VERSION"), env!("EVENER_VERSION_SUFFIX"));
