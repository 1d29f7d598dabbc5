//! The state of a processor as rows.

use std::{collections::BTreeMap, sync::Arc};

use evener_core::{
    claim::{Bar, Claim, Motion},
    criteria::Criteria,
    id::{ComponentId, Epoch, LogIndex, NodeId, Position, SegmentId, SessionId},
    letter::{Attempt, Letter, Letters, Loan, SequenceKey, SetAside, WaitsFor},
    processor::{Definition, Processor, Reshape, Share, Stall},
    replay::{Committed, Replay, ReplayPhase},
    segment::Segment,
    session::Session,
    shared_map::SharedMap,
    time::Timestamp,
    token::Token,
};
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use sqlx::PgConnection;
use uuid::Uuid;

use crate::stores::postgres::{connection::number, pool::Pool};

/// The version that every processor has.
pub(super) const VERSION: u32 = 1;

/// The capability of a program that knows pending resets and recalled loans. No processor has a name with a slash.
///
/// Such a program registers with `since` 0, which earlier releases never write. A new column would need privileges that
/// existing roles lack.
pub(super) const DRAINS: &str = "evener/drains";

/// The columns of a segment.
type SegmentColumns = (
    i64,
    i64,
    i64,
    i64,
    i64,
    Option<i64>,
    i64,
    Option<i64>,
    Option<String>,
    Option<String>,
    Option<String>,
    Option<String>,
);
/// The columns of a sequence that is set aside.
type SetAsideColumns = (
    String,
    Vec<i64>,
    Vec<String>,
    Vec<i64>,
    Vec<bool>,
    String,
    i64,
    i64,
    i64,
    bool,
    Option<i64>,
    Option<i64>,
    i64,
    Option<String>,
);

/// A replay as JSON.
#[derive(Serialize, Deserialize)]
struct ReplayRow {
    context: Option<String>,
    started: Timestamp,
    from: Position,
    until: Position,
    phase: ReplayPhase,
    dropped: Vec<(SequenceKey, Vec<Letter>)>,
    #[serde(default)]
    committed: Committed,
    #[serde(default)]
    as_new: bool,
}

#[derive(Serialize)]
struct SegmentRow<'s> {
    segment: u32,
    mask: u32,
    next: Position,
    replay_until: Position,
    epoch: Epoch,
    owner: Option<NodeId>,
    since: LogIndex,
    moves_to: Option<NodeId>,
    barred: &'s [Bar],
    stalled: &'s Option<Box<Stall>>,
    /// The token, if the other columns do not have all of it.
    token: Option<&'s Token>,
    reshape: Option<Reshape>,
}

#[derive(Serialize)]
struct SetAsideRow<'s> {
    id: Uuid,
    sequence: String,
    positions: Vec<Position>,
    types: Vec<Arc<str>>,
    attempts: Vec<u32>,
    replays: Vec<bool>,
    cause: &'s str,
    failed_at: Timestamp,
    wait: u32,
    random: u16,
    dead: bool,
    lent_to: Option<NodeId>,
    loan_epoch: Option<Epoch>,
    revision: u32,
    tried: &'s [Attempt],
}

/// Reads the segments of a processor.
pub(super) async fn segments(
    connection: &mut PgConnection,
    processor: &str,
) -> Result<BTreeMap<SegmentId, Share>, sqlx::Error> {
    let rows = sqlx::query_as::<_, SegmentColumns>(
        "SELECT segment, mask, next, replay_until, epoch, owner, since, moves_to, barred::text, stalled::text,
            token::text, reshape::text FROM evener_segments WHERE processor = $1",
    );
    let rows = rows.bind(processor).fetch_all(connection).await?;
    rows.into_iter().map(share).collect()
}

fn share(columns: SegmentColumns) -> Result<(SegmentId, Share), sqlx::Error> {
    let (id, mask, next, replay_until, epoch, owner, since, moves_to, barred, stalled, token, reshape) = columns;
    let segment = Segment { id: id as u32, mask: mask as u32 };
    // What another version wrote and this one cannot read only concerns waits, which then end early.
    let bars = barred.and_then(|json| serde_json::from_str(&json).ok()).unwrap_or_default();
    let stalled = stalled.and_then(|json| serde_json::from_str(&json).ok()).unwrap_or_default();
    let node = |id: Option<i64>| id.map(|id| NodeId(number(id)));
    let claim = Claim {
        epoch: Epoch(number(epoch)),
        owner: node(owner),
        since: LogIndex(number(since)),
        motion: node(moves_to).map_or(Motion::Stay, Motion::To),
        bars,
        pin: None,
    };
    let (next, replay_until) = (Position(number(next)), Position(number(replay_until)));
    let token = parse(token)?.unwrap_or_else(|| token_at(segment, next, replay_until));
    Ok((segment.name(), Share { segment, token, claim, stalled, reshape: parse(reshape)? }))
}

/// Returns the token of a segment whose parts all have the same progress.
fn token_at(segment: Segment, next: Position, replay_until: Position) -> Token {
    let mut token = Token::new(segment, next.max(replay_until));
    if next < replay_until {
        token.reset(next);
    }
    token
}

/// Reads the programs that run any version of a processor.
pub(super) async fn sessions(
    connection: &mut PgConnection,
    family: &str,
) -> Result<BTreeMap<NodeId, Session>, sqlx::Error> {
    let rows = sqlx::query_as::<_, (String, i64, i64, bool)>(
        "SELECT processor, program, since, since = 0 FROM evener_programs
            WHERE processor IN (SELECT name FROM evener_processors WHERE family = $1)",
    );
    let rows = rows.bind(family).fetch_all(connection).await?;
    let session = |(processor, program, since, drains): (String, i64, i64, bool)| {
        let (program, since) = (number(program), LogIndex(number(since)));
        (NodeId(program), session(&processor, program, since, drains))
    };
    Ok(rows.into_iter().map(session).collect())
}

/// Returns the next position of a context, and the criteria of all programs that run a processor at that moment or did
/// so in the last minute: the events before that position are read with them. `own` are those of this program.
pub(super) async fn wanted(pool: &Pool, own: &Definition) -> Result<(Position, Criteria), sqlx::Error> {
    let row = sqlx::query_as::<_, (Option<i64>, Vec<String>)>(
        "SELECT (SELECT next FROM evener_contexts WHERE context = $1),
            ARRAY(
                SELECT criteria::text FROM evener_programs WHERE processor = $2 AND criteria IS NOT NULL
                UNION SELECT criteria::text FROM evener_ended_programs
                    WHERE processor = $2 AND ended > clock_timestamp() - interval '1 minute'
            )",
    );
    let (next, all) = pool.row(row.bind(i64::from(own.context.0)).bind(&own.name)).await?;
    // Those of a later version of Evener may have another form; its programs handle their events themselves.
    let all = all.iter().filter_map(|json| serde_json::from_str::<Criteria>(json).ok());
    let criteria = all.fold(own.criteria.clone(), |joined, other| joined.joined(&other));
    Ok((Position(next.map_or(0, number)), criteria))
}

/// Returns the session of a program. Each program has one, with the same number.
pub(super) fn session(processor: &str, program: u64, since: LogIndex, drains: bool) -> Session {
    let (node, session) = (NodeId(program), SessionId(program));
    let capabilities = [processor].into_iter().chain(drains.then_some(DRAINS));
    let capabilities = capabilities.map(|name| (name.to_owned(), vec![VERSION])).collect();
    Session { node, session, since, capabilities, weight: 1, nonce: Uuid::nil(), draining: false }
}

/// Reads the sequences that a processor has set aside.
pub(super) async fn set_aside(
    connection: &mut PgConnection,
    processor: &str,
) -> Result<SharedMap<SequenceKey, SetAside>, sqlx::Error> {
    let rows = sqlx::query_as::<_, SetAsideColumns>(
        "SELECT sequence, positions, types, attempts, replays, cause, failed_at, wait, random, dead, lent_to,
            loan_epoch, revision, tried::text FROM evener_set_aside WHERE processor = $1",
    );
    let rows = rows.bind(processor).fetch_all(connection).await?;
    Ok(rows.into_iter().filter_map(sequence).collect())
}

/// Returns the sequence of a row; `None` if it has no events.
fn sequence(columns: SetAsideColumns) -> Option<(SequenceKey, SetAside)> {
    let (
        name,
        positions,
        types,
        attempts,
        replays,
        cause,
        failed_at,
        wait,
        random,
        dead,
        lent_to,
        loan_epoch,
        revision,
        tried,
    ) = columns;
    let letter = |(((position, kind), attempts), replaying): (((i64, String), i64), bool)| Letter {
        position: Position(number(position)),
        kind: kind.into(),
        attempts: attempts as u32,
        replaying,
        edited: None,
    };
    let letters: Letters = positions.into_iter().zip(types).zip(attempts).zip(replays).map(letter).collect();
    let loan = lent_to.zip(loan_epoch);
    let set_aside = SetAside {
        letters,
        cause,
        attempts: tried.and_then(|json| serde_json::from_str(&json).ok()).unwrap_or_default(),
        recorded: Timestamp(number(failed_at)),
        wait_ms: wait as u32,
        random: random as u16,
        waits_for: if dead { WaitsFor::Operator } else { WaitsFor::NextTry },
        loan: loan.map(|(node, epoch)| Loan { node: NodeId(number(node)), epoch: Epoch(number(epoch)) }),
        revision: revision as u32,
    };
    let key = SequenceKey { component: ComponentId(0), name: unescaped(&name) };
    (!set_aside.letters.is_empty()).then_some((key, set_aside))
}

/// Writes what differs between two states of a processor; returns whether anything does.
pub(super) async fn save(
    connection: &mut PgConnection,
    before: Option<&Processor>,
    after: &Processor,
) -> Result<bool, sqlx::Error> {
    let name = &after.definition.name;
    let known = |id: &SegmentId| before.and_then(|before| before.segments.get(id));
    let segments = after.segments.iter().filter(|(id, share)| known(id) != Some(*share));
    let segments: Vec<_> = segments.map(|(_, share)| segment_row(share)).collect();
    let known = |key: &SequenceKey| before.and_then(|before| before.set_aside.get(key));
    let set_aside = after.set_aside.iter().filter(|(key, aside)| known(key) != Some(*aside));
    let set_aside: Vec<_> = set_aside.map(|(key, aside)| set_aside_row(key, aside)).collect();
    let gone = before.into_iter().flat_map(|before| before.set_aside.keys());
    let gone: Vec<_> =
        gone.filter(|key| !after.set_aside.contains_key(*key)).map(|key| sequence_id(&key.name).to_string()).collect();
    let merged = before.into_iter().flat_map(|before| before.segments.keys());
    let merged: Vec<_> = merged.filter(|id| !after.segments.contains_key(id)).map(|id| i64::from(id.0)).collect();
    if !merged.is_empty() {
        let deleted = sqlx::query("DELETE FROM evener_segments WHERE processor = $1 AND segment = ANY($2)");
        deleted.bind(name).bind(&merged).execute(&mut *connection).await?;
    }
    if !gone.is_empty() {
        let deleted = sqlx::query("DELETE FROM evener_set_aside WHERE processor = $1 AND id = ANY($2::text[]::uuid[])");
        deleted.bind(name).bind(&gone).execute(&mut *connection).await?;
    }
    if !segments.is_empty() {
        sqlx::query(SAVE_SEGMENTS).bind(name).bind(json(&segments)?).execute(&mut *connection).await?;
    }
    if !set_aside.is_empty() {
        sqlx::query(SAVE_SET_ASIDE).bind(name).bind(json(&set_aside)?).execute(&mut *connection).await?;
    }
    Ok(!(segments.is_empty() && merged.is_empty() && set_aside.is_empty() && gone.is_empty()))
}

const SAVE_SEGMENTS: &str = "
    INSERT INTO evener_segments (
        processor, segment, mask, next, replay_until, epoch, owner, since, moves_to, barred, stalled, token, reshape
    ) SELECT
        $1, segment, mask, next, replay_until, epoch, owner, since, moves_to, barred, stalled, token, reshape
    FROM json_to_recordset($2::json) AS share (
        segment BIGINT, mask BIGINT, next BIGINT, replay_until BIGINT, epoch BIGINT, owner BIGINT, since BIGINT,
        moves_to BIGINT, barred JSON, stalled JSON, token JSON, reshape JSON
    )
    ON CONFLICT (processor, segment) DO UPDATE SET
        mask = excluded.mask, next = excluded.next, replay_until = excluded.replay_until, epoch = excluded.epoch,
        owner = excluded.owner, since = excluded.since, moves_to = excluded.moves_to, barred = excluded.barred,
        stalled = excluded.stalled, token = excluded.token, reshape = excluded.reshape";

const SAVE_SET_ASIDE: &str = "
    INSERT INTO evener_set_aside (
        processor, id, sequence, positions, types, attempts, replays, cause, failed_at, wait, random, dead,
        lent_to, loan_epoch, revision, tried
    ) SELECT
        $1, id, sequence, positions, types, attempts, replays, cause, failed_at, wait, random, dead, lent_to,
        loan_epoch, revision, tried
    FROM json_to_recordset($2::json) AS aside (
        id UUID, sequence TEXT, positions BIGINT[], types TEXT[], attempts BIGINT[], replays BOOLEAN[], cause TEXT,
        failed_at BIGINT, wait BIGINT, random BIGINT, dead BOOLEAN, lent_to BIGINT, loan_epoch BIGINT, revision BIGINT,
        tried JSON
    )
    ON CONFLICT (processor, id) DO UPDATE SET
        positions = excluded.positions, types = excluded.types, attempts = excluded.attempts,
        replays = excluded.replays, cause = excluded.cause, failed_at = excluded.failed_at, wait = excluded.wait,
        random = excluded.random, dead = excluded.dead, lent_to = excluded.lent_to, loan_epoch = excluded.loan_epoch,
        revision = excluded.revision, tried = excluded.tried";

fn segment_row(share: &Share) -> SegmentRow<'_> {
    let Share { segment, token, claim, stalled, reshape } = share;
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
        barred: &claim.bars,
        stalled,
        token: Some(token).filter(|token| **token != token_at(*segment, next, replay_until)),
        reshape: *reshape,
    }
}

/// Returns the id of a sequence in the tables.
fn sequence_id(name: &str) -> Uuid {
    Uuid::new_v5(&Uuid::nil(), name.as_bytes())
}

fn set_aside_row<'s>(key: &SequenceKey, aside: &'s SetAside) -> SetAsideRow<'s> {
    SetAsideRow {
        id: sequence_id(&key.name),
        sequence: escaped(&key.name),
        positions: aside.letters.iter().map(|letter| letter.position).collect(),
        types: aside.letters.iter().map(|letter| letter.kind).collect(),
        attempts: aside.letters.iter().map(|letter| letter.attempts).collect(),
        replays: aside.letters.iter().map(|letter| letter.replaying).collect(),
        cause: &aside.cause,
        failed_at: aside.recorded,
        wait: aside.wait_ms,
        random: aside.random,
        dead: aside.waits_for == WaitsFor::Operator,
        lent_to: aside.loan.map(|loan| loan.node),
        loan_epoch: aside.loan.map(|loan| loan.epoch),
        revision: aside.revision,
        tried: &aside.attempts,
    }
}

/// Returns the JSON of a replay.
pub(super) fn replay_json(replay: &Replay) -> Result<String, sqlx::Error> {
    let Replay { context, started, from, until, phase, dropped, committed, as_new } = replay.clone();
    let dropped = dropped.into_iter().map(|(sequence, letters)| (sequence, letters.iter().collect())).collect();
    json(&ReplayRow { context, started, from, until, phase, dropped, committed, as_new })
}

/// Reads the JSON of a replay.
pub(super) fn replay(json: &str) -> Result<Replay, sqlx::Error> {
    let row = serde_json::from_str(json).map_err(|error| sqlx::Error::Decode(error.into()))?;
    let ReplayRow { context, started, from, until, phase, dropped, committed, as_new } = row;
    let dropped = dropped.into_iter().map(|(sequence, letters)| (sequence, letters.into_iter().collect())).collect();
    Ok(Replay { context, started, from, until, phase, dropped, committed, as_new })
}

/// Reads JSON, if there is any.
pub(super) fn parse<T: DeserializeOwned>(json: Option<String>) -> Result<Option<T>, sqlx::Error> {
    json.map(|json| serde_json::from_str(&json).map_err(|error| sqlx::Error::Decode(error.into()))).transpose()
}

pub(super) fn json(rows: &impl Serialize) -> Result<String, sqlx::Error> {
    serde_json::to_string(rows).map_err(|error| sqlx::Error::Encode(error.into()))
}

/// Returns the name of a sequence as a text of the database, which cannot have the character NUL. The name may come
/// from a payload, which can.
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
            let share = Share { segment, token, claim: Claim::default(), stalled: None, reshape };
            let row = serde_json::to_value(segment_row(&share)).unwrap();
            let (number, text) = (|name: &str| row[name].as_i64(), |name: &str| Some(row[name].to_string()));
            let all = |name| number(name).unwrap();
            let columns = (
                all("segment"),
                all("mask"),
                all("next"),
                all("replay_until"),
                all("epoch"),
                number("owner"),
                all("since"),
                number("moves_to"),
                text("barred"),
                text("stalled"),
                text("token").filter(|token| token != "null"),
                text("reshape"),
            );
            assert_eq!(super::share(columns).unwrap(), (segment.name(), share));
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
