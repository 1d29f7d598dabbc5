//! Text for people: descriptions, and what must be hidden or escaped before it is shown.

pub mod certificate;
pub mod describe;
pub mod json_text;
pub mod masking;
pub(crate) mod nearest;
pub mod printable;
