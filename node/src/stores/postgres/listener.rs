//! Listens to the notifications of a database, or polls it if a pooler cannot deliver them.

use std::time::Duration;

use sqlx::postgres::PgListener;
use tokio::{sync::watch, time::sleep};
use tokio_util::task::AbortOnDropHandle;

use super::pool::Pool;
use crate::stores::database::Signals;

/// The channel of notifications about new events.
const EVENTS: &str = "evener_events";
/// The channel of notifications about processors: their programs, claims and failed sequences.
const PROCESSORS: &str = "evener_processors";
/// The wait before a connection that cannot be made is tried again.
const CONNECT_RETRY_DELAY: Duration = Duration::from_secs(1);
/// The polling interval behind a pooler.
const POLL_DELAY: Duration = Duration::from_millis(100);

/// Two values that change whenever a notification is sent: about events, and about processors.
const POLL: &str = "SELECT
    concat((SELECT sum(next) FROM evener_contexts)),
    concat((SELECT (sum(changed), sum(last_program)) FROM evener_processors), (SELECT count(*) FROM evener_programs))";

/// A connection that receives notifications. It is closed when this is dropped.
pub(super) struct Listener {
    appended: watch::Sender<()>,
    processors: watch::Sender<()>,
    _task: AbortOnDropHandle<()>,
}

impl Listener {
    /// Starts listening, on a connection in addition to those of the pool.
    pub(super) async fn start(pool: &Pool) -> Result<Self, sqlx::Error> {
        let pool = pool.additional(1);
        let (appended, processors) = (watch::Sender::new(()), watch::Sender::new(()));
        let task = if pool.is_behind_pooler() {
            tokio::spawn(poll(pool, appended.clone(), processors.clone()))
        } else {
            tokio::spawn(listen(connect(&pool).await?, pool, appended.clone(), processors.clone()))
        };
        Ok(Self { appended, processors, _task: AbortOnDropHandle::new(task) })
    }

    pub(super) fn signals(&self) -> Signals {
        Signals { appended: self.appended.subscribe(), processors: self.processors.subscribe() }
    }
}

async fn connect(pool: &Pool) -> Result<PgListener, sqlx::Error> {
    let mut listener = PgListener::connect_with(pool.connections()).await?;
    // It would reconnect with outdated options.
    listener.eager_reconnect(false);
    listener.listen_all([EVENTS, PROCESSORS]).await?;
    Ok(listener)
}

async fn reconnect(pool: &Pool) -> PgListener {
    loop {
        match connect(pool).await {
            Ok(listener) => return listener,
            Err(error) => tracing::warn!(%error, "failed to listen to the database; retrying"),
        }
        sleep(CONNECT_RETRY_DELAY).await;
    }
}

async fn listen(mut listener: PgListener, pool: Pool, appended: watch::Sender<()>, processors: watch::Sender<()>) {
    loop {
        let channel = listener.try_recv().await.ok().flatten().map(|notification| notification.channel().to_owned());
        if channel.is_none() {
            // It may still hold the pool's only connection.
            drop(listener);
            listener = reconnect(&pool).await;
        }
        // After a lost connection, notifications of both may be missing.
        if channel.as_deref() != Some(PROCESSORS) {
            appended.send_replace(());
        }
        if channel.as_deref() != Some(EVENTS) {
            processors.send_replace(());
        }
    }
}

async fn poll(pool: Pool, appended: watch::Sender<()>, processors: watch::Sender<()>) {
    let mut last = (String::new(), String::new());
    loop {
        sleep(POLL_DELAY).await;
        if appended.is_closed() && processors.is_closed() {
            continue;
        }
        match pool.row(sqlx::query_as::<_, (String, String)>(POLL)).await {
            Ok(now) => {
                appended.send_if_modified(|()| now.0 != last.0);
                processors.send_if_modified(|()| now.1 != last.1);
                last = now;
            }
            Err(error) => {
                tracing::warn!(%error, "failed to poll the database; retrying");
                sleep(CONNECT_RETRY_DELAY).await;
            }
        }
    }
}
