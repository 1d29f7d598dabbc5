//! Sessions: renewing this node's session, serving other nodes' renewals as the leader, and ending sessions.

use std::{collections::BTreeMap, sync::atomic::Ordering::Relaxed, time::Duration};

use evener_core::{
    balance::{self, BalanceView, Placed},
    command::{Assign, Command, Entry},
    common::{ContextId, NodeId, ProcessorId, SessionId, Timestamp},
    state::State,
};
use evener_store::encoding::codec;
use tokio::time::Instant;

use super::Cluster;
use crate::{
    error::Error,
    liveness::{
        isolation::Time,
        sessions::{Lease, Renew, Renewed},
    },
    net::{message::Kind, transport::Clock},
    propose::proposal::Group,
};

impl Cluster {
    /// Returns the length of a session's lease.
    #[must_use]
    pub fn lease(&self) -> Duration {
        self.config.lease
    }

    /// Returns whether this node has this session and its lease is not over. Call it before each event is handled:
    /// after a suspend of the machine it returns false before the session is reported as lost.
    #[must_use]
    pub fn holds(&self, session: SessionId) -> bool {
        let lease = self.lease.lock().filter(|lease| lease.session == session);
        let over = |lease: Lease| lease.is_over(self.config.lease, Instant::now(), self.wall.boot());
        *self.session.borrow() == Some(session) && lease.is_some_and(|lease| !over(lease)) && !self.is_isolated(session)
    }

    /// Returns whether this node has to give up this session, because it has reached no majority of the voters.
    pub(crate) fn is_isolated(&self, session: SessionId) -> bool {
        self.isolation.lock().has_lost(session, self.now())
    }

    /// Extends this node's session if a majority of the voters answers its heartbeat requests.
    pub(crate) fn confirm_contact(&self) {
        let Some(session) = *self.session.borrow() else { return };
        let quorums = self.consensus.status().quorums;
        self.isolation.lock().confirm(session, &quorums, self.now());
    }

    /// Reads both monotonic clocks.
    pub(crate) fn now(&self) -> Time {
        Time { steady: Instant::now(), boot: self.wall.boot() }
    }

    /// Renews this node's session at the leader.
    pub(crate) async fn renew(&self, session: SessionId, within: Duration) -> Renewed {
        let renew = Renew { node: self.me(), session };
        let leadership = self.leadership.borrow().clone();
        // A node that gets or stores no entries must leave its segments to others.
        let follows = leadership.disconnected_leader().is_none() && !self.storage.is_stalled.load(Relaxed);
        match leadership.leader.filter(|_| follows) {
            None => Renewed::NotLeader,
            Some(leader) if leader == self.me() => self.serve_renew(renew),
            Some(leader) => {
                let Ok(question) = codec::encode_message(&renew) else { return Renewed::NotLeader };
                match self.links.request(leader, Kind::RENEW, question, within).await {
                    Ok(answer) => codec::decode_message(&answer).unwrap_or(Renewed::NotLeader),
                    Err(_) => Renewed::NotLeader,
                }
            }
        }
    }

    /// Serves the renewal of a session as the leader.
    pub(crate) fn serve_renew(&self, renew: Renew) -> Renewed {
        // A leader that is cut off may have a successor that already counts leases.
        let raft_status = self.consensus.status();
        let alone = raft_status.voters == [self.me()];
        // An answer received before this machine was suspended is older than its age shows.
        let now = Instant::now();
        let woke = self.suspend_detector.lock().last_resumed(now, self.wall.boot());
        let is_recent = |age| woke.is_none_or(|woke| age < now.saturating_duration_since(woke));
        let fresh = raft_status.quorum_age.is_some_and(|age| age <= self.config.lease / 3 && is_recent(age));
        if !alone && !fresh {
            return Renewed::NotLeader;
        }
        if self.consensus.has_lost_entries(renew.node) {
            return Renewed::LostEntries;
        }
        let live = self.state().sessions.get(&renew.node).map(|live| live.session);
        self.leases.lock().renew(renew.node, renew.session, live, Instant::now())
    }

    /// Ends the session of a node whose renewals this leader no longer receives. A node that is no longer the leader
    /// does not end sessions: the new leader grants each session a full lease.
    pub(crate) async fn expire(&self, node: NodeId, session: SessionId) -> Result<(), Error> {
        self.check_running()?;
        let group = Group::new(ContextId::DEFAULT, &self.end_session(node, session));
        self.proposer.propose_as_leader(group).await.map(|_| ())
    }

    /// Ends this node's own session.
    pub(crate) async fn resign(&self, session: SessionId) -> Result<(), Error> {
        self.propose_all(&self.end_session(self.me(), session)).await.map(|_| ())
    }

    /// Returns the commands that end a session and assign its segments to other nodes, in one entry.
    fn end_session(&self, node: NodeId, session: SessionId) -> Vec<Command> {
        // The plan is made from the state after the expiry, and carries that state's generation.
        let (mut after, index) = {
            let state = self.state();
            (state.clone(), self.applied().borrow().index)
        };
        let expire = Command::Expire(node, session);
        let entry = Entry { proposed: self.clock.wall(), context: ContextId::DEFAULT, commands: vec![expire.clone()] };
        after.apply(index, &entry);
        let mut moves = balance::plan(&self.balance_view(&after, self.clock.wall()));
        moves.truncate(balance::MOVES_MAX);
        let mut commands = vec![expire];
        if !moves.is_empty() && self.proposer.is_upgraded() {
            commands.push(Command::Assign(Assign { generation: after.generation, moves }));
        }
        commands
    }

    /// Returns the view from which the segments of this state are distributed.
    #[must_use]
    pub fn balance_view(&self, state: &State, now: Timestamp) -> BalanceView {
        let mut view = state.balance_view(now);
        view.place(&self.placed.lock());
        view
    }

    /// Sets the segments that this node, as the leader, places by their load. Returns whether that is news.
    pub fn place_by_load(&self, placed: BTreeMap<ProcessorId, Placed<NodeId>>) -> bool {
        let mut known = self.placed.lock();
        std::mem::replace(&mut *known, placed) != *known
    }

    /// Returns whether it places any.
    #[must_use]
    pub fn places_by_load(&self) -> bool {
        !self.placed.lock().is_empty()
    }

    /// Returns since when a member whose session has just ended was unreachable, as far as this node knows: since the
    /// socket to it closed or its heartbeat requests stopped, and otherwise for a whole lease.
    #[must_use]
    pub fn unreachable_since(&self, member: NodeId) -> Instant {
        let lease = self.config.lease;
        let now = Instant::now();
        let silent = self.isolation.lock().silent_since(member, now);
        self.links.disconnected_since(member, lease).or(silent).unwrap_or_else(|| now.checked_sub(lease).unwrap_or(now))
    }
}
