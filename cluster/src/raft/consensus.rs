//! One node's Raft, for the rest of the crate: takes payloads for the log, and returns where they are in it.

use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    sync::Arc,
    time::Duration,
};

use bytes::Bytes;
use evener_core::{
    command::Outcome,
    common::{LogIndex, NodeId, Term},
    membership::election::ElectionStatus,
};
use evener_store::journal::Journal;
use futures::{Stream, StreamExt, future::join_all};
use openraft::{
    ReadPolicy, ServerState, SnapshotPolicy,
    async_runtime::watch::WatchReceiver,
    errors::{ClientWriteError, InitializeError, LinearizableReadError, RaftError},
    impls::OneshotResponder,
    raft::{AppendEntriesRequest, TransferLeaderRequest, VoteRequest},
    type_config::alias::{OneshotReceiverOf, WatchReceiverOf},
};
use parking_lot::Mutex;
use tokio::{
    sync::{oneshot, watch},
    time::timeout,
};

use super::{
    contradiction::{contradicted_entry, is_second_leader},
    guard::Guard,
    layout::{Appended, Layout},
    leader_changes::LeaderChanges,
    log::{Log, vote_of},
    machine::Machine,
    network::{Call, ConnectionClass, Network, Peers},
    polling::Polling,
    receive_window::ReceiveWindow,
    status::{RaftStatus, describe, quorums, raft_status},
    sync_times::SyncTimes,
    types::{Payload, RaftMember, Types, Vote, seeded},
};
use crate::{applied::recovery::AppliedState, config::Raft as Settings};

type Raft = openraft::Raft<Types, Machine>;

/// The reason why an entry is not known to be in the log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum WriteError {
    /// It is not in the log, and will not be: this node is not the leader. Another may.
    NotLeader(Option<NodeId>),
    /// It may be in the log, now or later.
    Unknown(String),
}

/// An entry on its way into the log.
pub(crate) struct Receipt(OneshotReceiverOf<Types, openraft::raft::ClientWriteResult<Types>>, Arc<Polling>);

impl Receipt {
    /// Waits until it is applied, or known not to be in the log.
    pub(crate) async fn applied(self) -> Result<(LogIndex, Vec<Outcome>), WriteError> {
        match self.0.await {
            Ok(Ok(written)) => {
                self.1.record(false);
                Ok((LogIndex(written.log_id.index), written.data))
            }
            Ok(Err(ClientWriteError::ForwardToLeader(to))) => Err(WriteError::NotLeader(to.leader_id.map(NodeId))),
            Ok(Err(ClientWriteError::LogEntryDiscarded(_))) => {
                Err(WriteError::Unknown("the leader changed while the entry was under way".into()))
            }
            Ok(Err(error)) => Err(WriteError::Unknown(error.to_string())),
            Err(_) => Err(WriteError::Unknown("the node stopped while the entry was under way".into())),
        }
    }
}

/// Notifies of every change of a [`RaftStatus`]: as often as the log grows, and later than [`LeaderChanges`].
pub(crate) struct StatusChanges(WatchReceiverOf<Types, openraft::RaftMetrics<Types>>);

impl StatusChanges {
    /// Marks all changes until now as seen.
    pub(crate) fn mark_unchanged(&mut self) {
        self.0.borrow_and_update();
    }

    /// Waits for a change. Returns false if there will be none.
    pub(crate) async fn changed(&mut self) -> bool {
        self.0.changed().await.is_ok()
    }
}

/// One node's Raft.
#[derive(Clone)]
pub(crate) struct Consensus {
    raft: Raft,
    me: NodeId,
    seed: u64,
    network: Network,
    polling: Arc<Polling>,
    sync_times: Arc<SyncTimes>,
    journal: Journal,
    /// The committed entry that a leader has contradicted.
    diverged: Arc<watch::Sender<Option<LogIndex>>>,
    leader_changes: LeaderChanges,
    /// The last term in which this node has begun a transfer.
    transferred: Arc<Mutex<Term>>,
}

impl Consensus {
    /// Starts Raft: reads the journal, applies what is known to be committed, and takes part in the group.
    pub(crate) async fn start(
        me: NodeId,
        settings: &Settings,
        seed: u64,
        journal: Journal,
        applied_state: AppliedState,
        peers: Arc<dyn Peers>,
        guard: Guard,
    ) -> Result<Self, String> {
        let config = openraft_config(settings).map_err(|error| format!("failed to set up consensus: {error}"))?;
        let last = journal.last().map(|(index, _)| index);
        assert!(journal.committed() <= last, "entries that are appended from now on are not known to be committed");
        assert!(applied_state.view.last().map(|(_, index)| index) <= last, "the state is never ahead of the log");
        let network = Network::new(peers, guard);
        let mut log = Log::new(me, journal.clone(), network.acknowledged.clone());
        let machine = Machine::new(applied_state, Some(log.clone()));
        let (polled, sync_times) = (journal.clone(), log.sync_times.clone());
        let polling = Arc::new(Polling::new(settings.poll_time, move |time| polled.set_poll_time(time)));
        log.raise_vote().await.map_err(|error| format!("failed to start consensus: {error}"))?;
        machine.apply_committed().await.map_err(|error| format!("failed to start consensus: {error}"))?;
        let raft = seeded(seed, Raft::new(me.0, Arc::new(config), network.clone(), log, machine)).await;
        let raft = raft.map_err(|error| format!("failed to start consensus: {error}"))?;
        // Until the core runs, the status has no members.
        let running = raft.with_raft_state(|_| ()).await;
        running.map_err(|fatal| format!("failed to start consensus: {}", describe(&fatal)))?;
        let (diverged, transferred) = Default::default();
        let leader_changes = LeaderChanges::of(raft.server_metrics());
        let consensus =
            Self { raft, me, seed, network, polling, sync_times, journal, diverged, leader_changes, transferred };
        let own = consensus.election_status();
        consensus.guard().update(|rule| rule.on_answer(me, own));
        let members = consensus.status().raft_members.into_keys().collect();
        consensus.guard().update(|rule| rule.on_members(members));
        consensus.apply_guard();
        Ok(consensus)
    }

    /// Returns the guard of this node's votes.
    pub(crate) const fn guard(&self) -> &Guard {
        &self.network.guard
    }

    /// Turns Raft's election timer on or off, and returns whether it is on. The only voter elects itself without a
    /// request that the guard could refuse.
    pub(crate) fn apply_guard(&self) -> bool {
        let may_elect = !self.election_status().must_not_elect_itself(self.me);
        self.raft.runtime_config().elect(may_elect);
        may_elect
    }

    /// Returns this node's election status. Unlike Raft's status, it is current while Raft waits for the disk.
    pub(crate) fn election_status(&self) -> ElectionStatus {
        let end = self.journal.last().map(|(index, term)| (term, index));
        ElectionStatus {
            end,
            committed: self.journal.committed().max(self.guard().lost_tail().and_then(|lost| lost.committed)),
            vote: vote_of(&self.journal),
            quorums: self.status().quorums,
            has_lost_tail: self.guard().lost_tail().is_some(),
            may_campaign: self.guard().objection(self.me, end).is_none(),
        }
    }

    /// Returns the term of the last vote that is synced.
    pub(crate) fn synced_term(&self) -> Term {
        Term(self.raft.metrics().borrow_watched().vote.leader_id.term)
    }

    /// Returns the median time of the recent writes to the log.
    pub(crate) fn sync_time(&self) -> Option<Duration> {
        self.sync_times.median()
    }

    /// Returns this member's node id.
    pub(crate) fn me(&self) -> NodeId {
        self.me
    }

    /// Creates a group with this node alone. Does nothing if there is a group already.
    pub(crate) async fn bootstrap(&self, raft_member: RaftMember) -> Result<(), String> {
        match self.raft.initialize(BTreeMap::from([(self.me.0, raft_member)])).await {
            Ok(()) | Err(RaftError::APIError(InitializeError::NotAllowed(_))) => Ok(()),
            Err(error) => Err(format!("failed to create the group: {error}")),
        }
    }

    /// Submits a payload to the log. Payloads submitted one after the other have that order in the log.
    pub(crate) async fn submit(&self, payload: Payload) -> Result<Receipt, WriteError> {
        self.polling.record(true);
        let (responder, receipt) = OneshotResponder::new_pair();
        match self.raft.client_write_ff(payload, Some(responder)).await {
            Ok(()) => Ok(Receipt(receipt, self.polling.clone())),
            Err(_) => Err(WriteError::NotLeader(None)),
        }
    }

    /// Returns the index up to which a node must have applied the log for a linearizable read. Requires a quorum.
    pub(crate) async fn read_index(&self) -> Result<LogIndex, WriteError> {
        match self.raft.get_read_linearizer(ReadPolicy::ReadIndex).await {
            Ok(read) => Ok(LogIndex(read.read_log_id().index())),
            Err(RaftError::APIError(LinearizableReadError::ForwardToLeader(to))) => {
                Err(WriteError::NotLeader(to.leader_id.map(NodeId)))
            }
            Err(error) => Err(WriteError::Unknown(error.to_string())),
        }
    }

    /// Returns whether its latest membership has no other node, not even one that is being removed.
    pub(crate) fn is_alone(&self) -> bool {
        self.raft.metrics().borrow_watched().membership_config.membership().nodes().count() == 1
    }

    /// Returns whether a node is in the group, or would be again if an uncommitted change of the membership were lost.
    pub(crate) fn may_have_member(&self, node: NodeId) -> bool {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        let memberships = [&metrics.membership_config, &metrics.committed_membership_config];
        memberships.iter().any(|stored| stored.membership().get_node(&node.0).is_some())
    }

    /// Returns the voter sets of the last membership that is known to be committed.
    pub(crate) fn committed_quorums(&self) -> Vec<BTreeSet<NodeId>> {
        quorums(self.raft.metrics().borrow_watched().committed_membership_config.membership())
    }

    /// Returns the current status.
    pub(crate) fn status(&self) -> RaftStatus {
        raft_status(&self.raft.metrics().borrow_watched())
    }

    /// Returns whether a follower of this leader has lost entries that it acknowledged to it.
    pub(crate) fn has_lost_entries(&self, node: NodeId) -> bool {
        self.network.acknowledged.has_lost_entries(node, self.status().term)
    }

    /// Sends a follower the entries again that it has lost. Safe only while its guard knows of the loss.
    pub(crate) async fn allow_revert(&self, node: NodeId) {
        if let Ok(Ok(())) = self.raft.trigger().allow_next_revert(&node.0, true).await {
            self.network.acknowledged.forget(node);
            self.reset_backoff(node).await;
        }
    }

    /// Waits until a leader contradicts an entry that is committed here, and returns its index.
    pub(crate) async fn diverged(&self) -> LogIndex {
        let index = self.diverged.subscribe().wait_for(Option::is_some).await.ok().and_then(|index| *index);
        index.expect("the sender is a part of `self`")
    }

    /// Returns a receiver of status changes.
    pub(crate) fn status_changes(&self) -> StatusChanges {
        StatusChanges(self.raft.metrics())
    }

    /// Returns a receiver of changes of the leader and the membership, which are far rarer than log growth.
    pub(crate) fn leader_changes(&self) -> LeaderChanges {
        self.leader_changes.clone()
    }

    /// Waits until it has stopped, and returns the reason.
    pub(crate) async fn ended(&self) -> String {
        let (metrics, mut rare) = (self.raft.metrics(), self.leader_changes());
        // The core drops the sender when it ends. All metrics change with each append.
        while rare.changed().await {}
        let ended = metrics.borrow_watched();
        ended.running_state.as_ref().err().map_or_else(|| "its core has ended".into(), describe)
    }

    /// Adds members without a vote, or updates their addresses.
    pub(crate) async fn set_members(&self, raft_members: BTreeMap<NodeId, RaftMember>) -> Result<(), String> {
        let raft_members = raft_members.into_iter().map(|(node, raft_member)| (node.0, raft_member)).collect();
        self.change(openraft::ChangeMembers::SetNodes(raft_members)).await
    }

    /// Makes these nodes the voters, and no others. Previous voters remain members.
    pub(crate) async fn set_voters(&self, voters: impl IntoIterator<Item = NodeId>) -> Result<(), String> {
        let voters = voters.into_iter().map(|node| node.0).collect();
        self.change(openraft::ChangeMembers::ReplaceAllVoters(voters)).await
    }

    /// Removes members that do not vote.
    pub(crate) async fn remove_members(&self, nodes: impl IntoIterator<Item = NodeId>) -> Result<(), String> {
        self.change(openraft::ChangeMembers::RemoveNodes(nodes.into_iter().map(|node| node.0).collect())).await
    }

    async fn change(&self, change: openraft::ChangeMembers<u64, RaftMember>) -> Result<(), String> {
        self.raft.change_membership(change, true).await.map(|_| ()).map_err(|error| error.to_string())
    }

    /// Transfers leadership, without a guarantee that it succeeds.
    pub(crate) async fn transfer(&self, to: NodeId) {
        *self.transferred.lock() = self.synced_term();
        let _ = self.raft.trigger().transfer_leader(to.0).await;
    }

    /// Returns whether this node has tried to give up its leadership of a term.
    pub(crate) fn has_transferred(&self, term: Term) -> bool {
        *self.transferred.lock() == term
    }

    /// Ends the lease that openraft grants the former leader at a start, unless that sends a request within this time.
    /// The lease protects a kind of read that Evener does not use, and would delay the first election after an outage.
    pub(crate) async fn end_unused_lease(&self, after: Duration) {
        let metrics = self.raft.server_metrics();
        let vote = metrics.borrow_watched().vote;
        tokio::time::sleep(after).await;
        let is_unused = metrics.borrow_watched().last_leader_contact.is_none();
        if is_unused && vote.committed && vote.leader_id.voted_for != self.me.0 {
            // No member has the number 0.
            let _ = self.raft.handle_transfer_leader(TransferLeaderRequest::new(vote, 0, None)).await;
        }
    }

    /// Retries a member at once instead of after its backoff, because it is reachable again.
    pub(crate) async fn reset_backoff(&self, node: NodeId) {
        let _ = self.raft.trigger().reset_backoff([node.0]).await;
    }

    /// Campaigns in the term after this one, without waiting for the lease of the leader. Does nothing unless this
    /// node's vote is of that term and synced. Always safe; if the leader is not gone, it costs an election.
    pub(crate) async fn campaign(&self, after: Term) {
        let vote = self.raft.metrics().borrow_watched().vote;
        if Term(vote.leader_id.term) == after {
            let _ = self.raft.handle_transfer_leader(TransferLeaderRequest::new(vote, self.me.0, None)).await;
        }
    }

    /// Resigns and campaigns after a restart. If this node led when its process ended, it may be back before the
    /// others noticed, and they would wait for its lease to end. A leader that was elected meanwhile is not
    /// disturbed.
    pub(crate) async fn resume(&self, within: Duration) {
        let me = self.me.0;
        let own = move |state: &openraft::RaftState<Types>| {
            let leader = state.vote_ref().leader_id;
            let led = leader.term > 0 && leader.voted_for == me && state.server_state == ServerState::Follower;
            let voters = state.membership_state.effective().voter_ids().map(NodeId).collect::<Vec<_>>();
            led.then_some((Vote { leader_id: leader, committed: true }, voters))
        };
        let Ok(Some((vote, voters))) = self.look(own).await else { return };
        let request = TransferLeaderRequest::<Types>::new(vote, me, None).to_bytes();
        let others = voters.into_iter().filter(|voter| *voter != self.me);
        let asked = others.map(|voter| {
            self.network.peers.clone().request(voter, ConnectionClass::Urgent, Call::Transfer, request.clone())
        });
        let _ = timeout(within, join_all(asked)).await;
        if self.apply_guard() {
            let _ = self.raft.trigger().elect(true).await;
        }
    }

    /// Reads Raft's state. `Raft::with_raft_state` would log an error if the caller is cancelled, as at a shutdown.
    async fn look<T: Send + 'static>(
        &self,
        read: impl FnOnce(&openraft::RaftState<Types>) -> T + Send + 'static,
    ) -> io::Result<T> {
        let (sender, answer) = oneshot::channel();
        self.raft.external_request(|state| drop(sender.send(read(state)))).await.map_err(io::Error::other)?;
        answer.await.map_err(|_| stopped())
    }

    /// Answers a peer's request to this Raft.
    pub(crate) async fn serve(&self, call: Call, bytes: Bytes) -> io::Result<Bytes> {
        match call {
            Call::Append => {
                let request = AppendEntriesRequest::<Types>::from_bytes(bytes).map_err(io::Error::other)?;
                let answers = self.appended(futures::stream::iter([request]));
                let answer = answers.into_future().await.0;
                Ok(answer.ok_or_else(stopped)??.to_bytes())
            }
            Call::Vote | Call::PreVote => {
                let mut request = VoteRequest::<Types>::from_bytes(bytes).map_err(io::Error::other)?;
                self.guard().admit(&request).await?;
                if let Some(former) = &mut request.leadership_transfer_from {
                    // Overriding the lease of any leader is safe, because no read relies on it.
                    *former = self.look(|state| *state.vote_ref()).await?;
                }
                let answer = match call {
                    Call::Vote => self.raft.vote(request).await,
                    _ => self.raft.pre_vote(request).await,
                };
                Ok(answer.map_err(io::Error::other)?.to_bytes())
            }
            Call::Transfer => {
                let request = TransferLeaderRequest::<Types>::from_bytes(bytes).map_err(io::Error::other)?;
                let answer = self.raft.handle_transfer_leader(request).await.map_err(io::Error::other)?;
                Ok(Bytes::from_static(if answer.is_ok() { &[1] } else { &[0] }))
            }
        }
    }

    /// Answers a stream of append requests one by one, in order. Ends with the first that fails.
    pub(crate) fn serve_appends<S>(&self, requests: S) -> impl Stream<Item = io::Result<Bytes>> + Send + Unpin + 'static
    where
        S: Stream<Item = Bytes> + Send + Unpin + 'static,
    {
        let window = Arc::new(ReceiveWindow::new());
        let admitting = window.clone();
        let requests = requests
            .then(move |request| {
                let window = admitting.clone();
                async move {
                    window.admit(request.len()).await;
                    request
                }
            })
            .map(AppendEntriesRequest::<Types>::from_bytes)
            // A malformed request ends the stream; the leader opens another.
            .take_while(|request| std::future::ready(request.is_ok()))
            .filter_map(|request| std::future::ready(request.ok()));
        let polling = self.polling.clone();
        let requests = requests.inspect(move |request| polling.record(!request.entries.is_empty()));
        self.appended(requests)
            .inspect(move |_| window.on_answer())
            .map(|answer| answer.map(|answer| answer.to_bytes()))
    }

    fn appended<S>(&self, requests: S) -> impl Stream<Item = io::Result<Appended>> + Send + Unpin + 'static
    where
        S: Stream<Item = AppendEntriesRequest<Types>> + Send + 'static,
    {
        // openraft reads the requests in a task of its own, which must inherit the seed. Its streams panic if they
        // are polled after their end, hence the fuses.
        let (raft, seed) = (self.raft.clone(), self.seed);
        let (journal, diverged) = (self.journal.clone(), self.diverged.clone());
        let mut leader = None;
        let requests = requests.take_while(move |request| {
            let is_rival =
                leader.replace(request.vote) != Some(request.vote) && is_second_leader(&journal, &request.vote);
            let last = is_rival.then(|| journal.last_final().unwrap_or_default());
            if let Some(index) = last.or_else(|| contradicted_entry(&journal, request)) {
                diverged.send_replace(Some(index));
            }
            std::future::ready(diverged.borrow().is_none())
        });
        let answers = seeded(seed, async move { raft.stream_append(requests.fuse()).fuse().boxed() });
        let answers = futures::stream::once(answers).flatten();
        Box::pin(answers.map(|answer| answer.map_err(io::Error::other)).fuse())
    }

    /// Stops taking part, and waits until all its tasks have ended.
    pub(crate) async fn shutdown(&self) {
        let _ = self.raft.shutdown().await;
    }
}

fn stopped() -> io::Error {
    io::Error::other("this node has stopped taking part")
}

fn openraft_config(settings: &Settings) -> Result<openraft::Config, openraft::ConfigError> {
    let millis = |wait: Duration| u64::try_from(wait.as_millis()).unwrap_or(u64::MAX);
    openraft::Config {
        cluster_name: "evener".into(),
        heartbeat_interval: millis(settings.heartbeat),
        election_timeout_min: millis(settings.election_min),
        election_timeout_max: millis(settings.election_max),
        // The log is the event log: it is kept whole, and never replaced by a snapshot.
        snapshot_policy: SnapshotPolicy::Never,
        max_in_snapshot_log_to_keep: u64::MAX,
        replication_lag_threshold: u64::MAX,
        // Applies together with the limit in bytes on the entries read for one message.
        max_payload_entries: 1024,
        broadcast_submitted_on_append: Some(true),
        // Until the guard allows it.
        enable_elect: false,
        enable_pre_vote: Some(true),
        allow_log_reversion: Some(false),
        enable_leader_restore: Some(false),
        backoff: Some("100ms 200ms 400ms ..1s".into()),
        ..openraft::Config::default()
    }
    .validate()
}

#[cfg(test)]
mod tests;
