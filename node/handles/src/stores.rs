//! The interface of event stores, and the conversions between a store and a handle.

pub mod event_store;
mod handle;
mod node;

use event_store::EventStore;
