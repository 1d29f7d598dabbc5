//! The gRPC connections of a client that are not in use.

use std::{
    sync::{Arc, Weak},
    time::Duration,
};

use parking_lot::Mutex;
use tokio::{
    runtime::Handle,
    task::JoinHandle,
    time::{Instant, sleep},
};

use super::connection::Connection;

/// An unused connection is closed after this time: a server has a limited number for all clients.
const IDLE_TIME: Duration = Duration::from_secs(10);
/// The most unused connections; beyond them the oldest one is closed at once.
const IDLE_MAX: usize = 128;

/// Idle connections. A clone is the same pool.
#[derive(Clone, Debug, Default)]
pub(super) struct Pool(Arc<Mutex<Idle>>);

#[derive(Debug, Default)]
struct Idle {
    /// Each with the end of its last use, the oldest first.
    connections: Vec<(Instant, Connection)>,
    /// The task that closes them.
    closer: Option<JoinHandle<()>>,
}

impl Pool {
    /// Removes and returns the open connection to `server` that was used last, and has this version of the credentials.
    /// It is one of this runtime: another runtime may not be running the task of its connection.
    pub(super) fn take(&self, server: &str, access_version: u64) -> Option<Connection> {
        let (connections, runtime) = (&mut self.0.lock().connections, Handle::current().id());
        loop {
            let at = connections
                .iter()
                .rposition(|(_, connection)| connection.server() == server && connection.runtime == runtime)?;
            let (since, mut connection) = connections.remove(at);
            if since.elapsed() < IDLE_TIME && connection.access_version == access_version && connection.is_open() {
                return Some(connection);
            }
        }
    }

    /// Keeps a connection whose requests are all answered.
    pub(super) fn put(&self, connection: Connection) {
        let mut idle = self.0.lock();
        if idle.connections.len() == IDLE_MAX {
            idle.connections.remove(0);
        }
        idle.connections.push((Instant::now(), connection));
        if idle.closer.as_ref().is_none_or(JoinHandle::is_finished) {
            idle.closer = Some(tokio::spawn(close_unused(Arc::downgrade(&self.0))));
        }
    }

    /// Closes the connections to a server, because one of them has failed.
    pub(super) fn close(&self, server: &str) {
        self.0.lock().connections.retain(|(_, connection)| connection.server() != server);
    }
}

async fn close_unused(pool: Weak<Mutex<Idle>>) {
    loop {
        sleep(IDLE_TIME / 2).await;
        let Some(pool) = pool.upgrade() else { return };
        let mut idle = pool.lock();
        idle.connections.retain(|(since, _)| since.elapsed() < IDLE_TIME);
        if idle.connections.is_empty() {
            idle.closer = None;
            return;
        }
    }
}
