//! The handles by which a program uses Evener. With the feature `server`, a node can run in the program.
//!
//! Use it through `evener` or `evener-client`. Only what those crates export is a stable interface.

use evener_api::{
    api,
    exports::*,
    internal::{log, model, process},
};

pub mod node;
pub mod prelude;
pub mod stores;

pub use node::{Node, Process};
