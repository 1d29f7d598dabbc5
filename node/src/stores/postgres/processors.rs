//! Processors on the events of a PostgreSQL store.
//!
//! The tables have the replicated state of a processor: its segments with their tokens and claims, the programs that
//! run it, and what it has set aside. They take the place of the cluster's log, and everything else is the same code:
//! a transaction applies commands by the rules of [`evener_core::state`], and the state machines of
//! [`evener_core::coordinator`] and [`evener_core::worker`] handle the events.
//!
//! ```text
//!   driver     the coordinator and the workers, which call handlers     driver.rs, worker.rs, run.rs
//!     | ^
//!     v |      progress, claims; the state of the tables
//!   sender     one transaction after the other                          progress.rs, table.rs, versions.rs, rows.rs
//! ```

mod driver;
mod lease;
mod message;
mod positional_ids;
mod program;
mod progress;
mod refused;
mod resources;
mod rows;
mod running_processor;
mod session;
mod table;
mod timers;
mod versions;
mod worker;

// This crate may not depend on the harness of the acceptance tests.
#[cfg(test)]
#[allow(dead_code, unreachable_pub, reason = "other tests of the harness use it")]
#[path = "../../../../tests/src/postgres.rs"]
mod server;

use std::time::Duration;

use evener_core::{
    id::{ContextId, Position},
    processor::Start,
    time::Timestamp,
};

pub(super) use self::resources::Resources;
pub use self::running_processor::RunningProcessor;
use self::{session::Sessions, table::Table};
use super::{PostgresStore, connection::unavailable, page};
use crate::{codes, error::ApiError, handler::Ready};

/// How long a program may be unreachable before others take over its segments.
pub(super) const LEASE: Duration = Duration::from_secs(10);

impl PostgresStore {
    /// Sets how long a program may be unreachable before others take over its segments: 10 s by default.
    #[must_use]
    pub fn lease(self, lease: Duration) -> Self {
        Self { lease, ..self }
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
    /// There is no cluster, and so no status page, no metrics, and none of the commands `evener processor …`: the
    /// tables `evener_segments` and `evener_set_aside` show the progress, and [`RunningProcessor`] has what an operator
    /// needs most. Each program uses the criteria and the retry policy of its own definition.
    ///
    /// # Errors
    /// If the definition is incomplete, or differs in its sequencing from the one that exists, or the database cannot
    /// be used.
    pub async fn run(&self, processor: impl Ready) -> Result<RunningProcessor, ApiError> {
        let refused = |error| ApiError::new(&codes::INVALID_CHANGE, error);
        let processor = processor.ready();
        if processor.named_contexts().iter().any(|(_, merges)| !merges.is_empty()) {
            return Err(refused("a processor of several contexts needs a node of a cluster".to_owned()));
        }
        if processor.has_components() {
            return Err(refused(
                "a processor with components needs a node of a cluster: run each of them as a separate \
                 processor"
                    .into(),
            ));
        }
        let (request, runner) = processor.into_parts().map_err(|error| refused(error.to_string()))?;
        let mut definition = request.definition;
        definition.check_new().map_err(|error| refused(error.to_string()))?;
        if let Some(time) = request.start_time {
            definition.start = Start::At(self.position_at(definition.context, time).await?);
        }
        let resources = self.inner.resources.get_or_try_init(|| async { Resources::start(&self.inner.pool) }).await?;
        let table = Table::open(resources.transactions.clone(), definition, request.promote).await?;
        let (handlers, renewals) = (resources.handlers.clone(), resources.renewals.clone());
        let sessions = Sessions { store: self.clone(), renewals, table: table.into(), runner, handlers };
        Ok(RunningProcessor::start(sessions))
    }

    /// Returns the position of the first event that was recorded at this time or later.
    async fn position_at(&self, context: ContextId, time: Timestamp) -> Result<Position, ApiError> {
        let found = async {
            let mut transaction = self.inner.pool.begin().await?;
            let head = page::head_within(&mut transaction, context).await?;
            let position = page::first_at(&mut transaction, context, head, time).await?;
            transaction.commit().await.map(|()| position)
        };
        found.await.map_err(|error| unavailable(&error))
    }
}
