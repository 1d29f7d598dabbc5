//! P1, P8: a node on an older copy of its directory does not vote, and an ordinary restart needs only a majority.

use evener_store::{disk::Op, metadata::members::KnownMembers};

use super::*;

/// Makes the nodes young: they have no checkpoint that names the members.
fn young(config: &mut Config) {
    config.checkpoint = crate::config::Checkpoint::default();
}

impl TestCluster {
    /// Returns a cluster in which only node 2 runs, and knows that node 1 had 50 events more than its directory has.
    async fn with_older_founder(seed: u64) -> Self {
        let mut cluster = Self::configured(seed, 3, young).await;
        pass(Duration::from_secs(1)).await;
        let older = cluster.disks[&1].image();
        cluster.kill(3).await;
        for id in 0..50 {
            cluster.append(1, id).await.unwrap();
        }
        pass(Duration::from_secs(1)).await;
        cluster.kill(1).await;
        cluster.disks.insert(1, disk_of(older));
        cluster
    }
}

#[tokio::test(start_paused = true, crate = "seeded")]
async fn p8_a_young_founder_knows_whom_to_ask_whether_its_directory_is_an_older_copy() {
    let mut cluster = TestCluster::with_older_founder(1).await;
    let config = cluster.config(1);
    let why = cluster.start(config).await.unwrap_err().to_string();
    assert!(why.contains("older copy"), "{why}");
}

#[tokio::test(start_paused = true, crate = "seeded")]
async fn p1_an_older_copy_does_not_vote_while_the_member_that_knows_is_slow_to_answer() {
    for (seed, has_file) in [(2, true), (3, true), (4, false)] {
        let mut cluster = TestCluster::with_older_founder(seed).await;
        if !has_file {
            cluster.disks[&1].perform(vec![Op::Remove { file: "members".into() }]).unwrap();
        }
        cluster.net.partition(&["n2"], &["n1", "n3"]);
        cluster.revive(3).await;
        // Node 3 is ready to campaign and to vote.
        pass(Duration::from_secs(10)).await;
        cluster.revive(1).await;
        pass(Duration::from_millis(2_500)).await;
        assert_eq!(cluster.leader(), None, "seed {seed}");
        cluster.net.heal();
        cluster.until("it stops", |cluster| cluster.nodes[&1].status().stopped.is_some()).await;
        assert!(cluster.nodes[&1].status().stopped.unwrap().contains("older copy"));
        cluster.kill(1).await;
        cluster.until("another node leads", |cluster| cluster.leader().is_some()).await;
        assert_eq!(cluster.append(3, 50).await.unwrap(), Position(50));
    }
}

#[tokio::test(start_paused = true, crate = "seeded")]
async fn p8_the_heartbeats_of_an_older_copy_do_not_erase_what_a_member_knows() {
    let mut cluster = TestCluster::with_older_founder(5).await;
    let known = cluster.nodes[&2].heartbeats.held_by(NodeId(1));
    assert!(known.entries > 50);
    cluster.net.partition(&["n1"], &["n2"]);
    cluster.revive(1).await;
    let report = cluster.nodes[&1].heartbeat(Some(NodeId(2)), None);
    assert_eq!(report.entries, 0, "it reports nothing to a member that has not answered it");
    cluster.nodes[&2].heartbeats.record(NodeId(1), report, Instant::now(), cluster.right_time());
    assert_eq!(cluster.nodes[&2].heartbeats.held_by(NodeId(1)), known);
}

#[tokio::test(start_paused = true, crate = "seeded")]
async fn p8_a_copy_from_before_the_others_joined_stops_when_they_contact_it() {
    let mut cluster = TestCluster::configured(6, 1, young).await;
    let alone = cluster.disks[&1].image();
    cluster.join(2).await.unwrap();
    cluster.join(3).await.unwrap();
    cluster.settle().await;
    cluster.kill(1).await;
    cluster.until("another node leads", |cluster| cluster.leader().is_some()).await;
    cluster.disks.insert(1, disk_of(alone));
    let why = cluster.refusal(1).await;
    assert!(why.contains("older copy"), "{why}");
    assert_eq!(cluster.append(2, 0).await.unwrap(), Position(0));
}

#[tokio::test(start_paused = true, crate = "seeded")]
async fn p8_a_copy_that_lacks_nothing_but_a_vote_is_refused() {
    let mut cluster = TestCluster::bootstrapped(7, 3).await;
    pass(Duration::from_secs(1)).await;
    let older = cluster.disks[&3].image();
    cluster.kill(1).await;
    cluster.net.partition(&["n2"], &["n3"]);
    cluster.nodes[&3].consensus.campaign(cluster.nodes[&3].consensus.synced_term()).await;
    pass(Duration::from_millis(100)).await;
    let report = cluster.nodes[&3].heartbeat(Some(NodeId(2)), None);
    cluster.nodes[&2].heartbeats.record(NodeId(3), report, Instant::now(), cluster.right_time());
    cluster.kill(3).await;
    cluster.net.heal();
    cluster.disks.insert(3, disk_of(older));
    let why = cluster.refusal(3).await;
    assert!(why.contains("older copy"), "{why}");
}

#[tokio::test(start_paused = true, crate = "seeded")]
async fn a_restart_of_the_whole_cluster_needs_only_a_majority() {
    for (count, is_silent) in [(3, false), (3, true), (5, true)] {
        let mut cluster = TestCluster::configured(8, count, young).await;
        cluster.append(1, 0).await.unwrap();
        for nth in 1..=count {
            cluster.kill(nth).await;
        }
        let majority = count / 2 + 1..=count;
        if is_silent {
            // The machines of the others are off.
            for (down, up) in (1..=count / 2).flat_map(|down| majority.clone().map(move |up| (down, up))) {
                cluster.net.partition(&[&format!("n{down}")], &[&format!("n{up}")]);
            }
        }
        for nth in majority {
            cluster.revive(nth).await;
        }
        let begun = Instant::now();
        let leader = || cluster.nodes[&count].status().leadership.deciding_leader();
        cluster.until("the last one knows a new leader", |_| leader() > Some(NodeId(1))).await;
        assert!(
            is_silent || begun.elapsed() < Duration::from_millis(2_500),
            "no lease delays it: {:?}",
            begun.elapsed()
        );
        assert_eq!(cluster.append(count, 1).await.unwrap(), Position(1));
    }
}

#[tokio::test(start_paused = true, crate = "seeded")]
async fn a_node_that_was_down_while_a_voter_was_replaced_forms_a_majority_with_the_new_one() {
    let mut cluster = TestCluster::configured(10, 3, young).await;
    cluster.kill(2).await;
    cluster.join(4).await.unwrap();
    pass(Duration::from_secs(3)).await;
    cluster.nodes.remove(&3).unwrap().leave().await.unwrap();
    let voters = [1, 2, 4].map(NodeId);
    cluster.until("the new node votes", |cluster| cluster.nodes[&4].status().voters == voters).await;
    cluster.append(4, 0).await.unwrap();
    cluster.same().await;
    cluster.kill(1).await;
    cluster.revive(2).await;
    cluster.until("the new node leads", |cluster| cluster.leader() == Some(4)).await;
    assert_eq!(cluster.append(4, 1).await.unwrap(), Position(1));
}

#[tokio::test(start_paused = true, crate = "seeded")]
async fn p8_a_young_founder_repairs_its_log_from_the_members_that_it_last_had() {
    let mut cluster = TestCluster::configured(9, 3, young).await;
    cluster.append(1, 0).await.unwrap();
    pass(Duration::from_secs(2)).await;
    cluster.kill(1).await;
    let peers = ["n2:7000", "n3:7000"].map(String::from).into();
    assert_eq!(KnownMembers::read(&cluster.disks[&1]), Some(KnownMembers { peers, has_voter: true }));
    cluster.disks[&1].perform(vec![Op::Remove { file: evener_store::format::chunk::chunk_file(LogIndex(0)) }]).unwrap();
    cluster.revive(1).await;
    cluster.settle().await;
    cluster.assert_whole(1, 1).await;
}

#[tokio::test(start_paused = true, crate = "seeded")]
async fn p1_a_copy_from_when_the_founder_was_the_only_voter_does_not_lead_alone() {
    let mut cluster = TestCluster::configured(11, 2, young).await;
    pass(Duration::from_secs(1)).await;
    let older = cluster.disks[&1].image();
    cluster.join(3).await.unwrap();
    cluster.settle().await;
    cluster.append(1, 0).await.unwrap();
    pass(Duration::from_secs(2)).await;
    for nth in [3, 2, 1] {
        cluster.kill(nth).await;
    }
    cluster.disks.insert(1, disk_of(older));
    cluster.revive(2).await;
    cluster.revive(1).await;
    cluster.until("a node leads", |cluster| cluster.leader().is_some()).await;
    assert_eq!(cluster.leader(), Some(2));
    assert_eq!(cluster.append(2, 1).await.unwrap(), Position(1));
}

#[tokio::test(start_paused = true, crate = "seeded")]
async fn the_only_voter_restarts_without_its_learner() {
    let mut cluster = TestCluster::configured(12, 2, young).await;
    cluster.kill(1).await;
    cluster.net.partition(&["n1"], &["n2"]);
    cluster.revive(1).await;
    cluster.until("it leads", |cluster| cluster.leader() == Some(1)).await;
    assert_eq!(cluster.append(1, 0).await.unwrap(), Position(0));
}
