//! Detects a pooler that shares server sessions among its clients, such as PgBouncer in transaction mode.

use std::collections::BTreeSet;

use sqlx::{Connection, Error, Executor, FromRow, PgConnection, PgPool};

/// How often two connections take turns to ask for their server process. A pooler goes unnoticed only if it gives each
/// connection the same process every time, and the two different ones.
const ROUNDS: usize = 4;

/// What is between a pool and its server.
pub struct Pooler {
    /// Whether connections share server sessions.
    pub is_shared: bool,
    /// Whether a session has its `search_path` from a `SET`.
    pub has_set_path: bool,
}

impl Pooler {
    /// Returns `None` if the pool is connected directly. `is_pooled` says that its sessions are shared.
    pub async fn of(pool: &PgPool, is_pooled: bool) -> Result<Option<Self>, Error> {
        let mut first = pool.acquire().await?;
        if Session::of(&mut first).await?.is_direct && !is_pooled {
            return Ok(None);
        }
        let mut connections = [first, another(pool).acquire().await?];
        connections[1].close_on_drop();
        let (mut processes, mut has_set_path) = ([BTreeSet::new(), BTreeSet::new()], false);
        // Twice in a row, for poolers that use their sessions in turn.
        for nth in [1, 1, 0, 0].repeat(ROUNDS) {
            let session = Session::of(&mut connections[nth]).await?;
            processes[nth].insert(session.process);
            has_set_path |= session.has_set_path;
        }
        let is_shared = is_pooled || processes[0] == processes[1] || processes.iter().any(|seen| seen.len() > 1);
        Ok(Some(Self { is_shared, has_set_path }))
    }
}

/// Returns a pool without named statements, if those of the program's pool would collide in shared sessions.
pub(super) async fn replacement(given: &PgPool) -> Result<Option<PgPool>, Error> {
    let is_shared = Pooler::of(given, false).await?.is_some_and(|pooler| pooler.is_shared);
    Ok((is_shared && passes_names_on(given).await?).then(|| another(given)))
}

/// Gives a [`replacement`] the program's current connect options, which may have a new password.
pub(super) fn follow(own: &PgPool, given: &PgPool) {
    own.set_connect_options((*given.connect_options()).clone().statement_cache_capacity(0));
}

fn another(pool: &PgPool) -> PgPool {
    pool.options().clone().min_connections(0).connect_lazy_with((*pool.connect_options()).clone())
}

/// Returns whether the server gets the names that sqlx gives statements. A pooler that tracks them uses its own.
async fn passes_names_on(pool: &PgPool) -> Result<bool, Error> {
    let mut connection = another(pool).acquire().await?.detach();
    let mut transaction = connection.begin().await?;
    let query = "SELECT FROM pg_prepared_statements WHERE statement = current_query() AND name LIKE 'sqlx%'";
    // It fails if the session has another client's statement of this name.
    let is_passed_on = !matches!(sqlx::query(query).fetch_optional(&mut *transaction).await, Ok(None));
    transaction.clear_cached_statements().await?;
    transaction.rollback().await?;
    Ok(is_passed_on)
}

/// The server session that has answered a query.
struct Session {
    process: i32,
    /// Whether it got a startup parameter of sqlx that poolers do not pass on.
    is_direct: bool,
    has_set_path: bool,
}

impl Session {
    /// Asks with the simple protocol, which prepares nothing.
    async fn of(connection: &mut PgConnection) -> Result<Self, Error> {
        let query = "SELECT pg_backend_pid(), bool_or(name = 'extra_float_digits' AND source = 'client'),
            bool_or(name = 'search_path' AND source = 'session') FROM pg_settings";
        let (process, is_direct, has_set_path) = FromRow::from_row(&connection.fetch_one(query).await?)?;
        Ok(Self { process, is_direct, has_set_path })
    }
}
