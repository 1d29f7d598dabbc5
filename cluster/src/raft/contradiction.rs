//! Requests of a leader that contradict what this node knows for certain. Only a majority that has lost data sends
//! them, so openraft does not check for them.

use evener_core::common::{LogIndex, Term};
use evener_store::{Journal, recovery::log_match::is_same_frame};
use openraft::raft::AppendEntriesRequest;

use super::{
    layout::Layout,
    log::{frame_of, vote_of},
    types::{Types, Vote},
};

/// Returns whether this node has known another leader of the same term.
pub(super) fn is_second_leader(journal: &Journal, leader: &Vote) -> bool {
    let own = journal.vote().and_then(|bytes| Vote::from_bytes(bytes).ok()).filter(|own| own.committed);
    own.is_some_and(|own| own.leader_id.term == leader.leader_id.term && own.leader_id != leader.leader_id)
}

/// Returns a committed entry of a log that the current leader has with another term or content. openraft takes every
/// entry up to the committed one for equal, and would append the leader's later entries to another history.
pub(super) fn contradicted_entry(journal: &Journal, request: &AppendEntriesRequest<Types>) -> Option<LogIndex> {
    let committed = journal.last_final();
    let ids = request.prev_log_id.into_iter().chain(request.entries.iter().map(|entry| entry.log_id));
    let ids = ids.map(|id| (LogIndex(id.index), Term(id.leader_id.term)));
    let mut ids = ids.take_while(|(index, _)| Some(*index) <= committed);
    let other_term = ids.find(|(index, term)| journal.term_at(*index).is_some_and(|own| own != *term));
    // A majority that has lost its votes uses a term again. Committed entries are rarely sent twice, so one is read.
    let other_content = || {
        let entry =
            request.entries.iter().take_while(|entry| Some(LogIndex(entry.log_id.index)) <= committed).last()?;
        let index = LogIndex(entry.log_id.index);
        (!is_same_frame(&journal.read(index, index.next(), 1).ok()?.pop()?, &frame_of(entry.clone()))).then_some(index)
    };
    let index = other_term.map(|(index, _)| index).or_else(other_content)?;
    // A former leader may have entries that were never committed. Raft refuses its request.
    (Term(request.vote.leader_id.term) >= vote_of(journal).0).then_some(index)
}
