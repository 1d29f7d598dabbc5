//! Replaces a leader that has exited or does not answer, by the rule of
//! [`evener_core::membership::election::succession`].

use evener_core::{
    common::{NodeId, Term},
    membership::election::{
        is_quorum,
        succession::{Step, Succession, Survey},
    },
};
use futures::{StreamExt, stream::FuturesUnordered};
use tokio::time::{Instant, timeout, timeout_at};

use crate::{catch_up::rollback, cluster::Cluster, raft::RaftStatus};

/// Takes part in replacing `former`, if that is the leader and this node votes. Returns when there is another leader,
/// or when Raft's own timeouts take over.
pub(crate) async fn replace_leader(node: &Cluster, former: NodeId) {
    let RaftStatus { term, leader, voters, .. } = node.consensus.status();
    if leader == Some(former) && voters.contains(&node.me()) {
        find_successor(node, term, former).await;
    }
}

/// Runs on a leader of this term that a candidate has deposed. The candidate may lack its last entries, and the voters
/// that have them would wait for the end of its lease.
pub(crate) async fn regain_leadership(node: &Cluster, term: Term) {
    let mut leadership = node.leadership();
    let elected = leadership.wait_for(|now| now.term > term && now.leader.is_some());
    if timeout(node.config.raft.heartbeat / 10, elected).await.is_err() {
        find_successor(node, term, node.me()).await;
    }
}

async fn find_successor(node: &Cluster, term: Term, former: NodeId) {
    let raft = node.config.raft;
    let (mut succession, begun) = (Succession::new(node.me(), (term, former), raft.heartbeat), Instant::now());
    let (mut leadership, mut last_campaign) = (node.leadership(), None);
    let has_successor = || {
        let now = node.consensus.status();
        now.term > term && now.leader.is_some()
    };
    while begun.elapsed() < raft.election_max * 2 {
        let survey = survey(node, term, former).await;
        let own = node.consensus.election_status();
        // A vote that was cast after the survey began makes it stale.
        let is_current = survey[&node.me()].vote == own.vote;
        match succession.step(begun.elapsed(), &survey) {
            _ if has_successor() => return,
            Step::GiveUp => return,
            Step::Campaign if is_current => {
                debug_assert!(own.vote.0 >= term, "a vote never goes back");
                if former != node.me() && last_campaign.replace(own.vote.0) != Some(own.vote.0) {
                    tracing::info!(
                        "the leader {} has exited or does not answer; asking for votes",
                        node.name_of(former)
                    );
                }
                node.consensus.campaign(own.vote.0).await;
            }
            Step::Campaign | Step::Wait => {}
        }
        let elected = leadership.wait_for(|now| now.term > term && now.leader.is_some());
        if timeout(raft.heartbeat / 10, elected).await.is_ok() {
            return;
        }
    }
}

/// Asks the voters but the former leader for their election statuses. Once a majority has answered, the rest has little
/// time. A candidate has more, because without its answer it counts as gone, and a second campaign would depose it.
async fn survey(node: &Cluster, term: Term, former: NodeId) -> Survey {
    let (own, raft) = (node.consensus.election_status(), node.config.raft);
    let others = node.consensus.status().voters.into_iter().filter(|voter| ![former, node.me()].contains(voter));
    let mut answers: FuturesUnordered<_> =
        others.map(async |voter| (voter, rollback::ask(node, voter).await)).collect();
    let (quorums, mut survey) = (own.quorums.clone(), Survey::from([(node.me(), own)]));
    let (mut deadline, mut quorum_at) = (Instant::now() + raft.election_min, None);
    while let Ok(Some((voter, answer))) = timeout_at(deadline, answers.next()).await {
        survey.extend(answer.map(|answer| (voter, answer.responder.election_status)));
        if is_quorum(&quorums, |voter| survey.contains_key(&voter)) {
            let latest = survey.values().map(|status| status.vote).max();
            let lacks_candidate = latest.is_some_and(|(its, candidate)| its > term && !survey.contains_key(&candidate));
            let grace = if lacks_candidate { raft.heartbeat * 2 } else { raft.heartbeat / 10 };
            deadline = *quorum_at.get_or_insert_with(Instant::now) + grace;
        }
    }
    survey
}
