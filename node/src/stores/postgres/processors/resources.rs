//! What all processors of a store share in this program.

use std::sync::Arc;

use super::lease::Renewals;

use crate::{codes, error::ApiError, handler::Handlers, stores::postgres::pool::Pool};

/// The connections by which processors write their progress.
const CONNECTIONS: u32 = 4;

/// The threads of handlers, and connections in addition to those of the pool: handlers that use up the pool delay
/// neither progress nor the renewal of leases.
pub(in crate::stores::postgres) struct Resources {
    pub handlers: Handlers,
    /// Connections for transactions that may wait for a lock.
    pub transactions: Pool,
    pub renewals: Arc<Renewals>,
}

impl Resources {
    /// Starts the threads. Connections are opened when they are needed.
    pub(in crate::stores::postgres) fn start(pool: &Pool) -> Result<Self, ApiError> {
        let threads = std::thread::available_parallelism().map_or(2, usize::from);
        let handlers = Handlers::new(threads).map_err(|error| ApiError::new(&codes::START, error.to_string()))?;
        let renewals = Arc::new(Renewals::new(pool.additional(1)));
        Ok(Self { handlers, transactions: pool.additional(CONNECTIONS), renewals })
    }
}
