//! Isolation: the session of a node that reaches no majority of the voters ends long before its lease does.
//!
//! A lease is renewed by the leader, so it has to outlast an election and a slow disk. Heartbeats need neither, so a
//! node that is frozen or cut off can be detected by them much sooner:
//!
//! - A node stops its handlers for good once no majority of the voters has answered a heartbeat request that it sent
//!   within three quarters of its timeout. Each request carries this [`Promise`].
//! - Each answer lists the members whose requests have stopped, and since when.
//! - The leader ends a session if a majority of the voters has had no request of the node from a whole timeout ago
//!   until a quarter of it ago, and the leader itself none since.
//!
//! Two majorities have a voter in common, so the node has stopped its handlers a quarter of the timeout before its
//! session ends. A node that has promised nothing keeps its whole lease.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use bytes::{Buf, BufMut, Bytes};
use evener_core::common::{NodeId, SessionId};
use tokio::time::Instant;

use super::leadership::last_agreed;

/// The body of a heartbeat request: the sender gives up this session if it is isolated. Encoded as the session (u64 LE)
/// and the timeout in milliseconds (u32 LE).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Promise {
    /// The sender's session.
    pub session: SessionId,
    /// The sender's timeout: nodes may have different settings.
    pub timeout: Duration,
}

impl Promise {
    /// Encodes the promise.
    pub(crate) fn encode(self) -> Bytes {
        let mut to = Vec::new();
        to.put_u64_le(self.session.0);
        to.put_u32_le(u32::try_from(self.timeout.as_millis()).unwrap_or(u32::MAX));
        to.into()
    }

    /// Decodes a promise; returns `None` if the request has none.
    pub(crate) fn decode(mut from: &[u8]) -> Option<Self> {
        let session = SessionId(from.try_get_u64_le().ok()?);
        Some(Self { session, timeout: Duration::from_millis(from.try_get_u32_le().ok()?.into()) })
    }
}

/// A moment by two clocks, of which only the first stops while the machine is suspended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Time {
    /// The steady clock.
    pub steady: Instant,
    /// The time since the start of the machine.
    pub boot: Duration,
}

impl Time {
    /// Returns the time since an earlier moment, by the clock that has advanced more.
    fn since(self, earlier: Self) -> Duration {
        self.steady.saturating_duration_since(earlier.steady).max(self.boot.saturating_sub(earlier.boot))
    }
}

/// What one node knows of its own isolation, and of that of the other members.
#[derive(Debug)]
pub(crate) struct Isolation {
    me: NodeId,
    timeout: Duration,
    /// This node's session, and when it sent the last requests that a majority has answered.
    contact: Option<(SessionId, Time)>,
    /// The last request of each member.
    requests: BTreeMap<NodeId, (Instant, Option<Promise>)>,
    /// The last answer of each member.
    answers: BTreeMap<NodeId, Answer>,
}

#[derive(Debug)]
struct Answer {
    /// When the request was sent.
    sent: Time,
    /// The members whose requests have stopped, each with the latest time at which its last one may have arrived.
    silent: BTreeMap<NodeId, Instant>,
}

impl Isolation {
    /// Returns the state of a node that has exchanged no heartbeat yet.
    pub(crate) const fn new(me: NodeId, timeout: Duration) -> Self {
        Self { me, timeout, contact: None, requests: BTreeMap::new(), answers: BTreeMap::new() }
    }

    /// Returns whether this node has to give up this session. Later answers do not change that.
    pub(crate) fn has_lost(&self, session: SessionId, now: Time) -> bool {
        self.contact.is_some_and(|(of, contact)| of == session && !self.is_recent(contact, now))
    }

    fn is_recent(&self, contact: Time, now: Time) -> bool {
        now.since(contact) < self.timeout * 3 / 4
    }

    /// Returns what this node promises in its requests: nothing until a majority has answered it.
    pub(crate) fn promise(&self) -> Option<Promise> {
        self.contact.map(|(session, _)| Promise { session, timeout: self.timeout })
    }

    /// Records a member's request. Returns the members whose requests have stopped, with the age of the last one.
    pub(crate) fn on_request(
        &mut self,
        from: NodeId,
        promise: Option<Promise>,
        now: Instant,
    ) -> Vec<(NodeId, Duration)> {
        self.requests.insert(from, (now, promise));
        let silent = self.requests.iter().filter_map(|(member, (arrived, promise))| {
            let age = now.saturating_duration_since(*arrived);
            (age >= promise.map_or(self.timeout, |promise| promise.timeout) / 2).then_some((*member, age))
        });
        silent.collect()
    }

    /// Records a member's answer to a request that was sent at `sent`.
    pub(crate) fn on_answer(&mut self, from: NodeId, sent: Time, silent: &[(NodeId, Duration)], now: Instant) {
        let silent = silent.iter().filter_map(|(member, age)| Some((*member, now.checked_sub(*age)?))).collect();
        self.answers.insert(from, Answer { sent, silent });
    }

    /// Extends this node's session by the answers of a majority of each of these sets of voters.
    pub(crate) fn confirm(&mut self, session: SessionId, quorums: &[BTreeSet<NodeId>], now: Time) {
        if self.has_lost(session, now) {
            return;
        }
        if quorums.iter().all(|quorum| quorum.len() <= 2 && quorum.contains(&self.me)) {
            // There is no majority without this node.
            self.contact = None;
            return;
        }
        let answered = |voter: &NodeId| match self.answers.get(voter) {
            _ if *voter == self.me => Some(now),
            answer => answer.map(|answer| answer.sent),
        };
        let agreed = quorums.iter().map(|quorum| last_agreed(quorum.iter().map(answered)).flatten()).min().flatten();
        if let Some(contact) = agreed.filter(|contact| self.is_recent(*contact, now)) {
            self.contact = self.contact.max(Some((session, contact)));
        }
    }

    /// Returns the sessions that their nodes have given up, and that a leader may therefore end.
    pub(crate) fn isolated(&self, quorums: &[BTreeSet<NodeId>], now: Instant) -> Vec<(NodeId, Promise)> {
        let age = |then: Instant| now.saturating_duration_since(then);
        let isolated = self.requests.iter().filter_map(|(member, (arrived, promise))| {
            let promise = promise.filter(|promise| age(*arrived) >= promise.timeout)?;
            let misses = |voter: &&NodeId| {
                let answer = self.answers.get(voter).filter(|answer| age(answer.sent.steady) <= promise.timeout / 4);
                let last = answer.and_then(|answer| answer.silent.get(member));
                **voter == self.me || last.is_some_and(|last| age(*last) >= promise.timeout)
            };
            let agrees = |quorum: &BTreeSet<NodeId>| quorum.iter().filter(misses).count() * 2 > quorum.len();
            quorums.iter().all(agrees).then_some((*member, promise))
        });
        isolated.collect()
    }

    /// Returns when the last request of a member arrived, if one ever did.
    pub(crate) fn last_request(&self, member: NodeId) -> Option<Instant> {
        self.requests.get(&member).map(|(arrived, _)| *arrived)
    }

    /// Returns when the last request of a member arrived, if its requests have stopped.
    pub(crate) fn silent_since(&self, member: NodeId, now: Instant) -> Option<Instant> {
        self.last_request(member).filter(|arrived| now.saturating_duration_since(*arrived) >= self.timeout / 2)
    }

    /// Forgets the nodes that are not in `members`.
    pub(crate) fn retain(&mut self, members: &BTreeSet<NodeId>) {
        self.requests.retain(|member, _| members.contains(member));
        self.answers.retain(|member, _| members.contains(member));
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const TIMEOUT: Duration = Duration::from_millis(1_600);
    const STEP: Duration = Duration::from_millis(100);
    const SESSION: SessionId = SessionId(7);

    /// Voters that request heartbeats from each other at every step.
    struct Voters {
        nodes: Vec<Isolation>,
        quorums: [BTreeSet<NodeId>; 1],
        now: Time,
    }

    impl Voters {
        fn new(count: u64) -> Self {
            let nodes = (0..count).map(|nth| Isolation::new(NodeId(nth), TIMEOUT)).collect();
            let now = Time { steady: Instant::now(), boot: Duration::ZERO };
            let mut voters = Self { nodes, quorums: [(0..count).map(NodeId).collect()], now };
            voters.run(2, |_, _| true);
            voters
        }

        /// Runs steps in which `passes` says whether a message gets from one node to another.
        fn run(&mut self, steps: usize, passes: impl Fn(usize, usize) -> bool) {
            let count = self.nodes.len();
            for _ in 0..steps {
                let now = Time { steady: self.now.steady + STEP, boot: self.now.boot + STEP };
                self.now = now;
                for (from, to) in (0..count).flat_map(|from| (0..count).map(move |to| (from, to))) {
                    if from != to && passes(from, to) {
                        let promise = self.nodes[from].promise();
                        let silent = self.nodes[to].on_request(NodeId(from as u64), promise, now.steady);
                        if passes(to, from) {
                            self.nodes[from].on_answer(NodeId(to as u64), now, &silent, now.steady);
                        }
                    }
                    self.nodes[from].confirm(SESSION, &self.quorums, now);
                }
            }
        }

        fn isolated(&self, leader: usize) -> Vec<u64> {
            self.nodes[leader].isolated(&self.quorums, self.now.steady).iter().map(|(node, _)| node.0).collect()
        }
    }

    #[test]
    fn a_node_that_is_cut_off_stops_for_good_before_the_timeout() {
        let (mut voters, cut) = (Voters::new(3), |from, to| from != 2 && to != 2);
        voters.run(12, cut);
        assert!(voters.nodes[2].has_lost(SESSION, voters.now) && voters.isolated(0).is_empty());
        voters.run(4, cut);
        assert_eq!((voters.isolated(0), voters.isolated(2)), (vec![2], vec![]));
        voters.run(2, |_, _| true);
        assert!(voters.nodes[2].has_lost(SESSION, voters.now) && !voters.nodes[2].has_lost(SessionId(8), voters.now));
    }

    #[test]
    fn one_broken_link_isolates_no_node() {
        let mut voters = Voters::new(3);
        voters.run(100, |from, to| from == 1 || to == 1);
        assert!(voters.isolated(0).is_empty() && voters.nodes.iter().all(|node| !node.has_lost(SESSION, voters.now)));
    }

    #[test]
    fn a_node_that_has_promised_nothing_keeps_its_lease() {
        let mut voters = Voters::new(3);
        voters.nodes[0].on_request(NodeId(2), Promise::decode(&[]), voters.now.steady);
        voters.run(100, |from, to| from != 2 && to != 2);
        assert!(voters.isolated(0).is_empty());
    }

    #[test]
    fn a_suspend_isolates_a_node_unless_every_majority_needs_it() {
        for count in [1, 2, 3] {
            let voters = Voters::new(count);
            let resumed = Time { boot: voters.now.boot + TIMEOUT, ..voters.now };
            assert_eq!(voters.nodes[0].has_lost(SESSION, resumed), count > 2);
        }
    }

    #[test]
    fn a_promise_has_the_documented_layout() {
        let (promise, golden) = (Promise { session: SESSION, timeout: TIMEOUT }, [7, 0, 0, 0, 0, 0, 0, 0, 64, 6, 0, 0]);
        assert_eq!((&promise.encode()[..], Promise::decode(&golden)), (&golden[..], Some(promise)));
        assert!((0..golden.len()).all(|cut| Promise::decode(&golden[..cut]).is_none()));
    }

    proptest! {
        #[test]
        fn p4_a_node_has_stopped_well_before_any_leader_finds_it_isolated(
            count in 2..=5_usize,
            phases in prop::collection::vec((any::<u32>(), 1..20_usize), 1..8),
        ) {
            let mut voters = Voters::new(count as u64);
            for links in phases.into_iter().flat_map(|(links, steps)| vec![links; steps]) {
                voters.run(1, |from, to| links >> (from * 5 + to) & 1 == 1);
                let before = Time { steady: voters.now.steady - TIMEOUT / 4, boot: Duration::ZERO };
                for node in (0..count).flat_map(|leader| voters.isolated(leader)) {
                    prop_assert!(voters.nodes[node as usize].has_lost(SESSION, before));
                }
            }
        }
    }
}
