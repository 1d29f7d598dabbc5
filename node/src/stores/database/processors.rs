//! Processors on the events of a database.
//!
//! The tables have the replicated state of a processor: its segments with their tokens and claims, the programs that
//! run it, and what it has set aside. They take the place of the cluster's log, and everything else is the same code:
//! a transaction applies commands by the rules of [`evener_core::state`], and the state machines of
//! [`evener_core::coordinator`] and [`evener_core::segment_worker`] handle the events.
//!
//! ```text
//!   driver     the coordinator and the workers, which call handlers     driver.rs, worker.rs
//!     | ^
//!     v |      progress, claims; the state of the tables
//!   sender     one transaction after the other                          progress.rs, emitted.rs, table.rs
//! ```

mod driver;
mod emitted;
mod lease;
mod message;
mod program;
mod progress;
mod refused;
mod running_processor;
mod session;
mod table;
mod timers;
mod worker;

// This crate may not depend on the harness of the acceptance tests.
#[cfg(test)]
#[cfg(feature = "postgres")]
#[allow(dead_code, unreachable_pub, reason = "other tests of the harness use it")]
#[path = "../../../../tests/src/postgres.rs"]
mod server;

use std::{sync::Arc, time::Duration};

use evener_api::internal::{Handlers, has_components, named_contexts};
use evener_core::processor::Start;
use tokio::sync::OnceCell;

pub use self::running_processor::RunningProcessor;
use self::{session::Sessions, table::Table};
use super::{backend::Database, page};
use crate::{codes, error::ApiError, handler::Processor};

/// How long a program may be unreachable before others take over its segments.
pub(super) const LEASE: Duration = Duration::from_secs(10);

/// What all processors of a store share in this program.
pub(super) struct Processors {
    database: Arc<dyn Database>,
    /// The threads of handlers, which start with the first processor.
    handlers: OnceCell<Handlers>,
}

impl Processors {
    pub(super) fn new(database: Arc<dyn Database>) -> Self {
        Self { database, handlers: OnceCell::new() }
    }

    pub(super) async fn run(&self, processor: Processor, lease: Duration) -> Result<RunningProcessor, ApiError> {
        let refused = |error| ApiError::new(&codes::INVALID_CHANGE, error);
        if named_contexts(&processor).iter().any(|(_, merges)| !merges.is_empty()) {
            return Err(refused("a processor of several contexts needs a node of a cluster".to_owned()));
        }
        if has_components(&processor) {
            return Err(refused(
                "a processor with components needs a node of a cluster: run each of them as a separate \
                 processor"
                    .into(),
            ));
        }
        let (request, runner) = processor.into_parts().map_err(|error| refused(error.to_string()))?;
        if runner.emit_to().is_some() {
            return Err(refused("a processor with `emit_to` needs a node of a cluster".into()));
        }
        if request.stubs {
            return Err(refused("a processor that gets stubs needs a node of a cluster".into()));
        }
        let mut definition = request.definition;
        definition.check_new().map_err(|error| refused(error.to_string()))?;
        if let Some(time) = request.start_time {
            definition.start = Start::At(page::position_at(&*self.database, definition.context, time).await?);
        }
        let threads = std::thread::available_parallelism().map_or(2, usize::from);
        let handlers = self.handlers.get_or_try_init(|| async { Handlers::new(threads) }).await;
        let handlers = handlers.map_err(|error| ApiError::new(&codes::START, error.to_string()))?.clone();
        let table = Table::open(self.database.clone(), definition, request.promote).await?;
        Ok(RunningProcessor::start(Sessions { lease, table: table.into(), runner, handlers }))
    }
}
