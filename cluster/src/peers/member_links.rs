//! This node's links to the other members: opened on demand, kept open, and reopened. They also detect exited
//! processes: a socket that closes and cannot be reopened shows that a process has exited, long before a lease ends.

mod raft_peers;

use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    pin::pin,
    sync::{Arc, OnceLock},
    time::Duration,
};

use bytes::Bytes;
use evener_core::common::{NodeId, SessionId};
use futures::{StreamExt, stream::FuturesUnordered};
use parking_lot::Mutex;
use tokio::{
    sync::{mpsc, watch},
    time::{Instant, sleep, timeout, timeout_at},
};
use tokio_util::sync::CancellationToken;

use crate::{
    applied::view::StateView,
    net::{
        handshake::{Admission, HandshakeError, Purpose, Reason, initiate},
        link::{CallError, Link},
        message::Kind,
        transport::Transport,
    },
    raft::ConnectionClass,
};

/// The timeout for opening a connection.
const CONNECT_WAIT: Duration = Duration::from_secs(1);
/// The delay between two attempts to reach an unreachable member.
const CONNECT_PAUSE: Duration = Duration::from_millis(250);
/// The delay after a connection that broke before the handshake: an exiting process accepts one more connection and
/// exits a moment later. A longer delay would let the first and the second voter campaign at the same time.
const BROKEN_PAUSE: Duration = Duration::from_millis(20);
/// The maximum number of such attempts in a row; after them the member counts as unreachable.
const BROKEN_TRIES_MAX: u32 = 10;

/// The maximum queued events: a few for each of the members that a cluster may have.
const EVENTS_MAX: usize = 256;

/// A change of the connection to another member.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum PeerEvent {
    /// A connection to this member is open.
    Connected(NodeId),
    /// It closed.
    Lost {
        /// The member.
        node: NodeId,
        /// It had no session any more: its process exited normally.
        shut_down: bool,
    },
    /// No connection can be opened. Emitted on every attempt.
    Unreachable {
        /// The member.
        node: NodeId,
        /// The address that was tried; `None` if it is no longer a member.
        at: Option<String>,
        /// The reason.
        why: String,
    },
    /// Nothing listens at its address: its process has exited. Emitted on every attempt.
    Exited {
        /// The member.
        node: NodeId,
        /// Its session before the attempt: a process that has started since then is another one.
        session: Option<SessionId>,
    },
    /// A member reports that this node was removed, with this notice.
    Removed(String),
}

/// The reason why a member was not reached.
#[derive(Clone, Debug, thiserror::Error)]
#[error("failed to reach {peer}: {why}")]
pub(crate) struct ConnectError {
    peer: String,
    why: String,
    /// Nothing listens at its address: its process has exited.
    pub refused: bool,
    /// It is up, but not ready yet.
    pub is_starting: bool,
    /// The connection broke while it was opened, or before the handshake.
    broken: bool,
    /// It reports that this node was removed, with this notice.
    removed: Option<String>,
    when: Instant,
}

impl ConnectError {
    /// Returns the delay before the next attempt.
    const fn pause(&self) -> Duration {
        if self.broken { BROKEN_PAUSE } else { CONNECT_PAUSE }
    }
}

/// The links of one node.
pub(crate) struct Links {
    transport: Arc<dyn Transport>,
    admission: Arc<dyn Admission>,
    log: OnceLock<MemberDirectory>,
    events: mpsc::Sender<PeerEvent>,
    slots: Mutex<BTreeMap<(NodeId, bool), Arc<Slot>>>,
    /// The addresses that members reported, and the addresses in the log at that time.
    reported: Mutex<BTreeMap<NodeId, (String, Option<String>)>>,
    /// The time at which the socket to each member last closed, and whether there has been another since.
    closed: Mutex<BTreeMap<NodeId, (Instant, bool)>>,
    /// Members whose process has exited: nothing listens at their address.
    exited: watch::Sender<BTreeSet<NodeId>>,
    stop: CancellationToken,
}

/// The members by the log, once this node is a member.
struct MemberDirectory {
    me: NodeId,
    view: Arc<StateView>,
    /// A member's address by the group's membership, which is known before the log is applied.
    raft_address: RaftAddress,
}

type RaftAddress = Box<dyn Fn(NodeId) -> Option<String> + Send + Sync>;

/// The place of one link.
#[derive(Default)]
struct Slot(tokio::sync::Mutex<SlotState>);

#[derive(Default)]
struct SlotState {
    link: Option<(String, Link)>,
    failed: Option<(String, Instant, ConnectError)>,
    /// The member's session before the last attempt to connect.
    tried: Option<SessionId>,
}

impl SlotState {
    /// Returns the link, if there is one.
    fn open(&self) -> Option<Link> {
        self.link.as_ref().map(|(_, link)| link.clone())
    }
}

impl Links {
    /// Creates the links of a node that is not a member yet, and the receiver of their events.
    pub(crate) fn new(
        transport: Arc<dyn Transport>,
        admission: Arc<dyn Admission>,
        stop: CancellationToken,
    ) -> (Arc<Self>, mpsc::Receiver<PeerEvent>) {
        let (events, receiver) = mpsc::channel(EVENTS_MAX);
        let (log, slots, reported, closed) = (OnceLock::new(), Mutex::default(), Mutex::default(), Mutex::default());
        let exited = watch::Sender::default();
        (Arc::new(Self { transport, admission, log, events, slots, reported, closed, exited, stop }), receiver)
    }

    /// Starts looking up members in the log, or in the group's membership.
    pub(crate) fn open(&self, me: NodeId, view: Arc<StateView>, raft_address: RaftAddress) {
        let _ = self.log.set(MemberDirectory { me, view, raft_address });
    }

    /// Records the address that a member reports.
    pub(crate) fn set_reported_address(&self, node: NodeId, address: &str) {
        let known = self.known_address(node);
        self.reported.lock().insert(node, (address.to_owned(), known));
    }

    /// Returns whether a member's address is known.
    pub(crate) fn has_address(&self, of: NodeId) -> bool {
        self.address(of).is_some()
    }

    /// Returns the members whose process is known to have exited, and notifies of changes.
    pub(crate) fn exited(&self) -> watch::Receiver<BTreeSet<NodeId>> {
        self.exited.subscribe()
    }

    /// Returns when the socket to a member closed, if its process is known to have exited, either permanently, or not
    /// longer ago than `within` and followed by a restart.
    pub(crate) fn disconnected_since(&self, node: NodeId, within: Duration) -> Option<Instant> {
        let (at, reached) = *self.closed.lock().get(&node)?;
        (!reached || at.elapsed() < within).then_some(at)
    }

    /// Returns a member's address: the reported one, until the log has a newer one.
    fn address(&self, of: NodeId) -> Option<String> {
        let known = self.known_address(of);
        match self.reported.lock().get(&of) {
            Some((address, then)) if *then == known => Some(address.clone()),
            _ => known,
        }
    }

    /// Returns the address by the state, or by the group's membership, which is known sooner.
    fn known_address(&self, of: NodeId) -> Option<String> {
        let log = self.log.get()?;
        let known = log.view.state().members.get(&of).map(|member| member.peer.clone());
        known.or_else(|| (log.raft_address)(of))
    }

    /// Returns the link to a member: the existing one, or a new one.
    async fn link(&self, to: NodeId, class: ConnectionClass) -> Result<Link, ConnectError> {
        let unknown = || ConnectError {
            peer: format!("node {to}"),
            why: "its address is not known".into(),
            refused: false,
            is_starting: false,
            broken: false,
            removed: None,
            when: Instant::now(),
        };
        let address = self.address(to).ok_or_else(unknown)?;
        let slot = self.slots.lock().entry((to, class == ConnectionClass::Urgent)).or_default().clone();
        let mut kept = slot.0.lock().await;
        if let Some((at, link)) = &kept.link
            && *at == address
            && !link.is_closed()
        {
            return Ok(link.clone());
        }
        if let Some((at, when, why)) = &kept.failed
            && *at == address
            && when.elapsed() < why.pause()
            && !self.has_started_since(to, kept.tried)
        {
            return Err(why.clone());
        }
        (kept.link, kept.tried) = (None, self.session_of(to));
        match self.connect(&address, Purpose::Peer, Some(to)).await {
            Ok(link) => {
                kept.failed = None;
                kept.link = Some((address, link.clone()));
                Ok(link)
            }
            Err(why) => {
                kept.failed = Some((address, Instant::now(), why.clone()));
                Err(why)
            }
        }
    }

    async fn connect(&self, address: &str, purpose: Purpose, wanted: Option<NodeId>) -> Result<Link, ConnectError> {
        let failed = |why: String, refused| {
            let peer = wanted.map_or_else(|| address.to_owned(), |node| format!("node {node} at {address}"));
            ConnectError { peer, why, refused, is_starting: false, broken: false, removed: None, when: Instant::now() }
        };
        let connected = timeout(CONNECT_WAIT, self.transport.connect(address)).await;
        let mut connection = match connected {
            Ok(Ok(connection)) => connection,
            Ok(Err(error)) => {
                let (refused, broken) = match error.kind() {
                    io::ErrorKind::ConnectionRefused => (true, false),
                    io::ErrorKind::ConnectionReset | io::ErrorKind::ConnectionAborted => (false, true),
                    _ => (false, false),
                };
                return Err(ConnectError { broken, ..failed(error.to_string(), refused) });
            }
            Err(_) => return Err(failed(format!("no connection within {CONNECT_WAIT:?}"), false)),
        };
        let them = initiate(&mut connection, &*self.admission, purpose, wanted, address).await;
        let them = them.map_err(|error| {
            let refused_as = |reason| error.refused().filter(|refused| refused.reason == reason);
            // It has applied the removal of this node, which is never admitted again. If this node refused the peer, it
            // is the peer that was removed.
            let is_refused = matches!(error, HandshakeError::RefusedByPeer { .. });
            let removed = refused_as(Reason::NotAMember).filter(|_| is_refused).map(|refused| refused.text.clone());
            if let Some(text) = &removed {
                // If the queue is full, the next attempt reports the same.
                let _ = self.events.try_send(PeerEvent::Removed(text.clone()));
            }
            let is_starting = refused_as(Reason::NotReady).is_some();
            let broken = matches!(error, HandshakeError::Broken { .. });
            ConnectError { is_starting, broken, removed, ..failed(error.to_string(), false) }
        });
        Ok(Link::start(connection, them?))
    }

    /// Sends a request to a member.
    pub(crate) async fn request(
        &self,
        to: NodeId,
        kind: Kind,
        payload: Bytes,
        within: Duration,
    ) -> Result<Bytes, RequestError> {
        self.request_over(ConnectionClass::Urgent, to, kind, payload, within).await
    }

    /// Sends groups of commands to the leader, and waits for their outcomes.
    pub(crate) async fn forward(&self, to: NodeId, groups: Bytes, within: Duration) -> Result<Bytes, RequestError> {
        self.request_over(ConnectionClass::Bulk, to, Kind::PROPOSE, groups, within).await
    }

    /// Sends a request to a member over a link of this class; opening the link is part of the time.
    async fn request_over(
        &self,
        class: ConnectionClass,
        to: NodeId,
        kind: Kind,
        payload: Bytes,
        within: Duration,
    ) -> Result<Bytes, RequestError> {
        let deadline = Instant::now() + within;
        let link = match timeout_at(deadline, self.link(to, class)).await {
            Ok(link) => link.map_err(|error| RequestError::not_sent(error.to_string()))?,
            Err(_) => return Err(RequestError::not_sent(format!("node {to} is unreachable"))),
        };
        call_until(deadline, &link, kind, payload).await
    }

    /// Sends a request to a member if there is a link to it. Opens none, so that a failure to open one is seen by
    /// [`Self::watch`], which detects exited processes.
    pub(crate) async fn request_if_open(
        &self,
        to: NodeId,
        kind: Kind,
        payload: Bytes,
        within: Duration,
    ) -> Option<Bytes> {
        let slot = self.slots.lock().get(&(to, true)).cloned()?;
        let link = slot.0.try_lock().ok()?.open()?;
        link.call(kind, payload, within).await.ok()
    }

    /// Sends a request to a member over the link that [`Self::watch`] keeps to it, and waits if that link is being
    /// opened, or if the member has started since the last attempt. Opens none itself, like [`Self::request_if_open`].
    pub(crate) async fn ask_connected(
        &self,
        to: NodeId,
        kind: Kind,
        payload: Bytes,
        within: Duration,
    ) -> Result<Bytes, RequestError> {
        let deadline = Instant::now() + within;
        let link = timeout_at(deadline, self.watched_link(to)).await.ok().flatten();
        let link = link.ok_or_else(|| RequestError::not_sent(format!("no connection to node {to} is open")))?;
        call_until(deadline, &link, kind, payload).await
    }

    /// Returns the link that [`Self::watch`] keeps, once it has tried to reach the member's present session.
    async fn watched_link(&self, to: NodeId) -> Option<Link> {
        let slot = self.slots.lock().get(&(to, true)).cloned()?;
        loop {
            let kept = slot.0.lock().await;
            if kept.link.is_some() || self.session_of(to).is_none_or(|session| kept.tried == Some(session)) {
                return kept.open();
            }
            drop(kept);
            sleep(BROKEN_PAUSE).await;
        }
    }

    /// Sends a request to the node at an address, as an unidentified peer.
    pub(crate) async fn inquire(
        &self,
        at: &str,
        kind: Kind,
        payload: Bytes,
        within: Duration,
    ) -> Result<Bytes, String> {
        self.connect_to_inquire(at).await?.call(kind, payload, within).await.map_err(|error| error.to_string())
    }

    /// Opens a link for several such requests.
    pub(crate) async fn connect_to_inquire(&self, at: &str) -> Result<Link, String> {
        self.connect(at, Purpose::Inquiry, None).await.map_err(|error| error.to_string())
    }

    /// Connects to every other member that answers at once, because one of them may know that this node was removed.
    /// Returns its removal notice then.
    pub(crate) async fn removal_notice_from_peers(&self) -> Option<String> {
        let others: FuturesUnordered<_> =
            self.others().into_iter().map(|node| self.link(node, ConnectionClass::Urgent)).collect();
        let removed = others.filter_map(|link| std::future::ready(link.err().and_then(|error| error.removed)));
        timeout(CONNECT_WAIT, pin!(removed).next()).await.ok().flatten()
    }

    /// Opens and closes a new connection to a member. If that has applied the removal of this node, it says so in the
    /// handshake, and [`PeerEvent::Removed`] is emitted. Returns whether it did.
    pub(crate) async fn knows_of_removal(&self, by: NodeId) -> bool {
        let Some(address) = self.address(by) else { return false };
        match self.connect(&address, Purpose::Peer, Some(by)).await {
            Ok(link) => {
                link.close();
                false
            }
            Err(error) => error.removed.is_some(),
        }
    }

    /// Keeps a connection to every other member, so that its closing is noticed. Runs as long as the node does.
    pub(crate) async fn watch(self: Arc<Self>) {
        let Some(mut applied) = self.log.get().map(|log| log.view.changes()) else { return };
        let mut watched: BTreeMap<NodeId, CancellationToken> = BTreeMap::new();
        loop {
            let changed = applied.borrow_and_update().changed;
            let others = self.others();
            watched.retain(|node, stop| {
                let stays = others.contains(node);
                if !stays {
                    stop.cancel();
                }
                stays
            });
            for node in others {
                watched.entry(node).or_insert_with(|| {
                    let (links, stop) = (self.clone(), self.stop.child_token());
                    let until = stop.clone();
                    tokio::spawn(async move { until.run_until_cancelled(links.watch_peer(node)).await });
                    stop
                });
            }
            if applied.wait_for(|applied| applied.changed != changed).await.is_err() {
                return;
            }
        }
    }

    /// Keeps a connection to one member, and emits its changes.
    async fn watch_peer(&self, node: NodeId) {
        let (mut broken, mut watched) = (0, None);
        loop {
            let session = self.session_of(node);
            let since = Instant::now();
            // Raft's attempts may always come just before these, which then get their errors.
            watched.take_if(|(known, _)| *known != session);
            let (_, watched_since) = *watched.get_or_insert((session, since));
            match self.link(node, ConnectionClass::Urgent).await {
                Ok(link) => {
                    (broken, watched) = (0, None);
                    self.exited.send_if_modified(|exited| exited.remove(&node));
                    self.closed.lock().entry(node).and_modify(|(_, reached)| *reached = true);
                    self.forget_bulk_failure(node);
                    self.emit(PeerEvent::Connected(node)).await;
                    link.closed().await;
                    self.closed.lock().insert(node, (Instant::now(), false));
                    // Reconnect at once: the session of a killed process ends a moment later.
                    self.emit(PeerEvent::Lost { node, shut_down: self.session_of(node).is_none() }).await;
                    // Without a delay after a long-lived connection; short-lived ones must not be reopened in a busy
                    // loop.
                    if since.elapsed() < CONNECT_PAUSE {
                        self.pause(node, self.session_of(node)).await;
                    }
                }
                Err(error) if error.broken && broken < BROKEN_TRIES_MAX => {
                    broken += 1;
                    sleep(BROKEN_PAUSE).await;
                }
                Err(error) => {
                    // What other nodes found earlier does not apply to a process that has started since.
                    let exited = error.refused && error.when >= watched_since;
                    if exited {
                        self.exited.send_if_modified(|exited| exited.insert(node));
                    }
                    // A starting process answers soon, and reports itself why it is not ready.
                    if !error.is_starting {
                        self.emit(PeerEvent::Unreachable { node, at: self.address(node), why: error.why }).await;
                    }
                    if exited {
                        self.emit(PeerEvent::Exited { node, session }).await;
                    }
                    self.pause(node, session).await;
                }
            }
        }
    }

    /// Waits until the next attempt to reach a member is due, or until it has begun a session after this one. A member
    /// with a session is assigned segments, so it needs entries at once.
    async fn pause(&self, node: NodeId, session: Option<SessionId>) {
        let Some(mut changes) = self.log.get().map(|log| log.view.changes()) else { return sleep(CONNECT_PAUSE).await };
        let started = async { while !self.has_started_since(node, session) && changes.changed().await.is_ok() {} };
        let _ = timeout(CONNECT_PAUSE, started).await;
    }

    /// Lets the next request open the link for entries to a member that is reachable again.
    fn forget_bulk_failure(&self, node: NodeId) {
        let slot = self.slots.lock().get(&(node, false)).cloned();
        // If the slot is locked, an attempt is in progress.
        if let Some(mut kept) = slot.as_ref().and_then(|slot| slot.0.try_lock().ok()) {
            kept.failed = None;
        }
    }

    /// Returns whether a member has a session other than this one.
    fn has_started_since(&self, node: NodeId, session: Option<SessionId>) -> bool {
        self.session_of(node).is_some_and(|now| Some(now) != session)
    }

    async fn emit(&self, event: PeerEvent) {
        // The receiver is dropped if the node has ended.
        let _ = self.events.send(event).await;
    }

    /// Returns the other members, as far as the log is applied here.
    fn others(&self) -> BTreeSet<NodeId> {
        let Some(log) = self.log.get() else { return BTreeSet::new() };
        let state = log.view.state();
        // While a new node applies the log of a restored cluster, these are at first the members of the old one.
        if self.admission.me().cluster != Some(state.cluster) {
            return BTreeSet::new();
        }
        state.members.keys().copied().filter(|node| *node != log.me).collect()
    }

    fn session_of(&self, node: NodeId) -> Option<SessionId> {
        self.log.get()?.view.state().sessions.get(&node).map(|live| live.session)
    }
}

/// Sends a request over a link, and waits for its answer until the deadline.
async fn call_until(deadline: Instant, link: &Link, kind: Kind, payload: Bytes) -> Result<Bytes, RequestError> {
    let left = deadline.saturating_duration_since(Instant::now());
    link.call(kind, payload, left).await.map_err(|error| RequestError::from(&error))
}

/// The reason why there is no answer.
#[derive(Clone, Debug, thiserror::Error)]
#[error("{why}")]
pub(crate) struct RequestError {
    /// The request may have had an effect.
    pub may_have_happened: bool,
    /// The reason, for log messages.
    pub why: String,
}

impl RequestError {
    fn not_sent(why: String) -> Self {
        Self { may_have_happened: false, why }
    }
}

impl From<&CallError> for RequestError {
    fn from(error: &CallError) -> Self {
        Self { may_have_happened: error.may_have_happened(), why: error.to_string() }
    }
}

#[cfg(test)]
mod tests;
