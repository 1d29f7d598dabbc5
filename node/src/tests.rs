//! Tests of whole nodes in this process.

mod added_tests;
mod balance_tests;
#[cfg(feature = "sqlite")]
mod checkpoint_tests;
mod component_tests;
mod concurrency_tests;
mod context_tests;
mod dead_letter_tests;
mod deadline_tests;
mod emit_tests;
#[cfg(feature = "sqlite")]
mod failover_tests;
mod handler_tests;
mod identity_tests;
mod key_tests;
mod lag_tests;
mod lifetime_tests;
#[cfg(feature = "sqlite")]
mod long_sequence_tests;
mod operating_tests;
mod process_tests;
mod redelivery_tests;
mod replay_tests;
mod request_tests;
mod running_node_tests;
mod scaling_tests;
mod selection_tests;
mod snapshot_tests;
mod timer_tests;
mod tree_tests;
mod upgrade_tests;
mod version_tests;
mod wait_tests;
#[cfg(feature = "sqlite")]
mod work_tests;

use crate::node::*;

/// Waits until a processor has passed all events so far, even if it has set some aside.
async fn passed(node: &Node, processor: &str) {
    let mut looks = tokio::time::interval(std::time::Duration::from_millis(10));
    looks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    loop {
        looks.tick().await;
        let seen = node.processor(processor).status().await.unwrap();
        if seen.segments.iter().all(|segment| segment.token >= seen.head) {
            return;
        }
    }
}
