//! What a node says about the failures of a processor, for the verdict.

use serde::{Deserialize, Serialize};

/// One conclusion of a node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Suspicion {
    /// The number of the processor.
    pub processor: u32,
    /// The conclusion.
    pub kind: SuspicionKind,
    /// A text that may quote an event: a handler's error, or a key.
    pub detail: Option<String>,
}

/// What a node has concluded.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "kind", rename_all = "kebab-case")]
pub enum SuspicionKind {
    /// Several sequences fail, and hardly any have succeeded on this node since.
    Outage,
    /// Several sequences fail, but not all calls on this node do.
    NoOutage,
    /// Every call fails on this node, or in one of its workers.
    Place {
        /// The name of the worker.
        worker: Option<String>,
        /// Whether it has its segments back for a trial.
        is_on_trial: bool,
    },
    /// Calls on this node wait for the handler's service, or for the rate limit of its program.
    Limited {
        /// Whether the program's limit is the lower one.
        is_declared: bool,
    },
    /// A call has not returned.
    Hung {
        /// The segment of its event.
        segment: u32,
        /// The position of its event, or of the first one of a batch.
        position: u64,
        /// Whether it has several events.
        is_batch: bool,
        /// For how long it has run.
        seconds: u64,
    },
    /// One that only a later release knows.
    #[serde(other)]
    Other,
}
