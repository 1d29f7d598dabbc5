//! What can go wrong, and whether a bridge waits or stops.

use std::{
    fmt::{self, Display},
    io,
    time::Duration,
};

use evener::{codes, error::ApiError};
use evener_core::backoff::doubled;
use parking_lot::Mutex;
use tokio::time::{Instant, sleep, timeout};

use crate::progress::Progress;

/// How long a broker may take to accept a connection, including the login.
pub(crate) const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a broker may take to answer a request.
pub(crate) const REQUEST_TIMEOUT: Duration = Duration::from_secs(35);
const WAIT_FIRST: Duration = Duration::from_millis(100);
const WAIT_MAX: Duration = Duration::from_secs(2);
/// How often a failure that lasts is logged.
const LOG_INTERVAL: Duration = Duration::from_secs(10);

#[derive(Clone, Debug)]
pub(crate) enum Failure {
    /// An outage, which waiting may resolve.
    Unavailable(String),
    /// The broker refuses the login, the target or a message.
    Refused(String),
    /// The bridge cannot continue without an operator.
    Fatal(ApiError),
}

pub(crate) type Result<T = (), E = Failure> = std::result::Result<T, E>;

impl Failure {
    pub(crate) fn unavailable(why: impl Display) -> Self {
        Self::Unavailable(why.to_string())
    }

    pub(crate) fn of_io(error: &io::Error) -> Self {
        match error.get_ref().and_then(|inner| inner.downcast_ref::<rustls::Error>()) {
            Some(tls) => Self::Refused(format!("TLS failed: {tls}")),
            None => Self::unavailable(error),
        }
    }
}

impl Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Unavailable(why) | Self::Refused(why) => f.write_str(why),
            Self::Fatal(error) => f.write_str(&error.message),
        }
    }
}

impl From<io::Error> for Failure {
    fn from(error: io::Error) -> Self {
        Self::of_io(&error)
    }
}

/// No refusal of the cluster ends a bridge. Each restart would return its messages to their queue, which drops them
/// after a few deliveries.
impl From<ApiError> for Failure {
    fn from(error: ApiError) -> Self {
        let advice = if error.is(&codes::UNKNOWN_CONTEXT) { "; check --context, or create it" } else { "" };
        Self::Unavailable(format!("the cluster answers: {} ({}){advice}", error.message, error.code))
    }
}

/// Returns the failure of a broker that no longer has messages which were not stored.
pub(crate) fn lost(message: String, hint: &str) -> Failure {
    Failure::Fatal(ApiError::new(&codes::HISTORY_CHANGED, message).hint(hint))
}

pub(crate) fn usage(message: impl Into<String>, hint: &str) -> ApiError {
    ApiError::new(&codes::USAGE, message).hint(hint)
}

pub(crate) async fn within<T>(time: Duration, work: impl Future<Output = Result<T>>) -> Result<T> {
    timeout(time, work).await.map_err(|_| Failure::Unavailable(format!("the broker did not answer within {time:?}")))?
}

/// The back-off between attempts, and what the bridge reports meanwhile.
#[derive(Default)]
pub(crate) struct Retry {
    pub progress: Progress,
    backoff: Mutex<Backoff>,
}

#[derive(Default)]
struct Backoff {
    has_connected: bool,
    wait: Duration,
    failed: Option<Instant>,
    logged: Option<(Instant, String)>,
}

impl Retry {
    /// Records a connection. The settings are right then, so later refusals are retried: a broker that restarts denies
    /// for a moment that its topics and queues exist.
    pub(crate) fn connected(&self, broker: &impl Display) {
        self.progress.connected();
        if !std::mem::replace(&mut self.backoff.lock().has_connected, true) {
            tracing::info!(%broker, "connected");
        }
    }

    /// Waits before the next attempt, or returns the error with which the bridge stops.
    pub(crate) async fn wait(&self, failure: Failure) -> Result<(), ApiError> {
        let why = match failure {
            Failure::Fatal(error) => return Err(error),
            Failure::Refused(why) if !self.backoff.lock().has_connected => {
                let hint = "check the URL, the login and --broker-ca, and create the topic, exchange or queue";
                return Err(usage(format!("failed to connect to the broker: {why}"), hint));
            }
            Failure::Refused(why) | Failure::Unavailable(why) => why,
        };
        self.pause(why).await;
        Ok(())
    }

    /// Repeats a step at the cluster until it succeeds, while the bridge keeps its messages.
    pub(crate) async fn until_done<T, F: Future<Output = Result<T, ApiError>>>(&self, step: impl Fn() -> F) -> T {
        loop {
            match step().await.map_err(Failure::from) {
                Ok(done) => return done,
                Err(failure) => drop(self.wait(failure).await),
            }
        }
    }

    pub(crate) async fn pause(&self, why: String) {
        self.progress.wait(&why);
        let wait = self.backoff.lock().after(why);
        sleep(wait).await;
    }
}

impl Backoff {
    fn after(&mut self, why: String) -> Duration {
        let is_repeat = self.failed.replace(Instant::now()).is_some_and(|at| at.elapsed() < WAIT_MAX * 2);
        self.wait = if is_repeat { doubled(self.wait, 1, WAIT_MAX) } else { WAIT_FIRST };
        if self.logged.as_ref().is_none_or(|(at, logged)| *logged != why || at.elapsed() > LOG_INTERVAL) {
            tracing::warn!(why, "the bridge waits, and tries again");
            self.logged = Some((Instant::now(), why));
        }
        self.wait
    }
}
