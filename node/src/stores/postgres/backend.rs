//! PostgreSQL as the database of a store.

use std::time::Duration;

use async_trait::async_trait;
use evener_core::{
    common::{Epoch, LogIndex, NodeId, Position, Timestamp},
    processor::Definition,
};
use futures::future::BoxFuture;
use tokio::sync::OnceCell;
use uuid::Uuid;

use super::{
    connection::{OrUnavailable, column, json, number},
    listener::Listener,
    pool::{Pool, PoolTransaction, unless},
    processors,
    renewals::Renewals,
    schema,
};
use crate::{
    error::ApiError,
    stores::database::{
        Access, CRITERIA_KEPT, Changes, Database, Events, Header, ProgramRow, Signals, Transaction, Version,
    },
};

/// The connections by which processors write their progress.
const PROGRESS_CONNECTIONS: u32 = 4;

/// The pool, and additional connections that are opened when they are needed: handlers that use up the pool delay
/// neither progress nor the renewal of leases.
pub(super) struct Backend {
    pool: Pool,
    /// The same connections, for appends.
    primary: Pool,
    progress: Pool,
    renewals: Renewals,
    listener: OnceCell<Listener>,
}

impl Backend {
    pub(super) fn new(pool: Pool) -> Self {
        let primary = pool.on_primary();
        let (progress, renewals) = (primary.additional(PROGRESS_CONNECTIONS), Renewals::new(pool.additional(1)));
        Self { pool, primary, progress, renewals, listener: OnceCell::new() }
    }
}

#[async_trait]
impl Database for Backend {
    async fn begin(&self, access: Access) -> Result<Box<dyn Transaction>, ApiError> {
        let pool = if access == Access::Read { &self.pool } else { &self.primary };
        Ok(Box::new(Open(pool.begin().await.or_unavailable()?)))
    }

    async fn signals(&self) -> Result<Signals, ApiError> {
        Ok(self.listener.get_or_try_init(|| Listener::start(&self.pool)).await.or_unavailable()?.signals())
    }

    async fn open(&self, family: &str) -> Result<Uuid, ApiError> {
        let insert = sqlx::query("INSERT INTO evener_processors (name, family) VALUES ($1, $1) ON CONFLICT DO NOTHING");
        self.progress.execute(insert.bind(family)).await.or_unavailable()?;
        schema::store_id(&self.progress).await.or_unavailable()
    }

    async fn lock(&self, family: &str, _: Access) -> Result<(Box<dyn Transaction>, Header), ApiError> {
        let mut transaction = self.progress.begin().await.or_unavailable()?;
        let row = sqlx::query_as(
            "SELECT changes, stamp, last_epoch, last_program, (extract(epoch FROM clock_timestamp()) * 1000)::bigint
            FROM evener_processors WHERE name = $1 FOR UPDATE",
        );
        let row = unless(transaction.lost(), row.bind(family).fetch_one(&mut *transaction)).await;
        let (changes, stamp, epoch, program, now) = row.or_unavailable()?;
        let header = Header {
            changes: LogIndex(number(changes)),
            stamp,
            last_epoch: Epoch(number(epoch)),
            last_program: NodeId(number(program)),
            now: Timestamp(number(now)),
        };
        Ok((Box::new(Open(transaction)), header))
    }

    async fn renew(&self, processor: &str, program: NodeId, lease: Duration) -> Result<bool, ApiError> {
        self.renewals.extend(processor, program.0, lease).await.or_unavailable()
    }

    async fn wanted(&self, processor: &Definition) -> Result<(Position, Vec<String>), ApiError> {
        let row = sqlx::query_as::<_, (Option<i64>, Vec<String>)>(
            "SELECT (SELECT next FROM evener_contexts WHERE context = $1),
                ARRAY(
                    SELECT criteria::text FROM evener_programs WHERE processor = $2 AND criteria IS NOT NULL
                    UNION SELECT criteria::text FROM evener_ended_programs
                        WHERE processor = $2 AND ended > clock_timestamp() - $3
                )",
        );
        let row = row.bind(i64::from(processor.context.0)).bind(&processor.name).bind(CRITERIA_KEPT);
        let (next, all) = self.pool.row(row).await.or_unavailable()?;
        Ok((Position(next.map_or(0, number)), all))
    }

    async fn passed(&self, processor: &str, awaits_resets: bool) -> Result<Option<Position>, ApiError> {
        let row = sqlx::query_as::<_, (Option<i64>,)>(
            "SELECT min(CASE WHEN replay->>'resets' IS NULL THEN next ELSE 0 END) FROM evener_segments
                LEFT JOIN evener_processors ON $2 AND name = processor || '/draining' WHERE processor = $1",
        );
        let (next,) = self.pool.row(row.bind(processor).bind(awaits_resets)).await.or_unavailable()?;
        Ok(next.map(number).map(Position))
    }
}

/// An open transaction.
struct Open(PoolTransaction);

#[async_trait]
impl Transaction for Open {
    fn events(&mut self) -> &mut dyn Events {
        &mut *self.0
    }

    fn lost(&self) -> BoxFuture<'static, ()> {
        self.0.lost()
    }

    async fn load(&mut self, family: &str, _: &Header) -> Result<(Vec<ProgramRow>, Vec<Version>), ApiError> {
        let programs = processors::programs(&mut self.0, family).await.or_unavailable()?;
        Ok((programs, processors::versions(&mut self.0, family).await.or_unavailable()?))
    }

    async fn define(&mut self, family: &str, processor: &Definition) -> Result<bool, ApiError> {
        let identity = (i64::from(processor.context.0), column(processor.fingerprint()));
        let found = sqlx::query_as::<_, (i64, i64)>(
            "INSERT INTO evener_processors AS known (name, family, context, fingerprint) VALUES ($1, $2, $3, $4)
                ON CONFLICT (name) DO UPDATE SET
                    context = coalesce(known.context, excluded.context),
                    fingerprint = coalesce(known.fingerprint, excluded.fingerprint)
                RETURNING context, fingerprint",
        );
        let found = found.bind(&processor.name).bind(family).bind(identity.0).bind(identity.1);
        Ok(found.fetch_one(&mut *self.0).await.or_unavailable()? == identity)
    }

    async fn register(&mut self, processor: &Definition, program: NodeId, lease: Duration) -> Result<(), ApiError> {
        let insert = sqlx::query(
            "INSERT INTO evener_programs (processor, program, since, expires, criteria)
                VALUES ($1, $2, 0, clock_timestamp() + $3 * interval '1 millisecond', $4::json)",
        );
        let insert = insert.bind(&processor.name).bind(column(program.0)).bind(column(lease.as_millis() as u64));
        insert.bind(json(&processor.criteria).or_unavailable()?).execute(&mut *self.0).await.map(drop).or_unavailable()
    }

    async fn expired(&mut self, family: &str) -> Result<Vec<NodeId>, ApiError> {
        let lost = sqlx::query_scalar::<_, i64>(
            "SELECT program FROM evener_programs WHERE expires < clock_timestamp()
                AND processor IN (SELECT name FROM evener_processors WHERE family = $1)",
        );
        let lost = lost.bind(family).fetch_all(&mut *self.0).await.or_unavailable()?;
        Ok(lost.into_iter().map(number).map(NodeId).collect())
    }

    async fn save(&mut self, family: &str, changes: &Changes) -> Result<(), ApiError> {
        processors::save(&mut self.0, family, changes).await.or_unavailable()
    }

    async fn check_constraints(&mut self) -> Result<(), ApiError> {
        sqlx::query("SET CONSTRAINTS ALL IMMEDIATE").execute(&mut *self.0).await.map(drop).or_unavailable()
    }

    async fn commit(self: Box<Self>) -> Result<(), ApiError> {
        self.0.commit().await.or_unavailable()
    }

    async fn release(self: Box<Self>) -> Result<(), ApiError> {
        // If this fails, the connection is closed, which ends the transaction too.
        let _ = self.0.rollback().await;
        Ok(())
    }
}
