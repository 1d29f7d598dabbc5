//! The tables of an exact projection, in a PostgreSQL schema that exists for one measurement.

use std::time::Duration;

use evener::prelude::{Checkpoint, Position, Processor, Raw};
use evener_core::processor::capacity::SLOTS;
use sqlx::{
    AssertSqlSafe, ConnectOptions, Postgres,
    postgres::{PgConnectOptions, PgPoolOptions},
};
use tokio::time::sleep;
use uuid::Uuid;

/// See the [module](self).
pub(super) struct Schema {
    name: String,
    options: PgConnectOptions,
}

impl Schema {
    /// Creates a new schema in the database at `url`.
    pub(super) async fn create(url: &str) -> Result<Self, String> {
        // sqlx takes any scheme, and connects to a local server if it finds no host.
        if !url.starts_with("postgres://") && !url.starts_with("postgresql://") {
            return Err("--postgres needs a URL such as postgres://USER@HOST/DATABASE".into());
        }
        let name = format!("evener_bench_{}", Uuid::new_v4().simple());
        let options: PgConnectOptions = url.parse().map_err(|error| format!("--postgres is not valid: {error}"))?;
        let schema = Self { options: options.options([("search_path", &name)]), name };
        let create = format!("CREATE SCHEMA {0}; CREATE TABLE {0}.handled (position BIGINT PRIMARY KEY)", schema.name);
        schema.execute(create).await.map_err(|error| format!("failed to create a schema in PostgreSQL: {error}"))?;
        Ok(schema)
    }

    /// Returns the processor of one worker, which inserts a row for each event and then waits.
    pub(super) fn projection(&self, name: &str, wait: Duration) -> Processor {
        let call = move |_: Raw, position: Position, mut database: Checkpoint<Postgres>| async move {
            let insert = sqlx::query("INSERT INTO handled VALUES ($1)").bind(position.0.cast_signed());
            insert.execute(&mut *database).await?;
            sleep(wait).await;
            Ok::<_, evener::Error>(())
        };
        // Claims need connections too.
        let pool = PgPoolOptions::new().max_connections(SLOTS + 4).connect_lazy_with(self.options.clone());
        Processor::new(name).on_any(call).with_state(pool)
    }

    /// Drops the schema with its tables.
    pub(super) async fn remove(self) -> Result<(), String> {
        let removed = self.execute(format!("DROP SCHEMA {} CASCADE", self.name)).await;
        removed.map_err(|error| format!("failed to drop the schema {} in PostgreSQL: {error}", self.name))
    }

    async fn execute(&self, statements: String) -> sqlx::Result<()> {
        sqlx::raw_sql(AssertSqlSafe(statements)).execute(&mut self.options.connect().await?).await.map(drop)
    }
}
