//! The proposer: joins all queued groups into one round, which has an entry for each context.
//!
//! A few rounds are in flight at the same time; groups that arrive meanwhile form the next one, so rounds grow with the
//! load. On the leader a round goes to Raft; on another node it goes to the leader, which joins it with its own groups.
//! A proposal that did not reach the log is retried here until its caller stops waiting; one that may have reached it
//! is retried only if a repetition is recognized.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use evener_core::{
    common::{FeatureLevel, NodeId, fairness::Tenant, spacing::Spacing},
    state::upgrade,
};
use evener_store::{
    Journal,
    encoding::{
        codec::{self, ENTRY_BYTES_MAX},
        payload::{EncodedCommand, EntryBuilder},
    },
};
use futures::future::join_all;
use parking_lot::Mutex;
use tokio::{
    sync::{Notify, OwnedSemaphorePermit, Semaphore, watch},
    time::{Instant, sleep, sleep_until, timeout_at},
};

use super::{
    answers::complete_all,
    capacity::Capacity,
    gathering::{self, Gathered},
    proposal::{self, Decided, Group, PendingProposal, Proposal, ProposalResult},
    queue::{ENTRY_HEAD_BYTES, Queue, Round},
    refusal::{AppendRefusal, refused},
};
use crate::{
    applied::log_clock::LogClock,
    config::{Config, Proposer as Settings},
    error::{Class, Error},
    liveness::leadership::{Leadership, NoDecision},
    net::{message::HEAD_BYTES, transport::Clock},
    peers::member_links::{Links, RequestError},
    raft::{Consensus, Payload, WriteError},
    resends, tenant,
};

/// The maximum bytes of commands sent to the leader at once. The leader splits them into several entries.
const FORWARD_BYTES_MAX: usize = 1 << 20;
/// The most bytes of the leader's answer, which every build accepts.
const RESULTS_BYTES_MAX: usize = (4 << 20) - HEAD_BYTES;
/// The delay before a retry if there was no leader: an election is under way, or a new leader waits for its quorum.
const RETRY_WAIT: Duration = Duration::from_millis(20);
/// The most bytes of the log that are not synced on the leader's disk while it adds entries. They are in memory.
pub(crate) const UNSYNCED_BYTES_MAX: usize = 64 << 20;
/// The delay before it looks again whether its disk has synced them.
const DISK_WAIT: Duration = Duration::from_millis(5);
/// The permits for a round in flight. Rounds are limited so that the next one grows; one that has most of its bytes
/// would gain little, and keeps only one permit. So the disk and the state both have work while appends are long.
const SLOT_PERMITS: u32 = 2;

/// One node's proposer.
pub(crate) struct Proposer {
    journal: Journal,
    settings: Settings,
    /// The feature level that the log needs for ordinary proposals.
    level_min: FeatureLevel,
    consensus: Consensus,
    clock: Arc<LogClock>,
    links: Arc<Links>,
    leadership: watch::Receiver<Leadership>,
    queue: Mutex<Queue>,
    more: Notify,
    slots: Arc<Semaphore>,
    capacity: Capacity,
}

impl Proposer {
    /// Starts the proposer on the current runtime.
    pub(crate) fn start(
        config: &Config,
        consensus: Consensus,
        clock: Arc<LogClock>,
        links: Arc<Links>,
        leadership: watch::Receiver<Leadership>,
        journal: Journal,
        stop: tokio_util::sync::CancellationToken,
    ) -> Arc<Self> {
        let proposer = Arc::new(Self {
            journal,
            slots: Arc::new(Semaphore::new(config.proposer.entries_max * SLOT_PERMITS as usize)),
            settings: config.proposer,
            level_min: upgrade::oldest_supported(config.level),
            consensus,
            clock,
            links,
            leadership,
            queue: Mutex::default(),
            more: Notify::new(),
            capacity: Capacity::default(),
        });
        let runner = proposer.clone();
        tokio::spawn(async move {
            let _ = stop.run_until_cancelled(runner.run()).await;
            // The closed channels report the end to waiting callers.
            runner.queue.lock().close();
        });
        proposer
    }

    /// Adds a group to the log, through the current leader, and returns its outcome.
    pub(crate) async fn propose(&self, group: Group) -> Result<Decided, Error> {
        self.decide(group, false).await
    }

    /// Adds a group to the log if this node is the leader, and never forwards it: what a leader knows about other nodes
    /// may no longer be true when its successor receives it.
    pub(crate) async fn propose_as_leader(&self, group: Group) -> Result<Decided, Error> {
        self.decide(group, true).await
    }

    /// Returns whether the log, as far as it is applied here, has a level that this build [supports](upgrade).
    pub(crate) fn is_upgraded(&self) -> bool {
        self.clock.view.state().level >= self.level_min
    }

    /// Waits until it has, for at most the deadline of a proposal.
    pub(crate) async fn wait_upgraded(&self) -> Result<(), Error> {
        let (mut applied, deadline) = (self.clock.view.applied(), Instant::now() + self.settings.deadline);
        let _ = timeout_at(deadline, applied.wait_for(|_| self.is_upgraded())).await;
        if self.is_upgraded() { Ok(()) } else { Err(Error::not_upgraded(self.clock.view.state().level)) }
    }

    async fn decide(&self, group: Group, local_only: bool) -> Result<Decided, Error> {
        let deadline = Instant::now() + self.settings.deadline;
        let may_precede = |command: &EncodedCommand| command.decode().is_ok_and(|it| upgrade::may_precede_raise(&it));
        if !self.is_upgraded() && !group.commands.iter().all(may_precede) {
            Box::pin(self.wait_upgraded()).await?;
        }
        let mut waiting = self.enqueue(group, local_only)?;
        let answer = match timeout_at(deadline, &mut waiting.result).await {
            Ok(Ok(ProposalResult::Decided(decided))) => Ok(decided),
            Ok(Ok(ProposalResult::Unknown(why))) => Err(Error::unknown(why)),
            Ok(Ok(ProposalResult::Refused(why))) => Err(refused(why)),
            Ok(Ok(ProposalResult::NotLeader(_))) if let Some(no_decision) = &self.leadership.borrow().no_decision => {
                Err(Error::no_majority(no_decision))
            }
            Ok(Ok(ProposalResult::NotLeader(leader))) => Err(Error {
                leader,
                ..Error::new(Class::Refused, "this node is not the leader; send it to the leader")
            }),
            Ok(Err(_)) if !waiting.abandon() => {
                Err(Error::unknown("this node stopped while the proposal was under way"))
            }
            Ok(Err(_)) => Err(Error::stopped("a stop was requested")),
            Err(_) if !waiting.abandon() => {
                Err(Error::unknown(format!("no majority answered within {:?}", self.settings.deadline)))
            }
            Err(_) if let Some(no_decision) = &self.leadership.borrow().no_decision => {
                Err(Error::no_majority(no_decision))
            }
            Err(_) => Err(Error::no_leader(self.settings.deadline)),
        };
        if waiting.may_be_in_log() || answer.as_ref().is_err_and(|error| error.class == Class::Unknown) {
            resends::note();
        }
        answer
    }

    /// Serves groups from another node as the leader: they join the queue, and are not forwarded. Appends are refused
    /// if there is a reason for it.
    pub(crate) async fn serve(&self, groups: Bytes, append_refusal: Option<AppendRefusal>) -> Result<Bytes, Error> {
        let malformed = || Error::new(Class::Invalid, "the proposal cannot be read");
        let groups = proposal::decode(groups).ok_or_else(malformed)?;
        let enqueue = |group: Group| match append_refusal.as_ref().filter(|_| group.events > 0) {
            Some(why) => Err(Error::new(Class::Invalid, why.encode())),
            // They must not count for this node, whose own commands would lose their place in the reserve.
            None if group.events > 0 => tenant::do_for(Tenant::Anonymous, || self.enqueue(group, true)),
            None => self.enqueue(group, true),
        };
        let waiting: Vec<_> =
            gathering::together(|all| self.queue_all(all), || groups.into_iter().map(enqueue).collect());
        let results = waiting.into_iter().map(|waiting| async {
            match waiting {
                Ok(waiting) => waiting.result().await,
                Err(error) if error.class == Class::Invalid => ProposalResult::Refused(error.message),
                // The queue is full here: the sender keeps the group and retries.
                Err(_) => ProposalResult::NotLeader(None),
            }
        });
        encode_results(&join_all(results).await)
    }

    /// Fails the proposals that wait for a majority, because there has been none for long. Proposals already sent
    /// keep waiting for their outcome.
    pub(crate) fn fail_waiting(&self, no_decision: &NoDecision) {
        let waiting = self.queue.lock().take_all();
        waiting.for_each(|proposal| proposal.fail(&no_decision.describe()));
    }

    /// Returns the number of commands that wait or are under way.
    pub(crate) fn depth(&self) -> usize {
        self.capacity.commands()
    }

    /// Returns whether one entry has room for this many commands and bytes, and the queue for twice as many.
    pub(crate) fn has_room(&self, commands: usize, bytes: usize) -> bool {
        commands <= self.settings.entry_commands_max
            && bytes <= self.settings.entry_bytes_max
            && self.capacity.reserve(2 * commands, 2 * bytes, &self.settings).is_ok()
    }

    fn enqueue(&self, group: Group, local_only: bool) -> Result<PendingProposal, Error> {
        let (commands, bytes) = (group.commands.len(), group.bytes());
        if bytes + ENTRY_HEAD_BYTES > ENTRY_BYTES_MAX {
            let message =
                format!("the command has {bytes} bytes, but entry_bytes_max is {ENTRY_BYTES_MAX}; make it smaller");
            return Err(Error::new(Class::Invalid, message));
        }
        // Every node has to decode the group in the log, so it is decoded before it is written, even if it came from
        // a peer.
        if let Some(error) = group.commands.iter().find_map(|command| command.check().err()) {
            let message =
                format!("the command cannot be written to the log, because the nodes could not read it: {error}");
            return Err(Error::new(Class::Invalid, message));
        }
        let room = self.capacity.reserve(commands, bytes, &self.settings)?;
        let (proposal, waiting) = Proposal::new(group, local_only, room);
        let context = proposal.group.context;
        if let Some(proposal) = gathering::gather(context, proposal) {
            self.queue_all(vec![(context, proposal)]);
        }
        Ok(waiting)
    }

    /// Awaits proposals that are made together, so that they enter the log together.
    pub(crate) async fn together<T>(&self, proposals: impl Future<Output = T>) -> T {
        gathering::first_together(|all| self.queue_all(all), proposals).await
    }

    /// Adds proposals to the queue.
    fn queue_all(&self, proposals: Gathered) {
        if proposals.is_empty() {
            return;
        }
        let mut queue = self.queue.lock();
        for (context, proposal) in proposals {
            if let Some(queue) = queue.open(context) {
                queue.push_back(proposal);
            }
        }
        drop(queue);
        self.more.notify_one();
    }

    async fn run(self: &Arc<Self>) {
        let (mut spacing, mut due) = (Spacing::default(), None);
        loop {
            let slot =
                self.slots.clone().acquire_many_owned(SLOT_PERMITS).await.expect("the semaphore is never closed");
            while self.queue.lock().is_empty() {
                self.more.notified().await;
            }
            if let Some(due) = due.take().filter(|due| Instant::now() < *due && spacing.waits()) {
                // Only a second append is a gain: processors report their progress beside a lone writer, too.
                let before = self.queue.lock().appends().max(1);
                sleep_until(due).await;
                spacing.on_waited(self.queue.lock().appends() > before);
            }
            // A leader without a majority sends no proposals: their outcome would stay unknown.
            let leader = self.leadership.borrow().deciding_leader();
            match leader {
                Some(leader) if leader == self.consensus.me() => {
                    if self.journal.unsynced_bytes() > UNSYNCED_BYTES_MAX {
                        // The followers may commit entries without this node's disk, and all that it has not written is
                        // in memory. Meanwhile another node may become the leader.
                        self.queue.lock().drop_abandoned();
                        sleep(DISK_WAIT).await;
                        continue;
                    }
                    let (term, voters) = (self.leadership.borrow().term, || self.consensus.status().voters.len());
                    if self.clock.awaits_comparison(voters) || self.clock.may_undo_reset(term) {
                        self.queue.lock().drop_abandoned();
                        sleep(RETRY_WAIT).await;
                        continue;
                    }
                    let begun = (!self.settings.spacing.is_zero()).then(Instant::now);
                    let is_full = self.write(slot).await;
                    // After a full round, waiting would only limit the throughput.
                    due = begun.filter(|_| !is_full).map(|begun| begun + self.settings.spacing);
                }
                Some(leader) => self.send(leader, slot),
                None => {
                    self.queue.lock().reject_local_only(None);
                    self.queue.lock().drop_abandoned();
                    let _ = tokio::time::timeout(RETRY_WAIT, self.leader_known()).await;
                }
            }
        }
    }

    /// Waits until a node accepts proposals.
    async fn leader_known(&self) {
        let _ = self.leadership.clone().wait_for(|now| now.deciding_leader().is_some()).await;
    }

    /// Writes a round into Raft, as the leader. Returns whether it had no room for all proposals.
    async fn write(self: &Arc<Self>, mut slot: OwnedSemaphorePermit) -> bool {
        let Settings { entry_bytes_max, entry_commands_max, .. } = self.settings;
        let (Round { proposals, bytes, .. }, is_full) = {
            let mut queue = self.queue.lock();
            (queue.take_round(entry_bytes_max, entry_commands_max), !queue.is_empty())
        };
        if bytes > entry_bytes_max / 2 {
            drop(slot.split(SLOT_PERMITS as usize - 1));
        }
        let mut receipts = Vec::new();
        for of_context in proposals.chunk_by(|a, b| a.group.context == b.group.context) {
            let (context, mut entry, mut count) = (of_context[0].group.context, EntryBuilder::default(), 0);
            for proposal in of_context {
                proposal.group.commands.iter().for_each(|command| entry.push(command));
                count += proposal.group.events;
            }
            let payload = Payload { context, count, bytes: entry.finish(self.clock.wall(), context) };
            receipts.push((of_context.len(), self.consensus.submit(payload).await));
        }
        let proposer = self.clone();
        tokio::spawn(async move {
            let (mut results, mut proposals) = (Vec::with_capacity(proposals.len()), proposals.into_iter());
            for (count, receipt) in receipts {
                let written = async { receipt?.applied().await }.await;
                let mut written = written.map(|(index, outcomes)| (index, outcomes.into_iter()));
                for proposal in proposals.by_ref().take(count) {
                    let result = match &mut written {
                        Ok((index, outcomes)) => {
                            ProposalResult::Decided((*index, outcomes.take(proposal.group.commands.len()).collect()))
                        }
                        Err(WriteError::NotLeader(leader)) => ProposalResult::NotLeader(*leader),
                        Err(WriteError::Unknown(why)) => ProposalResult::Unknown(why.clone()),
                    };
                    results.push((proposal, result));
                }
            }
            drop(slot);
            proposer.finish(results).await;
        });
        is_full
    }

    /// Sends a round to the leader, as another node.
    fn send(self: &Arc<Self>, leader: NodeId, slot: OwnedSemaphorePermit) {
        let Round { proposals, .. } = {
            let mut queue = self.queue.lock();
            queue.reject_local_only(Some(leader));
            queue.take_round(FORWARD_BYTES_MAX, self.settings.entry_commands_max)
        };
        if proposals.is_empty() {
            return;
        }
        let groups = proposal::encode(proposals.iter().map(|proposal| &proposal.group));
        let (proposer, within) = (self.clone(), self.settings.deadline);
        tokio::spawn(async move {
            let mut leadership = proposer.leadership.clone();
            // A leader that is cut off may not answer for long; its successor is known sooner.
            let lost = |now: &Leadership| now.no_decision.is_some() || now.leader.is_some_and(|now| now != leader);
            let answered = tokio::select! {
                answered = proposer.links.forward(leader, groups, within) => answered.map_err(result_without_answer),
                now = leadership.wait_for(lost) => {
                    let no_answer = now.is_ok_and(|now| now.no_decision.is_some());
                    let why = if no_answer { "the leader stopped answering" } else { "the leader changed" };
                    Err(ProposalResult::Unknown(format!("{why} while the proposal was under way")))
                }
            };
            drop(slot);
            let results = answered.and_then(|bytes| {
                codec::decode_message::<Vec<ProposalResult>>(&bytes)
                    .map_err(|error| ProposalResult::Unknown(error.to_string()))
            });
            let results = match results {
                Ok(results) if results.len() == proposals.len() => results,
                Ok(_) => vec![ProposalResult::Unknown("the leader's answer is incomplete".into()); proposals.len()],
                Err(result) => vec![result; proposals.len()],
            };
            proposer.finish(proposals.into_iter().zip(results).collect()).await;
        });
    }

    /// Answers the decided proposals of a round. Queues the others again if they may be retried, or else fails them.
    async fn finish(&self, mut results: Vec<(Proposal, ProposalResult)>) {
        let is_decided = |result: &_| matches!(result, ProposalResult::Decided(_) | ProposalResult::Refused(_));
        let undecided: Vec<_> = results.extract_if(.., |(_, result)| !is_decided(result)).collect();
        complete_all(results);
        let mut back = Vec::new();
        for (proposal, result) in undecided {
            proposal.on_undecided(&result);
            let repeat = matches!(result, ProposalResult::NotLeader(_)) || proposal.group.repeatable;
            if proposal.local_only || !repeat {
                proposal.complete(result);
            } else if proposal.has_waiter() {
                back.push(proposal);
            }
        }
        if back.is_empty() {
            return;
        }
        sleep(RETRY_WAIT).await;
        let mut queue = self.queue.lock();
        for proposal in back.into_iter().rev() {
            if let Some(queue) = queue.open(proposal.group.context) {
                queue.push_front(proposal);
            }
        }
        self.more.notify_one();
    }
}

/// Returns the result of groups that the leader did not answer.
fn result_without_answer(error: RequestError) -> ProposalResult {
    if error.may_have_happened { ProposalResult::Unknown(error.why) } else { ProposalResult::NotLeader(None) }
}

/// Encodes the results of groups for the node that sent them. If they are longer than a message, the groups are decided
/// nevertheless, so the answer is that each outcome is unknown: a refusal would mean that nothing had happened, and the
/// sender would propose the groups again.
fn encode_results(results: &[ProposalResult]) -> Result<Bytes, Error> {
    match codec::encode_message(&results) {
        Ok(answer) if answer.len() <= RESULTS_BYTES_MAX => Ok(answer),
        _ => {
            let unknown = |_| ProposalResult::Unknown("the leader's answer is longer than a message".into());
            let results: Vec<_> = results.iter().map(unknown).collect();
            codec::encode_message(&results).map_err(|error| Error::new(Class::Unknown, error.to_string()))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_answer_longer_than_a_message_says_that_the_outcomes_are_unknown() {
        let long = "x".repeat(RESULTS_BYTES_MAX / 2);
        for count in [1, 2, 3] {
            let results: Vec<_> = (0..count).map(|_| ProposalResult::Refused(long.clone())).collect();
            let answer = encode_results(&results).unwrap();
            assert!(answer.len() <= RESULTS_BYTES_MAX);
            let read: Vec<ProposalResult> = codec::decode_message(&answer).unwrap();
            assert_eq!(read.len(), count);
            let unknown = read.iter().all(|result| matches!(result, ProposalResult::Unknown(_)));
            assert_eq!(unknown, count > 1, "{count} results");
        }
    }
}
