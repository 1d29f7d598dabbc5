//! The nodes announce a worker of theirs one after the other. Shares that were computed in between would move segments,
//! and move them again a moment later.

use alloc::{collections::BTreeMap, vec::Vec};
use core::time::Duration;

use crate::{
    common::{Moment, NodeId, ProcessorId},
    processor::Handler,
    state::State,
};

/// How long the nodes may differ in their workers before the difference counts.
const SETTLE_MAX: Duration = Duration::from_millis(200);

/// For each processor, the nodes that last had the same workers, and since when they have differed.
#[derive(Debug, Default)]
pub struct Settling(BTreeMap<ProcessorId, (Vec<NodeId>, Option<Moment>)>);

impl Settling {
    /// Returns the processors whose nodes had the same workers a moment ago and differ now, each with the time for
    /// which its shares are to stay as they are.
    pub fn observe(&mut self, state: &State, now: Moment) -> BTreeMap<ProcessorId, Duration> {
        self.0.retain(|id, _| state.processors.contains_key(id));
        let remote = state.processors.values().filter(|it| it.definition.handler == Handler::Remote);
        remote.filter_map(|it| Some((it.id, self.wait(it.id, &state.instances_of(it.id), now)?))).collect()
    }

    fn wait(&mut self, id: ProcessorId, instances: &BTreeMap<NodeId, Vec<u32>>, now: Moment) -> Option<Duration> {
        if instances.values().all(|it| Some(it) == instances.values().next()) {
            self.0.insert(id, (instances.keys().copied().collect(), None));
            return None;
        }
        let (_, since) = self.0.get_mut(&id).filter(|(nodes, _)| nodes.iter().eq(instances.keys()))?;
        SETTLE_MAX.checked_sub(now.since(*since.get_or_insert(now))).filter(|rest| !rest.is_zero())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shares_stay_only_while_the_same_nodes_have_differed_for_a_moment() {
        let mut settling = Settling::default();
        let mut wait = |ms, nodes: &[&[u32]]| {
            let instances = (1..).map(NodeId).zip(nodes.iter().map(|it| it.to_vec())).collect();
            let now = Moment::default().after(Duration::from_millis(ms));
            settling.wait(ProcessorId(1), &instances, now).map(|it| it.as_millis())
        };
        assert_eq!(wait(0, &[&[7], &[8]]), None, "they never had the same workers");
        assert_eq!(wait(10, &[&[7], &[7]]), None);
        assert_eq!(wait(20, &[&[7, 8], &[7]]), Some(200));
        assert_eq!(wait(30, &[&[7, 8], &[7, 8]]), None);
        assert_eq!(wait(40, &[&[8], &[7, 8]]), Some(200));
        assert_eq!(wait(50, &[&[8], &[7, 8], &[8]]), None, "another node has workers");
        assert_eq!(wait(90, &[&[8], &[7, 8]]), Some(150));
        assert_eq!(wait(240, &[&[8], &[7, 8]]), None);
    }
}
