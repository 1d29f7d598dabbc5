//! Applies a [`VoteGuard`] to Raft: to every request for a vote that this node receives, and to every one that it
//! sends.

use std::{io, sync::Arc, time::Duration};

use evener_core::{
    common::{LogIndex, NodeId, Term},
    membership::election::{
        LogEnd,
        guard::{Objection, VoteGuard},
    },
};
use evener_store::metadata::lost_tail::LostTail;
use openraft::raft::VoteRequest;
use tokio::{sync::watch, time::timeout};

use super::types::Types;

/// How long a request waits for the answers that the guard needs: a candidate that is refused tries again much later.
const ADMIT_WAIT: Duration = Duration::from_millis(400);

/// The guard of a node's votes. It has no rule any more once the node is caught up.
#[derive(Clone)]
pub(crate) struct Guard(Arc<watch::Sender<Option<Closed>>>);

struct Closed {
    rule: VoteGuard,
    lost_tail: Option<LostTail>,
}

impl Guard {
    /// Returns the guard of a node that has acknowledged nothing before.
    pub(crate) fn open() -> Self {
        Self(Arc::new(watch::Sender::new(None)))
    }

    /// Returns the guard of a node that starts again.
    pub(crate) fn closed(rule: VoteGuard, lost_tail: Option<LostTail>) -> Self {
        Self(Arc::new(watch::Sender::new(Some(Closed { rule, lost_tail }))))
    }

    /// Leaves all further votes to Raft.
    pub(crate) fn lift(&self) {
        self.0.send_replace(None);
    }

    /// Returns whether it still has a rule.
    pub(crate) fn is_closed(&self) -> bool {
        self.0.borrow().is_some()
    }

    /// Returns the mark of a lost tail that this node has started with, until it is caught up.
    pub(crate) fn lost_tail(&self) -> Option<LostTail> {
        self.0.borrow().as_ref()?.lost_tail
    }

    /// Changes or reads its rule, if it has one.
    pub(crate) fn update<R>(&self, change: impl FnOnce(&mut VoteGuard) -> R) -> Option<R> {
        let mut result = None;
        self.0.send_if_modified(|closed| {
            result = closed.as_mut().map(|closed| change(&mut closed.rule));
            result.is_some()
        });
        result
    }

    /// Returns why this node must not vote for a candidate.
    pub(crate) fn objection(&self, candidate: NodeId, end: LogEnd) -> Option<Objection> {
        self.0.borrow().as_ref()?.rule.objection(candidate, end)
    }

    /// Returns why this node would vote for no member that it knows of.
    pub(crate) fn objection_to_all(&self) -> Option<Objection> {
        self.0.borrow().as_ref()?.rule.objection_to_all()
    }

    /// Waits briefly until nothing stands against a vote for the candidate of a request.
    pub(super) async fn admit(&self, request: &VoteRequest<Types>) -> io::Result<()> {
        let (candidate, end) = candidate_of(request);
        self.update(|rule| rule.on_log(candidate, end));
        let mut changes = self.0.subscribe();
        let admits =
            |closed: &Option<Closed>| closed.as_ref().is_none_or(|it| it.rule.objection(candidate, end).is_none());
        let is_admitted = timeout(ADMIT_WAIT, changes.wait_for(admits)).await.is_ok();
        if is_admitted { Ok(()) } else { Err(io::Error::other("this node has started, and does not vote for it yet")) }
    }
}

/// Returns the candidate of a request, and the end of its log.
fn candidate_of(request: &VoteRequest<Types>) -> (NodeId, LogEnd) {
    let end = request.last_log_id.map(|id| (Term(id.leader_id.term), LogIndex(id.index)));
    (NodeId(request.vote.leader_id.voted_for), end)
}
