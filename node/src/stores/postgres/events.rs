//! The statements about events. An append needs the isolation level READ COMMITTED, or it fails if others append.

use async_trait::async_trait;
use evener_core::common::{ContextId, Position, Revision};
use sqlx::{Error, PgConnection, QueryBuilder};
use uuid::Uuid;

use super::{
    connection::{OrUnavailable, column, json, number, rows},
    row::{self, COLUMNS, NewRow},
    search::push_search,
};
use crate::{
    error::ApiError,
    event::Stored,
    stores::database::{Events, Found, Keys, NewEvents, Search, Summary},
};

/// The items of conditions that one query searches. The time to plan it grows with them.
const SEARCHED_ITEMS: usize = 32;
/// The maximum bytes of the events of a page. One event always fits.
const PAGE_BYTES: u64 = 1 << 20;

const HEAD: &str = "SELECT coalesce((SELECT next FROM evener_contexts WHERE context = $1), 0)";

#[async_trait]
impl Events for PgConnection {
    async fn head(&mut self, context: ContextId) -> Result<Position, ApiError> {
        let head = sqlx::query_scalar(HEAD).bind(i64::from(context.0)).fetch_one(self).await;
        Ok(Position(number(head.or_unavailable()?)))
    }

    async fn select(&mut self, search: Search<'_>) -> Result<(Vec<Stored>, bool), ApiError> {
        let (context, order) = (search.context, if search.backwards { "DESC" } else { "ASC" });
        let mut query = QueryBuilder::new("WITH found AS MATERIALIZED (");
        push_search(&search, &mut query);
        query.push(format!(
            ") SELECT {COLUMNS} FROM (
                SELECT event.*, sum(size) OVER (ORDER BY event.position {order}) - size AS before
                FROM found, evener_events AS event WHERE context = {context} AND event.position = found.position
            ) AS page WHERE before < {PAGE_BYTES} ORDER BY position {order}"
        ));
        let rows = query.build().persistent(false).fetch_all(self).await.or_unavailable()?;
        let (events, sizes): (_, Vec<u64>) = rows.iter().map(row::stored).collect::<Result<_, _>>().or_unavailable()?;
        Ok((events, sizes.iter().sum::<u64>() >= PAGE_BYTES))
    }

    async fn first_matches(&mut self, searches: &[Search<'_>]) -> Result<Vec<Option<(Position, String)>>, ApiError> {
        let mut matches = vec![None; searches.len()];
        for (searches, matches) in searches.chunks(SEARCHED_ITEMS).zip(matches.chunks_mut(SEARCHED_ITEMS)) {
            let mut query = QueryBuilder::new("");
            for (nth, search) in searches.iter().enumerate() {
                query.push(if nth == 0 { "" } else { " UNION ALL " });
                query.push(format!("SELECT {nth}::bigint, position, type FROM evener_events"));
                query.push(format!(" WHERE context = {} AND position = (", search.context));
                push_search(search, &mut query);
                query.push(")");
            }
            let found = query.build_query_as::<(i64, i64, String)>().persistent(false);
            for (nth, position, kind) in found.fetch_all(&mut *self).await.or_unavailable()? {
                matches[nth as usize] = Some((Position(number(position)), kind));
            }
        }
        Ok(matches)
    }

    async fn summaries(&mut self, context: ContextId, from: Position) -> Result<Vec<Summary>, ApiError> {
        let rows = sqlx::query_as::<_, (i64, String, Vec<String>)>(
            "SELECT position, type, tags FROM evener_events WHERE context = $1 AND position >= $2 ORDER BY position",
        );
        let rows = rows.bind(i64::from(context.0)).bind(column(from.0)).fetch_all(self).await.or_unavailable()?;
        Ok(rows.into_iter().map(|(position, kind, tags)| (Position(number(position)), kind, tags)).collect())
    }

    async fn find(&mut self, context: ContextId, keys: &Keys<'_>) -> Result<Found, ApiError> {
        Ok(look_up(self, context, keys, false).await.or_unavailable()?.0)
    }

    async fn lock(&mut self, context: ContextId, keys: &Keys<'_>) -> Result<Found, ApiError> {
        loop {
            match look_up(self, context, keys, true).await.or_unavailable()? {
                (found, Some(locked)) if found.head == locked => return Ok(found),
                // Others have appended while this waited for the lock. With it, the next result is complete.
                (_, Some(_)) => {}
                (_, None) => {
                    let insert = "INSERT INTO evener_contexts VALUES ($1, 0, 'epoch') ON CONFLICT DO NOTHING";
                    sqlx::query(insert).bind(i64::from(context.0)).execute(&mut *self).await.or_unavailable()?;
                }
            }
        }
    }

    async fn insert(&mut self, context: ContextId, new: &NewEvents<'_>) -> Result<(), ApiError> {
        let rows = new.events.iter().enumerate().map(|(nth, (event, revision))| NewRow::new(nth, event, *revision));
        let rows = json(&rows.collect::<Vec<_>>()).or_unavailable()?;
        let (sources, positions): (Vec<_>, Vec<_>) =
            new.sources.iter().map(|(source, position)| (*source, column(*position))).unzip();
        let stored = sqlx::query(STORE).bind(i64::from(context.0)).bind(column(new.events.len() as u64)).bind(rows);
        stored.bind(sources).bind(positions).execute(self).await.map(drop).or_unavailable()
    }
}

/// Looks up keys, and returns the head that is locked if that was asked for.
async fn look_up(
    connection: &mut PgConnection,
    context: ContextId,
    keys: &Keys<'_>,
    locks: bool,
) -> Result<(Found, Option<Position>), Error> {
    let ids: Vec<String> = keys.ids.iter().map(Uuid::to_string).collect();
    let row = sqlx::query_as::<_, Columns>(READ).bind(i64::from(context.0)).bind(locks).bind(ids);
    let row = row.bind(Vec::from_iter(keys.streams.clone())).bind(Vec::from_iter(keys.sources.clone()));
    let (head, locked, timeline, ids, streams, sources) = row.fetch_one(connection).await?;
    let id = |(id, position, digest): (Uuid, i64, i64)| (id, (Position(number(position)), number(digest)));
    let stream = |(name, revision): (String, i64)| (name, Revision(number(revision)));
    let found = Found {
        head: Position(number(head)),
        timeline,
        ids: rows(ids)?.into_iter().map(id).collect(),
        streams: rows(streams)?.into_iter().map(stream).collect(),
        sources: rows(sources)?.into_iter().map(|(source, position)| (source, number(position))).collect(),
    };
    Ok((found, locked.map(|next| Position(number(next)))))
}

/// The head, the head that is locked, the start of the server; ids, streams and sources as JSON.
type Columns = (i64, Option<i64>, String, Option<String>, Option<String>, Option<String>);

/// All parts of it see the same events, and `locked` has the latest head.
///
/// If the statistics do not know a context yet, the planner takes it for nearly empty, and scans it. So each id is
/// looked up separately, and a subquery hides the context from the planner.
const READ: &str = "
    WITH locked AS MATERIALIZED (SELECT next FROM evener_contexts WHERE context = $1 AND $2 FOR UPDATE)
    SELECT
        coalesce((SELECT next FROM evener_contexts WHERE context = $1), 0),
        (SELECT next FROM locked),
        pg_postmaster_start_time()::text,
        (
            SELECT json_agg(json_build_array(id, position, digest))
            FROM unnest($3::uuid[]) AS wanted CROSS JOIN LATERAL (
                SELECT id, position, digest FROM evener_events WHERE context = (SELECT $1) AND id = wanted LIMIT 1
            ) AS known
        )::text,
        (
            SELECT json_agg(json_build_array(name, last.revision))
            FROM unnest($4::text[]) AS name CROSS JOIN LATERAL (
                SELECT revision FROM evener_events
                WHERE context = (SELECT $1) AND stream = name ORDER BY position DESC LIMIT 1
            ) AS last
        )::text,
        (
            SELECT json_agg(json_build_array(source, position)) FROM evener_sources
            WHERE context = $1 AND source = ANY($5::text[])
        )::text";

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
