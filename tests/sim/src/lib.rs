//! Whole nodes in virtual time, under faults, from one seed.
//!
//! Everything runs on one thread of one paused runtime: time advances when all tasks wait, so a minute of a cluster
//! takes a moment, and the same seed gives the same run to the last line of its trace. The code under test is the real
//! one, except for disk, network and clock, which are the fakes that their crates provide.
//!
//! A run has two phases. In the first, clients append and read while the faults of [`plan::Plan`] are injected; in the
//! second all faults end, and the cluster must recover within a bound. The [`monitor`] checks logs and states
//! all the time, and the other oracles check the run at its end.
//!
//! Names of random streams are seeds, and texts of trace lines are inputs of the trace's hash: a change of either makes
//! other runs of recorded seeds.
#![allow(clippy::unwrap_used, reason = "a panic in the simulator is its report")]

pub mod run;
pub mod soak;

pub mod case;
pub mod fault_kind;
pub mod plan;
pub mod report;
pub mod tally;

pub mod disk_speed;
pub mod freezer;
pub mod machine;
pub mod sim_cluster;

pub mod behaviour;
pub mod client;
mod compaction;
mod culprits;
pub mod fault_injector;
pub mod handlers;
pub mod load;
pub mod operators;
mod skews;
mod tokens;
pub mod turnover;
mod verdicts;
mod workers;

mod failovers;

mod accounts;
pub mod application;
pub mod backups;
pub mod database;
mod erasures;
pub mod exactly_once;
mod lifetimes;
mod lost_object;
mod managers;
mod quoting;
mod requests;
mod restores;
mod retention;
mod timers;

mod coverage;
pub mod final_check;
pub mod log_cursor;
pub mod monitor;
pub mod oracle;
pub mod settle;

pub mod counts;
pub mod sim_rng;
pub mod trace;
