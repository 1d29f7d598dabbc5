//! Reads and writes the rows of processors.
//!
//! [`VersionRow::draining`] is the `replay` of a row `NAME/draining`, and a row `NAME/deadline` stands for
//! [`VersionRow::has_default_deadline`]. A new column would need privileges that existing roles lack.

use evener_core::common::NodeId;
use serde::de::DeserializeOwned;
use sqlx::{Error, PgConnection};
use uuid::Uuid;

use super::connection::{column, json, number, rows};
use crate::stores::database::{CRITERIA_KEPT, Changes, ProgramRow, Version, VersionChanges, VersionRow};

/// Reads the programs that run any version of a processor.
pub(super) async fn programs(connection: &mut PgConnection, family: &str) -> Result<Vec<ProgramRow>, Error> {
    let rows = sqlx::query_as::<_, (String, i64)>(
        "SELECT processor, program FROM evener_programs
            WHERE processor IN (SELECT name FROM evener_processors WHERE family = $1)",
    );
    let rows = rows.bind(family).fetch_all(connection).await?;
    let program = |(processor, program)| ProgramRow { processor, program: NodeId(number(program)) };
    Ok(rows.into_iter().map(program).collect())
}

/// Reads all versions of a processor.
pub(super) async fn versions(connection: &mut PgConnection, family: &str) -> Result<Vec<Version>, Error> {
    let mut versions = Vec::new();
    for row in select::<VersionRow>(connection, VERSIONS, family).await? {
        let segments = select(connection, SEGMENTS, &row.name).await?;
        let set_aside = select(connection, SET_ASIDE, &row.name).await?;
        versions.push(Version { row, segments, set_aside });
    }
    Ok(versions)
}

async fn select<T: DeserializeOwned>(
    connection: &mut PgConnection,
    query: &'static str,
    name: &str,
) -> Result<Vec<T>, Error> {
    rows(sqlx::query_scalar(query).bind(name).fetch_one(connection).await?)
}

const VERSIONS: &str = "
    SELECT json_agg(found)::text FROM (
        SELECT own.*, (SELECT replay FROM evener_processors WHERE name = own.name || '/draining') AS draining,
            EXISTS (SELECT FROM evener_processors WHERE name = own.name || '/deadline') AS has_default_deadline
        FROM evener_processors AS own WHERE family = $1 AND fingerprint IS NOT NULL
    ) AS found";
const SEGMENTS: &str = "SELECT json_agg(found)::text FROM evener_segments AS found WHERE processor = $1";
const SET_ASIDE: &str = "SELECT json_agg(found)::text FROM evener_set_aside AS found WHERE processor = $1";

pub(super) async fn save(connection: &mut PgConnection, family: &str, changes: &Changes) -> Result<(), Error> {
    let Changes { header, versions, ended, is_public } = changes;
    for version in versions {
        save_parts(connection, version).await?;
        if let Some(row) = &version.row {
            save_version(connection, row, version.replaces_draining).await?;
        }
    }
    if !ended.is_empty() {
        let ended: Vec<_> = ended.iter().map(|program| column(program.0)).collect();
        sqlx::query(END_PROGRAMS).bind(family).bind(ended).bind(CRITERIA_KEPT).execute(&mut *connection).await?;
    }
    let saved = sqlx::query(
        "UPDATE evener_processors SET changes = $2, stamp = $3, last_epoch = $4, last_program = $5 WHERE name = $1",
    );
    let saved = saved.bind(family).bind(column(header.changes.0)).bind(header.stamp);
    let saved = saved.bind(column(header.last_epoch.0)).bind(column(header.last_program.0));
    saved.execute(&mut *connection).await?;
    if *is_public {
        sqlx::query("SELECT pg_notify('evener_processors', '')").execute(&mut *connection).await?;
    }
    Ok(())
}

/// Writes the segments of a version, and what it has set aside.
async fn save_parts(connection: &mut PgConnection, version: &VersionChanges) -> Result<(), Error> {
    let VersionChanges { name, segments, set_aside, .. } = version;
    let merged: Vec<_> = version.removed_segments.iter().copied().map(i64::from).collect();
    let gone: Vec<_> = version.removed_set_aside.iter().map(Uuid::to_string).collect();
    if !merged.is_empty() {
        let deleted = sqlx::query("DELETE FROM evener_segments WHERE processor = $1 AND segment = ANY($2)");
        deleted.bind(name).bind(&merged).execute(&mut *connection).await?;
    }
    if !gone.is_empty() {
        let deleted = sqlx::query("DELETE FROM evener_set_aside WHERE processor = $1 AND id = ANY($2::text[]::uuid[])");
        deleted.bind(name).bind(&gone).execute(&mut *connection).await?;
    }
    if !segments.is_empty() {
        sqlx::query(SAVE_SEGMENTS).bind(name).bind(json(segments)?).execute(&mut *connection).await?;
    }
    if !set_aside.is_empty() {
        sqlx::query(SAVE_SET_ASIDE).bind(name).bind(json(set_aside)?).execute(&mut *connection).await?;
    }
    Ok(())
}

async fn save_version(connection: &mut PgConnection, row: &VersionRow, replaces_draining: bool) -> Result<(), Error> {
    // A deleted processor of this name may have left these rows behind.
    if replaces_draining {
        let (name, deadline) = (format!("{}/draining", row.name), format!("{}/deadline", row.name));
        let delete = sqlx::query("DELETE FROM evener_processors WHERE name IN ($1, $2)");
        delete.bind(&name).bind(&deadline).execute(&mut *connection).await?;
        if row.has_default_deadline {
            let insert = sqlx::query("INSERT INTO evener_processors (name, family) VALUES ($1, $1)");
            insert.bind(&deadline).execute(&mut *connection).await?;
        }
        if let Some(draining) = &row.draining {
            let insert = sqlx::query("INSERT INTO evener_processors (name, family, replay) VALUES ($1, $1, $2::json)");
            insert.bind(&name).bind(json(draining)?).execute(&mut *connection).await?;
        }
    }
    let saved = sqlx::query(
        "UPDATE evener_processors SET changed = $2, skipped = $3, paused = $4, resets = $5, replaces_rows = $6,
            replay = $7::json, role = $8::json, promotion = $9::json WHERE name = $1",
    );
    saved
        .bind(&row.name)
        .bind(column(row.changed.0))
        .bind(column(row.skipped))
        .bind(row.paused)
        .bind(column(row.resets))
        .bind(row.replaces_rows)
        .bind(row.replay.as_ref().map(json).transpose()?)
        .bind(json(&row.role)?)
        .bind(row.promotion.as_ref().map(json).transpose()?)
        .execute(connection)
        .await?;
    Ok(())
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

const END_PROGRAMS: &str = "
    WITH gone AS (
        DELETE FROM evener_programs WHERE program = ANY($2)
            AND processor IN (SELECT name FROM evener_processors WHERE family = $1)
            RETURNING processor, criteria
    ), forgotten AS (
        DELETE FROM evener_ended_programs WHERE ended < clock_timestamp() - $3
    )
    INSERT INTO evener_ended_programs (processor, criteria, ended)
        SELECT processor, criteria, clock_timestamp() FROM gone WHERE criteria IS NOT NULL";
