//! Values as bytes: the codec, and the payload of a log entry with its versions.

pub mod codec;
pub mod fields;
pub mod payload;
pub(crate) mod varint;
