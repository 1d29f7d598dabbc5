//! Keeps the addresses of the other members in a file, for the time at a start when the log is not open yet.

use evener_store::metadata::members::KnownMembers;
use tokio::time::{sleep, sleep_until};

use crate::cluster::Cluster;

/// Writes the file whenever it differs from the members, until the node stops.
pub(crate) async fn run(node: Cluster) {
    let (mut group, mut state) = (node.consensus.leader_changes(), node.changes());
    let mut written = KnownMembers::read(&*node.disk);
    loop {
        group.current();
        state.mark_unchanged();
        let members = current(&node);
        if members.is_some() && members != written {
            let (disk, new) = (node.disk.clone(), members.clone().unwrap_or_default());
            if let Err(error) = node.applied_state.background.run(move || new.write(&*disk)).await {
                tracing::debug!(%error, "failed to write the addresses of the members; trying again");
                sleep(node.config.lease).await;
                continue;
            }
            written = members;
        }
        let is_running = tokio::select! {
            changed = group.changed() => changed,
            changed = state.changed() => changed.is_ok(),
            // Raft's status may follow its notification.
            () = sleep_until(node.next_tick(node.config.lease)) => true,
        };
        if !is_running {
            return;
        }
    }
}

/// Returns the other members by the log, whether its entries are applied or not; `None` while it does not have this
/// one.
fn current(node: &Cluster) -> Option<KnownMembers> {
    let mut status = node.consensus.status();
    status.raft_members.remove(&node.me())?;
    let mut peers = if node.is_bootstrapped() { node.other_peers() } else { Default::default() };
    peers.extend(status.raft_members.into_values().map(|member| member.peer));
    Some(KnownMembers { peers, has_voter: status.voters.iter().any(|voter| *voter != node.me()) })
}
