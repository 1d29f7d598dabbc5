//! Shutting a node down, leaving the cluster, and suspending a node's work.

use std::{collections::BTreeSet, sync::atomic::Ordering::Relaxed, time::Duration};

use evener_core::{
    command::{Command, Outcome},
    common::NodeId,
    membership::election::is_quorum,
};
use evener_store::Identity;
use futures::future::join_all;
use tokio::time::{sleep, timeout};

use super::Cluster;
use crate::{
    applied::admission,
    error::Error,
    raft::{RaftStatus, Role},
};

/// The time limit for the steps of a graceful shutdown.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(3);
/// How long a node that was removed waits until the others can decide without it. If it ends before, they may lack a
/// majority until voters return that are down now. The only voter waits without a limit: the others cannot replace it
/// once it has ended.
const REMOVAL_TIMEOUT: Duration = Duration::from_secs(60);

impl Cluster {
    /// Drains this node: it is assigned no more segments and hands over those it has. This is the first step of a
    /// graceful shutdown.
    ///
    /// # Errors
    ///
    /// Those of [`Cluster::append`].
    pub async fn drain(&self) -> Result<(), Error> {
        self.ending.store(true, Relaxed);
        let Some(session) = *self.session.borrow() else { return Ok(()) };
        self.propose(Command::Drain(self.me(), session)).await.map(|_| ())
    }

    /// Leaves the cluster permanently, and stops.
    ///
    /// # Errors
    ///
    /// The node is the last member, or no leader could be reached. The node then stays a member.
    pub async fn leave(&self) -> Result<(), Error> {
        self.transfer_away().await;
        let member = || self.state().members.contains_key(&self.me());
        // The leader may have removed this node already, once its session was over.
        match self.remove(self.me()).await {
            Err(error) if member() && self.removed.get().is_none() => return Err(error),
            Ok(()) | Err(_) => {}
        }
        // This node learns of its removal only as long as it is a member of the Raft group.
        let released = async {
            let mut applied = self.applied();
            let _ = applied.wait_for(|_| !member()).await;
            self.until_not_needed().await;
        };
        // If its own log never commits the removal, a peer's notice stops it: see `on_removed`.
        self.wait_after_removal(released).await;
        self.shutdown().await;
        Ok(())
    }

    /// Returns whether the cluster may still need the machine of a member that the state shows as removed. It does
    /// until a membership without that member's vote is committed, so that the other voters can elect a leader.
    /// [`Cluster::until`] notices the change. The caller may hold the state's lock.
    #[must_use]
    pub fn needs_removed(&self, node: NodeId) -> bool {
        if node == self.me() {
            // The entry that takes this node out of the group is not sent to it.
            return !self.is_released.load(Relaxed);
        }
        self.consensus.may_have_member(node) || self.consensus.status().leader == Some(node)
    }

    /// Waits until `released` ends, the node stops, or [`REMOVAL_TIMEOUT`] has passed.
    async fn wait_after_removal(&self, released: impl Future<Output = ()>) {
        let is_only_voter = || self.consensus.committed_quorums().contains(&[self.me()].into());
        let timed_out = async {
            sleep(REMOVAL_TIMEOUT).await;
            while is_only_voter() {
                tracing::warn!(
                    "this node was removed, but it is the only voter; start another member to take its vote"
                );
                sleep(REMOVAL_TIMEOUT).await;
            }
        };
        tokio::select! {
            biased;
            () = released => {}
            () = self.stop.cancelled() => {}
            () = timed_out => {}
        }
    }

    /// Waits until the other members can decide without this one, which was removed. Until then it votes, and as the
    /// leader it must also store the change of the voters on the others: if it stopped before, they would wait for its
    /// vote for ever.
    async fn until_not_needed(&self) {
        let is_certain = tokio::select! {
            biased;
            // A log that ends before the removal may also lack a promotion of this node.
            () = self.until_no_voter() => !self.state().members.contains_key(&self.me()),
            () = self.until_majority_refuses() => true,
        };
        self.is_released.fetch_or(is_certain, Relaxed);
    }

    /// Waits until a majority of the voters is up and has applied the removal of this node. A leader that had no
    /// connection to it by then opens none, so this node never gets the change of the voters.
    async fn until_majority_refuses(&self) {
        loop {
            sleep(self.config.raft.election_max).await;
            let RaftStatus { role, leader, mut quorums, .. } = self.consensus.status();
            if role == Role::Leader {
                continue;
            }
            // Without another leader, only this node may have the last change of the voters.
            if leader.is_none_or(|leader| leader == self.me()) {
                quorums.extend(self.consensus.committed_quorums());
            }
            let others: BTreeSet<_> = quorums.iter().flatten().copied().filter(|voter| *voter != self.me()).collect();
            let ask = async |voter| self.links.knows_of_removal(voter).await.then_some(voter);
            let refusing = join_all(others.into_iter().map(ask)).await;
            if is_quorum(&quorums, |voter| refusing.contains(&Some(voter))) {
                return;
            }
        }
    }

    /// Waits until this node is not the leader, and a membership in which it has no vote is committed.
    async fn until_no_voter(&self) {
        let mut changes = self.consensus.status_changes();
        loop {
            // Marked before the status is read, so that no later change is missed.
            changes.mark_unchanged();
            let RaftStatus { role, voters, .. } = self.consensus.status();
            let had_vote = self.consensus.committed_quorums().iter().any(|voters| voters.contains(&self.me()));
            if role != Role::Leader && !voters.contains(&self.me()) && !had_vote {
                return;
            }
            if !changes.changed().await {
                // Raft has ended, which stops the node.
                return std::future::pending().await;
            }
        }
    }

    /// Suspends this node's work while its process cannot do it, or resumes it. While suspended, the session is not
    /// renewed, so that its segments go to other nodes after a lease, and another voter becomes the leader.
    pub async fn set_suspended(&self, suspended: bool) {
        self.suspended.send_if_modified(|now| std::mem::replace(now, suspended) != suspended);
        if suspended {
            self.transfer_away().await;
        }
    }

    /// Transfers leadership to another voter, if this node is the leader.
    async fn transfer_away(&self) {
        if !self.leads() {
            return;
        }
        let (mut leadership, mut exited, me) = (self.leadership(), self.links.exited(), self.me());
        let passing = async {
            // If all nodes stop at once, the successor may have ended before it becomes the leader.
            while let Some(successor) = self.successor(|voter| voter != me) {
                self.consensus.transfer(successor).await;
                tokio::select! {
                    _ = leadership.wait_for(|now| now.leader.is_some_and(|leader| leader != me)) => return,
                    _ = exited.wait_for(|exited| exited.contains(&successor)) => {}
                }
            }
        };
        let _ = timeout(self.config.raft.election_max, passing).await;
    }

    /// Stops this node as if its process had been killed: no peer is notified, nothing is written to disk.
    pub async fn kill(&self) {
        self.session.send_replace(None);
        self.stop.cancel();
        self.server.shutdown().await;
        self.consensus.shutdown().await;
        self.applied_state.stop_writing().await;
    }

    /// Stops this node gracefully: ends its session, transfers leadership, and writes a checkpoint.
    pub async fn shutdown(&self) {
        self.ending.store(true, Relaxed);
        let session = self.session.send_replace(None);
        if !self.stop.is_cancelled() {
            let resign = async {
                let member = self.state().members.contains_key(&self.me());
                if let Some(session) = session.filter(|_| member) {
                    // Other nodes take over its segments at once, without waiting for its lease.
                    let _ = self.resign(session).await;
                }
                self.transfer_away().await;
            };
            tokio::select! {
                _ = timeout(SHUTDOWN_TIMEOUT, resign) => {}
                () = self.quorum_lost() => {}
            }
        }
        self.stop.cancel();
        self.server.shutdown().await;
        self.consensus.shutdown().await;
        if let Err(error) = self.applied_state.checkpoint().await {
            tracing::warn!(node = %self.me(), %error, "failed to write a checkpoint; the next start replays more");
        }
        self.applied_state.stop_writing().await;
        self.stopped.send_if_modified(|stopped| {
            let first = stopped.is_none();
            stopped.get_or_insert_with(|| "the node was shut down".into());
            first
        });
    }

    /// Removes a member from the cluster permanently: one that is down, or this one in [`Cluster::leave`]. The voters
    /// change afterwards: see [`Cluster::needs_removed`].
    ///
    /// # Errors
    ///
    /// There is no such member, or it is the last one.
    pub async fn remove(&self, node: NodeId) -> Result<(), Error> {
        match self.propose(Command::Remove(node)).await? {
            Outcome::Refused(why) => Err(why.into()),
            _ => Ok(()),
        }
    }

    /// Waits until so many voters have exited that no majority is left. A stopping node can then transfer
    /// neither its leadership nor its session.
    pub async fn quorum_lost(&self) {
        let is_lost = |exited: &BTreeSet<NodeId>| {
            let voters = self.consensus.status().voters;
            let left = voters.iter().filter(|voter| !exited.contains(voter)).count();
            !voters.is_empty() && left * 2 <= voters.len()
        };
        // The channel cannot close: the node owns the sender.
        let _ = self.links.exited().wait_for(is_lost).await;
    }

    /// Waits until Raft has stopped, and returns why: the error of the disk if the disk failed.
    pub(crate) async fn ended(&self) -> String {
        let why = self.consensus.ended().await;
        self.journal.stopped().unwrap_or(why)
    }

    /// Records that this node is no longer a member, and stops it once it is not needed any more.
    pub(crate) fn on_removed(&self, removal_notice: String) {
        if self.removed.set(removal_notice).is_ok() {
            let node = self.clone();
            tokio::spawn(async move {
                node.wait_after_removal(node.until_not_needed()).await;
                node.fail(node.removal_notice());
            });
        }
    }

    /// Returns the notice for a node that is no longer a member: as a peer sent it, else as its own log has it.
    pub(crate) fn removal_notice(&self) -> String {
        let Identity { name, cluster, .. } = &self.identity;
        let own = || admission::removal_notice(name, *cluster, self.state().removals.get(&self.me()));
        self.removed.get().cloned().unwrap_or_else(own)
    }

    /// Returns whether this node was removed, according to a peer or to the log as applied here.
    pub(crate) fn is_removed(&self) -> bool {
        let state = self.state();
        let seen = state.issued.node >= self.me();
        self.removed.get().is_some() || (seen && !state.members.contains_key(&self.me()))
    }

    /// Stops this node after a failure and records the reason.
    pub fn fail(&self, why: String) {
        self.stopped.send_if_modified(|stopped| {
            let first = stopped.is_none();
            if first {
                match self.removed.get() {
                    Some(_) => tracing::info!("the node stops: {why}"),
                    None => tracing::error!(node = %self.me(), why, "the node stops"),
                }
                *stopped = Some(why);
            }
            first
        });
        self.session.send_replace(None);
        self.applied_state.index.stop_writing();
        self.stop.cancel();
    }
}
