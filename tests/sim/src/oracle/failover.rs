//! While there is a quorum, a killed leader costs a few syncs and no survivor's session, however slow the syncs are.

use std::time::Duration;

use evener_core::common::SessionId;

use super::Violation;

/// The syncs that a failover may take one after the other. A vote takes two, on the candidate and then on the voter,
/// and an election may need two rounds. Writes that were in flight and the new leader's first entry take the rest.
const SYNCS_MAX: u32 = 16;
/// The time that a failover may take apart from syncs: voters campaign in turn, and packets are retransmitted.
const NETWORK_TIME_MAX: Duration = Duration::from_millis(800);

/// The observations after the leader of a healthy cluster was killed.
#[derive(Clone, Debug)]
pub struct Failover {
    /// The duration of each sync.
    pub sync: Duration,
    /// The time until an entry of a new leader was applied.
    pub took: Duration,
    /// The other nodes.
    pub survivors: Vec<Survivor>,
}

/// A node that kept running during a failover.
#[derive(Clone, Debug)]
pub struct Survivor {
    /// Its name.
    pub node: String,
    /// Its session when the leader was killed.
    pub before: Option<SessionId>,
    /// Its session a lease later.
    pub after: Option<SessionId>,
}

/// Returns a failover that was too slow, and every lost session.
#[must_use]
pub fn check(failover: &Failover) -> Vec<Violation> {
    let Failover { sync, took, survivors } = failover;
    let limit = *sync * SYNCS_MAX + NETWORK_TIME_MAX;
    let slow = (*took > limit).then(|| format!("the failover took {took:?}, more than {limit:?}"));
    let lost = survivors.iter().filter(|survivor| survivor.before != survivor.after);
    let found = slow.into_iter().chain(lost.map(|survivor| format!("{} lost its session", survivor.node)));
    found.map(|what| Violation::liveness(format!("the leader was killed while syncs took {sync:?}: {what}"))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn violations(sync_ms: u64, took_ms: u64, session: Option<u64>) -> usize {
        let survivor = Survivor { node: "n2".into(), before: Some(SessionId(1)), after: session.map(SessionId) };
        let (sync, took) = (Duration::from_millis(sync_ms), Duration::from_millis(took_ms));
        check(&Failover { sync, took, survivors: vec![survivor] }).len()
    }

    #[test]
    fn an_election_that_waits_for_a_timeout_and_a_lost_session_are_found() {
        assert_eq!(violations(20, 300, Some(1)), 0);
        assert_eq!(violations(150, 1_500, Some(1)), 0);
        assert_eq!(violations(20, 1_500, Some(1)), 1);
        assert_eq!(violations(20, 300, Some(2)), 1);
        assert_eq!(violations(20, 300, None), 1);
    }
}
