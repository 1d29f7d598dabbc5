//! The requests that a node answers, and their replies. Programs use the types in the replies, such as [`Page`],
//! [`Processor`], [`DeadLetter`] and [`Operation`].

#[doc(hidden)]
pub mod gateway;

pub(crate) mod local;

mod cluster;
pub(crate) mod events;

mod change;

pub(crate) mod processors;

pub(crate) mod applications;

mod access;
mod status;
pub(crate) mod storage;

mod timers;

mod answers;
mod caught_up;
mod engine_cell;

#[cfg(test)]
pub(crate) mod tests;

pub use crate::api::*;
pub(crate) use access::caller::roles_of;
pub(crate) use applications::Host;
pub(crate) use change::{declarations::Declarations, watch_unowned};
pub(crate) use cluster::node_status::segments_wanted;
pub(crate) use engine_cell::EngineCell;
pub(crate) use events::{appends::AppendOptions, system_events::report as report_system_events};
pub(crate) use local::{Engine, Permissions, monitor::Monitor, quotes::hide_quotes};
pub(crate) use processors::lag::measure_paces;
pub(crate) use status::{sampler::take_samples, timeline::log_moves};
pub(crate) use storage::erasures::audit_erasures;
