//! What all other modules build on: ids, time, names, limits, hashes, and helpers for text and resources.

pub mod fairness;
#[cfg(any(test, feature = "testing"))]
pub mod fuzz;
pub mod hash;
mod id;
pub mod json_pointer;
mod limits;
pub mod name;
pub mod plural;
pub mod rfc3339;
pub mod shared_map;
pub mod shell;
pub mod spacing;
mod time;

pub use self::{id::*, limits::*, time::*};
