//! No clock deletes data (P9), and the log's time can be reset.

use evener_core::{
    common::FeatureLevel,
    erasure::{
        StorageChange,
        retention::{Confirmation, Hold, RetentionChange},
    },
    events::timer::{Due, NewTimer, TimerChange},
};

use super::*;

const SECOND: Duration = Duration::from_secs(1);
const MONTHS: Duration = Duration::from_secs(90 * 86_400);
const YEAR_MS: i64 = 400 * 86_400_000;

impl TestCluster {
    async fn with_period(count: u64, period: Duration) -> Self {
        let cluster = Self::bootstrapped(1, count).await;
        cluster.append(1, 1).await.unwrap();
        cluster.retain_for(period).await;
        cluster
    }

    async fn retain_for(&self, period: Duration) {
        let change = StorageChange::Retain(ContextId::DEFAULT, Some(period.as_millis() as u64));
        self.nodes[&1].change_storage(change).await.unwrap();
    }

    async fn change_retention(&self, change: RetentionChange) {
        self.nodes[&1].change_storage(StorageChange::Retention(change)).await.unwrap();
    }

    async fn confirm_expiry(&self) {
        let (before, time) = (self.nodes[&1].barrier().await.unwrap().next(), self.nodes[&1].agreed_time().unwrap());
        self.change_retention(RetentionChange::Confirm(vec![ContextId::DEFAULT], Confirmation { before, time })).await;
    }

    /// Kills all nodes, and starts one for each of these errors of its clock.
    async fn reboot_with_clocks(&mut self, offsets_ms: &[i64]) {
        for nth in Vec::from_iter(self.nodes.keys().copied()) {
            self.kill(nth).await;
        }
        self.clocks.values().zip(offsets_ms).for_each(|(clock, ms)| clock.set_offset(*ms));
        let configs: Vec<_> = (1..=offsets_ms.len() as u64).map(|nth| self.config(nth)).collect();
        self.start_together(configs).await;
        self.until("all are active", |it| it.nodes.values().all(Cluster::is_current)).await;
    }

    async fn set_timer(&self, days: u32) {
        let (due, event) = (Due::After(days * 86_400 * SECOND), event(days.into()).events.remove(0));
        let set = TimerChange::new(
            days.to_string(),
            Some(NewTimer { due, event, conditions: Vec::new(), expect: Vec::new() }),
        );
        let request = Request { request: Uuid::from_u128(days.into()), ..Request::default() };
        self.nodes[&1].append_timed(&request, &[set]).await.unwrap();
    }

    /// Waits for some seconds, and returns the number of expired events and the hold.
    async fn expired_after(&self, seconds: u32) -> (u64, Option<Hold>) {
        pass(seconds * SECOND).await;
        let period = Duration::from_millis(self.nodes[&1].state().storage.retention[&ContextId::DEFAULT]);
        let expiry = self.nodes[&1].expiry(ContextId::DEFAULT, period).await.unwrap();
        (expiry.erased.0, expiry.hold)
    }
}

#[tokio::test(start_paused = true, crate = "seeded")]
async fn p9_a_leader_that_starts_a_year_ahead_neither_erases_nor_stamps() {
    for clocks in [&[YEAR_MS, 0, 0][..], &[YEAR_MS, 0]] {
        let mut cluster = TestCluster::with_period(3, MONTHS).await;
        cluster.reboot_with_clocks(clocks).await;
        assert_eq!(cluster.expired_after(15).await, (0, None));
        assert!(cluster.nodes[&2].log_time() <= cluster.right_time().after(SECOND));
    }
}

#[tokio::test(start_paused = true, crate = "seeded")]
async fn p9_a_step_of_all_clocks_needs_a_confirmation_which_covers_no_later_step() {
    for count in [1, 3] {
        let mut cluster = TestCluster::with_period(count as u64, MONTHS).await;
        cluster.confirm_expiry().await;
        for _ in 0..3 {
            cluster.reboot_with_clocks(&vec![YEAR_MS; count]).await;
            assert_eq!(cluster.expired_after(3).await, (0, Some(Hold::Unconfirmed)));
        }
        cluster.append(1, 2).await.unwrap();
        cluster.confirm_expiry().await;
        assert_eq!(cluster.expired_after(3).await, (1, None));
    }
}

#[tokio::test(start_paused = true, crate = "seeded")]
async fn p9_events_that_were_stamped_in_the_past_get_their_whole_period() {
    let cluster = TestCluster::bootstrapped(1, 1).await;
    cluster.append(1, 1).await.unwrap();
    cluster.clocks[&1].set_offset(YEAR_MS);
    pass(20 * SECOND).await;
    cluster.retain_for(100 * SECOND).await;
    assert_eq!(cluster.expired_after(5).await, (0, Some(Hold::Unconfirmed)));
    assert_eq!(cluster.expired_after(74).await.0, 0);
    assert_eq!(cluster.expired_after(5).await, (1, None));
}

#[tokio::test(start_paused = true, crate = "seeded")]
async fn events_that_were_stamped_ahead_expire_despite_a_restart_loop_and_then_the_log_is_idle() {
    let mut cluster = TestCluster::bootstrapped(1, 1).await;
    cluster.reboot_with_clocks(&[YEAR_MS]).await;
    cluster.append(1, 1).await.unwrap();
    cluster.retain_for(100 * SECOND).await;
    let begun = Instant::now();
    while cluster.expired_after(4).await == (0, None) {
        assert!(begun.elapsed() < 250 * SECOND);
        cluster.reboot_with_clocks(&[0]).await;
    }
    assert!(begun.elapsed() > 100 * SECOND);
    assert_eq!(cluster.expired_after(20).await, (1, None));
    let last = cluster.nodes[&1].status().last;
    pass(60 * SECOND).await;
    assert_eq!(cluster.nodes[&1].status().last, last);
}

#[tokio::test(start_paused = true, crate = "seeded")]
async fn p9_nothing_expires_while_the_clocks_disagree_or_a_restore_holds_it() {
    let cluster = TestCluster::with_period(3, 5 * SECOND).await;
    cluster.clocks[&2].set_offset(YEAR_MS);
    cluster.clocks[&3].set_offset(-YEAR_MS);
    assert_eq!(cluster.expired_after(10).await, (0, Some(Hold::ClocksDisagree)));
    cluster.change_retention(RetentionChange::Hold).await;
    cluster.clocks[&3].set_offset(0);
    assert_eq!(cluster.expired_after(5).await, (0, Some(Hold::Restored)));
    cluster.confirm_expiry().await;
    assert_eq!(cluster.expired_after(3).await, (1, None));
}

#[tokio::test(start_paused = true, crate = "seeded")]
async fn p9_time_counts_only_while_a_majority_vouches_for_the_clock() {
    let cluster = TestCluster::with_period(3, 20 * SECOND).await;
    cluster.clocks[&2].set_offset(YEAR_MS);
    cluster.clocks[&3].set_offset(-YEAR_MS);
    pass(30 * SECOND).await;
    cluster.clocks.values().for_each(|clock| clock.set_offset(0));
    assert_eq!(cluster.expired_after(10).await, (0, None));
    assert_eq!(cluster.expired_after(15).await, (1, None));
}

#[tokio::test(start_paused = true, crate = "seeded")]
async fn events_expire_without_a_node_whose_disk_is_full_during_an_election() {
    for (full, leaders) in [(1, &[2][..]), (3, &[2]), (3, &[2, 1])] {
        let cluster = TestCluster::with_period(3, 5 * SECOND).await;
        cluster.expired_after(20).await;
        cluster.disks[&full].set_capacity(Some(0));
        for leader in leaders {
            let _ = cluster.nodes[&2].transfer(NodeId(*leader)).await;
        }
        pass(5 * SECOND).await;
        for id in 2..=40 {
            let mut request = event(id);
            request.events[0].data = vec![7; CHUNK_BYTES_MIN as usize / 4];
            cluster.nodes[&2].append(&request).await.unwrap();
        }
        pass(40 * SECOND).await;
        let node = &cluster.nodes[&2];
        assert!(!node.state().sessions.contains_key(&NodeId(full)), "the segments of n{full} would hold retention");
        assert_eq!(node.expiry(ContextId::DEFAULT, 5 * SECOND).await.unwrap().erased, Position(40));
        cluster.disks[&full].set_capacity(None);
        cluster.until("it is back", |it| it.nodes[&full].is_current()).await;
    }
}

#[tokio::test(start_paused = true, crate = "seeded")]
async fn p9_a_wrong_clock_erases_nothing_before_or_at_the_end_of_an_upgrade() {
    let mut cluster = TestCluster::configured(1, 1, |config| config.level = FeatureLevel::ERASURE).await;
    cluster.append(1, 1).await.unwrap();
    cluster.retain_for(100 * SECOND).await;
    assert_eq!(cluster.expired_after(105).await, (1, None));
    cluster.append(1, 2).await.unwrap();
    for level in [FeatureLevel::ERASURE, FeatureLevel::SAFEGUARDS] {
        cluster.reboot_with_clocks(&[YEAR_MS]).await;
        assert_eq!(cluster.expired_after(5).await, (1, Some(Hold::Unconfirmed)));
        assert!(cluster.nodes[&1].state().level >= level);
        cluster.configure = |_| {};
    }
}

#[tokio::test(start_paused = true, crate = "seeded")]
async fn a_brief_leap_of_the_only_clock_does_not_reach_the_log() {
    let cluster = TestCluster::with_period(1, MONTHS).await;
    cluster.clocks[&1].set_offset(YEAR_MS);
    assert_eq!(cluster.expired_after(4).await.0, 0);
    cluster.append(1, 2).await.unwrap();
    cluster.clocks[&1].set_offset(0);
    assert!(cluster.nodes[&1].log_time_ahead() < SECOND);
}

#[tokio::test(start_paused = true, crate = "seeded")]
async fn a_reset_of_the_logs_time_outlasts_appends_in_flight_sealing_and_restarts() {
    let mut cluster = TestCluster::with_period(3, MONTHS).await;
    cluster.reboot_with_clocks(&[YEAR_MS; 3]).await;
    cluster.reboot_with_clocks(&[0; 3]).await;
    let appending = async {
        for id in 2..=200 {
            cluster.append(1, id).await.unwrap();
        }
    };
    let resetting = async {
        cluster.until("most are stored", |it| it.nodes[&2].events().head(ContextId::DEFAULT).0 > 120).await;
        assert!(cluster.nodes[&2].log_time() > cluster.right_time().after(MONTHS));
        // The leader completes it.
        cluster.change_retention(RetentionChange::BeginTimeReset(cluster.right_time())).await;
    };
    tokio::join!(appending, resetting);
    pass(2 * SECOND).await;
    let between = cluster.right_time();
    pass(SECOND).await;
    for id in 201..=240 {
        cluster.append(2, id).await.unwrap();
    }
    for _ in 0..2 {
        cluster.settle().await;
        for node in cluster.nodes.values() {
            assert!(node.log_time() <= cluster.right_time().after(SECOND));
            assert_eq!(node.prepare_erasure("default", Selector::Before(between)).await.unwrap().events, 200);
        }
        cluster.reboot_with_clocks(&[0; 3]).await;
    }
}

#[tokio::test(start_paused = true, crate = "seeded")]
async fn a_reset_of_the_logs_time_outlasts_an_immediate_crash() {
    for count in [1, 3] {
        let mut cluster = TestCluster::with_period(count as u64, MONTHS).await;
        cluster.reboot_with_clocks(&vec![YEAR_MS; count]).await;
        cluster.reboot_with_clocks(&vec![0; count]).await;
        pass(2 * SECOND).await;
        cluster.nodes[&1].reset_time(cluster.right_time()).await.unwrap();
        cluster.reboot_with_clocks(&vec![0; count]).await;
        pass(2 * SECOND).await;
        assert!(cluster.nodes[&1].log_time() <= cluster.right_time().after(SECOND), "with {count} nodes");
    }
}

#[tokio::test(start_paused = true, crate = "seeded")]
async fn p9_timers_wait_after_an_implausible_step_until_it_is_corrected_or_confirmed() {
    for count in [1, 3] {
        let mut cluster = TestCluster::bootstrapped(1, count as u64).await;
        for days in [2, 7, 9, 30] {
            cluster.set_timer(days).await;
        }
        pass(SECOND).await;
        // Two long weekends, a wrong year in a restart loop, its correction, and a long shutdown.
        for (day, pending, is_held) in
            [(4, 3, false), (8, 2, false), (400, 2, true), (400, 2, true), (10, 1, false), (40, 1, true)]
        {
            cluster.reboot_with_clocks(&vec![day * 86_400_000; count]).await;
            pass(3 * SECOND).await;
            let found = cluster.nodes[&1].state().timers.count();
            assert_eq!((found, cluster.nodes[&1].clock_step().is_some()), (pending, is_held), "on day {day}");
        }
        cluster.nodes[&1].pause_timers(false).await.unwrap();
        cluster.until("all have fired", |it| it.nodes[&1].events().head(ContextId::DEFAULT) == Position(4)).await;
    }
}

#[tokio::test(start_paused = true, crate = "seeded")]
async fn p11_a_cancelled_timer_expires_in_a_context_without_events() {
    let cluster = TestCluster::bootstrapped(1, 1).await;
    cluster.retain_for(5 * SECOND).await;
    cluster.set_timer(1).await;
    pass(12 * SECOND).await;
    let (node, request) = (&cluster.nodes[&1], Request { request: Uuid::from_u128(9), ..Request::default() });
    let record = node.state().timers.get(ContextId::DEFAULT, "1").unwrap().record;
    assert!(!node.events().records(&[record]).unwrap()[0].is_erased());
    node.append_timed(&request, &[TimerChange::new("1".into(), None)]).await.unwrap();
    pass(8 * SECOND).await;
    assert!(node.events().records(&[record]).unwrap()[0].is_erased());
}

#[tokio::test(start_paused = true, crate = "seeded")]
async fn p9_a_log_time_that_is_ahead_is_not_trusted_for_timers() {
    let (mut cluster, year) = (TestCluster::bootstrapped(1, 1).await, 365 * 86_400_000);
    cluster.reboot_with_clocks(&[year]).await;
    cluster.nodes[&1].append(&event(1)).await.unwrap();
    cluster.reboot_with_clocks(&[0]).await;
    cluster.set_timer(30).await;
    pass(SECOND).await;
    cluster.reboot_with_clocks(&[year]).await;
    pass(3 * SECOND).await;
    assert_eq!(cluster.nodes[&1].state().timers.count(), 1);
}
