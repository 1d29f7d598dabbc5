//! A node of Evener: its actors, the engine that answers requests, and its ports.
//!
//! Use it through `evener`. Only what that crate exports is a stable interface.

use evener_api::{
    api, client, cloudevent, codes, connector, error, event, handler, literal, log, model, status, text, trace, wire,
};

// Each module imports only those before it, which `tidy` checks. The hidden ones serve the handles, the command line
// and the tests.

pub mod object_storage;
pub mod settings;

#[doc(hidden)]
pub mod process;

#[doc(hidden)]
pub mod metrics;

#[doc(hidden)]
pub mod runners;
#[doc(hidden)]
pub mod security;

#[doc(hidden)]
pub mod actors;
#[doc(hidden)]
pub mod backup;
pub mod engine;

mod server;

#[doc(hidden)]
pub mod node;
pub mod protocol;

#[cfg(any(test, feature = "testing"))]
#[doc(hidden)]
pub mod fuzz;

/// The version of Evener and, if it is known, the commit that it was built from: `0.2.0+1a2b3c4d`.
///
/// A debug build of a working copy omits the commit. Any build can name it in the environment variable `EVENER_COMMIT`.
pub const VERSION: &str = concat!(env!("CARGO_PKG_VERSION"), env!("EVENER_VERSION_SUFFIX"));
