//! What users define and request: processors, their starts, resets and promotions, and snapshots.

pub mod deadline;
pub mod definition;
pub mod definition_edit;
pub mod emit_to;
pub mod promotion;
pub mod reset;
pub mod schema;
pub mod sequencing;
pub mod snapshot;
pub mod start;
pub(crate) mod webhook_headers;
pub mod webhook_target;
