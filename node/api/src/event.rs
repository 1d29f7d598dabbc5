//! An event as stored in the log: the producer's attributes, and its position, revision and time.

pub use evener_core::events::{EventContent, GivenId};
pub use evener_store::{
    encoding::codec::{DecodeError, EncodedEvent},
    events::{LogEvent, PackedEvents, Stored},
};
