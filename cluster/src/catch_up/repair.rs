//! The log of this node, copied from other members before a start: the whole log for a new node, and what is damaged
//! (P8).

mod to_baseline;

use std::{collections::BTreeSet, pin::pin, sync::Arc, time::Duration};

use evener_core::{
    common::{LogIndex, Term},
    membership::{election::guard::Held, log_match::Placement},
};
use evener_store::{
    Damage, Disk, Identity, JournalSettings, OpenError,
    format::chunk::chunk_file,
    metadata::{lost_tail::LostTail, members::KnownMembers},
    recovery::{adopt_chunks, garbled_tail::GarbledTail, log_match, patch, prepare_copy, repair, verify},
};
use futures::{StreamExt, stream::FuturesUnordered};
use parking_lot::Mutex;
use tokio::time::{sleep, timeout};

use super::{
    damage_survey::{DamagedStart, Finding, survey},
    divergence,
    join::{self, JOIN_TIMEOUT},
    log_copy::Source,
    new_node::NewNode,
    rollback,
};
use crate::{
    applied::recovery::state_of,
    blocking,
    config::Config,
    error::{StartError, StartRefusal},
    net::message::Kind,
    peers::{
        founding::{self, RETRY_DELAY},
        member_links::Links,
        requests::Joined,
    },
    raft::check_membership,
};

/// How long a start waits for the answer whether this node has missed much of the log.
const CATCH_UP_WAIT: Duration = Duration::from_millis(500);

/// The hint for a garbled tail that no member can restore.
const GARBLED: &str = "a power cut may have destroyed the end of the log; if only a learner has it, stop all nodes and \
                       run `evener restore` on the learner's directory; only if no member can come back with it, see \
                       what `evener accept-loss DIR --dry-run` would give up";

/// A member that does not take part in its cluster yet.
pub(crate) struct StartingNode<'n> {
    pub config: &'n Config,
    pub identity: &'n Identity,
    pub disk: &'n Arc<dyn Disk>,
    pub links: &'n Links,
    /// Its own address for peers.
    pub peer: &'n str,
    /// What it answers to other damaged members.
    pub damaged: &'n Mutex<Option<DamagedStart>>,
}

impl StartingNode<'_> {
    /// Copies the files of a member if its log has sealed chunks, so that Raft has to send only the rest, entry by
    /// entry. An interrupted copy is continued. If no member can send them, Raft sends everything.
    ///
    /// # Errors
    ///
    /// The disk fails.
    pub(crate) async fn copy_log(&self) -> Result<(), StartError> {
        prepare_copy(&**self.disk, self.identity.cluster)?;
        let chunk_bytes = self.identity.chunk_bytes;
        for at in self.config.join.iter().filter(|at| *at != self.peer) {
            match (NewNode { disk: self.disk, source: self.source(at), chunk_bytes }).copy_files().await {
                Ok(()) => break,
                Err(why) => tracing::warn!("failed to copy the log from {at}: {why}"),
            }
        }
        let chunks = repair::chunks(&**self.disk)?;
        if chunks > 0 {
            tracing::info!(chunks, "copied the log");
            adopt_chunks(&**self.disk, self.journal_settings())?;
        }
        Ok(())
    }

    fn journal_settings(&self) -> JournalSettings {
        JournalSettings { chunk_bytes: self.identity.chunk_bytes, ..self.config.journal }
    }

    fn source<'s>(&'s self, at: &'s str) -> Source<'s> {
        Source::new(self.links, at, self.config.copy_bytes_per_second)
    }

    /// Copies the rest of the log as files if the others have sealed several chunks since this member stopped: Raft
    /// would send them entry by entry. Without a leader, or if that fails, the start continues with the log as it is.
    ///
    /// # Errors
    ///
    /// The disk fails, or this node was removed.
    pub(crate) async fn catch_up(&self) -> Result<(), StartError> {
        let here = repair::chunk_at(&**self.disk, LogIndex(u64::MAX))?;
        let mut members: BTreeSet<String> = self.config.join.iter().filter(|at| *at != self.peer).cloned().collect();
        if members.is_empty() {
            members = self.members();
        }
        let asked = members.iter().map(async |at| self.is_far_behind(at, here).await.then(|| at.clone()));
        let mut ahead = pin!(asked.collect::<FuturesUnordered<_>>().filter_map(std::future::ready));
        let Some(at) = timeout(CATCH_UP_WAIT, ahead.next()).await.ok().flatten() else { return Ok(()) };
        // Copying would hide a rolled-back directory, whose vote is stale. The start refuses that directory later.
        let disk = self.disk.clone();
        let Ok(end) = blocking::run(move || repair::end_of_frames(&*disk, here)).await else { return Ok(()) };
        let held = Held { entries: end.0, term: Term(u64::MAX) };
        let answers = rollback::ask_all(self.links, &self.members()).await;
        if answers.iter().any(|answer| held.is_older_than(answer.reported(), false)) {
            return Ok(());
        }
        tracing::info!(at, "this node has missed a large part of the log; copying it");
        match self.repair_from(&at, here, &mut BTreeSet::new()).await {
            Ok(()) => tracing::info!(at, "copied the log"),
            Err(Failure::Permanent(error)) => return Err(error),
            Err(Failure::Temporary(why)) => tracing::warn!("failed to copy the log from {at}: {why}"),
        }
        Ok(())
    }

    /// Returns whether the member at an address follows a leader, and has sealed this chunk and the next one.
    async fn is_far_behind(&self, at: &str, chunk: LogIndex) -> bool {
        let source = self.source(at);
        // Without a leader it would have to wait for one to know what is committed.
        let leader = founding::query_node(self.links, at, None).await.and_then(|info| info.leader);
        if leader.is_none_or(|leader| leader == self.identity.node) {
            return false;
        }
        let Ok(end) = source.chunk_end(chunk, None).await else { return false };
        let (true, Some(next)) = (end.sealed && end.chunk == chunk, end.next) else { return false };
        source.chunk_end(next, Some(end.last)).await.is_ok_and(|end| end.sealed)
    }

    /// Replaces the damaged part of the log, and returns when it is whole. Waits for a quorum of the other members,
    /// unless the damage is a garbled tail that can be cut off.
    ///
    /// # Errors
    ///
    /// No copy of the log repairs this damage, no other member is known, or this node was removed.
    pub(crate) async fn repair(&self, damage: Damage) -> Result<(), StartError> {
        let Some(from) = repair::first_to_copy(&**self.disk, &damage)? else {
            return Err(OpenError::from(damage).into());
        };
        let (members, tail) = (self.members(), GarbledTail::find(&**self.disk, self.identity.chunk_bytes, &damage)?);
        if members.is_empty() {
            if let Some(footer) = tail.filter(|tail| !tail.has_frames()) {
                tracing::warn!(file = damage.file, "the footer of a chunk is garbled; rebuilding it from the entries");
                return Ok(footer.cut(&**self.disk)?);
            }
            let found = if tail.is_some() { format!("{}; {GARBLED}", damage.found) } else { damage.found };
            return Err(OpenError::from(Damage { found, ..damage }).into());
        }
        let Damage { file, offset, found, .. } = &damage;
        tracing::warn!(file, offset, found, "the log is damaged; copying the damaged part from other members");
        let (identity, peers) = (self.identity.clone(), members.clone());
        *self.damaged.lock() = Some(DamagedStart { identity, damage: damage.clone(), peers, lost: None });
        let repaired = self.repair_from_any(members, from, &damage, tail).await;
        *self.damaged.lock() = None;
        match repaired? {
            Some(at) => tracing::info!(file, at, "the log is repaired"),
            None => tracing::warn!(file, "cut off the damaged end; its entries are lost unless another voter has them"),
        }
        Ok(())
    }

    /// Tries all members until one has repaired the damage, and returns its address; or until all have the same damage.
    /// Returns no address if it has cut off the garbled `tail` instead.
    async fn repair_from_any(
        &self,
        mut members: BTreeSet<String>,
        from: LogIndex,
        damage: &Damage,
        tail: Option<GarbledTail>,
    ) -> Result<Option<String>, StartError> {
        let mut failures = BTreeSet::new();
        loop {
            for at in members.clone() {
                match self.repair_from(&at, from, &mut members).await {
                    Ok(()) => return Ok(Some(at)),
                    Err(Failure::Permanent(error)) => return Err(error),
                    Err(Failure::Temporary(why)) => {
                        let why = format!("failed to copy the log from {at}: {why}");
                        if failures.insert(why.clone()) {
                            tracing::warn!("{why}; trying again");
                        }
                    }
                }
            }
            for at in &members {
                if damage.file == chunk_file(from) && self.repair_committed(at, from, damage).await? {
                    return Ok(Some(at.clone()));
                }
            }
            if let Some(tail) = tail
                && self.may_cut(&tail, &members).await
            {
                return Ok(tail.cut(&**self.disk).map(|()| None)?);
            }
            let lost = self.damaged.lock().as_mut().and_then(|start| start.lost.take());
            let finding = match lost {
                Some(why) => Finding::Lost(why),
                None => survey(self.links, self.identity, self.peer, &mut members, damage).await,
            };
            let hint = if tail.is_some() { format!("; {GARBLED}") } else { String::new() };
            match finding {
                Finding::Lost(why) => return Err(StartError::Failed(why + &hint)),
                Finding::Waiting(why) | Finding::Majority(why) => {
                    if failures.insert(why.clone()) {
                        tracing::error!("{why}{hint}");
                    }
                }
            }
            sleep(RETRY_DELAY).await;
        }
    }

    /// Returns whether a garbled tail can be cut off, so that this node helps to form the quorum that restores it: some
    /// voter must have all that this node knows to be committed. The only voter has nobody to wait for.
    async fn may_cut(&self, tail: &GarbledTail, members: &BTreeSet<String>) -> bool {
        if !tail.has_frames() {
            return true;
        }
        let responders = rollback::ask_all(self.links, members).await.into_iter().map(|answer| answer.responder);
        let mut voters =
            responders.filter(|it| it.cluster == self.identity.cluster && it.election_status.has_voter(it.node));
        let has_voter = KnownMembers::read(&**self.disk).is_some_and(|known| known.has_voter);
        (has_voter && tail.committed < Some(tail.next))
            || voters.any(|voter| voter.election_status.end.map(|(_, last)| last) >= tail.committed)
    }

    /// Repairs only entries that this node knows to be committed, and keeps all later ones. That needs no quorum, so a
    /// damaged majority is repaired from a single member. Returns whether anything was repaired.
    async fn repair_committed(&self, at: &str, chunk: LogIndex, damage: &Damage) -> Result<bool, OpenError> {
        let (disk, chunk_bytes, frame) = (&**self.disk, self.identity.chunk_bytes, damage.frame.unwrap_or(chunk));
        let Some(committed) = patch::last_committed(disk).filter(|last| *last > frame) else { return Ok(false) };
        let source = self.source(at);
        // Without a leader, the member may never learn that the newest of these entries are committed.
        for last in [committed, LogIndex(committed.0.midpoint(frame.0 + 1))] {
            let Ok(copied) = source.copy_chunk(self.disk, chunk, Some(last)).await else { continue };
            if copied.chunk != chunk
                || !matches!(log_match::discard_if_different(disk, chunk, chunk_bytes, |_| true), Ok(None))
            {
                return Ok(false);
            }
            let is_complete = copied.sealed && copied.next.is_some();
            if is_complete && repair::place_copy(disk, chunk, chunk_bytes).is_ok() {
                return Ok(true);
            }
            return patch::patch_at_rest(disk, chunk, chunk_bytes, last).map_err(OpenError::io("repair a chunk"));
        }
        Ok(false)
    }

    /// Returns the addresses of the other members, as far as this node knows them.
    pub(crate) fn members(&self) -> BTreeSet<String> {
        let known = KnownMembers::read(&**self.disk).map_or_else(|| self.members_in_checkpoints(), |known| known.peers);
        known.into_iter().chain(self.config.join.iter().cloned()).filter(|at| at != self.peer).collect()
    }

    fn members_in_checkpoints(&self) -> BTreeSet<String> {
        let (checkpoints, _) = verify::verify_checkpoints(&**self.disk);
        let states = checkpoints.iter().filter_map(|(_, checkpoint)| {
            Some(state_of(self.identity.cluster, checkpoint, check_membership).ok()?.state().members.clone())
        });
        let known = states.flat_map(|members| members.into_values().map(|member| (member.node, member.peer)));
        known.filter(|(node, _)| *node != self.identity.node).map(|(_, peer)| peer).collect()
    }

    /// Copies the log from one member, from a chunk up to the next one that is intact here. Begins no later than with
    /// the last entry that is known to be committed, so that [`log_match::place`] sees where the two logs part.
    ///
    /// This node may have acknowledged entries that it has lost. Those that were committed, or that the present leader
    /// may still commit by counting this acknowledgement, precede the entry by which the member admits this node again.
    /// So this node has all of them once it has the log up to that entry, and may vote with the vote that it has kept.
    ///
    /// If a later chunk is sealed, everything before it was committed: the member needs no quorum to send it. So nodes
    /// that are damaged at different places repair each other.
    async fn repair_from(&self, at: &str, from: LogIndex, members: &mut BTreeSet<String>) -> Result<(), Failure> {
        let (disk, identity) = (&**self.disk, self.identity);
        let source = self.source(at);
        let (copies, chunk_bytes) = (self.disk.clone(), identity.chunk_bytes);
        let committed = blocking::start(move || log_match::committed(&*copies, chunk_bytes)).await;
        let committed = committed.map_err(|error| Failure::Temporary(error.to_string()))??;
        let from = from.min(repair::chunk_at(disk, committed.unwrap_or_default())?);
        debug_assert!(from <= committed.unwrap_or_default(), "what precedes a copy is committed");
        let (mut entry, mut last) = (from, None);
        let intact = repair::sealed_after(disk, from, identity.chunk_bytes)?;
        match intact {
            Some(intact) => last = Some(LogIndex(intact.0 - 1)),
            None => members.extend(self.be_admitted(at).await?),
        }
        loop {
            let copied = match source.copy_chunk(self.disk, entry, last).await {
                // Between sealed chunks there are only sealed ones; the member may be sealing this one now.
                Ok(copied) if intact.is_some() && !copied.sealed => {
                    return Err(Failure::Temporary(format!("chunk {} is not sealed there yet", copied.chunk)));
                }
                Ok(copied) => copied,
                Err(why) => {
                    // It does not send the log to a node that was removed.
                    self.be_admitted(at).await?;
                    return Err(Failure::Temporary(why));
                }
            };
            self.place(at, entry, copied.chunk, committed).await?;
            last = Some(copied.last);
            if intact.is_some_and(|intact| copied.next.is_none_or(|next| next >= intact)) {
                return Ok(());
            }
            let Some(next) = copied.next else {
                repair::remove_chunks_after(disk, copied.chunk)?;
                adopt_chunks(disk, self.journal_settings())?;
                return Ok(LostTail::remove(disk)?);
            };
            let sealed = repair::is_sealed(disk, next, identity.chunk_bytes);
            if copied.sealed && sealed.map_err(OpenError::io("read the next chunk"))? {
                return Ok(());
            }
            entry = next;
        }
    }

    /// Makes the copy of a member's chunk part of the log. `wanted` is where this node's own chunk begins.
    async fn place(
        &self,
        at: &str,
        wanted: LogIndex,
        chunk: LogIndex,
        committed: Option<LogIndex>,
    ) -> Result<(), Failure> {
        let diverged = |index| StartError::Failed(divergence::describe(index, at)).into();
        // Where a chunk ends follows from the entries before it, and those were committed.
        if chunk != wanted {
            return Err(diverged(wanted));
        }
        let (disk, chunk_bytes) = (self.disk.clone(), self.identity.chunk_bytes);
        match blocking::run(move || log_match::place(&*disk, chunk, chunk_bytes, committed)).await {
            Ok(Placement::Replace | Placement::ReplaceSuffix) => Ok(()),
            Ok(Placement::Diverged(index)) => Err(diverged(index)),
            Ok(Placement::TooShort) => {
                Err(Failure::Temporary(format!("its chunk {chunk} is shorter than this node's")))
            }
            Err(error) => Err(Failure::Temporary(error.to_string())),
        }
    }

    /// Asks a member to admit this node again, which only adds an entry to the log. Returns the addresses
    /// of the other members.
    async fn be_admitted(&self, at: &str) -> Result<Vec<String>, Failure> {
        let Self { config, identity, links, peer, .. } = self;
        let question = join::question(config, identity.incarnation, peer, Some(identity.cluster))?;
        let answer = links.inquire(at, Kind::JOIN, question, JOIN_TIMEOUT).await.map_err(Failure::Temporary)?;
        match evener_store::encoding::codec::decode_message(&answer) {
            Ok(Joined::Admitted { node, members, .. }) if node == identity.node => {
                let others = members.into_iter().filter(|member| member.node != node);
                Ok(others.map(|member| member.peer).collect())
            }
            Ok(Joined::Admitted { node, .. }) => {
                let message = format!("{at} knows the directory of node {} as that of node {node}", identity.node);
                Err(StartError::Refused { reason: StartRefusal::OtherName, message }.into())
            }
            Ok(Joined::Refused { reason, message }) => Err(StartError::Refused { reason, message }.into()),
            Ok(Joined::Retry(why)) => Err(Failure::Temporary(why)),
            Err(error) => Err(Failure::Temporary(error.to_string())),
        }
    }
}

/// Why the log was not copied from a member.
enum Failure {
    /// Another member, or the same one later, may have it.
    Temporary(String),
    /// The node cannot start.
    Permanent(StartError),
}

impl From<StartError> for Failure {
    fn from(error: StartError) -> Self {
        Self::Permanent(error)
    }
}

impl From<OpenError> for Failure {
    fn from(error: OpenError) -> Self {
        match error {
            // The copy is damaged, or a chunk that was not copied: the next start of the log finds it.
            OpenError::Damaged(damage) => Self::Temporary(damage.to_string()),
            error => Self::Permanent(error.into()),
        }
    }
}
