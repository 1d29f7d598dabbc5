//! Clocks that stop or are wrong.

use evener_core::{
    common::SessionId,
    events::timer::{Due, NewTimer, TimerChange},
};

use super::*;

fn sessions(cluster: &TestCluster) -> BTreeMap<u64, Option<SessionId>> {
    cluster.nodes.iter().map(|(nth, node)| (*nth, *node.session().borrow())).collect()
}

/// The suspended node's own clocks did not advance; the other nodes may have ended its session meanwhile.
#[tokio::test(start_paused = true, crate = "seeded")]
async fn a_node_that_was_suspended_begins_a_new_session() {
    for leads in [true, false] {
        let cluster = TestCluster::bootstrapped(1, 3).await;
        let leader = cluster.leader().unwrap();
        let sleeper = if leads { leader } else { 1 + leader % 3 };
        let before = sessions(&cluster);
        let session = before[&sleeper].unwrap();
        assert!(cluster.nodes[&sleeper].holds(session));
        cluster.clocks[&sleeper].suspend(Duration::from_millis(500));
        pass(Duration::from_secs(1)).await;
        assert_eq!(sessions(&cluster), before, "the suspend was short");

        cluster.clocks[&sleeper].suspend(Duration::from_secs(10));
        assert!(!cluster.nodes[&sleeper].holds(session), "the node must handle no events from now on");
        cluster
            .until("the suspended node has another session", |cluster| {
                let now = *cluster.nodes[&sleeper].session().borrow();
                now.is_some() && now != Some(session)
            })
            .await;
        let others = |sessions: BTreeMap<u64, _>| sessions.into_iter().filter(|(nth, _)| *nth != sleeper).collect();
        let (before, after): (Vec<_>, Vec<_>) = (others(before), others(sessions(&cluster)));
        assert_eq!(before, after, "the other nodes keep their sessions");
    }
}

/// Sets a timer on the leader, and asserts that it is due neither early nor much later than its delay says.
async fn check_delay(cluster: &TestCluster) {
    let (node, delay) = (&cluster.nodes[&cluster.leader().unwrap()], Duration::from_secs(60));
    let (event, earliest) = (event(1).events.remove(0), node.wall.wall().after(delay));
    let set = Some(NewTimer { due: Due::After(delay), event, conditions: Vec::new(), expect: Vec::new() });
    let request = Request { request: Uuid::from_u128(1), ..Request::default() };
    node.append_timed(&request, &[TimerChange::new("k".into(), set)]).await.unwrap();
    cluster.same().await;
    let (due, latest) = (node.state().timers.first_due().unwrap(), earliest.after(Duration::from_secs(1)));
    assert!((earliest..latest).contains(&due), "{due:?}, {earliest:?}");
}

#[tokio::test(start_paused = true, crate = "seeded")]
async fn slow_links_do_not_shorten_the_delay_of_a_timer() {
    let cluster = TestCluster::bootstrapped(1, 3).await;
    cluster.net.set_latency(Duration::from_millis(40), Duration::from_millis(40));
    pass(Duration::from_secs(3)).await;
    check_delay(&cluster).await;
}

#[tokio::test(start_paused = true, crate = "seeded")]
async fn a_suspend_does_not_shorten_the_delay_of_a_timer() {
    let cluster = TestCluster::bootstrapped(1, 3).await;
    pass(Duration::from_secs(3)).await;
    cluster.clocks.values().for_each(|clock| clock.suspend(Duration::from_secs(10)));
    check_delay(&cluster).await;
}

/// Returns the time that the log recorded last, and the correct time.
fn recorded_and_right(cluster: &TestCluster) -> (Timestamp, Timestamp) {
    let leader = cluster.leader().unwrap();
    let recorded = cluster.nodes[&leader].state().recorded;
    (recorded, cluster.right_time())
}

#[tokio::test(start_paused = true, crate = "seeded")]
async fn a_leader_whose_clock_jumps_transfers_leadership_and_stamps_correct_times() {
    for (seed, off_ms) in [(1, 3_600_000), (2, -3_600_000), (3, 3_600_000_000_000), (4, 2_500)] {
        let cluster = TestCluster::bootstrapped(seed, 3).await;
        pass(Duration::from_secs(1)).await;
        let off = cluster.leader().unwrap();
        cluster.clocks[&off].set_offset(off_ms);
        cluster.append(off, 1).await.unwrap();
        cluster.until("another leads", |cluster| cluster.leader().is_some_and(|leader| leader != off)).await;
        let ahead = cluster.nodes[&off].status().clock_ahead_ms.unwrap();
        assert!((ahead - off_ms).abs() < 100, "{ahead} of {off_ms}");
        cluster.append(off, 2).await.unwrap();
        let (recorded, right) = recorded_and_right(&cluster);
        let differ = recorded.since(right).max(right.since(recorded));
        assert!(differ < Duration::from_secs(2), "recorded {recorded:?} at {right:?}");
        let leads = cluster.leader();
        pass(Duration::from_secs(20)).await;
        assert_eq!(cluster.leader(), leads, "leadership stays at a node with a correct clock");
        cluster.clocks[&off].set_offset(0);
        let right = |ahead: i64| ahead.abs() < 100;
        cluster
            .until("the clock is correct", |cluster| cluster.nodes[&off].status().clock_ahead_ms.is_some_and(right))
            .await;
    }
}

/// A single node has no other clock to compare with. The log's time stays ahead; the status reports how far it is
/// ahead.
#[tokio::test(start_paused = true, crate = "seeded")]
async fn the_status_reports_how_far_the_log_is_ahead() {
    let cluster = TestCluster::bootstrapped(1, 1).await;
    let hour = Duration::from_secs(3_600);
    cluster.clocks[&1].set_offset(3_600_000);
    pass(Duration::from_secs(1)).await;
    cluster.append(1, 1).await.unwrap();
    assert_eq!(cluster.nodes[&1].status().log_ahead, Duration::ZERO);
    cluster.clocks[&1].set_offset(0);
    pass(Duration::from_secs(1)).await;
    cluster.append(1, 2).await.unwrap();
    let ahead = cluster.nodes[&1].status().log_ahead;
    assert!(ahead > hour - Duration::from_secs(2) && ahead <= hour, "{ahead:?}");
}

/// Two elections in a row would take longer than a session lasts without a renewal.
#[tokio::test(start_paused = true, crate = "seeded")]
async fn a_new_leader_with_a_wrong_clock_renews_the_sessions_before_it_transfers_leadership() {
    let cluster = TestCluster::bootstrapped(1, 3).await;
    cluster.clocks[&2].set_offset(60_000);
    pass(Duration::from_secs(2)).await;
    for disk in cluster.disks.values() {
        disk.set_sync_scheduler(Arc::new(|job| {
            tokio::spawn(async move {
                pass(Duration::from_millis(150)).await;
                job();
            });
        }));
    }
    cluster.nodes[&1].transfer(NodeId(2)).await.unwrap();
    cluster.until("the node with the wrong clock leads", |cluster| cluster.nodes[&2].leads()).await;
    let (elected, term) = (Instant::now(), cluster.nodes[&2].status().leadership.term);
    cluster.until("it renews sessions", |cluster| cluster.nodes[&2].leases.lock().is_counting()).await;
    let has_later_vote = |node: &Cluster| crate::raft::vote_of(&node.journal).0 > term;
    assert!(!cluster.nodes.values().any(has_later_vote), "the next election has begun before any renewal");
    cluster.until("it has stepped down", |cluster| !cluster.nodes[&2].leads()).await;
    for (nth, node) in &cluster.nodes {
        assert!(node.lease.lock().unwrap().sent > elected, "the session of node {nth} was not renewed");
    }
}

#[tokio::test(start_paused = true, crate = "seeded")]
async fn leadership_is_not_transferred_to_a_node_with_a_full_disk() {
    let cluster = TestCluster::bootstrapped(1, 3).await;
    cluster.disks[&3].set_capacity(Some(0));
    pass(Duration::from_secs(2)).await;
    let (leader, before) = (&cluster.nodes[&1], cluster.nodes[&1].status().leadership);
    // Only the full node has the median clock.
    cluster.clocks[&1].set_offset(60_000);
    cluster.clocks[&2].set_offset(-60_000);
    pass(Duration::from_secs(10)).await;
    assert_eq!(leader.status().leadership, before);
    assert_eq!(leader.successor(|_| true), Some(NodeId(2)));
}
