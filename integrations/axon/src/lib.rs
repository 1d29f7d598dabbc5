//! Serves applications that are written for Axon Framework from an Evener cluster.
//!
//! `evener serve --axon-listen ADDRESS` uses this crate. A program that embeds a node gets the same flag with
//! [`enable`]. A [`Migration`] moves the events of Axon Server over.

#[doc(hidden)]
pub mod proto;

mod bounds;
mod error;
mod overruns;
mod refusals;
mod service;
mod session;

mod channel;
mod mapping;

mod contexts;
mod copy;
#[cfg(feature = "testing")]
#[doc(hidden)]
pub mod fuzz;
mod store;
mod streams;

mod ack;
mod hosting;

mod bus;
mod processors;

mod handover;

mod control;
mod routing;
mod server;

pub use channel::Channel;
pub use copy::{Migration, Progress};
pub use server::enable;
#[doc(hidden)]
pub use tonic;
