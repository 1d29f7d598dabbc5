//! Events in a PostgreSQL database.

mod backend;
mod connection;
mod events;
mod hosts;
mod listener;
mod pool;
mod pooler;
mod processors;
mod renewals;
mod row;
mod schema;
mod search;
mod url;

use std::{fmt, sync::Arc, time::Duration};

use evener_core::{
    common::{ContextId, Position},
    events::append::{self as appends, Appended},
};
use futures::future::BoxFuture;
use sqlx::{Connection, Executor, PgConnection, PgPool, postgres::PgSslMode};

use self::{
    backend::Backend,
    connection::{OrUnavailable, in_time, is_tls_failure, unconnected},
    pool::Pool,
    url::Url,
};
use super::{
    EventStore,
    database::{CALL_WAIT, DatabaseStore, RunningProcessor, append_within, checked},
};
use crate::{
    api::{Page, Read},
    codes,
    error::ApiError,
    handler::Ready,
};

/// A store whose events are in a PostgreSQL database (12 or later), in the table `evener_events`, which other programs
/// may read with SQL.
///
/// Positions are gapless and in the order of the commits, so a reader that has seen an event has seen all earlier ones.
/// For this, transactions that append to one context commit one after the other. Appends that wait in this program are
/// stored together by the next transaction, each with its own answer, so the rate grows with the number of concurrent
/// appends. Conditions that search many events do so before that, and delay no other append. [`tail`](EventStore::tail)
/// waits for notifications (`LISTEN`). Behind a pooler in transaction mode, it polls every 100 ms.
///
/// ```no_run
/// use evener::{prelude::*, stores::PostgresStore};
/// use sqlx::PgPool;
///
/// #[derive(Event, Serialize, Deserialize)]
/// #[event(name = "account.credited.v1", key = account)]
/// struct Credited { account: String, cents: i64 }
///
/// # #[tokio::main]
/// # async fn main() -> Result {
/// let pool = PgPool::connect("postgres://localhost/bank").await?;
/// let store = PostgresStore::new(&pool).await?;
/// let events = Node::on(store.clone());
/// events.append("account-7", [Credited { account: "7".into(), cents: 100 }]).await?;
///
/// // In one transaction with changes of your own:
/// let mut transaction = pool.begin().await?;
/// sqlx::query("UPDATE accounts SET cents = cents + 50 WHERE name = '7'").execute(&mut *transaction).await?;
/// let credited = events.append("account-7", [Credited { account: "7".into(), cents: 50 }]).into_request()?;
/// store.append_within(&mut transaction, credited).await?;
/// transaction.commit().await?;
/// # Ok(())
/// # }
/// ```
///
/// The events are as durable and as available as the database. It needs the encoding UTF8. Several stores can share a
/// database: each is in the first schema of its pool's `search_path`.
///
/// Tails and processors open up to six connections in addition to those of the pool, and a slow statement one more,
/// with its hooks and its current connect options. For TLS, add `sslmode=verify-full` to the URL, and
/// `sslrootcert=FILE` for a private CA.
///
/// After a failover, the store replaces the connections that do not answer or lead to a standby, including the idle
/// ones of the pool.
#[derive(Clone)]
pub struct PostgresStore {
    pool: Pool,
    store: DatabaseStore,
}

impl PostgresStore {
    /// Opens the store in the database of this pool, and creates or updates its tables. If the role of the program may
    /// not do that, let another one call this first.
    ///
    /// # Errors
    /// If the database cannot be used, or a later version of Evener has changed the tables.
    pub async fn new(pool: &PgPool) -> Result<Self, ApiError> {
        Box::pin(Self::open(pool.clone().into(), false)).await
    }

    /// Opens the store at this URL, as [`Self::new`] does, with connections of its own.
    ///
    /// The URL may have several hosts, `target_session_attrs`, `connect_timeout`, `sslrootcert=system` and
    /// `pgbouncer=true`, which a pool of sqlx does not support. `ssl=true` and the options for certificates require
    /// TLS. An option that the store cannot apply, such as `channel_binding=require`, is refused.
    ///
    /// # Errors
    /// If the URL is invalid, the database cannot be used, or a later version of Evener has changed the tables.
    pub async fn connect(url: &str) -> Result<Self, ApiError> {
        let Url { hosts, is_pooled, is_mode_raised } =
            Url::parse(url).map_err(|error| error.doing("failed to read the database URL"))?;
        if matches!(hosts.all[0].get_ssl_mode(), PgSslMode::VerifyCa) {
            // In this mode sqlx takes the default provider, and panics if there is none and rustls was built with two.
            #[allow(deprecated, reason = "sqlx uses ring in the other modes too")]
            let _ = rustls::crypto::ring::default_provider().install_default();
        }
        let selected = hosts.select(Duration::MAX).await.map_err(|cause| {
            let mut error = unconnected(&cause, &hosts.all[0]);
            if is_mode_raised && is_tls_failure(&cause, &hosts.all[0]) {
                error.message.push_str(" (with `sslrootcert`, the certificate is verified)");
            }
            error
        })?;
        let pool = Pool::from(PgPool::connect_lazy_with(selected.options)).with_hosts(hosts);
        Box::pin(Self::open(pool, is_pooled)).await
    }

    async fn open(pool: Pool, is_pooled: bool) -> Result<Self, ApiError> {
        let options = pool.connections().connect_options();
        let call_wait = CALL_WAIT.max(pool.connections().options().get_acquire_timeout());
        let adapted = in_time(call_wait, Box::pin(pooler::adapt(pool, is_pooled))).await;
        let pool = schema::update(adapted.map_err(|error| unconnected(&error, &options))?).await?;
        Ok(Self { store: DatabaseStore::with_call_wait(Arc::new(Backend::new(pool.clone())), call_wait), pool })
    }

    /// Appends events within a transaction of the program: they are stored if it commits. Until then no other append to
    /// the context commits, and those that wait for more than 30 s fail, so append last.
    ///
    /// An append that is refused changes nothing, and the transaction can continue.
    ///
    /// # Errors
    /// The same as [`EventStore::append`]. Also fails if the connection is not in a transaction that sqlx has begun.
    pub async fn append_within(
        &self,
        transaction: &mut PgConnection,
        request: appends::Request,
    ) -> Result<Appended, ApiError> {
        // Otherwise the lock would end with its statement, and concurrent appends could pass the same condition.
        if !transaction.is_in_transaction() {
            let error = ApiError::new(&codes::USAGE, "the connection of `append_within` is not in a transaction");
            return Err(error.hint("pass the transaction from `pool.begin()`, or use `append`"));
        }
        let request = checked(request)?;
        let restore = self.pool.enter(transaction).await.or_unavailable()?;
        let answer = append_within(transaction, request).await?;
        transaction.execute(restore).await.or_unavailable()?;
        answer
    }

    /// Sets how long a program may be unreachable before others take over its segments: 10 s by default.
    #[must_use]
    pub fn lease(self, lease: Duration) -> Self {
        Self { store: self.store.lease(lease), ..self }
    }

    /// Runs a processor on the events of this store: the same definition as on a node.
    ///
    /// Any number of programs can run it. They share its segments evenly, and take over those of a program that ends or
    /// is lost. Events of one sequence are handled in order, each at least once; a sequence that fails is set aside and
    /// tried again on the processor's schedule. The events that handlers [emit](crate::Emit) are stored exactly once,
    /// and what they write through a `Checkpoint` takes effect exactly once.
    ///
    /// Any of these programs can [split](RunningProcessor::split) and [merge](RunningProcessor::merge) segments. The
    /// next [version](crate::Processor::version) of a processor runs alongside the current one until it is
    /// [promoted](RunningProcessor::promote).
    ///
    /// ```no_run
    /// use evener::{prelude::*, stores::PostgresStore};
    ///
    /// # #[derive(Event, Serialize, Deserialize)]
    /// # #[event(name = "order.paid.v1", key = order)]
    /// # struct Paid { order: u64 }
    /// async fn ship(event: Paid) -> Result {
    ///     println!("order {} was paid", event.order);
    ///     Ok(())
    /// }
    ///
    /// # async fn example(pool: sqlx::PgPool) -> Result {
    /// let store = PostgresStore::new(&pool).await?;
    /// let shipping = store.run(Processor::new("shipping").on(ship)).await?;
    /// tokio::signal::ctrl_c().await?;
    /// shipping.stop().await;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Limitations
    ///
    /// There is no cluster, and so no console, no metrics, and none of the commands `evener processor …`: the
    /// tables `evener_segments` and `evener_set_aside` show the progress, and [`RunningProcessor`] has what an operator
    /// needs most. Each program uses the criteria and the retry policy of its own definition.
    ///
    /// # Errors
    /// If the definition is incomplete, or differs in its sequencing from the one that exists, or the database cannot
    /// be used.
    pub async fn run(&self, processor: impl Ready) -> Result<RunningProcessor, ApiError> {
        self.store.run(processor).await
    }
}

impl EventStore for PostgresStore {
    fn append(&self, request: appends::Request) -> BoxFuture<'_, Result<Appended, ApiError>> {
        self.store.append(request)
    }

    fn read(&self, read: Read) -> BoxFuture<'_, Result<Page, ApiError>> {
        self.store.read(read)
    }

    fn tail(&self, read: Read) -> BoxFuture<'_, Result<Page, ApiError>> {
        self.store.tail(read)
    }

    fn read_with_stubs(&self, read: Read) -> BoxFuture<'_, Result<Page, ApiError>> {
        self.store.read_with_stubs(read)
    }

    fn tail_with_stubs(&self, read: Read) -> BoxFuture<'_, Result<Page, ApiError>> {
        self.store.tail_with_stubs(read)
    }

    fn head(&self, context: ContextId) -> BoxFuture<'_, Result<Position, ApiError>> {
        self.store.head(context)
    }

    fn tracked(&self, context: ContextId, source: String) -> BoxFuture<'_, Result<Option<u64>, ApiError>> {
        self.store.tracked(context, source)
    }
}

impl fmt::Debug for PostgresStore {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("PostgresStore").finish_non_exhaustive()
    }
}

#[cfg(test)]
pub(super) fn database_of(pool: PgPool) -> Arc<dyn super::database::Database> {
    Arc::new(Backend::new(pool.into()))
}
