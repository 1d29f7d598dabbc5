//! The requests that a node answers, and their replies. Programs use the types in the replies, such as [`Page`],
//! [`Processor`], [`DeadLetter`] and [`Operation`].

mod engine_cell;
#[doc(hidden)]
pub mod gateway;
mod lag_counter;
pub(crate) mod local;

mod actor_rows;
mod actors;
mod answers;
pub(crate) mod appends;
pub(crate) mod applications;
mod archive;
mod audit;
pub(crate) mod backup;
mod bridge_reports;
mod bridges;
mod busiest;
mod caller;

mod change;
mod conclusions;
mod database;
pub(crate) mod dead_letters;
mod drop_stubs;
pub(crate) mod erasures;
mod facts;
mod find_event;
mod handled;
mod handling;
mod health;
mod idempotency;
mod imported;
mod invitations;
pub(crate) mod lag;
mod last_backup;
pub(crate) mod leader;
mod listing;
mod monitor;
mod names;
mod node_status;
mod operations;
mod overview;
mod pace;
pub(crate) mod peers;
mod quotes;
mod read;
mod replay;
mod retention;
mod rotation;
mod sampler;
pub(crate) mod snapshot_rules;
mod snapshots;
mod stall_timer;
mod system_events;
mod test_time;
mod time;
mod timeline;
mod timer_verbs;
mod tokens;
mod transfer;
mod tree;
mod versions;
mod votes;
mod why;
mod worker_shares;

#[cfg(test)]
pub(crate) mod tests;

pub use crate::api::*;
pub(crate) use appends::AppendOptions;
pub(crate) use applications::Host;
pub(crate) use caller::roles_of;
pub(crate) use change::declarations::Declarations;
pub(crate) use change::watch_unowned;
pub(crate) use engine_cell::EngineCell;
pub(crate) use erasures::audit_erasures;
pub(crate) use lag::measure_paces;
pub(crate) use local::{Engine, Permissions};
pub(crate) use monitor::Monitor;
pub(crate) use node_status::segments_wanted;
pub(crate) use quotes::hide_quotes;
pub(crate) use sampler::take_samples;
pub(crate) use system_events::report as report_system_events;
pub(crate) use timeline::log_moves;
