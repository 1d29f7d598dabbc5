//! The items that a program with handlers needs: `use evener::prelude::*;`.

pub use evener_api::prelude::*;

pub use crate::node::{NoStream, Node};
