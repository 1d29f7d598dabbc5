//! Keeps Evener's own statements independent of the settings that a handler changes on its connection: PostgreSQL's
//! `search_path` and role. The handler's settings are in force again at the commit, for its deferred triggers.

use std::marker::PhantomData;
#[cfg(feature = "postgres")]
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

use sqlx::{AssertSqlSafe, Error};

/// What a store has learned about the connections of its pool.
pub(super) struct Settings<DB> {
    /// The `search_path` and the role before any handler has run.
    #[cfg(feature = "postgres")]
    first: tokio::sync::OnceCell<(String, String)>,
    /// The quoted schema of the tables, once they exist.
    schema: parking_lot::Mutex<Option<String>>,
    /// Whether a handler may take a role that cannot write the tables.
    #[cfg(feature = "postgres")]
    changes_role: AtomicBool,
    database: PhantomData<fn(DB)>,
}

impl<DB> Settings<DB> {
    pub(super) fn new() -> Self {
        Self {
            #[cfg(feature = "postgres")]
            first: tokio::sync::OnceCell::new(),
            schema: parking_lot::Mutex::default(),
            #[cfg(feature = "postgres")]
            changes_role: AtomicBool::new(false),
            database: PhantomData,
        }
    }

    /// Adds the schema to the first table that a statement names.
    pub(super) fn qualify(&self, statement: &str) -> AssertSqlSafe<String> {
        AssertSqlSafe(match &*self.schema.lock() {
            Some(schema) => statement.replacen(" evener_", &format!(" {schema}.evener_"), 1),
            None => statement.into(),
        })
    }
}

/// SQLite has neither setting.
#[cfg(feature = "sqlite")]
#[expect(clippy::unused_self, clippy::unused_async, reason = "the signatures are those for PostgreSQL")]
impl Settings<sqlx::Sqlite> {
    pub(super) async fn learn(&self, _: &mut sqlx::SqliteConnection) -> Result<(), Error> {
        Ok(())
    }

    pub(super) async fn prepare_claim(&self, _: &mut sqlx::SqliteConnection, _: &[&str]) -> Result<(), Error> {
        Ok(())
    }

    pub(super) async fn take_own_role(&self, _: &mut sqlx::SqliteConnection) -> Result<Option<String>, Error> {
        Ok(None)
    }

    pub(super) async fn return_role(&self, _: &mut sqlx::SqliteConnection, _: Option<String>) -> Result<(), Error> {
        Ok(())
    }

    pub(super) const fn may_be_of_role(&self, _: &Error) -> bool {
        false
    }
}

#[cfg(feature = "postgres")]
impl Settings<sqlx::Postgres> {
    /// Learns the settings and the schema before the first handler runs.
    pub(super) async fn learn(&self, connection: &mut sqlx::PgConnection) -> Result<(), Error> {
        if self.schema.lock().is_some() {
            return Ok(());
        }
        self.first(connection).await?;
        self.find_schema(connection).await
    }

    /// Gives the transaction of a claim the first settings, and creates the tables unless they exist.
    pub(super) async fn prepare_claim(
        &self,
        connection: &mut sqlx::PgConnection,
        tables: &[&'static str],
    ) -> Result<(), Error> {
        let (path, role) = self.first(connection).await?;
        let set = sqlx::query("SELECT set_config('search_path', $1, true), set_config('role', $2, true)");
        set.bind(path).bind(role).execute(&mut *connection).await?;
        crate::handler::search_path::ensure(connection, "evener_checkpoints", tables).await?;
        self.find_schema(connection).await
    }

    /// Takes the first role if handlers are known to change it, and returns the handler's.
    pub(super) async fn take_own_role(&self, connection: &mut sqlx::PgConnection) -> Result<Option<String>, Error> {
        let Some((_, own)) = self.first.get().filter(|_| self.changes_role.load(Relaxed)) else { return Ok(None) };
        let role = sqlx::query_scalar("SELECT current_setting('role')").fetch_one(&mut *connection).await?;
        self.return_role(connection, Some(own.clone())).await?;
        Ok(Some(role))
    }

    /// Sets a role for the rest of the transaction.
    pub(super) async fn return_role(
        &self,
        connection: &mut sqlx::PgConnection,
        role: Option<String>,
    ) -> Result<(), Error> {
        let Some(role) = role else { return Ok(()) };
        sqlx::query("SELECT set_config('role', $1, true)").bind(role).execute(connection).await.map(drop)
    }

    /// Returns whether a failure to store the progress is a missing privilege, which the first role may have. Changing
    /// the role costs three round trips, so it begins only after such a failure.
    pub(super) fn may_be_of_role(&self, error: &Error) -> bool {
        let is_denied = error.as_database_error().and_then(|it| it.code()).is_some_and(|code| code == "42501");
        self.changes_role.fetch_or(is_denied, Relaxed);
        is_denied
    }

    async fn first(&self, connection: &mut sqlx::PgConnection) -> Result<&(String, String), Error> {
        let read = "SELECT current_setting('search_path'), current_setting('role')";
        self.first.get_or_try_init(|| sqlx::query_as(read).fetch_one(connection)).await
    }

    async fn find_schema(&self, connection: &mut sqlx::PgConnection) -> Result<(), Error> {
        let find =
            "SELECT relnamespace::regnamespace::text FROM pg_class WHERE oid = to_regclass('evener_checkpoints')";
        let schema = sqlx::query_scalar(find).fetch_optional(connection).await?;
        *self.schema.lock() = schema;
        Ok(())
    }
}
