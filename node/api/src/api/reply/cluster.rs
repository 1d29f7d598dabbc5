//! The status of the cluster with the version, the zone and the workers of each member.

use std::collections::{BTreeMap, BTreeSet};

use evener_core::common::Limits;
use serde::{Deserialize, Serialize};

use super::{Member, Unowned};

/// The status of the cluster as one node sees it.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, schemars::JsonSchema)]
#[schemars(rename = "ClusterReport")]
pub struct Cluster {
    /// Its id.
    pub cluster: String,
    /// The name of the leader, if known.
    pub leader: Option<String>,
    /// The position that the next event will get.
    pub head: u64,
    /// Why nothing can be committed, as far as the queried node knows, and which nodes do not answer; `None` if a
    /// leader answers.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub trouble: Option<String>,
    /// The number of voters.
    pub voters: u64,
    /// The number of further voters that may fail without stopping the cluster.
    pub may_lose: u64,
    /// The members: nodes that were admitted and have not left.
    pub members: Vec<Member>,
    /// Segments without an owner, with the reasons.
    pub unowned: Vec<Unowned>,
    /// The limits in force.
    #[schemars(with = "std::collections::BTreeMap<String, u32>")]
    pub limits: Limits,
    /// The version of each member that answers, by name.
    #[serde(default)]
    pub versions: BTreeMap<String, String>,
    /// The zone of each member that has one, by name.
    #[serde(default)]
    pub zones: BTreeMap<String, String>,
    /// The kinds of handlers, `exec` or `webhook`, that the settings of each live member do not allow, by name.
    #[serde(default)]
    pub disallowed: BTreeMap<String, Vec<String>>,
    /// The names of the members that are drained: they vote and serve, and are given no segments.
    #[serde(default)]
    pub drained: Vec<String>,
    /// The workers that are connected to members that answer.
    #[serde(default)]
    pub workers: Vec<Worker>,
    /// Whether the workers of each processor that has any have their final shares, by processor.
    #[serde(default)]
    pub workers_balanced: BTreeMap<String, bool>,
    /// The bridges to brokers.
    #[serde(default)]
    pub bridges: Vec<crate::api::Bridge>,
    /// An id of the data directory of each member that answers, by name. A copy of its files has another one.
    #[serde(default)]
    pub directories: BTreeMap<String, String>,
    /// The variable `EVENER_SITE` of the node that answers, such as its Kubernetes namespace.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub site: Option<String>,
}

/// A worker that handles the events of a remote processor, once for each node that it is connected to.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, schemars::JsonSchema)]
pub struct Worker {
    /// The processor.
    pub processor: String,
    /// Its own name, the same on all nodes; without one, the address that it connects from and a number. If another
    /// worker has that name too, `#` and its instance number in hex follow.
    pub name: String,
    /// The number by which nodes recognize it on all its connections; 0 if it sends none.
    #[serde(default)]
    pub instance: u32,
    /// The node that it is connected to.
    pub node: String,
    /// The number of segments whose events it gets.
    pub segments: u64,
    /// Whether it has missed a deadline or heartbeats, and gets events only if no other worker answers.
    #[serde(default)]
    pub hung: bool,
    /// Whether every call fails in it, so that it gets events only if there is no other worker.
    #[serde(default)]
    pub ejected: bool,
    /// Whether it gets events again after an ejection, and has not succeeded yet.
    #[serde(default)]
    pub on_trial: bool,
    /// The label of its release, if its program has set one.
    #[serde(default)]
    pub release: Option<String>,
    /// This node's part of its slots; absent if only its segments limit its calls.
    #[serde(default)]
    pub slots: Option<u32>,
    /// The calls that it makes for this node now, without retries.
    #[serde(default)]
    pub slots_used: u32,
    /// What it has just done for this node.
    #[serde(default)]
    pub rates: crate::api::Rates,
}

/// Returns what the status calls a worker, given the names and instance numbers of all workers of its processor.
pub fn worker_label<'w>(name: &str, instance: u32, all: impl IntoIterator<Item = (&'w str, u32)>) -> String {
    let is_shared = all.into_iter().any(|other| other.0 == name && other.1 != instance);
    if is_shared { format!("{name}#{instance:x}") } else { name.to_owned() }
}

/// Gives different names to the different workers of each processor.
pub fn tell_apart(all: &mut [Worker]) {
    let mut instances = BTreeMap::<_, BTreeSet<_>>::new();
    for it in &*all {
        instances.entry((it.processor.clone(), it.name.clone())).or_default().insert(it.instance);
    }
    for it in all {
        let namesakes = &instances[&(it.processor.clone(), it.name.clone())];
        it.name = worker_label(&it.name, it.instance, namesakes.iter().map(|instance| (&*it.name, *instance)));
    }
}

/// Returns the number of a processor's workers among these connections.
#[must_use]
pub fn count_workers(all: &[Worker], processor: &str) -> usize {
    let names = all.iter().filter(|it| it.processor == processor).map(|it| &it.name);
    names.collect::<BTreeSet<_>>().len()
}
