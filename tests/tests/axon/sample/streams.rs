//! Scheduled events on a persistent stream, and planned restarts.

use evener_tests::test_cluster::TestCluster;

use super::{bank::Bank, load::Load};

/// The reminders that were scheduled.
#[derive(Default)]
pub(super) struct Reminders(Vec<String>);

impl Reminders {
    /// Schedules some that are due over the next seconds.
    pub(super) async fn schedule(&mut self, bank: &Bank) {
        for nth in 0..10 {
            let text = format!("r{:02}", self.0.len());
            bank.post(&format!("reminders/{text}?millis={}", 500 * nth)).await.unwrap();
            self.0.push(text);
        }
    }

    pub(super) async fn check(self, bank: &Bank) {
        bank.shows("reminders", &self.0.into()).await;
    }
}

/// Restarts the nodes in the order of their start.
pub(super) async fn a_rolling_restart(cluster: &mut TestCluster, load: &Load, banks: [&Bank; 2]) {
    for node in ["n1", "n2", "n3"] {
        assert_eq!(cluster.stop(node).await, Some(0));
        cluster.start(node).await;
        cluster.run_ok(&["wait", "voters", "3"]).await;
        load.advances(&banks).await;
        assert_eq!(load.errors(), [""; 0], "the restart of {node} fails no command");
    }
    let moves = |node| std::fs::read_to_string(cluster.log(node)).unwrap().matches("host=Here").count();
    println!("the host has moved {} times", ["n1", "n2", "n3"].map(moves).iter().sum::<usize>() - 1);
}
