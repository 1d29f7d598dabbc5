//! Which node hosts the applications that must all connect to one node.
//!
//! A host stays until its session ends or drains. The node with the youngest session succeeds it, because a rolling
//! restart has probably passed that node: whatever its order, the applications then move at most twice.
//!
//! The log does not record the host. A node first shows that it is a candidate, then asks all nodes that have a
//! session, and becomes the host only if [`choose`] still names it. Of two candidates, at least one sees the other.

use crate::common::SessionId;

/// What a node that has a session says of itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HostStatus {
    /// It has not answered, so it may be the host.
    Silent,
    /// It does not serve applications.
    Unfit,
    /// It could be the host.
    Free,
    /// It is about to become the host, unless it finds a rival.
    Candidate,
    /// It is the host.
    Host,
}

/// Returns the session of the host, or else of the node that should become it; `None` if that is not known yet.
#[must_use]
pub fn choose(nodes: &[(SessionId, HostStatus)]) -> Option<SessionId> {
    let of = |wanted| nodes.iter().filter(move |(_, status)| *status == wanted).map(|(session, _)| *session);
    let youngest = of(HostStatus::Free).max().filter(|_| of(HostStatus::Silent).next().is_none());
    of(HostStatus::Host).min().or_else(|| of(HostStatus::Candidate).max()).or(youngest)
}

#[cfg(test)]
mod tests {
    use alloc::vec::Vec;

    use proptest::prelude::*;

    use super::{HostStatus::*, *};

    #[test]
    fn no_free_node_is_chosen_beside_one_that_may_be_the_host() {
        for (other, chosen) in [(Silent, None), (Candidate, Some(SessionId(1)))] {
            assert_eq!(choose(&[(SessionId(1), other), (SessionId(2), Free)]), chosen);
            assert_eq!(choose(&[(SessionId(1), other), (SessionId(2), Host)]), Some(SessionId(2)));
        }
        assert_eq!(choose(&[(SessionId(1), Free), (SessionId(2), Unfit)]), Some(SessionId(1)));
    }

    proptest! {
        #[test]
        fn a_rolling_restart_moves_the_host_at_most_twice(
            order in Just(Vec::from_iter(0..7_u64)).prop_shuffle(),
            first in 0..7_u64,
        ) {
            let mut nodes = Vec::from_iter((0..7).map(|it| (SessionId(it), if it == first { Host } else { Free })));
            let mut moves = 0;
            for (stopped, started) in order.into_iter().zip(7..) {
                nodes.retain(|(session, _)| session.0 != stopped);
                let chosen = choose(&nodes);
                let (_, status) = nodes.iter_mut().find(|(session, _)| Some(*session) == chosen).unwrap();
                moves += u32::from(core::mem::replace(status, Host) == Free);
                nodes.push((SessionId(started), Free));
            }
            prop_assert!(moves <= 2);
        }
    }
}
