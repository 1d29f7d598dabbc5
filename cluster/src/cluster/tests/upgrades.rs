//! Upgrades with a full stop, from builds that are older than the previous release.

use evener_core::{command::Outcome, common::FeatureLevel};

use super::*;
use crate::error::ErrorReason;

const OLD: FeatureLevel = FeatureLevel::DRAINS;

/// Returns three stopped nodes with an old log of one event. They start with this build.
async fn stopped(seed: u64) -> TestCluster {
    let mut cluster = TestCluster::configured(seed, 3, |config| config.level = OLD).await;
    cluster.append(1, 1).await.unwrap();
    cluster.same().await;
    for nth in 1..=3 {
        cluster.kill(nth).await;
    }
    cluster.configure = |_| {};
    cluster
}

async fn start_at(cluster: &mut TestCluster, nth: u64, level: FeatureLevel) {
    let config = cluster.config(nth);
    cluster.start(Config { level, ..config }).await.unwrap();
}

#[tokio::test(start_paused = true, crate = "seeded")]
async fn a_majority_upgrades_without_a_lost_member_which_returns_only_with_this_build() {
    let mut cluster = stopped(1).await;
    cluster.revive(1).await;
    cluster.revive(2).await;
    cluster.until("the level is raised", |it| it.nodes[&2].state().level == FeatureLevel::CURRENT).await;
    assert_eq!(cluster.append(2, 2).await.unwrap(), Position(1));

    start_at(&mut cluster, 3, OLD).await;
    pass(Duration::from_secs(20)).await;
    assert_eq!((cluster.nodes[&3].state().level, cluster.nodes[&3].status().session), (OLD, None));
    assert_eq!(cluster.append(1, 3).await.unwrap(), Position(2));

    cluster.kill(3).await;
    cluster.revive(3).await;
    cluster.settle().await;
    assert_eq!(cluster.append(3, 4).await.unwrap(), Position(3));
}

#[tokio::test(start_paused = true, crate = "seeded")]
async fn an_upgraded_node_takes_no_part_in_a_cluster_of_old_ones() {
    let mut cluster = stopped(2).await;
    start_at(&mut cluster, 1, OLD).await;
    start_at(&mut cluster, 2, OLD).await;
    cluster.revive(3).await;
    cluster.until("the old nodes have a leader", |it| it.leader().is_some()).await;
    let error = cluster.append(3, 2).await.unwrap_err();
    assert!(error.retry_after.is_some() && error.message.contains("start a majority"), "{error}");
    assert_eq!(cluster.nodes[&3].status().session, None);
}

#[tokio::test(start_paused = true, crate = "seeded")]
async fn only_sessions_and_membership_change_until_the_level_is_raised() {
    let mut cluster = stopped(3).await;
    // They have a leader, but no majority with this build.
    cluster.revive(1).await;
    start_at(&mut cluster, 2, FeatureLevel::PREVIOUS).await;
    cluster.until("both have a session", |it| it.nodes.values().all(|node| node.status().session.is_some())).await;
    let node = cluster.nodes[&1].clone();
    assert_eq!(node.append(&event(2)).await.unwrap_err().reason, Some(ErrorReason::OlderMember));
    assert_eq!((node.state().level, node.state().head(ContextId::DEFAULT)), (OLD, Position(1)));

    let lost = node.state().member("n3").unwrap().node;
    let (appended, removed) = tokio::join!(cluster.append(1, 2), node.propose(Command::Remove(lost)));
    assert_eq!((appended.unwrap(), removed.unwrap()), (Position(1), Outcome::Done), "the append has waited");
    assert_eq!(node.state().level, FeatureLevel::PREVIOUS);
}
