//! A merged context from which the tenant is removed before its deletion, and to which its successor is added.

use std::collections::BTreeSet;

use evener_cluster::Cluster;
use evener_core::{
    command::{Change, Outcome},
    events::context,
};
use uuid::Uuid;

use super::{Erasures, LEDGER, TENANT};
use crate::{
    client::read_log,
    fault_kind::Recovery,
    operators,
    oracle::{
        Violation,
        erased::{check_file, violation},
    },
    sim_rng::SimRng,
};

const MERGED: &str = "tenants";

impl Erasures {
    /// Adds or removes the tenant.
    pub(super) async fn merge_tenant(&self, rng: &mut SimRng, is_source: bool) {
        let sources = [LEDGER].into_iter().chain(is_source.then_some(TENANT)).map(String::from).collect();
        let outcome = operators::propose(&self.run, rng, Change::MergeContexts(MERGED.into(), sources), u64::MAX).await;
        assert!(!matches!(outcome, Some(Outcome::Refused(_))), "{outcome:?}");
    }

    /// Checks that a node has the same merged events as the first, without gaps and without erased payloads.
    pub(super) fn check_merged(&self, [first, node]: [&Cluster; 2], erased: &BTreeSet<Uuid>) -> Option<Violation> {
        let (id, place) = (context::of(MERGED), format!("{MERGED} on {}", node.name()));
        let log = match read_log(node, id) {
            Ok(log) => log,
            Err(why) => return Some(violation(format!("{place}: {why}"))),
        };
        if !log.iter().map(|it| it.position.0).eq(0..node.state().head(id).0)
            || read_log(first, id).as_ref() != Ok(&log)
        {
            return Some(violation(format!("{place} has a gap, or other events than on {}", first.name())));
        }
        let has_deleted = log.iter().any(|it| self.deleted.lock().contains(&it.event.id));
        self.cluster.recoveries.lock().add(Recovery::FormerSource, (has_deleted && first.name() == node.name()).into());
        log.iter().find_map(|it| check_file(&place, &it.event.data, erased))
    }
}
