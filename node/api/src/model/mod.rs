//! What users define and request: processors, their starts, resets and promotions, and snapshots.

pub mod definition;
pub mod definition_edit;
pub mod promotion;
pub mod reset;
#[cfg(server)]
pub(crate) mod schema;
pub mod sequencing;
pub(crate) mod snapshot;
pub mod start;
pub(crate) mod webhook_headers;
pub(crate) mod webhook_target;
