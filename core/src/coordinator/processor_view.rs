//! The replicated state of a processor, as seen from one node.

use alloc::{collections::BTreeMap, string::String, vec::Vec};
use core::time::Duration;

use super::{Bounds, Hook};
use crate::{
    claim::Motion,
    command::SequenceLease,
    common::{Epoch, FeatureLevel, Generation, LogIndex, Moment, NodeId, Position, ProcessorId, SegmentId, Timestamp},
    processor::{
        Definition, Processor, SegmentRecord,
        dead_letter::{DeadLetterQueue, Loan, Record, SequenceKey, WaitsFor},
        replay::{Committed, PendingResets, ReplayPhase},
        version::Role,
    },
    segment::{Segment, token::Token},
    segment_worker::{Settings, Stalled},
    state::State,
};

/// The replicated state of a processor, as seen from one node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ProcessorView {
    /// The index up to which the node had applied the log.
    pub as_of: LogIndex,
    /// The definition of the processor.
    pub definition: Definition,
    /// Whether an operator paused it, a reset is pending, or a replay is being prepared.
    pub paused: bool,
    /// The most events per second that an operator allows on all nodes together, if this is limited.
    pub limit: Option<u32>,
    /// This node's part of the rate that an operator has limited, in millionths of an event per millisecond.
    pub rate: Option<u64>,
    /// Whether it is [automatic](Processor::is_automatic).
    pub is_automatic: bool,
    /// The number of sequences set aside from which on a segment parks no slow one. Half of the limit is left for
    /// failures.
    pub parked_max: usize,
    /// Bytes of a cause that the log keeps.
    pub cause_bytes_max: u32,
    /// Whether the node is leaving: handlers that run longer than the bound are then stopped, not waited for.
    pub draining: bool,
    /// Whether the node has to return its loans, because it is leaving or drained, or a reset is pending.
    pub returns_loans: bool,
    /// The epoch before which tries of lent dead letters are cancelled.
    pub loans_from: Epoch,
    /// The processor's generation, raised by each reset.
    pub generation: Generation,
    /// Whether it is a version that follows the present one, so that all events are replays.
    pub follows: bool,
    /// Whether nothing is handled for now, because a replay is being prepared.
    pub preparing: bool,
    /// The context of the latest reset, as JSON.
    pub replay_context: Option<String>,
    /// The dead letters that the reset dropped: the replay handles some of their events for the first time.
    pub dropped: BTreeMap<SequenceKey, DeadLetterQueue>,
    /// Events that are replays whatever the tokens and `dropped` say.
    pub committed: Committed,
    /// Whether the events of the running replay are delivered as new.
    pub as_new: bool,
    /// The hook of the replay, if this node has to run it.
    pub hook: Option<Hook>,
    /// The node's segments.
    pub segments: BTreeMap<SegmentId, SegmentView>,
    /// Sequences set aside in the node's segments, or lent to the node.
    pub set_aside: BTreeMap<SequenceKey, SequenceView>,
}

/// A segment of the node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SegmentView {
    /// The hashes that it covers.
    pub segment: Segment,
    /// The epoch of its claim.
    pub epoch: Epoch,
    /// Its token in the log.
    pub token: Token,
    /// What the owner is asked to do.
    pub motion: Motion,
    /// The event with which it waits since an earlier failure: its position, attempts so far, and the remaining wait.
    pub stalled: Option<(Position, u32, Duration)>,
}

/// A sequence set aside.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SequenceView {
    /// Its segment.
    pub segment: SegmentId,
    /// Whether the node owns that segment.
    pub is_owned: bool,
    /// The lease under which the segment's owner may try it; `None` if it is lent.
    pub own_lease: Option<SequenceLease>,
    /// The lease under which this node may try it as a loan. Its claim's epoch is from the same state as the loan.
    pub loan_lease: Option<SequenceLease>,
    /// Whether the loan is to be returned instead of tried.
    pub is_recalled: bool,
    /// The position of its first dead letter.
    pub position: Position,
    /// How often the first dead letter was tried.
    pub attempts: u32,
    /// Which of those attempts count.
    pub record: Record,
    /// Whether it has failed, even if an operator has reset its attempts.
    pub has_failed: bool,
    /// Whether the first dead letter is a replay.
    pub replaying: bool,
    /// If the first dead letter is not listed, the position up to which the log has to be read for it.
    pub unlisted: Option<Position>,
    /// The mask of its segment.
    pub mask: u32,
    /// The revision of its schedule.
    pub revision: u32,
    /// The whole wait before the next try.
    pub wait: Duration,
    /// When the log recorded the latest failure.
    pub recorded: Timestamp,
    /// The remaining wait at the time of this view; `None` if it waits for an operator.
    pub remaining: Option<Duration>,
}

impl SequenceView {
    /// Returns whether both are about the same wait for the same attempt.
    pub(super) fn same_try(&self, other: &Self) -> bool {
        let of = |set_aside: &Self| {
            (
                set_aside.position,
                set_aside.unlisted,
                set_aside.attempts,
                set_aside.revision,
                set_aside.recorded,
                set_aside.remaining.is_some(),
            )
        };
        of(self) == of(other)
    }
}

impl ProcessorView {
    /// Returns the view of `node`; `None` if the processor or the node's session does not exist.
    #[must_use]
    pub fn of(state: &State, as_of: LogIndex, id: ProcessorId, node: NodeId) -> Option<Self> {
        let processor = state.processors.get(&id)?;
        let session = state.sessions.get(&node)?;
        let pending = state.resets.get(&id);
        let mut segments = BTreeMap::new();
        for (id, record) in processor.segments.iter().filter(|(_, record)| record.claim.owner == Some(node)) {
            let stalled = record.stalled.as_ref().map(|stall| {
                let wait = stall.failure.wait().saturating_sub(state.recorded.since(stall.recorded));
                (stall.position, stall.failure.attempt, wait)
            });
            let (segment, epoch) = (record.segment, record.claim.epoch);
            let motion = match record.claim.motion {
                // The entry that hands it over also splits or merges it.
                _ if processor.must_leave(record) => Motion::Release,
                // A reset needs its final token, but no other owner.
                Motion::Stay if pending.is_some_and(|pending| pending.awaits(&record.claim)) => Motion::To(node),
                motion => motion,
            };
            let token = record.token.clone();
            segments.insert(*id, SegmentView { segment, epoch, token, motion, stalled });
        }
        let set_aside = set_aside_sequences(processor, node, &segments, state.recorded);
        let definition = processor.definition.clone();
        // Nothing is handled while a replay is prepared, dead letters included.
        let paused = processor.paused || pending.is_some() || processor.is_preparing() || processor.role.is_released();
        let (draining, cause_bytes_max) = (session.draining, state.limits.cause_bytes_max);
        let rate = processor.rate.map(|rate| part_of_rate(rate, processor, node, state.readable_until(processor)));
        Some(Self {
            as_of,
            definition,
            paused,
            limit: processor.rate,
            rate,
            is_automatic: processor.is_automatic(),
            parked_max: match state.level >= FeatureLevel::SAFE_DEFAULTS {
                true => state.limits.sequences_max as usize / 2 / processor.segments.len(),
                false => 0,
            },
            cause_bytes_max,
            draining,
            returns_loans: !state.takes_work(session) || pending.is_some(),
            loans_from: state.troubles.get(&id).map(|troubles| troubles.loans_from).unwrap_or_default(),
            generation: processor.generation,
            follows: processor.role == Role::Next,
            preparing: processor.is_preparing()
                || pending.is_some_and(|pending| pending.busy_node(processor).is_none()),
            replay_context: processor.replay.as_ref().and_then(|replay| replay.context.clone()),
            dropped: processor.replay.as_ref().map(|replay| replay.dropped.clone()).unwrap_or_default(),
            committed: processor.replay.as_ref().map(|replay| replay.committed.clone()).unwrap_or_default(),
            as_new: processor.replay.as_ref().is_some_and(|replay| replay.as_new),
            hook: hook_of(processor, pending, node),
            segments,
            set_aside,
        })
    }

    /// Returns the settings of a new segment worker.
    pub(super) fn settings(
        &self,
        claim: Option<(Segment, Epoch)>,
        stalled: Option<(Position, u32, Duration, Moment)>,
        bounds: Bounds,
    ) -> Settings {
        let stalled =
            stalled.map(|(position, attempts, wait, now)| Stalled { position, attempts, due: now.after(wait) });
        let Definition { on_error, backoff, .. } = self.definition;
        let mask = claim.map_or(0, |(segment, _)| segment.mask);
        let claim = claim.map(|(segment, epoch)| (segment.name(), epoch));
        let (batch_events_max, cause_bytes_max) = (bounds.batch_events_max, self.cause_bytes_max);
        let Self { is_automatic, parked_max, .. } = *self;
        Settings {
            claim,
            mask,
            on_error,
            backoff,
            batch_events_max,
            batch_bytes_max: bounds.batch_bytes_max,
            cause_bytes_max,
            stalled,
            is_automatic,
            parked_max,
        }
    }
}

/// Returns a node's part of a processor's rate, in millionths of an event per millisecond: the segments that are behind
/// have equal parts, so that one of them alone gets the whole rate.
fn part_of_rate(rate: u32, processor: &Processor, node: NodeId, head: Position) -> u64 {
    let is_own = |record: &&SegmentRecord| record.claim.owner == Some(node);
    let behind = || processor.segments.values().filter(|record| record.token.low() < head);
    let (own, all) = match behind().count() {
        0 => (processor.segments.values().filter(is_own).count(), processor.segments.len()),
        all => (behind().filter(is_own).count(), all),
    };
    u64::from(rate) * 1_000 * own as u64 / all.max(1) as u64
}

/// Returns the hook that `node` has to run: it owns the first segment, and a hook is awaited.
fn hook_of(processor: &Processor, pending: Option<&PendingResets>, node: NodeId) -> Option<Hook> {
    let (phase, from, context) = match (pending, &processor.replay) {
        (Some(pending), _) if pending.busy_node(processor).is_none() => (ReplayPhase::Surveying, Position(0), None),
        (None, Some(replay)) if replay.awaits_hook() => (replay.phase, replay.from, replay.context.clone()),
        _ => return None,
    };
    let (segment, record) = processor.segments.first_key_value()?;
    (record.claim.owner == Some(node)).then_some(Hook {
        generation: processor.generation,
        phase,
        segment: *segment,
        // What prepares a replay concerns all segments: its fence overlaps all of theirs.
        mask: if phase == ReplayPhase::Ending { record.segment.mask } else { 0 },
        epoch: record.claim.epoch,
        from,
        context,
    })
}

fn set_aside_sequences(
    processor: &Processor,
    node: NodeId,
    segments: &BTreeMap<SegmentId, SegmentView>,
    now: Timestamp,
) -> BTreeMap<SequenceKey, SequenceView> {
    let mut sequences = Vec::new();
    for (sequence, set_aside) in &processor.set_aside {
        let hash = sequence.hash();
        let Some((segment, record)) = processor.segment_of(hash) else { continue };
        let owned = segments.get(segment);
        let lent = set_aside.loan.filter(|loan| loan.node == node);
        if owned.is_none() && lent.is_none() {
            continue;
        }
        let own_lease =
            owned.filter(|_| set_aside.loan.is_none()).map(|owned| SequenceLease::Claim(*segment, owned.epoch));
        let wait = Duration::from_millis(u64::from(set_aside.wait_ms));
        let remaining = wait.saturating_sub(now.since(set_aside.recorded));
        let first = set_aside.first();
        let set_aside = SequenceView {
            segment: *segment,
            is_owned: owned.is_some(),
            own_lease,
            loan_lease: lent.map(|Loan { epoch, .. }| SequenceLease::Loan {
                epoch,
                segment: *segment,
                claim: record.claim.epoch,
            }),
            is_recalled: false,
            position: first.position,
            attempts: first.attempts,
            record: set_aside.record(),
            has_failed: !set_aside.is_parked() && !set_aside.cause.is_empty(),
            replaying: first.replaying || processor.was_committed(hash, first.position),
            unlisted: set_aside.dead_letters.to_list().map(|part| part.last),
            mask: record.segment.mask,
            revision: set_aside.revision,
            wait,
            recorded: set_aside.recorded,
            remaining: (set_aside.waits_for != WaitsFor::Operator).then_some(remaining),
        };
        sequences.push((sequence.clone(), set_aside));
    }
    let mut sequences = BTreeMap::from_iter(sequences);
    // Until the loan is returned, the owner queues later events and does not try them.
    for (sequence, loan) in &processor.recalled {
        let Some((&segment, record)) = processor.segment_of(sequence.hash()) else { continue };
        let lease = SequenceLease::Loan { epoch: loan.epoch, segment, claim: record.claim.epoch };
        let recalled = SequenceView {
            segment,
            is_owned: segments.contains_key(&segment),
            loan_lease: (loan.node == node).then_some(lease),
            is_recalled: true,
            remaining: Some(Duration::ZERO),
            ..SequenceView::default()
        };
        sequences.insert(sequence.clone(), recalled);
    }
    sequences
}
