//! What limits a processor that is behind.

use evener_core::status::bottleneck::{Bottleneck, Kind};
use serde::{Deserialize, Serialize};

/// What limits a processor that is behind, and what helps.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, schemars::JsonSchema)]
pub struct ProcessorLimit {
    /// `slots`, `segments`, `segment`, `key`, `slow-node`, `slow-worker`, `service`, `database`, `throttle` or `cpu`.
    #[schemars(with = "String")]
    pub kind: Kind,
    /// The name of the slow node or worker.
    pub place: Option<String>,
    /// The name of the busy sequence. Only callers that may read the processor's events get it.
    pub key: Option<String>,
    /// `node` or `worker`, if another one would help.
    pub add: Option<String>,
    /// How many of those the processor has.
    pub present: Option<u32>,
    /// How many of those would keep up, and clear the backlog within a minute.
    pub wanted: Option<u32>,
    /// What the events wait for, and the advice. Its wording may change.
    pub text: String,
    /// The command that helps, or that waits until the advice has taken effect.
    pub remedy: String,
}

impl From<Bottleneck> for ProcessorLimit {
    fn from(Bottleneck { kind, place, key, growth, text, remedy }: Bottleneck) -> Self {
        let add = growth.map(|it| if it.of_workers { "worker" } else { "node" }.to_owned());
        let (present, wanted) = growth.map(|it| (it.present, it.wanted)).unzip();
        Self { kind, place, key, add, present, wanted, text, remedy }
    }
}
