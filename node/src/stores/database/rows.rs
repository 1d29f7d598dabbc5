//! The segments of a processor and the sequences that it has set aside, as rows. Their JSON is a stored format.

use std::sync::Arc;

use evener_core::{
    claim::{Claim, Cooldown, Motion},
    common::{ComponentId, Epoch, LogIndex, NodeId, Position, SegmentId, SessionId, Timestamp},
    membership::session::Session,
    processor::{
        Reshape, SegmentRecord, Stall,
        dead_letter::{
            Attempt, DeadLetter, DeadLetterQueue, Excuse, Failure, Loan, SequenceKey, SetAside, WaitsFor, Weight,
        },
        replay::{Committed, Replay, ReplayPhase},
    },
    segment::{Segment, token::Token},
};
use serde::{Deserialize, Deserializer, Serialize, de::DeserializeOwned};
use uuid::Uuid;

/// The version that every processor has.
pub(super) const VERSION: u32 = 1;

/// A replay as JSON.
#[derive(Serialize, Deserialize)]
pub struct ReplayRow {
    context: Option<String>,
    started: Timestamp,
    from: Position,
    until: Position,
    phase: ReplayPhase,
    dropped: Vec<(SequenceKey, Vec<DeadLetter>)>,
    #[serde(default)]
    committed: Committed,
    #[serde(default)]
    as_new: bool,
}

/// A segment with its token and its claim.
#[derive(Serialize, Deserialize)]
pub struct SegmentRow {
    pub segment: u32,
    mask: u32,
    pub next: Position,
    replay_until: Position,
    epoch: Epoch,
    pub owner: Option<NodeId>,
    since: LogIndex,
    moves_to: Option<NodeId>,
    #[serde(deserialize_with = "or_default")]
    barred: Vec<Cooldown>,
    #[serde(deserialize_with = "or_default")]
    stalled: Option<StallRow>,
    /// The token, if the other columns do not have all of it.
    token: Option<Token>,
    reshape: Option<Reshape>,
}

/// A sequence that is set aside.
#[derive(Serialize, Deserialize)]
pub struct SetAsideRow {
    pub id: Uuid,
    pub sequence: String,
    positions: Vec<Position>,
    types: Vec<Arc<str>>,
    attempts: Vec<u32>,
    replays: Vec<bool>,
    pub cause: String,
    failed_at: Timestamp,
    wait: u32,
    random: u16,
    pub dead: bool,
    lent_to: Option<NodeId>,
    loan_epoch: Option<Epoch>,
    revision: u32,
    #[serde(deserialize_with = "or_default")]
    tried: Vec<AttemptRow>,
}

/// The event that blocks a segment.
#[derive(Serialize, Deserialize)]
struct StallRow {
    position: Position,
    failure: FailureRow,
    recorded: Timestamp,
}

#[derive(Serialize, Deserialize)]
struct FailureRow {
    attempt: u32,
    cause: String,
    wait_ms: u32,
    random: u16,
    last: bool,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    excuse: Option<Excuse>,
}

#[derive(Serialize, Deserialize)]
struct AttemptRow {
    number: u32,
    recorded: Timestamp,
    node: NodeId,
    cause: Option<String>,
    #[serde(default)]
    excuse: Option<Excuse>,
    #[serde(default)]
    excused: u32,
}

impl From<&Stall> for StallRow {
    fn from(Stall { position, failure, recorded }: &Stall) -> Self {
        let Failure { attempt, cause, wait_ms, random, weight } = failure.clone();
        let failure = FailureRow { attempt, cause, wait_ms, random, last: failure.is_last(), excuse: weight.excuse() };
        Self { position: *position, failure, recorded: *recorded }
    }
}

impl From<StallRow> for Stall {
    fn from(StallRow { position, failure, recorded }: StallRow) -> Self {
        let FailureRow { attempt, cause, wait_ms, random, last, excuse } = failure;
        let weight = excuse.map_or(Weight::of(last), Weight::Excused);
        Self { position, failure: Failure { attempt, cause, wait_ms, random, weight }, recorded }
    }
}

impl From<Attempt> for AttemptRow {
    fn from(Attempt { number, recorded, node, cause, excuse, excused }: Attempt) -> Self {
        Self { number, recorded, node, cause, excuse, excused }
    }
}

impl From<AttemptRow> for Attempt {
    fn from(AttemptRow { number, recorded, node, cause, excuse, excused }: AttemptRow) -> Self {
        Self { number, recorded, node, cause, excuse, excused }
    }
}

/// Ignores what another release wrote and this one cannot read. That only shortens a wait or a history.
fn or_default<'de, D: Deserializer<'de>, T: DeserializeOwned + Default>(column: D) -> Result<T, D::Error> {
    Ok(serde_json::from_value(serde_json::Value::deserialize(column)?).unwrap_or_default())
}

pub(super) fn segment_record(row: SegmentRow) -> (SegmentId, SegmentRecord) {
    let SegmentRow { epoch, owner, since, barred: cooldowns, stalled, reshape, .. } = row;
    let segment = Segment { id: row.segment, mask: row.mask };
    let claim =
        Claim { epoch, owner, since, motion: row.moves_to.map_or(Motion::Stay, Motion::To), cooldowns, pin: None };
    let token = row.token.unwrap_or_else(|| token_at(segment, row.next, row.replay_until));
    let stalled = stalled.map(|stall| Box::new(stall.into()));
    (segment.name(), SegmentRecord { segment, token, claim, stalled, reshape })
}

/// Returns the token of a segment whose parts all have the same progress.
fn token_at(segment: Segment, next: Position, replay_until: Position) -> Token {
    let mut token = Token::new(segment, next.max(replay_until));
    if next < replay_until {
        token.reset(next);
    }
    token
}

/// Returns the session of a program. Each program has one, with the same number.
pub(super) fn session(processor: &str, node: NodeId) -> Session {
    let (session, capabilities) = (SessionId(node.0), [(processor.to_owned(), vec![VERSION])].into());
    Session { node, session, since: LogIndex(0), capabilities, weight: 1, nonce: Uuid::nil(), draining: false }
}

/// Returns the sequence of a row; `None` if it has no events.
pub(super) fn sequence(row: SetAsideRow) -> Option<(SequenceKey, SetAside)> {
    let dead_letter =
        |(((position, kind), attempts), replaying)| DeadLetter { position, kind, attempts, replaying, edited: None };
    let dead_letters: DeadLetterQueue =
        row.positions.into_iter().zip(row.types).zip(row.attempts).zip(row.replays).map(dead_letter).collect();
    let set_aside = SetAside {
        dead_letters,
        cause: row.cause,
        attempts: row.tried.into_iter().map(Into::into).collect(),
        recorded: row.failed_at,
        wait_ms: row.wait,
        random: row.random,
        waits_for: if row.dead { WaitsFor::Operator } else { WaitsFor::NextTry },
        loan: row.lent_to.zip(row.loan_epoch).map(|(node, epoch)| Loan { node, epoch }),
        revision: row.revision,
    };
    let key = SequenceKey { component: ComponentId(0), name: unescaped(&row.sequence) };
    (!set_aside.dead_letters.is_empty()).then_some((key, set_aside))
}

pub(super) fn segment_row(record: &SegmentRecord) -> SegmentRow {
    let SegmentRecord { segment, token, claim, stalled, reshape } = record;
    let (next, replay_until) = (token.low(), token.replay_end().unwrap_or_default());
    SegmentRow {
        segment: segment.id,
        mask: segment.mask,
        next,
        replay_until,
        epoch: claim.epoch,
        owner: claim.owner,
        since: claim.since,
        moves_to: if let Motion::To(node) = claim.motion { Some(node) } else { None },
        barred: claim.cooldowns.clone(),
        stalled: stalled.as_deref().map(Into::into),
        token: Some(token).filter(|token| **token != token_at(*segment, next, replay_until)).cloned(),
        reshape: *reshape,
    }
}

/// Returns the id of a sequence in the tables.
pub(super) fn sequence_id(name: &str) -> Uuid {
    Uuid::new_v5(&Uuid::nil(), name.as_bytes())
}

pub(super) fn set_aside_row(key: &SequenceKey, aside: &SetAside) -> SetAsideRow {
    SetAsideRow {
        id: sequence_id(&key.name),
        sequence: escaped(&key.name),
        positions: aside.dead_letters.iter().map(|dead_letter| dead_letter.position).collect(),
        types: aside.dead_letters.iter().map(|dead_letter| dead_letter.kind).collect(),
        attempts: aside.dead_letters.iter().map(|dead_letter| dead_letter.attempts).collect(),
        replays: aside.dead_letters.iter().map(|dead_letter| dead_letter.replaying).collect(),
        cause: aside.cause.clone(),
        failed_at: aside.recorded,
        wait: aside.wait_ms,
        random: aside.random,
        dead: aside.waits_for == WaitsFor::Operator,
        lent_to: aside.loan.map(|loan| loan.node),
        loan_epoch: aside.loan.map(|loan| loan.epoch),
        revision: aside.revision,
        tried: aside.attempts.iter().cloned().map(Into::into).collect(),
    }
}

pub(super) fn replay_row(replay: &Replay) -> ReplayRow {
    let Replay { context, started, from, until, phase, dropped, committed, as_new } = replay.clone();
    let dropped =
        dropped.into_iter().map(|(sequence, dead_letters)| (sequence, dead_letters.iter().collect())).collect();
    ReplayRow { context, started, from, until, phase, dropped, committed, as_new }
}

pub(super) fn replay(row: ReplayRow) -> Replay {
    let ReplayRow { context, started, from, until, phase, dropped, committed, as_new } = row;
    let dropped =
        dropped.into_iter().map(|(sequence, dead_letters)| (sequence, dead_letters.into_iter().collect())).collect();
    Replay { context, started, from, until, phase, dropped, committed, as_new }
}

/// Returns the name of a sequence without the character NUL, which not every database can store. The name may
/// come from a payload.
fn escaped(name: &str) -> String {
    name.replace('\\', "\\\\").replace('\0', "\\0")
}

fn unescaped(text: &str) -> String {
    let (mut name, mut rest) = (String::with_capacity(text.len()), text.chars());
    while let Some(next) = rest.next() {
        name.push(match next {
            '\\' if rest.next() == Some('0') => '\0',
            other => other,
        });
    }
    name
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_merged_segment_is_stored_with_the_progress_of_its_parts() {
        let (left, right) = Segment::ROOT.split().unwrap();
        let mut replayed = Token::new(left, Position(9));
        replayed.reset(Position(2));
        let merged = replayed.merge(left, &Token::new(right, Position(5)), right, 9).unwrap();
        for token in [replayed, merged] {
            let segment = if token.belongs_to(left) { left } else { Segment::ROOT };
            let reshape = Some(Reshape::Split);
            let record = SegmentRecord { segment, token, claim: Claim::default(), stalled: None, reshape };
            let row = serde_json::to_value(segment_row(&record)).unwrap();
            assert_eq!(super::segment_record(serde_json::from_value(row).unwrap()), (segment.name(), record));
        }
    }

    #[test]
    fn every_name_of_a_sequence_can_be_stored() {
        for name in ["", "a", "\0", "\\", "\\0", "\\\0", "a\\\\0\0b\\"] {
            let stored = escaped(name);
            assert!(!stored.contains('\0') && unescaped(&stored) == name, "{name:?} became {stored:?}");
        }
    }
}
