//! Axon's two event stores. Both serve the same events of a context, and their tokens are Evener's positions.

mod log;

mod aggregate;
mod permits;
mod time_index;
mod transaction;

mod dcb_service;
mod event_service;
mod scheduler;

use std::sync::Arc;

use crate::{
    proto::event::{
        dcb::dcb_event_store_server::DcbEventStoreServer, event_scheduler_server::EventSchedulerServer,
        event_store_server::EventStoreServer,
    },
    service,
};

/// Returns the routes of both stores, and of the scheduler.
pub(crate) fn routes() -> axum::Router {
    let times = Arc::new(time_index::TimeIndex::default());
    service::routes(EventStoreServer::new(event_service::Service { times: times.clone() }))
        .merge(service::routes(DcbEventStoreServer::new(dcb_service::Service { times })))
        .merge(service::routes(EventSchedulerServer::new(scheduler::Service)))
}
