//! The status of the cluster with the version of each member.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::Cluster;

/// The answer to `GET /status/cluster`.
///
/// Programs may construct a [`Cluster`], so new fields are added here.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(server, derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct ClusterReport {
    /// The members, the leader and the limits.
    #[serde(flatten)]
    pub status: Cluster,
    /// The version of each member that answers, by name. A server before 0.2.0 reports none.
    #[serde(default)]
    pub versions: BTreeMap<String, String>,
}
