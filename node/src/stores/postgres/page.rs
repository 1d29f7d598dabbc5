//! Reads pages of events.

use evener_core::{
    id::{ContextId, Position},
    time::Timestamp,
};
use sqlx::{PgConnection, Postgres, QueryBuilder, postgres::PgRow};

use super::{
    connection::number,
    pool::Pool,
    row::{self, COLUMNS},
    search::Search,
};
use crate::{
    api::{Page, Read},
    event::Stored,
};

/// The maximum number of events of a page.
const PAGE_EVENTS: u64 = 512;
/// The maximum bytes of the events of a page. One event always fits.
const PAGE_BYTES: u64 = 1 << 20;

const HEAD: &str = "SELECT coalesce((SELECT next FROM evener_contexts WHERE context = $1), 0)";

/// Returns the position of the next event.
pub(super) async fn head(pool: &Pool, context: ContextId) -> Result<Position, sqlx::Error> {
    Ok(Position(number(pool.value(sqlx::query_scalar(HEAD).bind(i64::from(context.0))).await?)))
}

/// Returns the position of the next event, within a transaction.
pub(super) async fn head_within(transaction: &mut PgConnection, context: ContextId) -> Result<Position, sqlx::Error> {
    Ok(Position(number(sqlx::query_scalar(HEAD).bind(i64::from(context.0)).fetch_one(transaction).await?)))
}

/// Returns the position of the first event that was recorded at `time` or later; the head if all were recorded before.
/// The times of later events are never earlier, so that it is found by binary search.
pub(super) async fn first_at(
    transaction: &mut PgConnection,
    context: ContextId,
    head: Position,
    time: Timestamp,
) -> Result<Position, sqlx::Error> {
    let (mut low, mut high) = (Position(0), head);
    while low < high {
        let middle = Position(low.0 + (high.0 - low.0) / 2);
        let is_before = sqlx::query_scalar::<_, bool>(
            "SELECT recorded < to_timestamp($3 / 1000.0) FROM evener_events WHERE context = $1 AND position = $2",
        );
        let bound = is_before.bind(i64::from(context.0)).bind(middle.0 as i64).bind(time.0 as f64);
        match bound.fetch_one(&mut *transaction).await? {
            true => low = middle.next(),
            false => high = middle,
        }
    }
    Ok(low)
}

/// Returns a page of events.
pub(super) async fn read(pool: &Pool, read: &Read) -> Result<Page, sqlx::Error> {
    let mut transaction = pool.begin().await?;
    let head = head_within(&mut transaction, read.context).await?;
    let mut read = read.clone();
    // A read that continues has the end already, and the begin unless it reads backwards.
    if let Some(since) = read.since.filter(|_| !read.continues || read.backwards) {
        read.from = read.from.max(first_at(&mut transaction, read.context, head, since).await?);
    }
    if let Some(until) = read.until.filter(|_| !read.continues) {
        let end = first_at(&mut transaction, read.context, head, until).await?;
        read.to = Some(read.to.map_or(end, |to| to.min(end)));
    }
    let read = &read;
    let to = read.to.unwrap_or(head).min(head);
    let limit = read.limit.unwrap_or(PAGE_EVENTS).min(PAGE_EVENTS);
    let (mut low, mut high, mut events) = (read.from, to, Vec::new());
    if low < high && limit > 0 {
        let rows = select(read, to, limit).build().persistent(false).fetch_all(&mut *transaction).await?;
        let rows: Vec<(Stored, u64)> = rows.iter().map(|row: &PgRow| row::stored(row)).collect::<Result<_, _>>()?;
        let is_full = rows.len() as u64 >= limit || rows.iter().map(|(_, size)| size).sum::<u64>() >= PAGE_BYTES;
        events.extend(rows.into_iter().map(|(stored, _)| stored));
        match events.last().filter(|_| is_full) {
            Some(last) if read.backwards => high = last.position,
            Some(last) => low = last.position.next(),
            None if read.backwards => high = low,
            None => low = high,
        }
    }
    transaction.commit().await?;
    let (next, marker) = if read.backwards { (high, to) } else { (low, low.min(head)) };
    Ok(Page { snapshot: None, events, next, marker, to, end: low >= high })
}

/// Returns the query of a page, which ends before `to`.
fn select(read: &Read, to: Position, limit: u64) -> QueryBuilder<Postgres> {
    let Read { context, from, backwards, .. } = *read;
    let (stream, criteria) = (read.stream.as_deref(), &read.criteria);
    let order = if backwards { "DESC" } else { "ASC" };
    let mut query = QueryBuilder::new("WITH found AS MATERIALIZED (");
    Search { context, from, to, stream, criteria, backwards, limit }.push_to(&mut query);
    query.push(format!(
        ") SELECT {COLUMNS} FROM (
            SELECT event.*, sum(size) OVER (ORDER BY event.position {order}) - size AS before
            FROM found, evener_events AS event WHERE context = {context} AND event.position = found.position
        ) AS page WHERE before < {PAGE_BYTES} ORDER BY position {order}"
    ));
    query
}
