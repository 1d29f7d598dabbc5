//! The tables, and their versions.

use evener_api::internal::search_path;
use uuid::Uuid;

use super::{
    connection::unavailable,
    pool::{Pool, PoolTransaction, unless},
};
use crate::{codes, error::ApiError};

/// The statements that lead from each version of the tables to the next one, beginning with none. Those that were
/// released never change.
const VERSIONS: [&str; 4] = [EVENTS, PROCESSORS, CRITERIA, TRIED];

const EVENTS: &str = "
-- One row for each context, which an append locks: so the next position is assigned without gaps.
CREATE TABLE evener_contexts (
    context BIGINT PRIMARY KEY,
    next BIGINT NOT NULL,
    recorded TIMESTAMPTZ NOT NULL
);
CREATE TABLE evener_events (
    context BIGINT NOT NULL,
    position BIGINT NOT NULL,
    id UUID NOT NULL,
    given_id TEXT,
    source TEXT NOT NULL,
    type TEXT NOT NULL,
    stream TEXT,
    revision BIGINT,
    key TEXT,
    tags TEXT[] NOT NULL,
    time TEXT,
    content_type TEXT,
    schema TEXT,
    extensions JSON,
    key_id BIGINT NOT NULL,
    data JSON,
    bytes BYTEA,
    recorded TIMESTAMPTZ NOT NULL,
    digest BIGINT NOT NULL,
    size BIGINT NOT NULL,
    PRIMARY KEY (context, position)
);
CREATE UNIQUE INDEX evener_events_id ON evener_events (context, id);
CREATE INDEX evener_events_stream ON evener_events (context, stream, position) WHERE stream IS NOT NULL;
CREATE INDEX evener_events_type ON evener_events (context, type, position);
-- The tags once more, so that events are found by them in the order of their positions.
CREATE TABLE evener_tags (
    context BIGINT NOT NULL,
    tag TEXT NOT NULL,
    position BIGINT NOT NULL,
    PRIMARY KEY (context, tag, position)
);
-- The positions of sources that were recorded with appends.
CREATE TABLE evener_sources (
    context BIGINT NOT NULL,
    source TEXT NOT NULL,
    position BIGINT NOT NULL,
    PRIMARY KEY (context, source)
);
";

/// The replicated state of processors, as [`evener_core::state`] defines it. Times are milliseconds since 1970.
const PROCESSORS: &str = "
-- Each version of a processor has a row, and version 1 always: each transaction that changes one of them locks it. If
-- there is no version 1, that row has no context.
CREATE TABLE evener_processors (
    name TEXT PRIMARY KEY,
    -- The name without the version.
    family TEXT NOT NULL,
    context BIGINT,
    fingerprint BIGINT,
    -- These are about all versions, in the row of version 1.
    changes BIGINT NOT NULL DEFAULT 0,
    -- Drawn for each change: after a failover that lost changes, others may have the same numbers.
    stamp BIGINT NOT NULL DEFAULT 0,
    last_epoch BIGINT NOT NULL DEFAULT 0,
    last_program BIGINT NOT NULL DEFAULT 0,
    -- These are about the version itself.
    changed BIGINT NOT NULL DEFAULT 0,
    skipped BIGINT NOT NULL DEFAULT 0,
    paused BOOLEAN NOT NULL DEFAULT FALSE,
    resets BIGINT NOT NULL DEFAULT 0,
    replaces_rows BOOLEAN NOT NULL DEFAULT FALSE,
    replay JSON,
    role JSON,
    promotion JSON
);
CREATE INDEX evener_processors_family ON evener_processors (family);
-- The programs that run it, each until its lease expires.
CREATE TABLE evener_programs (
    processor TEXT NOT NULL REFERENCES evener_processors ON DELETE CASCADE,
    program BIGINT NOT NULL,
    since BIGINT NOT NULL,
    expires TIMESTAMPTZ NOT NULL,
    PRIMARY KEY (processor, program)
);
-- Its shares: the position of the next event, and the program that may handle it. After a merge, parts of a segment can
-- have different positions: `next` is the lowest then, and `token` has all.
CREATE TABLE evener_segments (
    processor TEXT NOT NULL REFERENCES evener_processors ON DELETE CASCADE,
    segment BIGINT NOT NULL,
    mask BIGINT NOT NULL,
    next BIGINT NOT NULL,
    replay_until BIGINT NOT NULL,
    epoch BIGINT NOT NULL,
    owner BIGINT,
    since BIGINT NOT NULL,
    moves_to BIGINT,
    barred JSON,
    stalled JSON,
    token JSON,
    reshape JSON,
    PRIMARY KEY (processor, segment)
);
-- Sequences of which an event failed, with the events that wait.
CREATE TABLE evener_set_aside (
    processor TEXT NOT NULL REFERENCES evener_processors ON DELETE CASCADE,
    -- A hash of the name, which may be too long for an index.
    id UUID NOT NULL,
    sequence TEXT NOT NULL,
    positions BIGINT[] NOT NULL,
    types TEXT[] NOT NULL,
    attempts BIGINT[] NOT NULL,
    replays BOOLEAN[] NOT NULL,
    cause TEXT NOT NULL,
    failed_at BIGINT NOT NULL,
    wait BIGINT NOT NULL,
    random BIGINT NOT NULL,
    dead BOOLEAN NOT NULL,
    lent_to BIGINT,
    loan_epoch BIGINT,
    revision BIGINT NOT NULL,
    PRIMARY KEY (processor, id)
);
";

/// Which events each program handles: while programs differ, the processor gets the events of all of them.
const CRITERIA: &str = "
ALTER TABLE evener_programs ADD COLUMN criteria JSON;
-- Those of programs that have ended, which may be about to start again.
CREATE TABLE evener_ended_programs (
    processor TEXT NOT NULL REFERENCES evener_processors ON DELETE CASCADE,
    criteria JSON NOT NULL,
    ended TIMESTAMPTZ NOT NULL
);
";

/// When and where the first event of a sequence failed.
const TRIED: &str = "
ALTER TABLE evener_set_aside ADD COLUMN tried JSON;
";

/// The table by which a store is found.
const TABLE: &str = "evener_versions";

/// Creates the tables, or brings them to the present version. Returns a pool whose transactions use these tables.
pub(super) async fn update(pool: Pool) -> Result<Pool, ApiError> {
    let (found, pool) =
        try_update(&pool).await.map_err(|error| unavailable(&error).doing("failed to open the tables"))?;
    if found > VERSIONS.len() {
        let message = format!(
            "the tables of the store have version {found}, and this program knows {}: a later version of Evener has \
             changed them",
            VERSIONS.len()
        );
        return Err(ApiError::new(&codes::OUTDATED, message).hint("build this program with that version of Evener"));
    }
    Ok(pool)
}

/// Returns the version of the tables, and their pool. A store that is opened on a primary stays on the primary.
async fn try_update(pool: &Pool) -> Result<(usize, Pool), sqlx::Error> {
    let transaction = pool.begin().await?;
    let pool = if transaction.is_read_only() { pool.clone() } else { pool.on_primary() };
    let (version, path) = unless(transaction.lost(), Box::pin(migrate(transaction))).await?;
    Ok((version, pool.with_path(&path)))
}

/// Returns the version of the tables, and a `search_path` that starts with their schema.
async fn migrate(mut transaction: PoolTransaction) -> Result<(usize, String), sqlx::Error> {
    sqlx::query(search_path::LOCK).execute(&mut *transaction).await?;
    let place = search_path::locate(&mut transaction, TABLE).await?;
    if let Some(warning) = &place.warning {
        tracing::warn!("{warning}");
    }
    // The user's triggers may need the rest of the path.
    let path = "SELECT set_config('search_path', quote_ident($1) || ', ' || current_setting('search_path'), true)";
    let path = sqlx::query_scalar(path).bind(&place.schema).fetch_one(&mut *transaction).await?;
    if !place.exists {
        let create = "CREATE TABLE evener_versions (version INT PRIMARY KEY, store TEXT NOT NULL)";
        sqlx::query(create).execute(&mut *transaction).await?;
        search_path::set_guests(&mut transaction, TABLE, &[]).await?;
    }
    let version = sqlx::query_scalar::<_, i64>("SELECT count(*) FROM evener_versions");
    let version = usize::try_from(version.fetch_one(&mut *transaction).await?).unwrap_or(usize::MAX);
    for (nth, statements) in (1_i32..).zip(VERSIONS).skip(version) {
        sqlx::raw_sql(statements).execute(&mut *transaction).await?;
        sqlx::query("INSERT INTO evener_versions (version, store) VALUES ($1, $2)")
            .bind(nth)
            .bind(Uuid::new_v4().to_string())
            .execute(&mut *transaction)
            .await?;
    }
    transaction.commit().await?;
    Ok((version, path))
}

/// Returns the id of the store, which was drawn when its first table was created.
pub(super) async fn store_id(pool: &Pool) -> Result<Uuid, sqlx::Error> {
    let (id,): (String,) = pool.row(sqlx::query_as("SELECT store FROM evener_versions WHERE version = 1")).await?;
    Ok(Uuid::try_parse(&id).unwrap_or_default())
}
