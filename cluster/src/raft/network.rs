//! Raft's network: requests to peers over our links, in our layout.
//!
//! Entries go over one stream per follower, with several requests under way, answered in order. Heartbeats and votes
//! use another connection class, so that no bulk data delays them. Every request has a time limit.

use std::{
    io,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
    time::Duration,
};

use bytes::Bytes;
use evener_core::common::{LogIndex, NodeId, Term};
use futures::{Stream, StreamExt, future::BoxFuture, stream, stream::BoxStream};
use openraft::{
    OptionalSend, RaftNetworkFactory,
    errors::{RPCError, ReplicationClosed, StreamingError, Unreachable},
    network::{RPCOption, v2::RaftNetworkV2},
    raft::{
        AppendEntriesRequest, AppendError, SnapshotResponse, TransferLeaderError, TransferLeaderRequest,
        TransferLeaderResponse, VoteRequest, VoteResponse,
    },
    type_config::alias::SnapshotOf,
};

use super::{
    acknowledged::AcknowledgedEntries,
    guard::Guard,
    held_commits::with_commits_held,
    layout::{Appended, Layout},
    machine::SnapshotData,
    types::{RaftMember, Types, Vote},
};
use crate::net::message::Kind;

/// A request to a peer's Raft.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Call {
    /// Append entries; without entries it is a heartbeat.
    Append,
    /// Request a vote.
    Vote,
    /// Ask whether the peer would grant a vote.
    PreVote,
    /// Take over leadership.
    Transfer,
}

impl Call {
    /// Returns the kind of message that carries it.
    pub(crate) const fn kind(self) -> Kind {
        match self {
            Self::Append => Kind::APPEND,
            Self::Vote => Kind::VOTE,
            Self::PreVote => Kind::PRE_VOTE,
            Self::Transfer => Kind::TRANSFER,
        }
    }

    /// Returns the Raft request of a kind of message; `None` if it is not one of Raft's.
    pub(crate) const fn of(kind: Kind) -> Option<Self> {
        match kind {
            Kind::APPEND => Some(Self::Append),
            Kind::VOTE => Some(Self::Vote),
            Kind::PRE_VOTE => Some(Self::PreVote),
            Kind::TRANSFER => Some(Self::Transfer),
            _ => None,
        }
    }
}

/// The class of a connection to a peer: bulk data must not delay heartbeats.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ConnectionClass {
    /// Entries.
    Bulk,
    /// Heartbeats and votes.
    Urgent,
}

/// The links to the other members, as Raft uses them.
pub(crate) trait Peers: Send + Sync + 'static {
    /// Sends one request and returns its answer.
    fn request(
        self: Arc<Self>,
        to: NodeId,
        class: ConnectionClass,
        call: Call,
        body: Bytes,
    ) -> BoxFuture<'static, io::Result<Bytes>>;

    /// Sends requests and returns their answers in the same order.
    fn stream(
        self: Arc<Self>,
        to: NodeId,
        class: ConnectionClass,
        call: Call,
        questions: BoxStream<'static, Bytes>,
    ) -> Answers;
}

/// A stream that is being opened: fails, or yields answers until one of them fails.
pub(crate) type Answers = BoxFuture<'static, io::Result<BoxStream<'static, io::Result<Bytes>>>>;

/// Creates the clients of one node, and records what their peers answer.
#[derive(Clone)]
pub(super) struct Network {
    pub peers: Arc<dyn Peers>,
    pub acknowledged: Arc<AcknowledgedEntries>,
    pub guard: Guard,
}

impl Network {
    pub(super) fn new(peers: Arc<dyn Peers>, guard: Guard) -> Self {
        Self { peers, acknowledged: Arc::default(), guard }
    }

    fn client(&self, target: u64, class: ConnectionClass) -> Client {
        Client { network: self.clone(), target: NodeId(target), class }
    }

    /// Records a follower's answer. One that lacks entries it held is unreachable.
    fn record(&self, target: NodeId, term: Term, appended: &Appended) -> Result<(), RPCError<Types>> {
        let acknowledged = &self.acknowledged;
        match appended {
            Ok(matched) => acknowledged.record_held(target, term, matched.as_ref().map(|id| LogIndex(id.index))),
            Err(AppendError::Conflict { log_id: id, .. })
                if acknowledged.record_missing(target, term, LogIndex(id.index)) =>
            {
                return Err(unreachable(&io::Error::other("it has lost entries that it acknowledged")));
            }
            Err(_) => {}
        }
        Ok(())
    }
}

impl RaftNetworkFactory<Types> for Network {
    type Network = Client;

    async fn new_client(&mut self, target: u64, _: &RaftMember) -> Client {
        self.client(target, ConnectionClass::Bulk)
    }

    async fn new_heartbeat_client(&mut self, target: u64, _: &RaftMember) -> Client {
        self.client(target, ConnectionClass::Urgent)
    }
}

/// Sends requests to one peer.
pub(super) struct Client {
    network: Network,
    target: NodeId,
    class: ConnectionClass,
}

fn unreachable(error: &io::Error) -> RPCError<Types> {
    RPCError::Unreachable(Unreachable::new(error))
}

/// Waits for a peer's answer, at most `wait`.
async fn within<T>(wait: Duration, work: impl Future<Output = io::Result<T>>) -> Result<T, RPCError<Types>> {
    match tokio::time::timeout(wait, work).await {
        Ok(done) => done.map_err(|error| unreachable(&error)),
        Err(_) => Err(unreachable(&io::Error::new(io::ErrorKind::TimedOut, "the peer did not answer in time"))),
    }
}

fn read<T: Layout>(bytes: Bytes) -> Result<T, RPCError<Types>> {
    T::from_bytes(bytes).map_err(|error| unreachable(&io::Error::other(error)))
}

impl Client {
    async fn call<Q: Layout>(
        &self,
        call: Call,
        class: ConnectionClass,
        question: &Q,
        wait: Duration,
    ) -> Result<Bytes, RPCError<Types>> {
        within(wait, self.network.peers.clone().request(self.target, class, call, question.to_bytes())).await
    }

    /// Asks for a vote, unless this node's guard objects to its own campaign.
    async fn ask_vote(
        &self,
        call: Call,
        request: &VoteRequest<Types>,
        option: &RPCOption,
    ) -> Result<VoteResponse<Types>, RPCError<Types>> {
        self.network.guard.admit(request).await.map_err(|error| unreachable(&error))?;
        read(self.call(call, ConnectionClass::Urgent, request, option.soft_ttl()).await?)
    }
}

impl RaftNetworkV2<Types> for Client {
    type SnapshotData = SnapshotData;

    async fn append_entries(
        &mut self,
        rpc: AppendEntriesRequest<Types>,
        option: RPCOption,
    ) -> Result<Appended, RPCError<Types>> {
        let answer = self.call(Call::Append, self.class, &rpc, option.soft_ttl()).await?;
        let appended = read::<Appended>(answer)?;
        self.network.record(self.target, Term(rpc.vote.leader_id.term), &appended)?;
        Ok(appended)
    }

    fn stream_append<'s, S>(
        &'s mut self,
        input: S,
        option: RPCOption,
    ) -> BoxFuture<'s, Result<BoxStream<'s, Item>, RPCError<Types>>>
    where
        S: Stream<Item = AppendEntriesRequest<Types>> + OptionalSend + Unpin + 'static,
    {
        let unanswered = Arc::new(AtomicUsize::new(0));
        let sent = unanswered.clone();
        let questions = input.fuse().inspect(move |_| _ = sent.fetch_add(1, Relaxed));
        let questions = match self.class {
            ConnectionClass::Bulk => with_commits_held(questions, |request| !request.entries.is_empty()).boxed(),
            ConnectionClass::Urgent => questions.boxed(),
        };
        let longest = Arc::new(AtomicUsize::new(0));
        let measured = longest.clone();
        let questions = questions.map(|request| (Term(request.vote.leader_id.term), request.to_bytes()));
        let mut questions = questions.inspect(move |(_, bytes)| _ = measured.fetch_max(bytes.len(), Relaxed)).fuse();
        let (network, target, class) = (self.network.clone(), self.target, self.class);
        Box::pin(async move {
            let Some((term, first)) = questions.next().await else { return Ok(stream::empty().boxed()) };
            let questions = stream::iter([first]).chain(questions.map(|(_, question)| question));
            let answers =
                within(option.soft_ttl(), network.peers.clone().stream(target, class, Call::Append, questions.boxed()))
                    .await?;
            let stall = option.hard_ttl() * if class == ConnectionClass::Urgent { HEARTBEAT_TTLS } else { STALL_TTLS };
            let state = AnswerStream { answers: answers.fuse(), network, target, term, unanswered, longest, stall };
            Ok(stream::unfold(Some(state), AnswerStream::next).fuse().boxed())
        })
    }

    async fn vote(
        &mut self,
        rpc: VoteRequest<Types>,
        option: RPCOption,
    ) -> Result<VoteResponse<Types>, RPCError<Types>> {
        self.ask_vote(Call::Vote, &rpc, &option).await
    }

    // Not the default one, which grants the vote without asking the peer.
    async fn pre_vote(
        &mut self,
        rpc: VoteRequest<Types>,
        option: RPCOption,
    ) -> Result<VoteResponse<Types>, RPCError<Types>> {
        self.ask_vote(Call::PreVote, &rpc, &option).await
    }

    async fn full_snapshot(
        &mut self,
        _: Vote,
        _: SnapshotOf<Types, SnapshotData>,
        _: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        _: RPCOption,
    ) -> Result<SnapshotResponse<Types>, StreamingError<Types>> {
        // The log is kept whole: no follower is ever behind its beginning.
        let error = io::Error::other("a snapshot was requested, and evener keeps the log whole; please report it");
        Err(StreamingError::Unreachable(Unreachable::new(&error)))
    }

    async fn transfer_leader(
        &mut self,
        rpc: TransferLeaderRequest<Types>,
        option: RPCOption,
    ) -> Result<TransferLeaderResponse<Types>, RPCError<Types>> {
        let answer = self.call(Call::Transfer, ConnectionClass::Urgent, &rpc, option.soft_ttl()).await?;
        let refused = TransferLeaderError::LogNotFlushed { expected: rpc.last_log_id().copied(), actual: None };
        Ok(if answer.first() == Some(&1) { Ok(()) } else { Err(refused) })
    }
}

/// A stream whose requests stay unanswered for this many times the timeout of one request is closed. An answer waits
/// for the follower's disk, which may be slow for a while.
const STALL_TTLS: u32 = 10;
/// The same for a heartbeat, which holds back the next one.
const HEARTBEAT_TTLS: u32 = 3;
/// A request gets that time again for so many of its bytes.
const STALL_BYTES: usize = 1 << 20;

/// Answers as they arrive, and an error if they do not.
struct AnswerStream {
    answers: futures::stream::Fuse<BoxStream<'static, io::Result<Bytes>>>,
    network: Network,
    target: NodeId,
    term: Term,
    /// The number of requests without an answer.
    unanswered: Arc<AtomicUsize>,
    /// The bytes of the longest request since none was without an answer.
    longest: Arc<AtomicUsize>,
    stall: Duration,
}

type Item = Result<Appended, RPCError<Types>>;

impl AnswerStream {
    /// Reads and records the answer to the oldest request without one.
    fn take(&self, answer: Bytes) -> Result<Appended, RPCError<Types>> {
        let (appended, left) = (read(answer)?, self.unanswered.try_update(Relaxed, Relaxed, |it| it.checked_sub(1)));
        left.map_err(|_| unreachable(&io::Error::other("the peer sent an answer without a request")))?;
        self.network.record(self.target, self.term, &appended).map(|()| appended)
    }

    async fn next(state: Option<Self>) -> Option<(Item, Option<Self>)> {
        let (mut state, mut stalls) = (state?, 0);
        loop {
            if state.unanswered.load(Relaxed) == 0 {
                state.longest.store(0, Relaxed);
            }
            let answer = tokio::time::timeout(state.stall, state.answers.next()).await;
            return match answer {
                // No answer is expected while there is no pending request.
                Err(_) if state.unanswered.load(Relaxed) == 0 => continue,
                // A large entry that is sent again would never arrive over a slow link.
                Err(_) if stalls < state.longest.load(Relaxed) / STALL_BYTES => {
                    stalls += 1;
                    continue;
                }
                Err(_) => {
                    let error = io::Error::new(io::ErrorKind::TimedOut, "the peer stopped answering");
                    Some((Err(unreachable(&error)), None))
                }
                Ok(None) => None,
                Ok(Some(Err(error))) => Some((Err(unreachable(&error)), None)),
                Ok(Some(Ok(bytes))) => {
                    match state.take(bytes) {
                        Err(error) => Some((Err(error), None)),
                        // A refusal is the last answer of a stream.
                        Ok(Err(refused)) => Some((Ok(Err(refused)), None)),
                        Ok(Ok(matched)) => Some((Ok(Ok(matched)), Some(state))),
                    }
                }
            };
        }
    }
}
