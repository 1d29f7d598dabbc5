//! Events in a PostgreSQL database.

mod append;
mod connection;
mod facts;
mod listener;
mod page;
mod pool;
mod pooler;
mod processors;
mod queue;
mod row;
mod schema;
mod search;

use std::{fmt, ops::ControlFlow, sync::Arc, time::Duration};

use evener_core::{
    append::{self as appends, Appended},
    criteria::Criteria,
    id::{ContextId, Position},
    limits::{Limits, Measured},
};
use futures::future::BoxFuture;
use sqlx::{Connection, Executor, PgConnection, PgPool, postgres::PgConnectOptions};
use tokio::{sync::OnceCell, time::timeout};

use self::{
    connection::{unavailable, unconnected},
    facts::Candidate,
    listener::Listener,
    pool::Pool,
    processors::{LEASE, Resources},
    queue::Queue,
};
use super::{
    EventStore,
    lookup::{has_ended, refused},
};
use crate::{
    api::{Page, Read},
    cloudevent, codes,
    error::ApiError,
};

pub use self::processors::RunningProcessor;

/// A tail without new events returns after this time. A notification can be lost with its connection, and then this is
/// how long the tail waits for the event.
const TAIL_WAIT: Duration = Duration::from_secs(5);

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
/// Tails and processors open up to six connections in addition to those of the pool, with its hooks and its current
/// connect options. For TLS, add `sslmode=verify-full` to the URL, and `sslrootcert=FILE` for a private CA.
#[derive(Clone)]
pub struct PostgresStore {
    inner: Arc<Inner>,
    /// The lease of the processors that this program runs.
    lease: Duration,
}

struct Inner {
    pool: Pool,
    queue: Arc<Queue>,
    listener: OnceCell<Listener>,
    /// What processors need, if there are any.
    resources: OnceCell<Resources>,
}

impl PostgresStore {
    /// Opens the store in the database of this pool, and creates or updates its tables. If the role of the program may
    /// not do that, let another one call this first.
    ///
    /// # Errors
    /// If the database cannot be used, or a later version of Evener has changed the tables.
    pub async fn new(pool: &PgPool) -> Result<Self, ApiError> {
        let adapted = pooler::adapt(pool).await.map_err(|error| unconnected(&error, &pool.connect_options()))?;
        let pool = schema::update(adapted).await?;
        let queue = Arc::new(Queue::new(pool.clone()));
        let (listener, resources) = (OnceCell::new(), OnceCell::new());
        Ok(Self { inner: Arc::new(Inner { pool, queue, listener, resources }), lease: LEASE })
    }

    /// Opens the store at this URL, as [`Self::new`] does, with connections of its own.
    ///
    /// # Errors
    /// If the database cannot be used, or a later version of Evener has changed the tables.
    pub async fn connect(url: &str) -> Result<Self, ApiError> {
        let options = url.parse::<PgConnectOptions>();
        let mut options = options.map_err(|error| unavailable(&error).doing("failed to read the database URL"))?;
        // The pool would retry for 30 s, and then report only that it timed out.
        let mut connected = PgConnection::connect_with(&options).await;
        // PgBouncer refuses this startup parameter by default, and the store does not need it.
        if connected.as_ref().is_err_and(|error| error.to_string().contains("extra_float_digits")) {
            options = options.extra_float_digits(None);
            connected = PgConnection::connect_with(&options).await;
        }
        let _ = connected.map_err(|error| unconnected(&error, &options))?.close().await;
        Self::new(&PgPool::connect_lazy_with(options)).await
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
        let events = request.events.clone();
        let answer = async {
            let restore = self.inner.pool.enter(transaction).await?;
            let answer = append::append(transaction, request).await?;
            transaction.execute(restore).await.map(|_| answer)
        };
        let answer = answer.await.map_err(|error| unavailable(&error))?;
        answer.map_err(|refusal| refused(refusal, &events))
    }

    async fn append(&self, request: appends::Request) -> Result<Appended, ApiError> {
        let request = checked(request)?;
        let mut compared = None;
        if !self.inner.queue.is_quick(&request) {
            let outcome = async {
                let mut transaction = self.inner.pool.begin().await?;
                let outcome = append::compare(&mut transaction, &request).await?;
                transaction.commit().await.map(|()| outcome)
            };
            match outcome.await.map_err(|error| unavailable(&error))? {
                ControlFlow::Continue(with) => compared = Some(with),
                ControlFlow::Break(answer) => return answer.map_err(|refusal| refused(refusal, &request.events)),
            }
        }
        self.inner.queue.append(Candidate { request, compared }).await
    }

    async fn read(&self, read: &Read) -> Result<Page, ApiError> {
        read.criteria.items_within(&Limits::DEFAULT)?;
        Criteria::together_within([&read.criteria], Measured::ReadCriteria)?;
        page::read(&self.inner.pool, read).await.map_err(|error| unavailable(&error))
    }

    /// Returns the listener, which is started when something needs it for the first time.
    async fn listener(&self) -> Result<&Listener, ApiError> {
        let listener = self.inner.listener.get_or_try_init(|| Listener::start(&self.inner.pool)).await;
        listener.map_err(|error| unavailable(&error))
    }

    async fn tail(&self, read: &Read) -> Result<Page, ApiError> {
        let mut appended = self.listener().await?.appended();
        let waiting = async {
            loop {
                appended.borrow_and_update();
                let page = self.read(read).await?;
                if !page.events.is_empty() || page.next > read.from || has_ended(read, &page) {
                    return Ok(page);
                }
                if appended.changed().await.is_err() {
                    return Err(ApiError::new(&codes::STOPPING, "the store was closed"));
                }
            }
        };
        let page = match timeout(TAIL_WAIT, waiting).await {
            Ok(page) => page?,
            Err(_) => self.read(read).await?,
        };
        Ok(Page { end: has_ended(read, &page), ..page })
    }
}

impl EventStore for PostgresStore {
    fn append(&self, request: appends::Request) -> BoxFuture<'_, Result<Appended, ApiError>> {
        Box::pin(self.append(request))
    }

    fn read(&self, read: Read) -> BoxFuture<'_, Result<Page, ApiError>> {
        Box::pin(async move { self.read(&read).await })
    }

    fn tail(&self, read: Read) -> BoxFuture<'_, Result<Page, ApiError>> {
        Box::pin(async move { self.tail(&read).await })
    }

    fn head(&self, context: ContextId) -> BoxFuture<'_, Result<Position, ApiError>> {
        Box::pin(async move { page::head(&self.inner.pool, context).await.map_err(|error| unavailable(&error)) })
    }

    fn tracked(&self, context: ContextId, source: String) -> BoxFuture<'_, Result<Option<u64>, ApiError>> {
        Box::pin(async move {
            let recorded = append::tracked(&self.inner.pool, context, &source).await;
            recorded.map_err(|error| unavailable(&error))
        })
    }
}

/// Returns the request as the database can store it.
fn checked(request: appends::Request) -> Result<appends::Request, ApiError> {
    let request = cloudevent::prepared(request)?;
    for (nth, event) in request.events.iter().enumerate() {
        row::check(event).map_err(|why| ApiError::new(&codes::BAD_EVENT, format!("event {nth}: {why}")))?;
    }
    Ok(request)
}

impl fmt::Debug for PostgresStore {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("PostgresStore").finish_non_exhaustive()
    }
}
