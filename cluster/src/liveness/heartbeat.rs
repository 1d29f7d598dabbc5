//! Heartbeats: every node requests one from every other member several times a second. A heartbeat carries the member's
//! wall clock and how long ago the leader answered it.
//!
//! A frozen process keeps its sockets open and only stops answering. Raft's own election timeouts detect an
//! unresponsive leader too late: the owners of segments stop their handlers before, because their sessions are not
//! renewed. Therefore voters compare: if the leader has not answered a majority of them, one of them asks for votes at
//! once. A leader that only one node cannot reach (a broken link), or a machine on which everything is slow, starts no
//! election.
//!
//! ```text
//!  0         1            9            17           21         22      24
//!  +---------+------------+------------+------------+----------+-------+-----------------+---------+------ - -
//!  | version | wall clock | leader     | answer age | disk low | count | silent members  | entries | continued
//!  +---------+------------+------------+------------+----------+-------+-----------------+---------+------ - -
//!   u8        u64          u64, or 0    u32          u8         u16     id u64, age u32   u64
//!
//!  - - ---+------+-----------+---------------+---------------------+------ - -
//!         | term | lost tail | state version | two digests         | later versions
//!  - - ---+------+-----------+---------------+---------------------+------ - -
//!          u64    u8          u16             index u64, hash u64
//! ```
//!
//! Numbers are little-endian, and ages are in milliseconds. The answer age is the time since the leader's last answer.
//! A decoder ignores bytes after the fields that it knows, so that later versions can add fields.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use bytes::{Buf, BufMut, Bytes, BytesMut};
use evener_core::{
    common::{LogIndex, NodeId, Term, Timestamp},
    membership::{clocks, election::guard::Held, log_match::Digest},
};
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::raft::RaftStatus;

const VERSION: u8 = 1;
/// The length of a heartbeat without silent members, in bytes.
const HEARTBEAT_BYTES: usize = 75;

/// The state that a node reports about itself.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Heartbeat {
    /// The node's wall clock.
    pub wall: Timestamp,
    /// The leader, as far as the node knows.
    pub leader: Option<NodeId>,
    /// How long ago that leader answered the node.
    pub since_leader_answer: Duration,
    /// Whether the node's disk has less free space than its reserve, see [`super::disk_reserve`].
    pub disk_low: bool,
    /// The members whose requests have stopped, with the age of the last one, see [`super::isolation`].
    pub silent: Vec<(NodeId, Duration)>,
    /// The number of entries that the node has synced and knows to be committed, see [`crate::catch_up::rollback`].
    pub entries: u64,
    /// What the node holds.
    pub replica: Replica,
}

/// The part of a heartbeat by which nodes check each other's data.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Replica {
    /// The term of the node's synced vote, see [`crate::catch_up::rollback`].
    pub term: Term,
    /// Whether the node has cut off the end of its log, and has not been caught up since.
    pub has_lost_tail: bool,
    /// The version of its state. Digests of different versions cannot be compared.
    pub state_version: u16,
    /// The newest digests of its state, see [`crate::catch_up::divergence`].
    pub digests: [Digest; 2],
}

impl Replica {
    fn decode(mut from: &[u8]) -> Option<Self> {
        let (term, has_lost_tail) = (Term(from.try_get_u64_le().ok()?), from.try_get_u8().ok()? != 0);
        let state_version = from.try_get_u16_le().ok()?;
        let mut digest = || Some((LogIndex(from.try_get_u64_le().ok()?), from.try_get_u64_le().ok()?));
        Some(Self { term, has_lost_tail, state_version, digests: [digest()?, digest()?] })
    }
}

impl Heartbeat {
    /// Encodes the heartbeat.
    pub(crate) fn encode(&self) -> Bytes {
        let mut to = BytesMut::with_capacity(HEARTBEAT_BYTES);
        to.put_u8(VERSION);
        to.put_u64_le(self.wall.0);
        to.put_u64_le(self.leader.map_or(0, |leader| leader.0));
        to.put_u32_le(u32::try_from(self.since_leader_answer.as_millis()).unwrap_or(u32::MAX));
        to.put_u8(u8::from(self.disk_low));
        let count = u16::try_from(self.silent.len()).unwrap_or(u16::MAX);
        to.put_u16_le(count);
        for (member, age) in self.silent.iter().take(count.into()) {
            to.put_u64_le(member.0);
            to.put_u32_le(u32::try_from(age.as_millis()).unwrap_or(u32::MAX));
        }
        to.put_u64_le(self.entries);
        let Replica { term, has_lost_tail, state_version, digests } = self.replica;
        to.put_u64_le(term.0);
        to.put_u8(u8::from(has_lost_tail));
        to.put_u16_le(state_version);
        digests.into_iter().flat_map(|(index, hash)| [index.0, hash]).for_each(|number| to.put_u64_le(number));
        to.freeze()
    }

    /// Decodes a heartbeat; returns `None` if the bytes are malformed.
    pub(crate) fn decode(mut from: &[u8]) -> Option<Self> {
        if from.len() < HEARTBEAT_BYTES || from.get_u8() < VERSION {
            return None;
        }
        let (wall, leader) = (Timestamp(from.get_u64_le()), from.get_u64_le());
        let since_leader_answer = Duration::from_millis(u64::from(from.get_u32_le()));
        let disk_low = from.get_u8() != 0;
        let silent = (0..from.get_u16_le()).map(|_| {
            Some((NodeId(from.try_get_u64_le().ok()?), Duration::from_millis(from.try_get_u32_le().ok()?.into())))
        });
        let silent = silent.collect::<Option<_>>()?;
        let (leader, entries) = ((leader != 0).then_some(NodeId(leader)), from.try_get_u64_le().ok()?);
        Some(Self { wall, leader, since_leader_answer, disk_low, silent, entries, replica: Replica::decode(from)? })
    }
}

/// The last answer of one member.
#[derive(Clone, Debug)]
pub(crate) struct Answer {
    /// When the request was sent.
    pub sent: Instant,
    /// When the answer arrived.
    pub received: Instant,
    /// How many milliseconds the member's wall clock is ahead of this node's, corrected by half the round-trip time.
    pub offset_ms: i64,
    /// The heartbeat in the answer.
    pub heartbeat: Heartbeat,
    /// The most that the member has reported in any answer: the heartbeats of an older copy do not lower it.
    pub held: Held,
}

/// The last answers of all members.
#[derive(Debug, Default)]
pub(crate) struct Heartbeats(Mutex<BTreeMap<NodeId, Answer>>);

impl Heartbeats {
    /// Records a member's heartbeat that has just arrived, in answer to a request sent at `sent`, when this node's wall
    /// clock showed `wall`.
    pub(crate) fn record(&self, member: NodeId, heartbeat: Heartbeat, sent: Instant, wall: Timestamp) {
        let measured = offset(wall.after(sent.elapsed() / 2), heartbeat.wall);
        let mut answers = self.0.lock();
        let offset_ms = clocks::refined(answers.get(&member).map(|answer| answer.offset_ms), measured, sent.elapsed());
        let before = answers.get(&member).map(|answer| answer.held).unwrap_or_default();
        let term = heartbeat.replica.term;
        let held = Held { entries: before.entries.max(heartbeat.entries), term: before.term.max(term) };
        answers.insert(member, Answer { sent, received: Instant::now(), offset_ms, heartbeat, held });
    }

    /// Removes the answers of nodes that are not in `members`.
    pub(crate) fn retain(&self, members: &BTreeSet<NodeId>) {
        self.0.lock().retain(|member, _| members.contains(member));
    }

    /// Returns for each member how long ago the last request that it answered was sent.
    pub(crate) fn answer_ages(&self) -> BTreeMap<NodeId, Duration> {
        self.0.lock().iter().map(|(member, answer)| (*member, answer.sent.elapsed())).collect()
    }

    /// Returns the members whose disks were low when they last answered, and those that have not answered within
    /// `answer_timeout`.
    pub(crate) fn low_disks(&self, answer_timeout: Duration) -> (BTreeSet<NodeId>, BTreeSet<NodeId>) {
        let answers = self.0.lock();
        let those = |which: &dyn Fn(&Answer) -> bool| {
            answers.iter().filter(|(_, answer)| which(answer)).map(|(member, _)| *member).collect::<BTreeSet<_>>()
        };
        let unresponsive = |answer: &Answer| answer.sent.elapsed() > answer_timeout;
        (those(&|answer| answer.heartbeat.disk_low && !unresponsive(answer)), those(&unresponsive))
    }

    /// Returns how long ago the last request that a member answered was sent, if it ever answered.
    pub(crate) fn since_answer(&self, of: NodeId) -> Option<Duration> {
        self.0.lock().get(&of).map(|answer| answer.sent.elapsed())
    }

    /// Returns the leader that a member named in its last answer.
    pub(crate) fn leader_of(&self, member: NodeId) -> Option<NodeId> {
        self.0.lock().get(&member)?.heartbeat.leader
    }

    /// Returns the most that a member has reported to hold; nothing if it never answered.
    pub(crate) fn held_by(&self, member: NodeId) -> Held {
        self.0.lock().get(&member).map(|answer| answer.held).unwrap_or_default()
    }

    /// Returns how far the wall clocks of these members are ahead of this node's, in milliseconds, for each member that
    /// has answered a request sent after `since`.
    pub(crate) fn offsets(&self, of: &[NodeId], since: Instant) -> BTreeMap<NodeId, i64> {
        let answers = self.0.lock();
        let lately = |member: &NodeId| answers.get(member).filter(|answer| answer.sent > since);
        of.iter().filter_map(|member| Some((*member, lately(member)?.offset_ms))).collect()
    }

    /// Returns the least and the most that the wall clocks of these members show now, for those that have answered
    /// lately. Unlike offsets, these do not depend on this node's wall clock.
    pub(crate) fn clocks(&self, of: &[NodeId], age_max: Duration) -> Vec<(Timestamp, Timestamp)> {
        let answers = self.0.lock();
        let lately = of.iter().filter_map(|member| answers.get(member).filter(|it| it.sent.elapsed() < age_max));
        // The member has read its clock between the request and the answer. Both terms of a sum are rounded down.
        let range = |Answer { heartbeat, sent, received, .. }: &Answer| {
            (heartbeat.wall.after(received.elapsed()), heartbeat.wall.after(sent.elapsed() + Duration::from_millis(1)))
        };
        lately.map(range).collect()
    }

    /// Returns the leader if it has not answered a majority of the voters: this one within `timeout`, the others, which
    /// must have answered recently, within half of it. Time before `awake` does not count.
    pub(crate) fn unresponsive_leader(
        &self,
        me: NodeId,
        raft_status: &RaftStatus,
        timeout: Duration,
        awake: Instant,
        now: Instant,
    ) -> Option<NodeId> {
        let answers = self.0.lock();
        let leader = raft_status.leader.filter(|leader| *leader != me && raft_status.voters.contains(&me))?;
        let unanswered_for = |sent: Instant| now.saturating_duration_since(sent.max(awake));
        // A leader that has never answered is left to Raft's timeouts.
        answers.get(&leader).filter(|last| unanswered_for(last.sent) >= timeout)?;
        let misses = |voter: &NodeId| match answers.get(voter) {
            _ if *voter == me => true,
            _ if *voter == leader => false,
            Some(Answer { sent, heartbeat, .. }) => {
                let fresh = now.saturating_duration_since(*sent) <= timeout / 2;
                fresh && heartbeat.leader == Some(leader) && heartbeat.since_leader_answer >= timeout / 2
            }
            None => false,
        };
        let agree = |quorum: &BTreeSet<NodeId>| quorum.iter().filter(|voter| misses(voter)).count() * 2 > quorum.len();
        raft_status.quorums.iter().all(agree).then_some(leader)
    }
}

/// Returns by how many milliseconds `theirs` is ahead of `ours`.
fn offset(ours: Timestamp, theirs: Timestamp) -> i64 {
    let millis = |ahead: Duration| i64::try_from(ahead.as_millis()).unwrap_or(i64::MAX);
    millis(theirs.since(ours)) - millis(ours.since(theirs))
}

#[cfg(test)]
mod tests {
    use super::*;

    const TIMEOUT: Duration = Duration::from_millis(1_500);

    #[test]
    fn a_heartbeat_has_the_documented_layout_and_a_longer_one_can_be_decoded() {
        let since_leader_answer = Duration::from_millis(0x0405);
        let silent = vec![(NodeId(6), Duration::from_millis(7))];
        let digests = [(LogIndex(11), 12), (LogIndex(13), 14)];
        let heartbeat = Heartbeat {
            wall: Timestamp(0x0102),
            leader: Some(NodeId(3)),
            since_leader_answer,
            disk_low: true,
            silent,
            entries: 8,
            replica: Replica { term: Term(9), has_lost_tail: true, state_version: 10, digests },
        };
        let golden = [1, 2, 1, 0, 0, 0, 0, 0, 0, 3, 0, 0, 0, 0, 0, 0, 0, 5, 4, 0, 0, 1];
        let golden = [&golden[..], &[1, 0, 6, 0, 0, 0, 0, 0, 0, 0, 7, 0, 0, 0], &[8, 0, 0, 0, 0, 0, 0, 0]].concat();
        let numbers = [11_u64, 12, 13, 14].map(u64::to_le_bytes).concat();
        let golden = [&golden[..], &[9, 0, 0, 0, 0, 0, 0, 0, 1, 10, 0], &numbers].concat();
        assert_eq!(heartbeat.encode()[..], golden);
        assert_eq!(Heartbeat::decode(&[&golden[..], &[9]].concat()), Some(heartbeat.clone()));
        assert!((0..golden.len()).all(|cut| Heartbeat::decode(&golden[..cut]).is_none()));
        assert_eq!(Heartbeat::decode(&Heartbeat::default().encode()), Some(Heartbeat::default()));
        let without_leader = Heartbeat { leader: None, ..heartbeat };
        assert_eq!(Heartbeat::decode(&without_leader.encode()), Some(without_leader));
    }

    /// Checks whether node 2 finds leader 1 unresponsive. `answers` lists for each other node the age of its last
    /// answer and the time since the leader answered it, in milliseconds.
    #[track_caller]
    fn check(voters: &[u64], answers: &[(u64, u64, u64)], unresponsive: bool) {
        let voters: Vec<_> = voters.iter().copied().map(NodeId).collect();
        let quorums = vec![voters.iter().copied().collect()];
        let raft_status = RaftStatus { leader: Some(NodeId(1)), voters, quorums, ..RaftStatus::default() };
        let awake = Instant::now();
        let now = awake + Duration::from_secs(60);
        let answer_of = |(member, age, since_leader_answer): &(u64, u64, u64)| {
            let since_leader_answer = Duration::from_millis(*since_leader_answer);
            let heartbeat = Heartbeat { leader: Some(NodeId(1)), since_leader_answer, ..Heartbeat::default() };
            (
                NodeId(*member),
                Answer {
                    sent: now - Duration::from_millis(*age),
                    received: now,
                    offset_ms: 0,
                    heartbeat,
                    held: Held::default(),
                },
            )
        };
        let heartbeats = Heartbeats(Mutex::new(answers.iter().map(answer_of).collect()));
        let found = heartbeats.unresponsive_leader(NodeId(2), &raft_status, TIMEOUT, awake, now);
        assert_eq!(found.is_some(), unresponsive, "{answers:?}");
        let just_awake = heartbeats.unresponsive_leader(NodeId(2), &raft_status, TIMEOUT, now - TIMEOUT / 2, now);
        assert_eq!(just_awake, None, "time during which this node was frozen does not count");
    }

    #[test]
    fn a_leader_is_unresponsive_if_it_answers_no_majority() {
        let three = &[1, 2, 3];
        check(three, &[(1, 1_500, 0), (3, 200, 1_000)], true);
        check(three, &[(1, 1_400, 0), (3, 200, 1_000)], false);
        check(three, &[(1, 9_000, 0), (3, 200, 100)], false);
        check(three, &[(1, 9_000, 0), (3, 900, 1_000)], false);
        check(three, &[(1, 9_000, 0)], false);
        check(three, &[(3, 200, 9_000)], false);
        let five = &[1, 2, 3, 4, 5];
        check(five, &[(1, 2_000, 0), (3, 100, 2_000), (4, 9_000, 0)], false);
        check(five, &[(1, 2_000, 0), (3, 100, 2_000), (4, 100, 2_000)], true);
        check(&[1, 3, 4], &[(1, 2_000, 0), (3, 100, 2_000), (4, 100, 2_000)], false);
    }
}
