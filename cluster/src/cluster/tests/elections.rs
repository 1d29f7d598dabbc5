//! Elections: which nodes vote, and how soon a new leader is elected.

use super::*;

#[tokio::test(start_paused = true, crate = "seeded")]
async fn a_killed_leader_is_replaced_and_rejoins_after_its_restart() {
    let mut cluster = TestCluster::bootstrapped(1, 3).await;
    for id in 0..30 {
        assert_eq!(cluster.append(1 + id as u64 % 3, id).await.unwrap(), Position(id as u64));
    }
    let lost = cluster.leader().unwrap();
    cluster.kill(lost).await;
    let start = Instant::now();
    let other = 1 + lost % 3;
    assert_eq!(cluster.append(other, 30).await.unwrap(), Position(30));
    assert!(start.elapsed() < Duration::from_secs(1), "the closed socket starts an election before the timeout");
    let elected = Instant::now();
    cluster
        .until("the killed node's session has ended", |cluster| cluster.nodes[&other].state().sessions.len() == 2)
        .await;
    assert!(elected.elapsed() < Duration::from_millis(100), "its segments wait {:?} for new owners", elected.elapsed());
    cluster.revive(lost).await;
    cluster.settle().await;
    assert_eq!(cluster.append(lost, 30).await.unwrap(), Position(30));
    assert_eq!(cluster.append(lost, 31).await.unwrap(), Position(31));
    cluster.same().await;
}

/// The listener of a killed process accepts one more connection from one voter but not from the other. This must not
/// make both ask for votes at the same time.
#[tokio::test(start_paused = true, crate = "seeded")]
async fn a_broken_connection_attempt_does_not_delay_an_election() {
    for (seed, broken) in [(4, 1), (5, 2), (8, 1), (9, 2)] {
        let mut cluster = TestCluster::bootstrapped(seed, 3).await;
        // A voter that has reached the last node before it was ready pauses before it connects again.
        pass(Duration::from_millis(500)).await;
        let lost = cluster.leader().unwrap();
        let voters: Vec<u64> = (1..=3).filter(|nth| *nth != lost).collect();
        cluster.broken_connections.0.lock().insert(voters[0], broken);
        cluster.kill(lost).await;
        let start = Instant::now();
        cluster.append(voters[1], 1).await.unwrap();
        assert!(!cluster.broken_connections.takes(voters[0]), "not all broken connections were used");
        assert!(start.elapsed() < Duration::from_millis(250), "{broken} broken: {:?}", start.elapsed());
    }
}

/// The voter that campaigns first has a shorter log than the other one, and loses a term.
#[tokio::test(start_paused = true, crate = "seeded")]
async fn a_voter_with_a_shorter_log_does_not_delay_an_election() {
    for seed in 1..=4 {
        let mut cluster = TestCluster::bootstrapped(seed, 3).await;
        let lost = cluster.leader().unwrap();
        let voters: Vec<u64> = (1..=3).filter(|nth| *nth != lost).collect();
        // Connections that break soon after they were opened are reopened after a pause.
        pass(Duration::from_secs(1)).await;
        cluster.net.partition(&[&format!("n{lost}")], &[&format!("n{}", voters[0])]);
        cluster.append(lost, 1).await.unwrap();
        cluster.net.heal();
        cluster.kill(lost).await;
        let start = Instant::now();
        cluster.append(voters[1], 2).await.unwrap();
        assert!(start.elapsed() < Duration::from_millis(100), "seed {seed}: {:?}", start.elapsed());
    }
}

/// The voter that would be first by its number has the shorter log.
#[tokio::test(start_paused = true, crate = "seeded")]
async fn with_slow_syncs_a_killed_leader_costs_one_election_and_no_session() {
    for (seed, sync) in [(1, 20), (2, 20), (3, 150), (4, 150)] {
        let mut cluster = TestCluster::bootstrapped(seed, 3).await;
        let sync = Duration::from_millis(sync);
        pass(Duration::from_secs(1)).await;
        cluster.net.partition(&["n1"], &["n2"]);
        cluster.append(1, 1).await.unwrap();
        cluster.disks.values().for_each(|disk| slow_syncs(disk, sync));
        let (sessions, term) =
            ([2, 3].map(|nth| cluster.nodes[&nth].session()), cluster.nodes[&1].status().leadership.term);
        cluster.net.cut("n1", "n2");
        cluster.kill(1).await;
        cluster.net.heal();
        assert!(cluster.nodes[&2].journal.last() < cluster.nodes[&3].journal.last());
        let start = Instant::now();
        cluster.append(2, 2).await.unwrap();
        // Four votes of two syncs each, and the entries.
        assert!(start.elapsed() < sync * 14 + Duration::from_millis(100), "seed {seed}: {:?}", start.elapsed());
        pass(Duration::from_secs(10)).await;
        assert_eq!((cluster.leader(), cluster.nodes[&2].status().leadership.term), (Some(3), term.next()));
        assert!(sessions.iter().all(|session| !session.has_changed().unwrap()), "seed {seed}");
    }
}

#[tokio::test(start_paused = true, crate = "seeded")]
async fn a_late_answer_of_the_candidate_starts_no_second_campaign() {
    let mut cluster = TestCluster::bootstrapped(1, 5).await;
    pass(Duration::from_secs(1)).await;
    cluster.disks.values().for_each(|disk| slow_syncs(disk, Duration::from_millis(150)));
    let term = cluster.nodes[&1].status().leadership.term;
    cluster.kill(1).await;
    cluster
        .until("n3 votes for n2", |it| it.nodes[&3].consensus.election_status().vote == (term.next(), NodeId(2)))
        .await;
    cluster.net.partition(&["n2"], &["n3"]);
    pass(Duration::from_millis(200)).await;
    cluster.net.heal();
    pass(Duration::from_secs(10)).await;
    assert_eq!((cluster.leader(), cluster.nodes[&3].status().leadership.term), (Some(2), term.next()));
}

/// The leader restarts before another node finds its port closed: the others still follow it, and their own elections
/// wait until its lease has ended.
#[tokio::test(start_paused = true, crate = "seeded")]
async fn a_leader_that_restarts_quickly_campaigns_at_once() {
    let mut cluster = TestCluster::bootstrapped(1, 3).await;
    let lost = cluster.leader().unwrap();
    let others: Vec<u64> = (1..=3).filter(|nth| *nth != lost).collect();
    cluster.broken_connections.0.lock().extend(others.iter().map(|nth| (*nth, 1_000)));
    let sessions = |cluster: &TestCluster| {
        let state = cluster.nodes[&others[0]].state();
        others.iter().map(|nth| state.sessions[&NodeId(*nth)].session).collect::<Vec<_>>()
    };
    let before = sessions(&cluster);
    let start = Instant::now();
    cluster.kill(lost).await;
    cluster.revive(lost).await;
    cluster.append(others[0], 1).await.unwrap();
    assert!(start.elapsed() < Duration::from_millis(500), "{:?}", start.elapsed());
    cluster.settle().await;
    assert_eq!(sessions(&cluster), before, "the other nodes keep their sessions");
}

/// A frozen process keeps its sockets open and only stops answering; here its packets are lost in both directions.
#[tokio::test(start_paused = true, crate = "seeded")]
async fn an_unresponsive_leader_is_replaced_before_a_session_is_lost() {
    for seed in 1..=10 {
        let cluster = TestCluster::bootstrapped(seed, 3).await;
        // All nodes have exchanged a heartbeat by now.
        pass(Duration::from_secs(1)).await;
        let unresponsive = cluster.leader().unwrap();
        let others: Vec<u64> = (1..=3).filter(|nth| *nth != unresponsive).collect();
        let sessions: Vec<_> = others.iter().map(|nth| cluster.nodes[nth].session()).collect();
        let before: Vec<_> = sessions.iter().map(|session| *session.borrow()).collect();
        cluster
            .net
            .partition(&[&format!("n{unresponsive}")], &[&format!("n{}", others[0]), &format!("n{}", others[1])]);
        let start = Instant::now();
        cluster.append(others[0], 1).await.unwrap();
        let took = start.elapsed();
        assert!(took < Duration::from_millis(2_250), "seed {seed}: {took:?}");
        pass(Duration::from_secs(10)).await;
        for (session, before) in sessions.iter().zip(before) {
            assert!(!session.has_changed().unwrap(), "seed {seed}: {:?} was {before:?}", *session.borrow());
        }
        cluster.net.heal();
        cluster.settle().await;
    }
}

/// A leader that only one voter cannot reach stays the leader.
#[tokio::test(start_paused = true, crate = "seeded")]
async fn one_broken_link_to_the_leader_starts_no_election() {
    let cluster = TestCluster::bootstrapped(1, 3).await;
    let leader = cluster.leader().unwrap();
    let cut_off = 1 + leader % 3;
    let term = cluster.nodes[&leader].status().leadership.term;
    cluster.net.partition(&[&format!("n{leader}")], &[&format!("n{cut_off}")]);
    pass(Duration::from_secs(30)).await;
    assert_eq!((cluster.leader(), cluster.nodes[&leader].status().leadership.term), (Some(leader), term));
}

/// The follower still knows a leader, which does not answer. Requests that cannot be sent are refused at once; the
/// outcome of a request sent before is unknown.
#[tokio::test(start_paused = true, crate = "seeded")]
async fn an_isolated_follower_refuses_requests_at_once() {
    for seed in 1..=5 {
        let cluster = TestCluster::bootstrapped(seed, 3).await;
        let alone = 1 + cluster.leader().unwrap() % 3;
        let others: Vec<u64> = (1..=3).filter(|nth| *nth != alone).collect();
        cluster.net.partition(&[&format!("n{alone}")], &[&format!("n{}", others[0]), &format!("n{}", others[1])]);
        let start = Instant::now();
        let sent = cluster.append(alone, 1).await.unwrap_err();
        assert_eq!(sent.class, Class::Unknown, "{sent}");
        assert!(start.elapsed() < Duration::from_secs(3), "seed {seed}: {:?}", start.elapsed());
        for id in 2..5 {
            let start = Instant::now();
            let kept = cluster.append(alone, id).await.unwrap_err();
            assert_eq!(kept.class, Class::Overloaded, "{kept}");
            assert!(start.elapsed() < Duration::from_millis(300), "seed {seed}: {:?}", start.elapsed());
            let asked = cluster.nodes[&alone].barrier().await.unwrap_err();
            assert_eq!(asked.class, Class::Overloaded, "{asked}");
        }
        let no_decision = cluster.nodes[&alone].status().leadership.no_decision.unwrap();
        assert_eq!((no_decision.answering, no_decision.voters), (1, 3));
        assert_eq!(no_decision.unresponsive, others.iter().map(|nth| NodeId(*nth)).collect::<Vec<_>>());
        cluster.net.heal();
        cluster
            .until("the follower has a leader again", |cluster| {
                cluster.nodes[&alone].status().leadership.no_decision.is_none()
            })
            .await;
        cluster.append(alone, 9).await.unwrap();
    }
}

#[tokio::test(start_paused = true, crate = "seeded")]
async fn p7_a_node_that_the_leader_cannot_reach_reports_it_and_has_no_session() {
    use std::io::ErrorKind::{ConnectionRefused, HostUnreachable};
    // The first error looks as if the process had exited.
    for (error, count) in [(ConnectionRefused, 3), (HostUnreachable, 3), (ConnectionRefused, 4), (HostUnreachable, 4)] {
        let cluster = TestCluster::bootstrapped(5, count).await;
        let (leader, host) = (&cluster.nodes[&cluster.leader().unwrap()], format!("n{count}"));
        let node = &cluster.nodes[&count];
        pass(Duration::from_secs(1)).await;
        cluster.net.refuse_connections(&host, error);
        (1..count).for_each(|other| cluster.net.cut(&format!("n{other}"), &host));
        pass(Duration::from_secs(15)).await;
        let (status, last) = (node.status(), leader.status().last);
        let reason = status.leadership.no_decision.map(|missing| missing.reason);
        assert_eq!((reason, status.session), (Some(crate::status::NoDecisionReason::NotReached), None), "{error}");
        assert!(!leader.state().sessions.contains_key(&node.me()), "{error}");
        pass(Duration::from_secs(15)).await;
        assert_eq!(leader.status().last, last, "{error}: it does not begin one session after the other");
        if (error, count) == (HostUnreachable, 4) {
            leader.propose(Command::Remove(node.me())).await.unwrap();
            cluster.until("it learns of its removal", |_| node.status().stopped.is_some()).await;
            continue;
        }
        cluster.net.heal();
        cluster.settle().await;
        cluster.append(count, 1).await.unwrap();
    }
}

#[tokio::test(start_paused = true, crate = "seeded")]
async fn of_five_members_five_vote_and_of_four_three() {
    let mut cluster = TestCluster::bootstrapped(2, 3).await;
    cluster.join(4).await.unwrap();
    cluster.settle().await;
    assert_eq!(cluster.nodes[&4].status().role, Role::Learner);
    assert_eq!(cluster.nodes[&4].status().non_voters, [(NodeId(4), NonVoterReason::WaitsForPair)].into());
    assert_eq!(cluster.append(4, 1).await.unwrap(), Position(0));
    cluster.join(5).await.unwrap();
    cluster.settle().await;
    let leaving = cluster.nodes.remove(&5).unwrap();
    leaving.leave().await.unwrap();
    cluster.settle().await;
    assert_eq!(cluster.nodes[&1].state().members.len(), 4);
    let leaving = cluster.leader().unwrap();
    cluster.nodes.remove(&leaving).unwrap().leave().await.unwrap();
    cluster.settle().await;
    assert_eq!(cluster.append(4, 2).await.unwrap(), Position(1));
}

pub(super) fn slow_syncs(disk: &FaultyDisk, sync: Duration) {
    disk.set_sync_scheduler(Arc::new(move |job| {
        tokio::spawn(async move {
            pass(sync).await;
            job();
        });
    }));
}

#[tokio::test(start_paused = true, crate = "seeded")]
async fn followers_with_slow_disks_are_a_majority_and_those_with_hung_disks_are_not() {
    for (sync, hangs) in [(3, false), (600, true)] {
        let cluster = TestCluster::bootstrapped(1, 3).await;
        pass(Duration::from_secs(2)).await;
        [2, 3].iter().for_each(|nth| slow_syncs(&cluster.disks[nth], Duration::from_secs(sync)));
        let (leader, request) = (&cluster.nodes[&1], event(1));
        let mut leadership = leader.leadership();
        let lost = async {
            timeout(Duration::from_secs(10), leadership.wait_for(|it| it.no_decision.is_some())).await.is_ok()
        };
        let (appended, is_lost) = tokio::join!(leader.append(&request), lost);
        assert_eq!((appended.is_err(), is_lost), (hangs, hangs));
    }
}

#[tokio::test(start_paused = true, crate = "seeded")]
async fn a_leader_that_a_losing_candidate_deposes_is_replaced_at_once() {
    let cluster = TestCluster::bootstrapped(1, 3).await;
    pass(Duration::from_secs(1)).await;
    cluster.net.partition(&["n1"], &["n2"]);
    cluster.append(1, 1).await.unwrap();
    let term = cluster.nodes[&1].status().leadership.term;
    cluster.nodes[&2].consensus.campaign(term).await;
    pass(Duration::from_millis(20)).await;
    cluster.net.heal();
    pass(Duration::from_millis(800)).await;
    assert!(cluster.leader().is_some() && cluster.nodes[&3].status().leadership.term > term);
}
