//! What users define and request: processors, their starts, resets and promotions, and snapshots.

pub mod deadline;
pub mod definition;
pub mod definition_edit;
pub mod emit_to;
pub mod promotion;
pub mod reset;
#[doc(hidden)]
pub mod schema;
pub mod sequencing;
#[doc(hidden)]
pub mod snapshot;
pub mod start;
pub(crate) mod webhook_headers;
#[doc(hidden)]
pub mod webhook_target;
