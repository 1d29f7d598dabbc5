//! Oracles: the checks that every run must pass, one file per promise. An oracle receives the observations of clients
//! and handlers and the contents of the nodes at the end, and returns every violation of its promise. Those
//! with a state of their own ([`log_matching`], [`committed`], [`states`]) are checked during the run.

use std::fmt;

use evener_core::{
    common::{Position, Revision},
    events::Event,
};

pub mod balanced;
pub mod committed;
pub mod delivered;
pub mod durable;
pub mod effects;
pub mod emitted;
pub mod erased;
pub mod failover;
pub mod handled;
pub mod history;
pub mod idempotent;
pub mod levels;
pub mod log_matching;
pub mod marked;
pub mod merged;
pub mod ordered;
pub mod owner;
pub mod repeats;
pub mod replicas;
pub mod restored;
pub mod slots;
pub mod states;
pub mod timed;

#[cfg(test)]
pub(crate) mod samples;

pub use history::{Answer, Call, Handling, History, LongCall, Progress, Read, Reset};

/// An event as read from a node at the end of the run.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogEvent {
    /// Its position.
    pub position: Position,
    /// Its revision in its stream.
    pub revision: Option<Revision>,
    /// The stored event.
    pub event: Event,
}

/// A violation of a promise.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Violation {
    /// The promise: `P1` to `P11`, `timers`, `liveness` or `verdict`.
    pub promise: &'static str,
    /// The event, call or segment, and how the promise is broken.
    pub what: String,
}

impl Violation {
    /// Creates the violation of a cluster that does not make progress, or not in time.
    pub fn liveness(what: impl Into<String>) -> Self {
        Self { promise: "liveness", what: what.into() }
    }
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} is broken: {}", self.promise, self.what)
    }
}

/// Checks the promises on appends and reads.
#[must_use]
pub fn check_appends_and_reads(history: &History, log: &[LogEvent]) -> Vec<Violation> {
    let mut violations = durable::check(history, log);
    violations.extend(ordered::check(history, log));
    violations.extend(idempotent::check(history, log));
    violations
}
