//! The versions of a processor as rows: each is a processor of its own, as [`evener_core::processor::version`]
//! describes them.

use evener_core::{
    common::{Epoch, Generation, LogIndex, Position, ProcessorId, Timestamp, shared_map::SharedMap},
    events::Criteria,
    processor::{
        Definition, Handler, OnError, Processor, Sequencing, Start,
        dead_letter::{Loan, SequenceKey},
        replay::PendingResets,
        version::{Promotion, Role, split},
    },
    state::State,
};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::rows::{self, ReplayRow, SegmentRow, SetAsideRow};

/// All rows of a version.
pub struct Version {
    pub row: VersionRow,
    pub segments: Vec<SegmentRow>,
    pub set_aside: Vec<SetAsideRow>,
}

/// The state of a version as a whole. Its JSON is a stored format.
#[derive(Serialize, Deserialize)]
pub struct VersionRow {
    pub name: String,
    pub fingerprint: i64,
    pub changed: LogIndex,
    pub skipped: u64,
    pub paused: bool,
    pub resets: u64,
    pub replaces_rows: bool,
    pub replay: Option<ReplayRow>,
    pub role: Option<Role>,
    pub promotion: Option<Promotion>,
    pub draining: Option<Draining>,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_default_deadline: bool,
}

/// What differs between two states of a version.
pub struct VersionChanges {
    pub name: String,
    /// The lowest position of all its segments.
    pub passed: Position,
    /// Whether a reset is pending.
    pub is_resetting: bool,
    pub row: Option<VersionRow>,
    /// Whether [`VersionRow::draining`] has changed, or the version is new.
    pub replaces_draining: bool,
    pub segments: Vec<SegmentRow>,
    pub removed_segments: Vec<u32>,
    pub set_aside: Vec<SetAsideRow>,
    pub removed_set_aside: Vec<Uuid>,
}

/// What waits for running handlers.
#[derive(Default, PartialEq, Serialize, Deserialize)]
pub struct Draining {
    resets: Option<PendingResets>,
    recalled: Vec<(SequenceKey, Loan)>,
    /// That of the processor. In rows that release 0.1.0 has reset since, these resets are outdated.
    generation: u64,
}

impl Draining {
    fn of(state: &State, id: ProcessorId) -> Option<Self> {
        let (processor, resets) = (state.processors.get(&id)?, state.resets.get(&id).cloned());
        let recalled: Vec<_> = processor.recalled.clone().into_iter().collect();
        (resets.is_some() || !recalled.is_empty()).then_some(Self {
            resets,
            recalled,
            generation: processor.generation.0,
        })
    }
}

/// Returns the number of a processor in the state: that of its version.
pub(super) fn id_of(name: &str) -> ProcessorId {
    ProcessorId(split(name).1)
}

/// Adds a version to the state. `own` is the definition of this program's version; those of the others are known to the
/// programs that run them.
pub(super) fn restore(Version { row, segments, set_aside }: Version, own: &Definition, state: &mut State) {
    if segments.is_empty() {
        return;
    }
    let VersionRow { name, changed, skipped, paused, resets, replaces_rows, .. } = row;
    let id = id_of(&name);
    let set_aside: SharedMap<_, _> = set_aside.into_iter().filter_map(rows::sequence).collect();
    let Draining { resets: pending, mut recalled, generation } = row.draining.unwrap_or_default();
    // Release 0.1.0 has left them in the rows when it ended the borrower's session.
    recalled.retain(|(_, loan)| state.sessions.contains_key(&loan.node));
    state.resets.extend(pending.filter(|_| generation == resets).map(|pending| (id, pending)));
    let processor = Processor {
        id,
        definition: if name == own.name { own.clone() } else { other(&name, own) },
        fingerprint: row.fingerprint.cast_unsigned(),
        version: rows::VERSION,
        role: row.role.unwrap_or_default(),
        generation: Generation(resets),
        paused,
        rate: None,
        scale: None,
        replay: row.replay.map(rows::replay),
        created: Timestamp(0),
        created_epoch: Epoch(0),
        replaces_rows,
        changed,
        dead_letters: set_aside.values().map(|aside| aside.dead_letters.len() as u64).sum(),
        unlisted: 0,
        segments: segments.into_iter().map(rows::segment_record).collect(),
        set_aside,
        recalled: recalled.into_iter().collect(),
        skipped,
    };
    state.promotions.extend(row.promotion.map(|promotion| (id, promotion)));
    if row.has_default_deadline {
        state.set_default_deadline(id);
    }
    state.names.insert(name, id);
    state.processors.insert(id, processor);
}

/// Returns a definition of another version, as far as its programs do not need it.
fn other(name: &str, own: &Definition) -> Definition {
    Definition {
        name: name.into(),
        context: own.context,
        handler: Handler::Embedded,
        concurrency: 1,
        segments: 1,
        start: Start::Beginning,
        criteria: Criteria::ANY,
        sequencing: Sequencing::default(),
        on_error: OnError::default(),
        backoff: own.backoff,
    }
}

impl VersionChanges {
    /// Compares a version of `after` with its state in `before`.
    pub(super) fn between(before: &State, after: &State, processor: &Processor) -> Self {
        let (id, known) = (processor.id, before.processors.get(&processor.id));
        let replaces_draining = known.is_none() || Draining::of(before, id) != Draining::of(after, id);
        let has_same_row = !replaces_draining
            && known.is_some_and(|known| is_same(known, processor))
            && before.promotions.get(&id) == after.promotions.get(&id);
        let Processor { segments, set_aside, .. } = processor;
        let records =
            segments.iter().filter(|(id, record)| known.is_none_or(|known| known.segments.get(*id) != Some(*record)));
        let asides =
            set_aside.iter().filter(|(key, aside)| known.is_none_or(|known| known.set_aside.get(*key) != Some(*aside)));
        let merged = known.into_iter().flat_map(|known| known.segments.keys());
        let gone = known.into_iter().flat_map(|known| known.set_aside.keys());
        let gone = gone.filter(|key| !set_aside.contains_key(*key));
        Self {
            name: processor.definition.name.clone(),
            passed: segments.values().map(|record| record.token.low()).min().unwrap_or_default(),
            is_resetting: after.resets.contains_key(&id),
            row: (!has_same_row).then(|| version_row(after, processor)),
            replaces_draining,
            segments: records.map(|(_, record)| rows::segment_row(record)).collect(),
            removed_segments: merged.filter(|id| !segments.contains_key(id)).map(|id| id.0).collect(),
            set_aside: asides.map(|(key, aside)| rows::set_aside_row(key, aside)).collect(),
            removed_set_aside: gone.map(|key| rows::sequence_id(&key.name)).collect(),
        }
    }

    pub(super) const fn is_empty(&self) -> bool {
        self.row.is_none()
            && self.segments.is_empty()
            && self.removed_segments.is_empty()
            && self.set_aside.is_empty()
            && self.removed_set_aside.is_empty()
    }
}

fn version_row(state: &State, processor: &Processor) -> VersionRow {
    VersionRow {
        name: processor.definition.name.clone(),
        fingerprint: processor.fingerprint.cast_signed(),
        changed: processor.changed,
        skipped: processor.skipped,
        paused: processor.paused,
        resets: processor.generation.0,
        replaces_rows: processor.replaces_rows,
        replay: processor.replay.as_ref().map(rows::replay_row),
        role: Some(processor.role),
        promotion: state.promotions.get(&processor.id).copied(),
        draining: Draining::of(state, processor.id),
        has_default_deadline: state.has_default_deadline(processor.id),
    }
}

/// Returns whether two states of a version have the same row.
fn is_same(one: &Processor, other: &Processor) -> bool {
    let of = |processor: &Processor| {
        let Processor { changed, skipped, paused, generation, replaces_rows, role, .. } = *processor;
        (changed, skipped, paused, generation, replaces_rows, role)
    };
    of(one) == of(other) && one.replay == other.replay
}
