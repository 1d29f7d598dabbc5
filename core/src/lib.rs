//! What is allowed to happen: every rule of Evener as pure values and functions.
//!
//! Nothing here uses a clock, a file, a thread or randomness, which `no_std` enforces: whatever a rule needs from
//! outside is an argument, and whatever it requests is its result.
//!
//! Read in this order: the terms ([`id`], [`time`], [`event`]), the log ([`criteria`], [`append`], [`tail`]), the
//! segments ([`segment`], [`hash`], [`token`], [`claim`]), failures ([`backoff`], [`dead_letter`], [`blame`]), the
//! nodes ([`member`], [`session`], [`balance`]), the replicated [`state`] and the [`command`]s that change it, and
//! finally the [`checkpoint`] in a user's database.
#![no_std]
extern crate alloc;
#[cfg(any(test, feature = "testing"))]
extern crate std;

pub mod id;
pub mod name;
pub mod plural;
pub mod rfc3339;
pub mod shared_map;
pub mod shell;
pub mod time;

pub mod clocks;

pub mod election;
pub mod log_match;

pub mod conceal;
pub mod event;

pub mod criteria;

pub mod append;
pub mod read_version;
pub mod tail;

pub mod context;
pub mod hash;
pub mod idempotency;
pub mod json_pointer;
pub mod merge;
pub mod segment;
pub mod sequence;
pub mod timer;
pub mod token;
pub mod tracking;

pub mod claim;

pub mod backoff;
pub mod dead_letter;
pub mod incident;

pub mod balance;
pub mod blame;
pub mod causation;
pub mod declaration;
pub mod feedback;
pub mod host;
pub mod member;
pub mod past;
pub mod process;
pub mod processor;
pub mod removal;
pub mod replay;
pub mod responsiveness;
pub mod scale;
pub mod session;
pub mod skips;
pub mod unstored;
pub mod version;
pub mod voters;

pub mod access;
pub mod command;
pub mod erasure;
pub mod limits;
pub mod principal;
pub mod reason;
pub mod state;
pub mod subject;
pub mod timeline;

pub mod canonical;

pub mod fairness;
pub mod interest;
pub mod spacing;

pub mod evidence;

pub mod worker;

pub mod coordinator;

pub mod checkpoint;

pub mod health;
pub mod upgrade;

#[cfg(any(test, feature = "testing"))]
pub mod fuzz;
#[cfg(any(test, feature = "testing"))]
pub mod naive;
