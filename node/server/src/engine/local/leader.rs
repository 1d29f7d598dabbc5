//! The leader as this node sees it. Without a leader a node can only report what it has applied, which may be out of
//! date, and nothing makes progress until a majority of the voters is alive.

use evener_cluster::{Cluster, Leadership, status::NoDecision};
use evener_core::{membership::clocks, state::State};

use crate::process::health::Check;

/// Returns why the cluster cannot commit anything, or `None` if a leader answers.
pub(in crate::engine) fn trouble(cluster: &Cluster) -> Option<String> {
    // Taken before the state is locked.
    let leadership = cluster.leadership().borrow().clone();
    explain(cluster, &leadership)
}

/// Does the same as [`trouble_of`], and adds why this node withholds its vote. The state must not be locked.
pub(in crate::engine) fn explain(cluster: &Cluster, leadership: &Leadership) -> Option<String> {
    let trouble = trouble_of(leadership, &cluster.state())?;
    Some(cluster.withheld_vote().map_or(trouble.clone(), |why| format!("{trouble}; {why}")))
}

/// Does the same as [`trouble`], for a node with this view of the leadership.
pub(super) fn trouble_of(leadership: &Leadership, state: &State) -> Option<String> {
    match &leadership.no_decision {
        Some(lack) => Some(missing(state, lack)),
        None => leadership.leader.is_none().then(|| "no leader is known".to_owned()),
    }
}

/// Checks that this node's clock, and the log's time, agree with the majority's.
pub(in crate::engine) fn clock_check(cluster: &Cluster) -> Check {
    let status = cluster.status();
    let ahead_ms = u64::try_from(status.log_ahead.as_millis()).unwrap_or(u64::MAX);
    let note = clock_words(status.clock_ahead_ms, ahead_ms);
    Check { name: "clock", vital: false, trouble: None, note }
}

/// Returns a note if this node's clock or the log's time is too far off; the arguments are in milliseconds.
pub fn clock_words(clock_ahead_ms: Option<i64>, log_ahead_ms: u64) -> Option<String> {
    let clock = clock_ahead_ms.filter(|ahead| clocks::is_off(*ahead)).map(|ahead| {
        let side = if ahead > 0 { "ahead of" } else { "behind" };
        let by = ahead.unsigned_abs() as f64 / 1_000.0;
        format!(
            "the clock of this node is {by:.1} s {side} the majority's, so it cannot become the leader; correct the \
             clock"
        )
    });
    let log = clocks::is_off(i64::try_from(log_ahead_ms).unwrap_or(i64::MAX)).then(|| {
        let by = log_ahead_ms as f64 / 1_000.0;
        format!(
            "the log's time is {by:.1} s ahead of the majority's clock, because a leader's clock once was; see \
             `evener cluster reset-time`"
        )
    });
    match (clock, log) {
        (Some(clock), Some(log)) => Some(format!("{clock}; {log}")),
        (clock, log) => clock.or(log),
    }
}

/// Describes why nothing can be committed, with the names of the members that do not answer.
pub(in crate::engine) fn missing(state: &State, lack: &NoDecision) -> String {
    let silent: Vec<String> = lack.unresponsive.iter().map(|voter| state.name_of(*voter)).collect();
    match &silent[..] {
        [] => lack.describe(),
        silent => format!("{}; no answer from {}", lack.describe(), silent.join(", ")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::engine::tests::alone;
    use evener_cluster::status::NoDecisionReason;
    use evener_core::common::NodeId;

    #[tokio::test]
    async fn a_node_without_a_majority_is_not_shown_as_the_leader() {
        let engine = alone().await;
        let mut leadership = engine.cluster().leadership().borrow().clone();
        let me = engine.cluster().me();
        assert_eq!(leadership.deciding_leader(), Some(me), "a single voter is a majority");
        let since = tokio::time::Instant::now();
        let silent = vec![NodeId(2), NodeId(3)];
        let lack = NoDecision {
            reason: NoDecisionReason::NoMajority,
            answering: 1,
            voters: 3,
            unresponsive: silent,
            since,
            lasting: false,
        };
        leadership.no_decision = Some(lack.clone());
        assert_eq!(leadership.deciding_leader(), None);
        let reported = missing(&engine.cluster().state(), &lack);
        assert_eq!(reported, "no majority: 1 of 3 voters answers; no answer from node 2, node 3");
        assert_eq!(trouble_of(&leadership, &engine.cluster().state()), Some(reported));
        (leadership.no_decision, leadership.leader) = (None, Some(NodeId(me.0 + 1)));
        assert_eq!(leadership.deciding_leader(), Some(NodeId(me.0 + 1)));
        leadership.leader = None;
        assert_eq!(leadership.deciding_leader(), None);
    }
}
