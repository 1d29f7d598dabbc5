//! The replicated state: the same on every node, changed only by the log.
//!
//! [`State::apply`] takes one entry and returns the outcome of each of its commands. It is a function of the state and
//! the entry alone: the same log gives the same state everywhere, and [`State::chain`] shows it.

use alloc::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    format,
    string::String,
    vec::Vec,
};

use crate::{
    access::Access,
    command::{
        Announcement, Bootstrap, Command, Entry, Existing, Invalid, NotFound, Outcome, Preview, Quotas, RefusalReason,
        canonical::Canonical,
    },
    common::{
        ClusterId, ContextId, Epoch, FeatureLevel, Generation, Limits, LogIndex, NodeId, Position, ProcessorId,
        SegmentId, SessionId, Term, Timestamp, hash, shared_map::SharedMap,
    },
    effects::checkpoint::{Expected, Restored},
    erasure::{Safeguards, Storage, live::LiveProcesses, loss::Losses},
    events::{
        EventContent,
        append::{self, Append, Appended, Refusal},
        merge::{self, Source},
        tail::Tail,
        timer::{Timers, renames::Renames},
        tracking::Tracked,
    },
    membership::{member::Member, removal::Removal, session::Session},
    processor::{
        Handler, Processor,
        blame::Troubles,
        declaration::Declared,
        incident::Incident,
        past::Past,
        replay::PendingResets,
        skips::Skips,
        version::{Added, Promotion},
    },
    status::timeline::Timeline,
};
use serde::{Deserialize, Serialize};

mod access;
mod bounds;
mod contexts;
mod forget;
mod membership;
mod observations;
mod operations;
mod processors;
mod read_version;
mod restore;
mod segments;
mod storage;
#[cfg(test)]
mod tests;
mod timeline;
mod timers;
pub mod upgrade;

pub use crate::command::subject::{ChangeKind, Subject};
pub use access::permits::Scope;
pub use operations::operation::Operation;
pub use processors::delivery_status::{DeliveryStatus, Routed, WaitStatus};

/// The replicated state, which is the same on every node.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct State {
    /// The cluster's id; nil before it is created.
    pub cluster: ClusterId,
    /// The level that all members understand.
    pub level: FeatureLevel,
    /// Whether the rules of [`FeatureLevel::DRAINS`] apply although the level is lower: a store in PostgreSQL does not
    /// support all levels in between.
    pub drains_early: bool,
    /// The limits by which `apply` is bounded.
    pub limits: Limits,
    /// The log's clock: `max(previous, the leader's)`.
    pub recorded: Timestamp,
    /// The generation of everything from which balance plans are made: members, sessions, claims, processors.
    pub generation: Generation,
    /// The last entry that changed anything except events and tokens.
    pub changed: LogIndex,
    /// Event stores.
    pub contexts: BTreeMap<ContextId, Context>,
    /// The members.
    pub members: BTreeMap<NodeId, Member>,
    /// The latest removed members.
    pub removals: BTreeMap<NodeId, Removal>,
    /// The nodes that are active as far as the log knows.
    pub sessions: BTreeMap<NodeId, Session>,
    /// Members that lost their data directories, each with the new member that takes its place.
    pub replacements: BTreeMap<NodeId, NodeId>,
    /// What the latest process of each member has announced about its program, as [`Session::capabilities`]: also of a
    /// member that is down, whose program comes back with it.
    pub programs: BTreeMap<NodeId, BTreeMap<String, Vec<u32>>>,
    /// Processors.
    pub processors: BTreeMap<ProcessorId, Processor>,
    /// The names of processors, each version with its own.
    pub names: BTreeMap<String, ProcessorId>,
    /// Versions that are to replace the present one.
    pub promotions: BTreeMap<ProcessorId, Promotion>,
    /// Resets that have not taken effect yet.
    pub resets: BTreeMap<ProcessorId, PendingResets>,
    /// The latest operations with their outcomes, oldest first.
    pub operations: VecDeque<Operation>,
    /// The latest failures of which applications are informed, oldest first.
    pub incidents: VecDeque<Incident>,
    /// The latest restores from backups, oldest first.
    pub restores: Vec<Restored>,
    /// Tokens, invitations and the keys of members.
    pub access: Access,
    /// Erasures and the archive.
    pub storage: Storage,
    /// Numbers that are never reused.
    pub issued: IssuedIds,
    /// The digest of all entries and outcomes so far: equal on nodes that applied the same.
    pub chain: u64,
    /// What deleting data requires. It and later additions come last, so that an image without them can be extended.
    pub safeguards: Safeguards,
    /// The time for one attempt, in milliseconds, of each processor that has its own.
    pub deadlines: BTreeMap<ProcessorId, u32>,
    /// The pending timers.
    pub timers: Timers,
    /// What the databases of processors must have.
    pub databases: BTreeMap<ProcessorId, Expected>,
    /// What the programs of processors have declared.
    pub declared: BTreeMap<ProcessorId, Declared>,
    /// The events that versions add.
    pub added: BTreeMap<ProcessorId, Added>,
    /// The last [trusted](crate::events::timer::clock) time; none until the leader records one.
    pub trusted_time: Option<Timestamp>,
    /// The processes that retention spares, by the context of their streams.
    pub processes: BTreeMap<ContextId, LiveProcesses>,
    /// The objects of the archive that are lost.
    pub losses: Losses,
    /// The context to which each processor emits, if it names one.
    pub emit_targets: BTreeMap<ProcessorId, ContextId>,
    /// The events that each processor has passed without handling them.
    pub skips: BTreeMap<ProcessorId, Skips>,
    /// The members that an operator has drained: they vote and serve, and are given no segments or loans.
    pub drained: BTreeSet<NodeId>,
    /// The instance numbers of the workers that each active node has announced for each processor.
    pub instances: BTreeMap<NodeId, BTreeMap<ProcessorId, Vec<u32>>>,
    /// What is known about the failures of each processor.
    pub troubles: BTreeMap<ProcessorId, Troubles>,
    /// What the processors of each name have passed before their resets, edits and deletions.
    pub past: BTreeMap<String, Past>,
    /// What has happened to the members and the segments.
    pub timeline: Timeline,
    /// The pending timers that processors have set, by their records, each with the hash of its processor's name.
    pub timer_owners: SharedMap<Position, u64>,
    /// The renamed types of each context.
    pub renames: BTreeMap<ContextId, Renames>,
    /// The quotas of each processor's workers before the latest announcement.
    pub quotas: BTreeMap<ProcessorId, BTreeMap<NodeId, Quotas>>,
}

/// An event store of its own.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Context {
    /// Its name.
    pub name: String,
    /// Its latest events.
    pub tail: Tail,
    /// The last entry that appended to it, or that created it.
    pub appended: LogIndex,
    /// The positions of sources that were recorded with its events.
    pub tracked: Tracked,
    /// The contexts whose events it has, if it is a merged one; it has none of its own then.
    pub merges: Vec<Source>,
}

/// The goal of a change, if it is not reached by the change's own entry.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Goal {
    /// The claim of the segment is not moving.
    Settled(ProcessorId, SegmentId),
    /// A node at this peer address is a member.
    Joined(String),
    /// This node is not a member any more.
    Left(NodeId),
    /// The version is promoted, or its promotion was cancelled.
    Promoted(ProcessorId),
    /// This node is the leader, or did not become it before the term ended.
    Leads(NodeId, Term),
    /// The handlers that ran before a reset of the processor have ended.
    Reset(ProcessorId),
    /// This node has no segments and no loans, or is not drained any more.
    Drained(NodeId),
}

/// The last number assigned of each kind.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct IssuedIds {
    /// Of members.
    pub node: NodeId,
    /// Of sessions.
    pub session: SessionId,
    /// Of processors.
    pub processor: ProcessorId,
    /// Of claims and loans, of all processors together: if a processor is created under the name of a deleted one, its
    /// epochs continue above those that databases have seen of the deleted one.
    pub epoch: Epoch,
}

impl IssuedIds {
    /// Returns an epoch above all others.
    const fn next_epoch(&mut self) -> Epoch {
        self.epoch = self.epoch.next();
        self.epoch
    }
}

impl State {
    /// Applies the commands of one entry, in order, and returns their outcomes in the same order.
    pub fn apply(&mut self, index: LogIndex, entry: &Entry<impl EventContent>) -> Vec<Outcome> {
        self.recorded = self.recorded.max(entry.proposed);
        self.expire_invitations(index);
        if let Some(context) = self.contexts.get(&entry.context) {
            let events = entry.commands.iter().filter_map(Command::append).flat_map(|append| &append.events);
            context.tail.preload(events.map(EventContent::id));
        }
        let mut outcomes = Vec::with_capacity(entry.commands.len());
        for command in &entry.commands {
            outcomes.push(self.apply_command(index, entry.context, command));
        }
        // Each may wait for the other.
        self.continue_resets(index);
        self.continue_promotions(index);
        self.continue_resets(index);
        self.continue_added(index);
        self.chain = chained(self.chain, index, entry, &outcomes);
        outcomes
    }

    fn apply_command(&mut self, index: LogIndex, context: ContextId, command: &Command<impl EventContent>) -> Outcome {
        if let Command::Bootstrap(bootstrap) = command {
            return self.bootstrap(index, bootstrap);
        }
        if let Command::Unreadable { kind, .. } = command {
            return Outcome::Refused(RefusalReason::Unreadable(*kind));
        }
        if self.cluster == ClusterId::default() {
            return invalid(Invalid::NotBootstrapped);
        }
        match command {
            Command::Bootstrap(_) | Command::Unreadable { .. } => unreachable!("handled above"),
            Command::Append(append) => self.append(index, context, append),
            Command::Advance(advance) => self.advance(index, advance),
            Command::Admit(admit) => self.admit(index, admit),
            Command::Remove(node) => self.remove(index, *node),
            Command::Begin(begin) => {
                // Its start may have copied chunks from a member that has not swept yet.
                self.storage.swept.remove(&begin.node);
                self.begin(index, begin)
            }
            Command::Drain(node, session) => self.drain(index, *node, *session),
            Command::Expire(node, session) => self.expire(index, *node, *session),
            Command::Assign(assign) => self.assign(index, assign),
            Command::HandOver(hand_over) => self.hand_over(index, hand_over),
            Command::Operate(operate) => self.operate(index, operate, Preview::default()),
            Command::Previewed(operate, preview) => self.operate(index, operate, *preview),
            Command::RaiseLevel(level) => self.raise_level(index, *level),
            Command::HookDone(done) => self.hook_done(index, done),
            Command::Surveyed(surveyed) => self.surveyed(index, surveyed),
            Command::Announce(node, session, processor, workers) => {
                let announcement = Announcement { workers: *workers, ..Announcement::default() };
                self.announce(index, (*node, *session), *processor, &announcement, &[])
            }
            Command::Workers(change) => self.change_workers(index, change),
            Command::Access(change) => self.change_access(index, change),
            Command::Storage(change) => self.change_storage(index, change),
            Command::Emit(emit) => self.emit(index, context, emit),
            Command::Restore(cluster) => self.restore(index, *cluster),
            Command::Elected(node, term) => self.elected(index, *node, *term),
            Command::Observed(node, session, what) => self.observe(index, *node, *session, what),
        }
    }

    /// Creates the cluster.
    fn bootstrap(&mut self, index: LogIndex, bootstrap: &Bootstrap) -> Outcome {
        if self.cluster != ClusterId::default() {
            return exists(Existing::Cluster(self.cluster));
        }
        if let Err(unfit) = bootstrap.limits.check_at(bootstrap.first.level) {
            return Outcome::Refused(unfit.into());
        }
        if let Err(passed) = bootstrap.first.within(&bootstrap.limits) {
            return Outcome::Refused(passed.into());
        }
        self.cluster = bootstrap.cluster;
        self.limits = bootstrap.limits;
        self.level = bootstrap.first.level;
        for (id, name) in [(ContextId::DEFAULT, "default"), (ContextId::SYSTEM, "system")] {
            self.contexts.insert(id, Context { name: name.into(), ..Context::default() });
        }
        let admitted = self.admit(index, &bootstrap.first);
        self.timeline.leader = (self.level >= FeatureLevel::BLAME).then_some((self.issued.node, Term(0)));
        admitted
    }

    fn append_events(&mut self, index: LogIndex, context: ContextId, append: &Append<impl EventContent>) -> Outcome {
        let Limits { tail_events, tail_bytes, .. } = self.limits;
        let Some(context) = self.contexts.get_mut(&context) else {
            return not_found(NotFound::Context(context));
        };
        if !context.merges.is_empty() {
            return invalid(Invalid::MergedContext(context.name.clone()));
        }
        let has_digests = self.level < FeatureLevel::RECHECKS;
        let evaluated = if has_digests {
            self.storage.copies.contested.extend(append::contested(&context.tail, &append.events));
            append::evaluate_with_digests(&context.tail, append)
        } else {
            append::evaluate(&context.tail, append).map(|()| None)
        };
        match evaluated {
            Err(refusal) => Outcome::AppendRefused(refusal),
            Ok(Some(appended)) => Outcome::Appended(appended),
            Ok(None) => {
                if let Some(tracking) = &append.tracking
                    && let Err(error) = context.tracked.record(tracking, &self.limits)
                {
                    return Outcome::AppendRefused(Refusal::untracked(tracking, error));
                }
                let first = context.tail.head();
                for event in &append.events {
                    context.tail.push(event, if has_digests { event.digest() } else { 0 }, tail_events, tail_bytes);
                }
                context.appended = index;
                let next = context.tail.head();
                self.forget_beyond_limits();
                Outcome::Appended(Appended { first, next, repeated: false })
            }
        }
    }

    /// Returns the position of a context's next event.
    #[must_use]
    pub fn head(&self, context: ContextId) -> Position {
        let own = |context| match self.contexts.get(&context) {
            Some(known) => known.tail.head(),
            None => self.storage.deleted.get(&context).copied().unwrap_or_default(),
        };
        match self.contexts.get(&context) {
            Some(Context { merges, .. }) if !merges.is_empty() => merge::head(merges, own),
            Some(known) => known.tail.head(),
            None => own(context),
        }
    }

    /// Returns the number of events in all contexts but `system`. Those of merged contexts count once, in their own.
    #[must_use]
    pub fn events_of_users(&self) -> u64 {
        self.listed_contexts().filter(|(id, _)| **id != ContextId::SYSTEM).map(|(_, known)| known.tail.head().0).sum()
    }

    /// Returns the name of a member, or `node N` for a node that is not a member.
    #[must_use]
    pub fn name_of(&self, node: NodeId) -> String {
        self.members.get(&node).map_or_else(|| format!("node {node}"), |member| member.name.clone())
    }

    /// Returns the member with this name.
    #[must_use]
    pub fn member(&self, name: &str) -> Option<&Member> {
        self.members.values().find(|member| member.name == name)
    }

    /// Returns whether the process that `session` describes can run `processor`.
    #[must_use]
    pub fn capable(&self, session: &Session, processor: &Processor) -> bool {
        match processor.definition.handler {
            Handler::Exec(_) => self.allows_programs(session),
            Handler::Webhook(_) | Handler::WebhookBatch(..) => self.allows_webhooks(session),
            // Without any worker the segments keep their owners, which report what they wait for.
            Handler::Remote => session.workers(processor.id) > 0 || self.workers(processor.id).next().is_none(),
            Handler::Embedded => session
                .capabilities
                .get(&processor.definition.name)
                .is_some_and(|versions| versions.contains(&processor.version)),
        }
    }

    /// Returns whether the node of `session` may start handler programs. That is assumed until nodes announce it.
    #[must_use]
    pub fn allows_programs(&self, session: &Session) -> bool {
        self.level < FeatureLevel::ABILITIES || session.runs_programs()
    }

    /// Returns whether the node of `session` may send webhooks. That is assumed until nodes announce it.
    #[must_use]
    pub fn allows_webhooks(&self, session: &Session) -> bool {
        self.level < FeatureLevel::ABILITIES || session.sends_webhooks()
    }

    /// Returns whether `node` may be given work of `processor`: it is active, is neither leaving, drained nor ejected,
    /// and can run it.
    #[must_use]
    pub fn can_run(&self, node: NodeId, processor: &Processor) -> bool {
        self.is_available(node, processor) && !self.is_ejected(node, processor)
    }

    /// Returns whether `node` could be given work of `processor` if it were not ejected.
    fn is_available(&self, node: NodeId, processor: &Processor) -> bool {
        let can = |session: &Session| self.takes_work(session) && self.capable(session, processor);
        !processor.role.is_released() && self.sessions.get(&node).is_some_and(can)
    }

    /// Returns the last entry with an operation or a failure of which applications are informed.
    #[must_use]
    pub fn last_report(&self) -> LogIndex {
        let operation = self.operations.back().map(|operation| operation.index);
        operation.max(self.incidents.back().map(|incident| incident.index)).unwrap_or_default()
    }

    /// Notes that the table changed: plans made before are void, and watchers are notified.
    fn mark_changed(&mut self, index: LogIndex) {
        self.generation = self.generation.next();
        self.changed = index;
    }
}

const OUTDATED: Outcome = Outcome::Refused(RefusalReason::Outdated);

const fn invalid(why: Invalid) -> Outcome {
    Outcome::Refused(RefusalReason::Invalid(why))
}

const fn not_found(subject: NotFound) -> Outcome {
    Outcome::Refused(RefusalReason::NotFound(subject))
}

fn processor_not_found(name: &str) -> Outcome {
    not_found(NotFound::Processor(name.into()))
}

const fn exists(existing: Existing) -> Outcome {
    Outcome::Refused(RefusalReason::Exists(existing))
}

/// Returns the digest of everything so far and this entry with its outcomes.
fn chained<E>(before: u64, index: LogIndex, entry: &Entry<E>, outcomes: &[Outcome]) -> u64 {
    let mut digest = hash::Hasher::new();
    digest.part(Some(&before.to_le_bytes()));
    digest.part(Some(&index.0.to_le_bytes()));
    digest.part(Some(&entry.proposed.0.to_le_bytes()));
    for outcome in outcomes {
        match outcome {
            Outcome::Appended(Appended { first, next, repeated }) => {
                let (first, next) = (first.0.to_le_bytes(), next.0.to_le_bytes());
                digest.part(Some(&first));
                digest.part(Some(&next));
                digest.part(Some(&[u8::from(*repeated)]));
            }
            other => {
                let mut bytes = Vec::new();
                other.write(&mut bytes);
                digest.part(Some(&bytes));
            }
        }
    }
    digest.finish()
}
