//! Linearizable reads. Those that arrive together share one confirmation by the quorum.

use std::{
    sync::atomic::{AtomicU64, Ordering::Relaxed},
    time::Duration,
};

use bytes::Bytes;
use evener_core::common::LogIndex;
use evener_store::encoding::codec;
use parking_lot::Mutex;
use tokio::{
    runtime::{self, Handle},
    sync::{Semaphore, watch},
    time::{Instant, sleep, timeout, timeout_at},
};

use super::{Cluster, propose::RETRY_DELAY};
use crate::{error::Error, net::message::Kind, peers::requests::ReadAt};

/// The confirmations in flight. Reads that arrive meanwhile share the next one.
const CONFIRMATIONS_MAX: usize = 4;
/// How long the next one waits for those, which may have gone to a leader that does not answer.
const CONFIRMATION_WAIT: Duration = Duration::from_millis(50);

/// Reports the index up to which readers have to wait, or that there was no quorum.
type Confirmation = watch::Sender<Option<LogIndex>>;

/// The confirmations of one node.
pub(crate) struct Barriers {
    /// The confirmation that has not begun yet, and the runtime of its task and of all its readers.
    next: Mutex<Option<(runtime::Id, Confirmation)>>,
    in_flight: Semaphore,
    /// How many have begun.
    count: AtomicU64,
    /// The last entry with an append that this node has answered.
    pub(super) answered: AtomicU64,
}

impl Default for Barriers {
    fn default() -> Self {
        Self {
            next: Mutex::default(),
            in_flight: Semaphore::new(CONFIRMATIONS_MAX),
            count: 0.into(),
            answered: 0.into(),
        }
    }
}

impl Cluster {
    /// Waits until everything committed before this call is applied here: reads after it are linearizable.
    ///
    /// # Errors
    ///
    /// No leader, or no quorum.
    pub async fn barrier(&self) -> Result<LogIndex, Error> {
        self.check_running()?;
        if self.leads_alone() {
            return self.indexed().await;
        }
        let wait = self.config.proposer.deadline;
        let deadline = Instant::now() + wait;
        let asked = async {
            loop {
                if let Some(no_decision) = self.leadership.borrow().lasting_no_decision() {
                    return Err(Error::no_majority(no_decision));
                }
                let mut confirmation = self.next_confirmation();
                let confirmed = confirmation.changed().await.ok().and_then(|()| *confirmation.borrow());
                if let Some(index) = confirmed {
                    self.applied_state.view.wait_applied(index).await;
                    return Ok(index);
                }
                sleep(RETRY_DELAY).await;
            }
        };
        timeout_at(deadline, asked).await.unwrap_or_else(|_| Err(Error::no_leader(wait)))
    }

    /// Waits until reads have everything that the state has now, and returns the last entry of that. Each entry
    /// changes the state before the index, so an answer from the state may be ahead of a read that follows it.
    ///
    /// # Errors
    ///
    /// This node has stopped applying entries.
    pub async fn indexed(&self) -> Result<LogIndex, Error> {
        let (view, wait) = (&self.applied_state.view, self.config.proposer.deadline);
        let last = view.with_state(|_, last| last);
        if view.applied().borrow().index < last {
            Box::pin(timeout(wait, view.wait_applied(last))).await.map_err(|_| Error::no_leader(wait))?;
        }
        Ok(last)
    }

    /// Returns how often this node has asked the quorum to confirm reads.
    #[must_use]
    pub fn read_confirmations(&self) -> u64 {
        self.barriers.count.load(Relaxed)
    }

    /// Returns whether this node is the only member, and has applied an entry of its own term. No node can have seen
    /// more then: a new member gets the log only after its admission was applied here, and each start begins a new
    /// term.
    fn leads_alone(&self) -> bool {
        let (mark, leadership) = (*self.applied().borrow(), self.leadership.borrow().clone());
        let leads = leadership.deciding_leader() == Some(self.me()) && leadership.term == mark.term;
        let is_alone = || self.with_state(|state, _| self.is_own(state) && state.members.keys().eq([&self.me()]));
        leads && is_alone() && self.consensus.is_alone()
    }

    /// Returns a confirmation that begins after this call. An earlier one could miss an acknowledged append.
    fn next_confirmation(&self) -> watch::Receiver<Option<LogIndex>> {
        let (runtime, mut next) = (Handle::current().id(), self.barriers.next.lock());
        if let Some((_, next)) = next.as_ref().filter(|(of, _)| *of == runtime) {
            return next.subscribe();
        }
        let (node, (confirmation, reader)) = (self.clone(), watch::channel(None));
        *next = Some((runtime, confirmation.clone()));
        tokio::spawn(async move {
            let _turn = timeout(CONFIRMATION_WAIT, node.barriers.in_flight.acquire()).await;
            node.barriers.next.lock().take();
            tokio::select! {
                biased;
                () = confirmation.closed() => {}
                index = node.read_index() => confirmation.send_modify(|confirmed| *confirmed = index),
            }
        });
        reader
    }

    async fn read_index(&self) -> Option<LogIndex> {
        let leader = self.leadership.borrow().leader?;
        self.barriers.count.fetch_add(1, Relaxed);
        if leader == self.me() {
            return self.consensus.read_index().await.ok();
        }
        let answer = self.links.request(leader, Kind::READ_INDEX, Bytes::new(), self.config.raft.election_max);
        match codec::decode_message(&answer.await.ok()?) {
            Ok(ReadAt::Index(index)) => Some(index),
            Ok(ReadAt::NotLeader) | Err(_) => None,
        }
    }
}
