//! Asks the other members what this node's [guard](evener_core::membership::election::guard) needs to know, and lifts
//! the guard once the node is caught up. Stops the node if an answer shows that its directory is an older copy.

use std::collections::BTreeSet;

use evener_core::{common::NodeId, membership::election::guard::Held};
use evener_store::metadata::lost_tail::LostTail;
use futures::{StreamExt, stream::FuturesUnordered};
use tokio::time::{Instant, sleep_until};

use crate::{catch_up::rollback, cluster::Cluster, peers::peer_report::PeerReport};

/// Runs until the node stops: members that join later are asked, too. `held` is what the node has started with.
pub(crate) async fn run(node: Cluster, held: Held) {
    let (guard, raft) = (node.consensus.guard(), node.config.raft);
    let has_lost_tail = guard.lost_tail().is_some();
    debug_assert!(held.term <= rollback::held_in(&node.journal).term, "a vote never goes back");
    let (mut asking, mut answers) = (BTreeSet::new(), FuturesUnordered::new());
    let (mut next_round, mut logged) = (Instant::now(), None);
    loop {
        tokio::select! {
            biased;
            Some((member, answer)) = answers.next() => {
                asking.remove(&member);
                let Some(answer): Option<PeerReport> = answer else {
                    guard.update(|rule| rule.on_silence(member));
                    continue;
                };
                let is_first = !node.responders.lock().contains(&member);
                if is_first && held.is_older_than(answer.reported(), has_lost_tail) {
                    return rollback::stop_to_rejoin(&node).await;
                }
                node.responders.lock().insert(member);
                guard.update(|rule| rule.on_answer(member, answer.responder.election_status));
            }
            () = sleep_until(next_round) => {
                if guard.is_closed() {
                    update(&node, &mut logged).await;
                    node.consensus.apply_guard();
                }
                for member in to_ask(&node).into_iter().filter(|member| asking.insert(*member)) {
                    let node = &node;
                    answers.push(async move { (member, rollback::ask(node, member).await) });
                }
                next_round = node.next_tick(if guard.is_closed() { raft.heartbeat / 2 } else { raft.heartbeat });
            }
        }
    }
}

/// Returns all other members while the guard is closed, and afterwards those that have never answered.
fn to_ask(node: &Cluster) -> BTreeSet<NodeId> {
    let mut members: BTreeSet<_> = node.consensus.status().raft_members.into_keys().collect();
    members.remove(&node.me());
    match node.consensus.guard().update(|rule| rule.members_to_ask()) {
        Some(voters) => &members | &voters,
        None => &members - &*node.responders.lock(),
    }
}

/// Tells the guard what has changed, or lifts it. Logs why the node does not vote, once that is unusual.
async fn update(node: &Cluster, logged: &mut Option<String>) {
    let guard = node.consensus.guard();
    if is_caught_up(node) {
        let disk = node.disk.clone();
        if guard.lost_tail().is_some() {
            tracing::info!("this node has all that it may have acknowledged before the crash");
            let remove = move || LostTail::remove(&*disk).map_err(std::io::Error::other);
            if let Err(error) = node.applied_state.background.run(remove).await {
                tracing::warn!(%error, "failed to remove the mark; the next start waits for the other voters again");
            }
        }
        return guard.lift();
    }
    // About as long as Raft waits after a start before it campaigns.
    let is_grace_over = node.begun.elapsed() >= node.config.raft.election_max * 2;
    let (exited, own) = (node.links.exited().borrow().clone(), node.consensus.election_status());
    guard.update(|rule| {
        rule.on_answer(node.me(), own);
        rule.on_tick(exited, is_grace_over);
    });
    let why = node.withheld_vote().filter(|_| is_grace_over && node.leadership.borrow().no_decision.is_some());
    if let Some(why) = why.filter(|why| logged.as_ref() != Some(why)) {
        tracing::warn!("this node has no leader, and {why}");
        *logged = Some(why);
    }
}

/// Returns whether this node has synced the entry that began its session. That entry is newer than all that the node
/// has acknowledged before its start, so what a leader has counted or may still count is in its log again.
fn is_caught_up(node: &Cluster) -> bool {
    let Some(session) = *node.session.borrow() else { return false };
    let (has_begun, changed) = node.with_state(|state, _| (state.issued.session >= session, state.changed));
    has_begun && node.journal.durable() >= Some(changed)
}
