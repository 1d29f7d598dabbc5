//! The connections of a store.
//!
//! A pooler in transaction mode may give each transaction another server session, and sqlx prepares and executes a
//! statement in two round trips. So every statement runs in a transaction, which also selects the store's schema. This
//! type deliberately does not implement `Executor`.

use std::sync::Arc;

use sqlx::{
    AssertSqlSafe, Decode, Error, Executor, FromRow, PgConnection, PgPool, Postgres, Row, Transaction, Type,
    postgres::{PgArguments, PgRow},
    query::{Query, QueryAs, QueryScalar},
};

use crate::handler::search_path::literal;

/// Begins a transaction in which each statement sees what others have committed before it. If the program is frozen,
/// the database ends the transaction, so that others can take its locks.
const BEGIN: &str = "BEGIN ISOLATION LEVEL READ COMMITTED; SET LOCAL idle_in_transaction_session_timeout = '5s'";

/// A cached plan that was made while a table was small would keep scanning that table as it grows.
const FRESH_PLANS: &str = "SET LOCAL plan_cache_mode = force_custom_plan";

/// The program's pool, or further connections that are set up in the same way.
#[derive(Clone)]
pub(super) struct Pool {
    given: PgPool,
    /// The connections that are used instead of the given ones.
    own: Option<PgPool>,
    /// The `search_path` of all transactions.
    path: Option<Arc<str>>,
    is_behind_pooler: bool,
}

impl From<PgPool> for Pool {
    fn from(given: PgPool) -> Self {
        Self { given, own: None, path: None, is_behind_pooler: false }
    }
}

impl Pool {
    /// Returns a separate pool of this size, with the hooks, timeouts and connect options of the program's pool.
    pub(super) fn additional(&self, connections: u32) -> Self {
        let options = self.given.options().clone().min_connections(0).max_connections(connections);
        Self { own: Some(options.connect_lazy_with((*self.given.connect_options()).clone())), ..self.clone() }
    }

    /// Returns a pool that keeps no prepared statements, whose names would collide in a shared server session.
    pub(super) fn behind_pooler(&self) -> Self {
        Self { is_behind_pooler: true, ..self.additional(self.given.options().get_max_connections()) }
    }

    /// Returns whether connections share server sessions.
    pub(super) const fn is_behind_pooler(&self) -> bool {
        self.is_behind_pooler
    }

    /// Sets the `search_path` of all transactions.
    pub(super) fn with_path(self, path: &str) -> Self {
        Self { path: Some(path.into()), ..self }
    }

    /// Returns the underlying pool. Do not keep it: each call passes on the program's current connect options.
    pub(super) fn connections(&self) -> &PgPool {
        let Some(own) = &self.own else { return &self.given };
        let options = (*self.given.connect_options()).clone();
        own.set_connect_options(if self.is_behind_pooler { options.statement_cache_capacity(0) } else { options });
        own
    }

    /// Returns the statement that selects the store's schema until the transaction ends. It returns no row.
    pub(super) fn set_path(&self) -> String {
        self.path.as_deref().map(set_local_path).unwrap_or_default()
    }

    /// Applies the store's settings to a transaction of the program. Returns the statements that undo this.
    pub(super) async fn enter(&self, transaction: &mut PgConnection) -> Result<AssertSqlSafe<String>, Error> {
        let show = "SELECT current_setting('search_path'), current_setting('plan_cache_mode')";
        let before =
            transaction.fetch_one(AssertSqlSafe(format!("{show}; {FRESH_PLANS}; {}", self.set_path()))).await?;
        let (set_path, mode) = (set_local_path(before.try_get(0)?), literal(before.try_get(1)?));
        Ok(AssertSqlSafe(format!("{set_path}; SET LOCAL plan_cache_mode = {mode}")))
    }

    /// Begins a transaction.
    pub(super) async fn begin(&self) -> Result<Transaction<'static, Postgres>, Error> {
        self.connections().begin_with(AssertSqlSafe(format!("{BEGIN}; {FRESH_PLANS}; {}", self.set_path()))).await
    }

    /// Runs one statement.
    pub(super) async fn execute(&self, query: Query<'_, Postgres, PgArguments>) -> Result<(), Error> {
        let mut transaction = self.begin().await?;
        query.execute(&mut *transaction).await?;
        transaction.commit().await
    }

    /// Returns the only row of a query.
    pub(super) async fn row<T>(&self, query: QueryAs<'_, Postgres, T, PgArguments>) -> Result<T, Error>
    where
        T: for<'r> FromRow<'r, PgRow> + Send + Unpin,
    {
        let mut transaction = self.begin().await?;
        let row = query.fetch_one(&mut *transaction).await?;
        transaction.commit().await.map(|()| row)
    }

    /// Returns the only value of a query.
    pub(super) async fn value<T>(&self, query: QueryScalar<'_, Postgres, T, PgArguments>) -> Result<T, Error>
    where
        T: for<'r> Decode<'r, Postgres> + Type<Postgres> + Send + Unpin,
    {
        let mut transaction = self.begin().await?;
        let value = query.fetch_one(&mut *transaction).await?;
        transaction.commit().await.map(|()| value)
    }
}

fn set_local_path(path: &str) -> String {
    format!("SELECT WHERE set_config('search_path', {}, true) IS NULL", literal(path))
}
