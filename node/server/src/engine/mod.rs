//! The requests that a node answers: the enums [`Request`] and [`Reply`], and the table of verbs. Programs use the
//! types in the replies, such as [`Page`], [`Processor`], [`DeadLetter`] and [`Operation`].

mod engine_cell;
#[doc(hidden)]
pub mod gateway;
mod lag_counter;
mod local;

mod answers;
mod appends;
mod applications;
mod archive;
mod audit;
mod backup;
mod bridge_reports;
mod bridges;
mod busiest;
mod caller;

mod change;
mod database;
mod drop_stubs;
mod erasures;
mod facts;
mod find_event;
mod handled;
mod handling;
mod health;
mod idempotency;
mod invitations;
mod lag;
mod last_backup;
mod leader;
mod letters;
mod listing;
mod monitor;
mod node_status;
mod older_clients;
mod operations;
mod overview;
mod pace;
pub(crate) mod peers;
mod read;
mod replay;
mod retention;
mod rotation;
mod sampler;
#[doc(hidden)]
pub mod snapshot_rules;
mod snapshots;
mod standstills;
mod system_events;
mod test_time;
mod time;
mod timer_verbs;
mod tokens;
mod tree;
mod versions;
mod votes;
mod why;

#[cfg(test)]
pub(crate) mod tests;

pub use crate::api::*;
pub(crate) use appends::AppendOptions;
#[doc(hidden)]
pub use appends::given_ids;
#[doc(hidden)]
pub use applications::{Applications, Host};
#[doc(hidden)]
pub use backup::report_older_backups;
pub(crate) use caller::roles_of;
pub(crate) use change::declarations::Declarations;
#[doc(hidden)]
pub use change::watch_unowned;
#[doc(hidden)]
pub use engine_cell::EngineCell;
#[doc(hidden)]
pub use erasures::audit_erasures;
#[doc(hidden)]
pub use lag::measure_paces;
#[doc(hidden)]
pub use leader::clock_words;
#[doc(hidden)]
pub use letters::of_processor as dead_letters_of;
#[doc(hidden)]
pub use local::{Engine, Permissions};
pub(crate) use monitor::Monitor;
pub(crate) use node_status::segments_wanted;
pub(crate) use sampler::take_samples;
pub(crate) use system_events::report as report_system_events;
