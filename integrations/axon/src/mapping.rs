//! How Axon's events are stored. This is version 1 of a stored format, which `docs/reference/axon.md`
//! describes and a fixture pins. The version is in the `source` of each event.

pub(crate) mod batch;
pub(crate) mod dcb;
pub(crate) mod event;
pub(crate) mod metadata;
pub(crate) mod snapshot;
pub(crate) mod text;
