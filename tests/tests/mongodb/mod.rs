//! The store against real servers. A server takes seconds to start, so each test runs several checks on its own.

#[path = "../../../node/tests/stores/conformance/mod.rs"]
mod conformance;
#[allow(dead_code, reason = "the tests of PostgreSQL use it")]
#[path = "../../../node/tests/stores/relay.rs"]
mod relay;
mod server;

mod connections;
mod copy;
mod events;
mod failover;
mod fixture;
mod processors;

use conformance::{event, request};
use evener_mongodb::MongoStore;
use server::Mongo;

/// Opens the store in a database, as one program.
async fn open(servers: &Mongo, database: &str) -> MongoStore {
    MongoStore::connect(&servers.url(database)).await.unwrap()
}
