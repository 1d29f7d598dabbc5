//! The voters of a healthy cluster, among which staged faults choose their targets.

use std::sync::Arc;

use evener_cluster::{Role, Status};

use crate::{machine::Machine, sim_cluster::SimCluster, sim_rng::SimRng};

/// The most entries by which a healthy node is behind the leader.
const LAG_ENTRIES_MAX: u64 = 20;

/// The voters of a healthy cluster.
pub(super) struct Voters {
    pub leader: Arc<Machine>,
    pub followers: Vec<Arc<Machine>>,
}

impl Voters {
    /// Returns the voters if all members are up, have a session and follow the leader closely, and no change of the
    /// members is in progress.
    pub(super) fn if_healthy(cluster: &SimCluster) -> Option<Self> {
        let staying = || cluster.machines.iter().filter(|machine| !machine.is_leaving());
        let up: Vec<_> = staying().filter_map(|machine| Some((machine, machine.process()?.cluster.status()))).collect();
        let (leader, leads) = up.iter().find(|(_, status)| status.role == Role::Leader)?;
        let members: Vec<_> = leader.process()?.cluster.state().members.keys().copied().collect();
        let follows = |status: &Status| {
            members.contains(&status.node)
                && status.session.is_some()
                && status.leadership.deciding_leader() == Some(leads.node)
                && status.voters == leads.voters
                && status.applied.0 + LAG_ENTRIES_MAX >= leads.applied.0
        };
        // The number of voters is odd, so one member may be a learner for good.
        let all_vote = leads.voters.len() % 2 == 1 && leads.voters.len() + 1 >= members.len();
        let all_up = up.len() == members.len() && !staying().any(|machine| machine.is_starting());
        let followers = up.iter().filter(|(_, it)| it.node != leads.node && leads.voters.contains(&it.node));
        let followers = followers.map(|(machine, _)| Arc::clone(machine)).collect();
        let is_healthy = all_vote && all_up && up.iter().all(|(_, status)| follows(status));
        is_healthy.then(|| Self { leader: Arc::clone(leader), followers })
    }

    pub(super) fn all(&self) -> Vec<Arc<Machine>> {
        self.followers.iter().chain([&self.leader]).cloned().collect()
    }

    /// Returns the largest minority, without the leader and `target`. With `target` it is a majority.
    pub(super) fn minority_without(&self, target: &Machine, rng: &mut SimRng) -> Vec<Arc<Machine>> {
        let mut minority: Vec<_> = self.followers.iter().filter(|it| it.name != target.name).cloned().collect();
        let first = rng.between(1, minority.len() as u64) - 1;
        minority.rotate_left(first as usize);
        minority.truncate(self.followers.len() / 2);
        minority
    }
}
