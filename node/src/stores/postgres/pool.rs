//! The connections of a store.
//!
//! A pooler in transaction mode may give each transaction another server session, and sqlx prepares and executes a
//! statement in two round trips. So every statement runs in a transaction, which also selects the store's schema. This
//! type deliberately does not implement `Executor`.
//!
//! After a failover, connections may neither answer nor close, or lead to a server that has become a standby. A
//! transaction notices both when it begins, and replaces all idle connections then.

mod transaction;

use std::{sync::Arc, time::Duration};

use evener_api::internal::search_path::literal;
use evener_core::backoff::doubled;
use futures::FutureExt;
use sqlx::{
    AssertSqlSafe, Error, Executor, FromRow, PgConnection, PgPool, Postgres, Row,
    postgres::{PgArguments, PgRow},
    query::{Query, QueryAs},
};
use tokio::{
    sync::Mutex,
    time::{Instant, timeout},
};

pub(super) use self::transaction::{PoolTransaction, unless};
use super::hosts::{Hosts, rereading_files};

/// How long a connection may take for an answer that needs no work.
pub(super) const ANSWER_WAIT: Duration = Duration::from_secs(3);
/// The wait doubles with each new connection up to this, in case the server is only slow.
pub(super) const ATTEMPT_WAIT_MAX: Duration = Duration::from_secs(10);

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
    /// Whether a read-only session is a sign of a failover.
    needs_primary: bool,
    shared: Arc<Shared>,
}

/// What all pools of a store share.
#[derive(Default)]
struct Shared {
    /// The hosts to choose from, if the store was opened with a URL.
    hosts: Option<Hosts>,
    /// Held while a host is selected.
    selecting: Mutex<()>,
    /// Held while a connection asks about a slow transaction.
    probing: Mutex<()>,
}

impl From<PgPool> for Pool {
    fn from(given: PgPool) -> Self {
        Self { given, own: None, path: None, is_behind_pooler: false, needs_primary: false, shared: Arc::default() }
    }
}

impl Pool {
    /// Lets the pool move to another one of these hosts.
    pub(super) fn with_hosts(self, hosts: Hosts) -> Self {
        Self { shared: Arc::new(Shared { hosts: Some(hosts), ..Shared::default() }), ..self }
    }

    /// Returns a handle on the same connections that avoids read-only sessions.
    pub(super) fn on_primary(&self) -> Self {
        Self { needs_primary: true, ..self.clone() }
    }

    /// Returns whether it avoids read-only sessions.
    pub(super) const fn needs_primary(&self) -> bool {
        self.needs_primary
    }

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

    /// Begins a transaction. If only a read-only server answers, it can still read.
    pub(super) async fn begin(&self) -> Result<PoolTransaction, Error> {
        let transaction = self.begin_on_any().boxed().await?;
        if !(self.needs_primary && transaction.is_read_only()) {
            return Ok(transaction);
        }
        transaction.discard();
        self.close_idle();
        self.find_server(ANSWER_WAIT).await?;
        self.begin_on_any().boxed().await
    }

    /// Begins a transaction on a connection that answers.
    async fn begin_on_any(&self) -> Result<PoolTransaction, Error> {
        let (begun, mut wait) = (Instant::now(), ANSWER_WAIT);
        // Another host or a renewed certificate may help against any error, so that is tried once.
        let mut has_other_options = self.shared.hosts.is_some();
        loop {
            let error = match self.try_begin(wait).await {
                Ok(transaction) => return Ok(transaction),
                Err(error) => error,
            };
            self.close_idle();
            let _ = self.find_server(wait).await;
            let may_help = matches!(error, Error::PoolTimedOut) || std::mem::take(&mut has_other_options);
            if !may_help || begun.elapsed() >= self.given.options().get_acquire_timeout() {
                return Err(error);
            }
            wait = doubled(wait, 1, ATTEMPT_WAIT_MAX);
        }
    }

    async fn try_begin(&self, wait: Duration) -> Result<PoolTransaction, Error> {
        let pool = self.connections();
        // A caller that waits for its turn keeps its place in the queue.
        let is_busy = pool.num_idle() == 0 && pool.size() >= pool.options().get_max_connections();
        let acquired = timeout(if is_busy { Duration::MAX } else { wait }, pool.acquire().boxed()).await;
        let connection = acquired.map_err(|_| Error::PoolTimedOut)??;
        PoolTransaction::begin(self.clone(), connection, wait).await
    }

    /// Closes the idle connections. If one has failed, each of the others would probably take as long to fail.
    pub(super) fn close_idle(&self) {
        let pool = self.connections();
        for connection in (0..pool.num_idle()).filter_map(|_| pool.try_acquire()) {
            drop(connection.detach());
        }
    }

    /// Selects the host of new connections, which read the certificate files again, if the store has a URL. Each host
    /// gets at most `wait` to answer.
    pub(super) async fn find_server(&self, wait: Duration) -> Result<(), Error> {
        let Some(hosts) = &self.shared.hosts else { return Ok(()) };
        if !hosts.has_choice() {
            self.given.set_connect_options(rereading_files(&self.given.connect_options()));
            return Ok(());
        }
        let Ok(_turn) = self.shared.selecting.try_lock() else {
            drop(self.shared.selecting.lock().await);
            return Ok(());
        };
        let selected = hosts.select(wait).await?;
        // The primary may only be slow.
        if !(self.needs_primary && selected.is_fallback) {
            self.given.set_connect_options(selected.options);
        }
        Ok(())
    }

    /// Runs one statement.
    pub(super) async fn execute(&self, query: Query<'_, Postgres, PgArguments>) -> Result<(), Error> {
        let mut transaction = self.begin().await?;
        unless(transaction.lost(), query.execute(&mut *transaction)).await?;
        unless(transaction.lost(), transaction.commit()).await
    }

    /// Returns the only row of a query.
    pub(super) async fn row<T>(&self, query: QueryAs<'_, Postgres, T, PgArguments>) -> Result<T, Error>
    where
        T: for<'r> FromRow<'r, PgRow> + Send + Unpin,
    {
        let mut transaction = self.begin().await?;
        let row = unless(transaction.lost(), query.fetch_one(&mut *transaction)).await?;
        unless(transaction.lost(), transaction.commit()).await.map(|()| row)
    }
}

fn set_local_path(path: &str) -> String {
    format!("SELECT WHERE set_config('search_path', {}, true) IS NULL", literal(path))
}
