//! Appends groups of events within a transaction.
//!
//! ```text
//!   compare    the conditions, with everything before a head          others append meanwhile
//!   lock       the row of the context, which has the present head
//!   evaluate   each append of the group, after the earlier ones
//!   store      all events at the present head, and notify
//! ```
//!
//! So conditions that read far back do not delay other appends: with the lock, they are only compared with the events
//! since then. The rules are those of the log: [`check`] with the events of the database, and
//! [`evaluate_with_digests`] with those of the group.

use std::{collections::BTreeMap, ops::ControlFlow};

use evener_core::{
    append::{Append, Appended, Checked, Refusal, Request, check, evaluate_with_digests},
    event::{Event, EventContent},
    id::{ContextId, Revision},
    tail::Tail,
};
use sqlx::{Error, PgConnection};

use super::{
    connection::{column, number},
    facts::{Candidate, Compared, Facts, LIMITS},
    pool::Pool,
    row::NewRow,
};

/// The positions of an append's events, or why it was refused.
pub(super) type Answer = Result<Appended, Refusal>;

/// Appends events. The transaction must be at the isolation level READ COMMITTED, or it fails if others append.
pub(super) async fn append(connection: &mut PgConnection, request: Request) -> Result<Answer, Error> {
    let compared = match compare(connection, &request).await? {
        ControlFlow::Continue(compared) => Some(compared),
        ControlFlow::Break(answer) => return Ok(answer),
    };
    let (context, candidate) = (request.context, Candidate { request, compared });
    let answers = append_all(connection, context, &[candidate]).await?;
    Ok(answers.into_iter().next().expect("each append has an answer"))
}

/// Compares an append with everything that is stored, without a lock. Returns its answer if that is known already.
pub(super) async fn compare(
    connection: &mut PgConnection,
    request: &Request,
) -> Result<ControlFlow<Answer, Compared>, Error> {
    let facts = Facts::read(connection, request).await?;
    Ok(match check(&facts, &LIMITS, request) {
        Checked::Passed(_) => ControlFlow::Continue(facts.compared()),
        Checked::Answered(appended) => ControlFlow::Break(Ok(appended)),
        Checked::Refused(refusal) => ControlFlow::Break(Err(refusal)),
    })
}

/// Appends a group, in order, and returns the answer of each append. No other append to the context commits until the
/// transaction ends.
pub(super) async fn append_all(
    connection: &mut PgConnection,
    context: ContextId,
    candidates: &[Candidate],
) -> Result<Vec<Answer>, Error> {
    let facts = Facts::lock(connection, context, candidates).await?;
    let mut group = Group::after(facts);
    let answers = candidates.iter().map(|candidate| group.add(&candidate.request)).collect();
    if !(group.events.is_empty() && group.sources.is_empty()) {
        group.store(connection, context).await?;
    }
    Ok(answers)
}

/// The events that a transaction adds.
struct Group<'r> {
    facts: Facts,
    /// The same events, as conditions need them.
    tail: Tail,
    /// Each with its revision.
    events: Vec<(&'r Event, Option<Revision>)>,
    /// The number of events of each stream.
    streams: BTreeMap<&'r str, u64>,
    /// The positions of sources to record.
    sources: BTreeMap<&'r str, u64>,
}

impl<'r> Group<'r> {
    fn after(facts: Facts) -> Self {
        let (tail, events) = (Tail::of(facts.head, []), Vec::new());
        Self { facts, tail, events, streams: BTreeMap::new(), sources: BTreeMap::new() }
    }

    /// Adds the events of an append, unless it is refused or stored already.
    fn add(&mut self, request: &'r Request) -> Answer {
        let stamp = match check(&self.facts, &LIMITS, request) {
            Checked::Passed(stamp) => stamp,
            Checked::Answered(appended) => return Ok(appended),
            Checked::Refused(refusal) => return Err(refusal),
        };
        if let Some(appended) = evaluate_with_digests(&self.tail, &Append::new(request.clone(), stamp))? {
            return Ok(appended);
        }
        if let Some(tracking) = &request.tracking {
            let recorded = self.facts.sources.record(tracking, &LIMITS);
            recorded.map_err(|error| Refusal::untracked(tracking, error))?;
            self.sources.insert(&tracking.source, tracking.position);
        }
        let first = self.tail.head();
        for event in &request.events {
            let revision = event.stream.as_deref().map(|stream| {
                let events = self.streams.entry(stream).or_insert_with(|| self.facts.events_of(stream));
                *events += 1;
                Revision(*events - 1)
            });
            self.tail.push(event, event.digest(), u32::MAX, u32::MAX);
            self.events.push((event, revision));
        }
        Ok(Appended { first, next: self.tail.head(), repeated: false })
    }

    /// Stores the events at the head of the context, which is locked.
    async fn store(self, connection: &mut PgConnection, context: ContextId) -> Result<(), Error> {
        let rows = self.events.iter().enumerate().map(|(nth, (event, revision))| NewRow::new(nth, event, *revision));
        let rows = serde_json::to_string(&rows.collect::<Vec<_>>()).map_err(|error| Error::Encode(error.into()))?;
        let (sources, positions): (Vec<_>, Vec<_>) =
            self.sources.into_iter().map(|(source, position)| (source.to_owned(), column(position))).unzip();
        let stored = sqlx::query(STORE).bind(i64::from(context.0)).bind(column(self.events.len() as u64)).bind(rows);
        stored.bind(sources).bind(positions).execute(connection).await?;
        Ok(())
    }
}

const STORE: &str = "
    WITH head AS (
        UPDATE evener_contexts SET
            next = next + $2,
            recorded = greatest(recorded, date_trunc('milliseconds', clock_timestamp()))
        WHERE context = $1 RETURNING next - $2 AS first, recorded
    ), event AS MATERIALIZED (
        SELECT head.first + nth AS position, head.recorded, given.*
        FROM head, json_to_recordset($3::json) AS given (
            nth BIGINT, id UUID, given_id TEXT, source TEXT, type TEXT, stream TEXT, revision BIGINT, key TEXT,
            tags TEXT[], time TEXT, content_type TEXT, schema TEXT, extensions JSON, key_id BIGINT, data TEXT,
            bytes TEXT, digest BIGINT, size BIGINT
        )
    ), tagged AS (
        INSERT INTO evener_tags (context, tag, position)
        SELECT DISTINCT $1, tag, position FROM event, unnest(tags) AS tag
    ), tracked AS (
        INSERT INTO evener_sources (context, source, position)
        SELECT $1, source, position FROM unnest($4::text[], $5::bigint[]) AS given (source, position)
        ON CONFLICT (context, source) DO UPDATE SET position = excluded.position
    ), stored AS (
        INSERT INTO evener_events (
            context, position, id, given_id, source, type, stream, revision, key, tags, time, content_type, schema,
            extensions, key_id, data, bytes, recorded, digest, size
        ) SELECT
            $1, position, id, given_id, source, type, stream, revision, key, tags, time, content_type, schema,
            extensions, key_id, data::json, decode(bytes, 'base64'), recorded, digest, size
        FROM event
    )
    SELECT pg_notify('evener_events', '')";

/// Returns the recorded position of a source.
pub(super) async fn tracked(pool: &Pool, context: ContextId, source: &str) -> Result<Option<u64>, Error> {
    let position = "SELECT (SELECT position FROM evener_sources WHERE context = $1 AND source = $2)";
    let position = sqlx::query_scalar::<_, Option<i64>>(position).bind(i64::from(context.0)).bind(source);
    Ok(pool.value(position).await?.map(number))
}
