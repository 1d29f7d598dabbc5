//! The streaming processors of applications. Their instances claim segments in their own database and report them here,
//! so the host can only ask them to give up, split or merge a segment.

mod admin;
mod balance;
mod group;
mod instance;
mod instruct;
mod registry;

pub(crate) use admin::Admin;
pub(crate) use instance::Instance;
pub(crate) use registry::Processors;
