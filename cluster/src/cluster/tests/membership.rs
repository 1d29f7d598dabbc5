//! Nodes that join, leave, are removed, or come back with another directory.

use evener_core::common::{FeatureLevel, NodeId};
use evener_store::disk::Op;

use super::{elections::slow_syncs, *};
use crate::catch_up::join;

#[tokio::test(start_paused = true, crate = "seeded")]
async fn a_refused_join_reports_the_reason() {
    let mut cluster = TestCluster::bootstrapped(6, 1).await;
    cluster.join(2).await.unwrap();
    cluster.kill(2).await;
    cluster.disks.remove(&2);
    let at = cluster.nodes[&1].peer_addr().to_owned();
    let elsewhere = Config { peer: Some("n9:7000".into()), join: vec![at.clone()], ..cluster.config(2) };
    let error = cluster.start(elsewhere).await.unwrap_err().to_string();
    assert!(error.contains("Exists(MemberName(\"n2\"))"), "{error}");
    let config = cluster.config(3);
    let foreign = Config { cluster: Some(ClusterId(Uuid::from_u128(9))), join: vec![at.clone()], ..config.clone() };
    let error = cluster.start(foreign.clone()).await.unwrap_err().to_string();
    assert!(error.contains("is configured"), "{error}");
    let foreign = Config { bootstrap: true, ..foreign };
    let error = cluster.start(foreign).await.unwrap_err().to_string();
    assert!(error.contains("refused to create cluster 00000000-0000-0000-0000-000000000009"), "{error}");
    let own = Config { join: vec!["n3:7000".into()], ..config.clone() };
    let error = cluster.start(own).await.unwrap_err().to_string();
    assert!(error.contains("this node's own, n3:7000") && error.contains("--bootstrap"), "{error}");
    let error = cluster.start(config).await.unwrap_err().to_string();
    assert!(error.contains("create a cluster with --bootstrap"), "{error}");
}

#[tokio::test(start_paused = true, crate = "seeded")]
async fn the_directory_of_one_cluster_does_not_join_another() {
    let mut cluster = TestCluster::bootstrapped(16, 3).await;
    let mine = cluster.nodes[&1].id();
    let config = cluster.config(8);
    cluster.start(Config { bootstrap: true, ..config }).await.unwrap();
    let theirs = cluster.nodes[&8].id();
    cluster.kill(3).await;

    let config = cluster.config(3);
    let foreign = Config { join: vec!["n7:7000".into(), "n8:7000".into()], ..config.clone() };
    let error = cluster.start(foreign).await.unwrap_err().to_string();
    for word in [mine.to_string(), theirs.to_string(), "n8:7000".into(), "an empty directory".into()] {
        assert!(error.contains(&word), "the error should contain {word}: {error}");
    }
    // One address of the node's own cluster is enough.
    cluster.start(Config { join: vec!["n8:7000".into(), "n1:7000".into()], ..config }).await.unwrap();
}

#[tokio::test(start_paused = true, crate = "seeded")]
async fn a_node_that_has_lost_its_disk_creates_no_second_cluster_while_the_others_are_down() {
    let mut cluster = TestCluster::bootstrapped(18, 3).await;
    cluster.kill(1).await;
    cluster.kill(2).await;
    cluster.disks.remove(&1);
    let bootstrap =
        |config: Config| Config { bootstrap: true, join: vec!["n1:7000".into(), "n2:7000".into()], ..config };
    let config = bootstrap(cluster.config(1));
    timeout(Duration::from_secs(30), cluster.start(config)).await.expect_err("it waits for an answer of node 2");

    let config = cluster.config(2);
    cluster.start(config).await.unwrap();
    let config = bootstrap(cluster.config(1));
    cluster.start(config).await.unwrap();
    assert_eq!(cluster.nodes[&1].id(), cluster.nodes[&2].id());
}

#[tokio::test(start_paused = true, crate = "seeded")]
async fn nodes_with_the_same_settings_create_one_cluster() {
    for seed in 0..20 {
        let mut cluster = TestCluster::new(100 + seed);
        let join: Vec<String> = (1..=3).map(|nth| format!("n{nth}:7000")).collect();
        let configs = [1, 2, 3].map(|nth| Config { bootstrap: true, join: join.clone(), ..cluster.config(nth) });
        cluster.start_together(configs).await;
        let clusters: BTreeSet<ClusterId> = cluster.nodes.values().map(|node| node.id()).collect();
        assert_eq!((clusters.len(), cluster.nodes.len()), (1, 3));
    }
}

#[tokio::test(start_paused = true, crate = "seeded")]
async fn nodes_with_different_addresses_to_join_create_one_cluster() {
    let ring = [vec![2], vec![3], vec![4], vec![1]];
    let star = [vec![], vec![1], vec![1], vec![1, 2]];
    let chain = [vec![2], vec![3], vec![], vec![3]];
    let far = [vec![2], vec![3], vec![2], vec![3]];
    for (nth, lists) in [ring, star, chain, far].iter().enumerate() {
        for seed in 0..15 {
            let mut cluster = TestCluster::new(1000 * nth as u64 + seed);
            cluster.starts = 10 * seed;
            let configs = [1, 2, 3, 4].map(|nth: u64| {
                let join = lists[nth as usize - 1].iter().map(|other| format!("n{other}:7000")).collect();
                Config { bootstrap: true, join, ..cluster.config(nth) }
            });
            cluster.start_together(configs).await;
            let clusters: BTreeSet<ClusterId> = cluster.nodes.values().map(|node| node.id()).collect();
            assert_eq!((clusters.len(), cluster.nodes.len()), (1, 4), "{lists:?}, seed {seed}");
        }
    }
}

#[tokio::test(start_paused = true, crate = "seeded")]
async fn a_new_node_joins_neither_of_two_clusters() {
    let mut cluster = TestCluster::new(19);
    for nth in [1, 2] {
        let config = cluster.config(nth);
        cluster.start(Config { bootstrap: true, ..config }).await.unwrap();
    }
    let ids = [1, 2].map(|nth| cluster.nodes[&nth].id().to_string());
    for bootstrap in [true, false] {
        let config = cluster.config(3);
        let join = vec!["n1:7000".into(), "n2:7000".into()];
        let error = cluster.start(Config { bootstrap, join, ..config }).await.unwrap_err().to_string();
        assert!(ids.iter().all(|id| error.contains(id)) && error.contains("n2:7000"), "{error}");
    }
}

#[tokio::test(start_paused = true, crate = "seeded")]
async fn all_members_restart_with_the_command_that_joined_them() {
    let mut cluster = TestCluster::bootstrapped(17, 3).await;
    for nth in 1..=3 {
        cluster.kill(nth).await;
    }
    for nth in [3, 2, 1] {
        let config = cluster.config(nth);
        cluster.start(Config { join: vec!["n1:7000".into(), "n2:7000".into()], ..config }).await.unwrap();
    }
    cluster.settle().await;
    assert_eq!(cluster.append(3, 1).await.unwrap(), Position(0));
}

#[tokio::test(start_paused = true, crate = "seeded")]
async fn a_removed_node_stops_and_reports_its_removal() {
    let mut cluster = TestCluster::bootstrapped(13, 4).await;
    cluster.kill(4).await;
    cluster.nodes[&2].remove(NodeId(4)).await.unwrap();
    cluster.until("node 4 is no learner any more", |cluster| cluster.nodes[&1].status().learners.is_empty()).await;
    let config = cluster.config(4);
    let error = cluster.start(config).await.unwrap_err();
    let notice = format!("node n4 was removed from cluster {}", cluster.nodes[&1].id());
    assert!(matches!(&error, StartError::Removed(why) if why.contains(&notice)), "{error}");
    assert!(error.to_string().contains(" at 2023-11-14T"), "the time recorded in the other nodes' log: {error}");

    // If no member answers, the node starts; it learns of its removal when a member answers.
    for nth in 1..=3 {
        cluster.kill(nth).await;
    }
    cluster.revive(4).await;
    assert!(!cluster.nodes[&4].was_removed());
    for nth in 1..=3 {
        cluster.revive(nth).await;
    }
    cluster.until("node 4 learns of its removal", |cluster| cluster.nodes[&4].stopped().borrow().is_some()).await;
    let why = cluster.nodes[&4].stopped().borrow().clone().unwrap();
    assert!(cluster.nodes[&4].was_removed() && why.contains(&notice), "{why}");
}

#[tokio::test(start_paused = true, crate = "seeded")]
async fn a_slow_voter_learns_that_it_is_no_longer_needed_after_its_removal() {
    let cluster = TestCluster::bootstrapped(14, 5).await;
    cluster.net.partition(&["n3"], &["n1", "n2", "n4", "n5"]);
    cluster.nodes[&1].transfer(NodeId(2)).await.unwrap();
    cluster.nodes[&2].remove(NodeId(3)).await.unwrap();
    pass(Duration::from_millis(200)).await;
    cluster.net.heal();
    let begun = Instant::now();
    cluster.until("node 3 stops", |cluster| cluster.nodes[&3].stopped().borrow().is_some()).await;
    assert!(begun.elapsed() < Duration::from_secs(20), "{:?} of simulated time", begun.elapsed());
}

#[tokio::test(start_paused = true, crate = "seeded")]
async fn a_node_leaves_although_its_log_never_reaches_its_removal() {
    for (nth, others) in [(3, ["n1", "n2", "n4"]), (4, ["n1", "n2", "n3"])] {
        let cluster = TestCluster::bootstrapped(15, 4).await;
        cluster.net.partition(&[&format!("n{nth}")], &others);
        for id in 0..100 {
            cluster.append(1, id).await.unwrap();
        }
        // It takes no further entries while many wait for its disk.
        slow_syncs(&cluster.disks[&nth], Duration::from_millis(200));
        cluster.net.heal();
        let node = &cluster.nodes[&nth];
        timeout(Duration::from_secs(20), node.leave()).await.expect("it stops").unwrap();
        assert!(node.was_removed() && node.state().members.contains_key(&node.me()), "only peers have told it");
    }
}

#[tokio::test(start_paused = true, crate = "seeded")]
async fn a_node_leaves_although_it_was_removed_while_it_was_cut_off() {
    let cluster = TestCluster::bootstrapped(15, 4).await;
    cluster.net.partition(&["n4"], &["n1", "n2", "n3"]);
    cluster.nodes[&1].remove(NodeId(4)).await.unwrap();
    pass(Duration::from_secs(5)).await;
    cluster.net.heal();
    cluster.nodes[&4].leave().await.unwrap();
}

#[tokio::test(start_paused = true, crate = "seeded")]
async fn p7_the_others_can_write_after_the_only_voter_was_removed() {
    for seed in 40..50 {
        let mut cluster = TestCluster::bootstrapped(seed, 2).await;
        let by = 1 + seed % 2;
        cluster.nodes[&by].remove(NodeId(1)).await.unwrap();
        cluster.until("node 1 stops", |cluster| cluster.nodes[&1].stopped().borrow().is_some()).await;
        cluster.kill(1).await;
        assert_eq!(cluster.append(2, 1).await.unwrap(), Position(0), "seed {seed}");
    }
}

/// Its disk was replaced: it comes back without the entries that it had acknowledged, as another node.
#[tokio::test(start_paused = true, crate = "seeded")]
async fn a_node_with_an_emptied_directory_replaces_its_former_self() {
    let mut cluster = TestCluster::bootstrapped(57, 3).await;
    for id in 0..30 {
        cluster.append(1, id).await.unwrap();
    }
    cluster.until("the level is raised", |cluster| cluster.nodes[&1].state().level == FeatureLevel::CURRENT).await;
    for lost in [2, 1] {
        cluster.kill(lost).await;
        cluster.disks.insert(lost, disk());
        let at = cluster.nodes[&3].peer_addr().to_owned();
        let config = cluster.config(lost);
        cluster.start(Config { join: vec![at], ..config }).await.unwrap();
        cluster
            .until("the new node votes in the place of the old one", |cluster| {
                let (state, status) = (cluster.nodes[&3].state(), cluster.nodes[&3].status());
                state.members.len() == 3
                    && status.voters.len() == 3
                    && status.voters.contains(&cluster.nodes[&lost].me())
            })
            .await;
        assert_eq!(cluster.nodes[&3].state().member(&format!("n{lost}")).unwrap().node, cluster.nodes[&lost].me());
    }
    cluster.same().await;
    assert_eq!(cluster.append(2, 7).await.unwrap(), Position(7), "events are recognized");
}

/// The old disk is found again and put back, damaged, after the node has come back with a new one.
#[tokio::test(start_paused = true, crate = "seeded")]
async fn a_replaced_directory_that_is_damaged_replaces_nobody() {
    let mut cluster = TestCluster::bootstrapped(58, 3).await;
    for id in 0..30 {
        cluster.append(1, id).await.unwrap();
    }
    let at = cluster.nodes[&3].peer_addr().to_owned();
    cluster.kill(2).await;
    let old = cluster.disks.insert(2, disk()).unwrap();
    let config = cluster.config(2);
    cluster.start(Config { join: vec![at.clone()], ..config }).await.unwrap();
    cluster
        .until("the old member is removed", |cluster| !cluster.nodes[&3].state().members.contains_key(&NodeId(2)))
        .await;
    let members = cluster.nodes[&3].state().members.clone();
    cluster.kill(2).await;
    old.perform(vec![Op::Remove { file: "watermark".into() }]).unwrap();
    let new = cluster.disks.insert(2, old).unwrap();
    let config = cluster.config(2);
    let error = cluster.start(Config { join: vec![at], ..config }).await.unwrap_err().to_string();
    assert!(error.contains("was removed"), "{error}");
    assert_eq!(cluster.nodes[&3].state().members, members);
    cluster.disks.insert(2, new);
    cluster.revive(2).await;
    cluster.settle().await;
}

#[tokio::test(start_paused = true, crate = "seeded")]
async fn a_node_that_left_refuses_its_next_start() {
    let mut cluster = TestCluster::bootstrapped(20, 4).await;
    cluster.nodes.remove(&4).unwrap().leave().await.unwrap();
    for nth in 1..=3 {
        cluster.kill(nth).await;
    }
    let config = cluster.config(4);
    let error = cluster.start(config).await.unwrap_err();
    assert!(matches!(error, StartError::Removed(_)), "{error}");
    assert!(error.to_string().contains(" at 2023-11-14T"), "the time recorded in its own log: {error}");
}

#[tokio::test(start_paused = true, crate = "seeded")]
async fn a_node_whose_directory_lost_its_log_does_not_start() {
    let mut cluster = TestCluster::bootstrapped(14, 3).await;
    cluster.kill(2).await;
    let identity = evener_store::Identity::read(&cluster.disks[&2]).unwrap().unwrap();
    let emptied = disk();
    identity.write(&emptied).unwrap();
    cluster.disks.insert(2, emptied);
    let config = cluster.config(2);
    let error = cluster.start(config).await.unwrap_err().to_string();
    assert!(error.contains("holds no log"), "{error}");
}

#[tokio::test(start_paused = true, crate = "seeded")]
async fn a_node_restored_from_an_older_copy_stops_and_the_leader_does_not() {
    let mut cluster = TestCluster::bootstrapped(16, 3).await;
    let leader = cluster.leader().unwrap();
    let restored = 1 + leader % 3;
    cluster.kill(restored).await;
    let older = cluster.disks[&restored].image();
    cluster.revive(restored).await;
    for id in 0..30 {
        cluster.append(leader, id).await.unwrap();
    }
    cluster.settle().await;
    cluster.kill(restored).await;
    let newest = cluster.disks.insert(restored, disk_of(older)).unwrap().image();
    // No member can be asked at its start.
    let others: Vec<_> = cluster.nodes.keys().map(|nth| format!("n{nth}")).collect();
    cluster.net.partition(&[&format!("n{restored}")], &[&others[0], &others[1]]);
    cluster.revive(restored).await;
    cluster.net.heal();
    cluster
        .until("the restored node has stopped", |cluster| cluster.nodes[&restored].stopped().borrow().is_some())
        .await;
    let why = cluster.nodes[&restored].stopped().borrow().clone().unwrap();
    assert!(why.contains("older copy") && why.contains("joins again"), "{why}");
    assert_eq!(cluster.leader(), Some(leader));
    assert_eq!(cluster.append(leader, 30).await.unwrap(), Position(30));

    // With its newest directory the node takes part again.
    cluster.kill(restored).await;
    cluster.disks.insert(restored, disk_of(newest));
    cluster.revive(restored).await;
    cluster.settle().await;
    pass(Duration::from_secs(20)).await;
    assert!(cluster.nodes[&restored].stopped().borrow().is_none());
    assert_eq!(cluster.append(restored, 31).await.unwrap(), Position(31));
}

#[tokio::test(start_paused = true, crate = "seeded")]
async fn p8_a_rolled_back_directory_comes_back_as_a_learner_at_its_next_start() {
    let mut cluster = TestCluster::bootstrapped(17, 3).await;
    let nth = cluster.leader().unwrap();
    for id in 0..95 {
        cluster.append(nth, id).await.unwrap();
    }
    let (former, older) = (cluster.nodes[&nth].me(), cluster.disks[&nth].image());
    for id in 95..100 {
        cluster.append(nth, id).await.unwrap();
    }
    pass(Duration::from_secs(1)).await;
    cluster.kill(nth).await;
    // It has acknowledged nothing to the next leader.
    cluster.until("another node leads", |cluster| cluster.leader().is_some()).await;
    let leader = cluster.leader().unwrap();
    cluster.disks.insert(nth, disk_of(older));
    let config = cluster.config(nth);
    let why = cluster.start(config).await.unwrap_err().to_string();
    assert!(why.contains("older copy") && why.contains("joins again"), "{why}");

    cluster.revive(nth).await;
    let member = cluster.nodes[&nth].me();
    let votes = |cluster: &TestCluster, node| cluster.nodes[&leader].status().voters.contains(&node);
    assert!(member != former && !votes(&cluster, member));
    cluster.until("it votes in its former place", |cluster| votes(cluster, member) && !votes(cluster, former)).await;
    cluster.settle().await;
    // It starts as any other member from now on, even if there is no quorum without it.
    cluster.kill(leader).await;
    cluster.kill(nth).await;
    cluster.revive(nth).await;
    cluster.until("one of the two leads", |cluster| cluster.leader().is_some()).await;
    assert_eq!(cluster.append(nth, 100).await.unwrap(), Position(100));
    cluster.same().await;
    cluster.assert_whole(nth, 101).await;
}

#[tokio::test(start_paused = true, crate = "seeded")]
async fn p8_a_rolled_back_directory_is_refused_however_much_it_has_lost_and_missed() {
    for (lost, missed) in [(3, 0), (3, 200), (200, 0), (200, 200)] {
        let mut cluster = TestCluster::bootstrapped(18, 3).await;
        pass(Duration::from_secs(1)).await;
        let older = cluster.disks[&3].image();
        for id in 0..lost + missed {
            cluster.append(1, id).await.unwrap();
            if id + 1 == lost {
                pass(Duration::from_secs(1)).await;
                cluster.kill(3).await;
            }
        }
        cluster.disks.insert(3, disk_of(older));
        let config = Config { join: vec!["n1:7000".into()], ..cluster.config(3) };
        let why = cluster.start(config).await.expect_err("it has an older vote").to_string();
        assert!(why.contains("older copy"), "{lost} entries lost, {missed} missed: {why}");
    }
}

#[tokio::test(start_paused = true, crate = "seeded")]
async fn p1_no_cluster_is_created_under_the_id_of_another() {
    let mut cluster = TestCluster::bootstrapped(19, 1).await;
    let config = Config { bootstrap: true, cluster: Some(cluster.nodes[&1].id()), ..cluster.config(2) };
    let why = cluster.start(config.clone()).await.unwrap_err().to_string();
    assert!(why.contains("--join"), "{why}");
    cluster.start(Config { join: vec!["n1:7000".into()], ..config }).await.unwrap();
}

#[tokio::test(start_paused = true, crate = "seeded")]
async fn an_interrupted_join_is_resumed() {
    let mut cluster = TestCluster::bootstrapped(15, 1).await;
    let at = cluster.nodes[&1].peer_addr().to_owned();
    let joining = Config { join: vec![at], ..cluster.config(2) };
    let disk = disk();
    // The node is admitted, but exits before it persists its identity.
    let incarnation = join::incarnation(&joining, &disk).unwrap();
    let admit = evener_core::command::Admit {
        name: "n2".into(),
        incarnation,
        peer: "n2:7000".into(),
        http: String::new(),
        level: joining.level,
    };
    cluster.nodes[&1].propose(Command::Admit(admit)).await.unwrap();
    cluster.disks.insert(2, disk);
    cluster.join(2).await.unwrap();
    assert_eq!(cluster.nodes[&2].me(), NodeId(2));
    cluster.settle().await;
}
