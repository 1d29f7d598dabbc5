//! Members whose machines are switched off as soon as the cluster says that it does not need them.

use evener_core::common::NodeId;

use super::{elections::slow_syncs, *};

/// The member that leaves.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Leaver {
    Leader,
    Follower,
    /// A follower that is down, and is removed by another member.
    Down,
}

/// The member that says when the removal is complete.
#[derive(Clone, Copy, Debug)]
enum Asked {
    Leaver,
    Leader,
    Another,
}

/// Removes one member, switches it off at once, and checks that the others do without it.
async fn shrink(cluster: &mut TestCluster, leaver: Leaver, asked: Asked) {
    let (leader, case) = (cluster.leader().unwrap(), format!("{leaver:?} of {}, {asked:?}", cluster.nodes.len()));
    let last_but = |but: u64| *cluster.nodes.keys().rfind(|nth| **nth != but).unwrap();
    let nth = if leaver == Leaver::Leader { leader } else { last_but(leader) };
    let asked = match asked {
        Asked::Leaver => nth,
        Asked::Leader => leader,
        Asked::Another => last_but(nth),
    };
    let (node, asked) = (cluster.nodes[&nth].clone(), cluster.nodes[&asked].clone());
    let member = node.me();
    let leaving = if leaver == Leaver::Down {
        cluster.kill(nth).await;
        let asked = asked.clone();
        tokio::spawn(async move { while asked.remove(member).await.is_err() {} })
    } else {
        tokio::spawn(async move { node.leave().await.unwrap() })
    };
    let is_removed = || !asked.state().members.contains_key(&member);
    timeout(Duration::from_secs(10), asked.until(|| is_removed() && !asked.needs_removed(member))).await.expect(&case);
    leaving.abort();
    if leaver != Leaver::Down {
        cluster.kill(nth).await;
    }

    let knows = |voter: &NodeId| !cluster.nodes[&voter.0].consensus.status().voters.contains(&member);
    let voters = asked.consensus.status().voters;
    assert!(!voters.contains(&member), "{case}: it is one of the voters {voters:?}");
    assert!(voters.iter().filter(|voter| knows(voter)).count() * 2 > voters.len(), "{case}: too few voters know");
    let rest: Vec<u64> = cluster.nodes.keys().copied().collect();
    // After a power cut, the others have only what they had synced.
    let images: Vec<_> = rest.iter().map(|nth| (*nth, cluster.disks[nth].image().crash(*nth))).collect();
    for (nth, image) in images {
        cluster.kill(nth).await;
        cluster.disks.insert(nth, cluster.disks[&nth].restore(image));
    }
    let configs: Vec<_> = rest.iter().map(|nth| cluster.config(*nth)).collect();
    cluster.start_together(configs).await;
    cluster.settle().await;
    cluster.append(rest[0], nth.into()).await.expect(&case);
}

/// Shrinks a cluster by two members, in each way.
async fn shrink_twice(members: u64) {
    let running = [Leaver::Leader, Leaver::Follower]
        .into_iter()
        .flat_map(|leaver| [Asked::Leaver, Asked::Leader, Asked::Another].map(|asked| (leaver, asked)));
    for (seed, (leaver, asked)) in (70..).zip(running.chain([(Leaver::Down, Asked::Leader)])) {
        let mut cluster = TestCluster::bootstrapped(seed, members).await;
        cluster.disks.values().for_each(|disk| slow_syncs(disk, Duration::from_millis(5)));
        for _ in 0..2 {
            shrink(&mut cluster, leaver, asked).await;
        }
    }
}

#[tokio::test(start_paused = true, crate = "seeded")]
async fn p7_three_members_shrink_to_one_although_each_is_switched_off_at_once() {
    shrink_twice(3).await;
}

#[tokio::test(start_paused = true, crate = "seeded")]
async fn p7_five_members_shrink_to_three_although_each_is_switched_off_at_once() {
    shrink_twice(5).await;
}

#[tokio::test(start_paused = true, crate = "seeded")]
async fn p7_the_only_voter_stays_until_a_learner_can_take_its_vote() {
    let mut cluster = TestCluster::bootstrapped(80, 2).await;
    cluster.kill(2).await;
    let only = cluster.nodes[&1].clone();
    let leaving = tokio::spawn(async move { only.leave().await });
    pass(Duration::from_secs(90)).await;
    assert!(!leaving.is_finished() && cluster.nodes[&1].needs_removed(NodeId(1)));
    cluster.revive(2).await;
    timeout(TEST_TIMEOUT, leaving).await.unwrap().unwrap().unwrap();
    assert!(!cluster.nodes[&1].needs_removed(NodeId(1)));
    cluster.kill(1).await;
    cluster.append(2, 1).await.unwrap();
}
