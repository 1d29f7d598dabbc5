//! Checks tokens against the applied state, as long as that is known to be current.
//!
//! A node that is cut off or far behind would miss revocations. So it confirms its state with the quorum every second,
//! and refuses tokens if that has not succeeded for `token_stale_max`.

use std::{
    collections::{HashMap, hash_map::Entry},
    net::IpAddr,
    sync::Arc,
    time::Duration,
};

use evener_core::{
    access::{AccessToken, RateLimiter, Role, Sha256},
    state::State,
};
use parking_lot::Mutex;
use prometheus_client::metrics::counter::Counter;
use serde_json::json;
use tokio::{
    sync::{Notify, watch},
    time::{Instant, sleep, timeout},
};

use super::audit::{Denials, SUMMARY_INTERVAL};
use crate::{
    api::SecretText,
    codes,
    engine::{Engine, EngineCell},
    error::ApiError,
};

/// The interval between confirmations, and between checks of a stream's token.
const CONFIRM_INTERVAL: Duration = Duration::from_secs(1);
/// The shortest pause between confirmations. Strangers can cause them, by presenting unknown tokens.
const CONFIRM_PAUSE: Duration = Duration::from_millis(10);
/// How long a request waits for a confirmation.
const CONFIRM_WAIT: Duration = Duration::from_secs(2);
/// How long a node without a quorum still shows its status and metrics: operators need them most in an outage.
const OBSERVE_STALE_MAX: Duration = Duration::from_secs(3_600);
/// A backup is many requests, which share one audit event for this time.
const BACKUP_AUDIT_INTERVAL: Duration = Duration::from_secs(600);

/// The checks of a secure node.
pub(super) struct Guard {
    cell: EngineCell,
    stale_max: Duration,
    begun: Instant,
    /// The applied state has everything that was committed before this time.
    confirmed: watch::Sender<Option<Instant>>,
    wanted: Notify,
    rates: Mutex<HashMap<Sha256, RateLimiter>>,
    /// When the backups of each token were last audited.
    backups: Mutex<HashMap<Sha256, Instant>>,
    pub denials: Denials,
}

/// A token that was valid when its request began.
pub(super) struct Pass {
    pub guard: Arc<Guard>,
    pub token: AccessToken,
    engine: Engine,
    hash: Sha256,
}

impl Guard {
    pub(super) fn new(cell: EngineCell, stale_max: Duration, denied: Counter) -> Self {
        let (confirmed, wanted, rates, backups) = Default::default();
        Self {
            cell,
            stale_max,
            begun: Instant::now(),
            confirmed,
            wanted,
            rates,
            backups,
            denials: Denials::new(denied),
        }
    }

    /// Returns the engine, once the node has started.
    pub(super) fn engine(&self) -> Result<&Engine, ApiError> {
        self.cell.engine().ok_or_else(|| ApiError::new(&codes::NOT_READY, "this node is starting"))
    }

    /// Confirms the state, and summarizes denied requests.
    pub(super) async fn run(&self) {
        let confirm = async {
            loop {
                let begun = Instant::now();
                if let Ok(engine) = self.engine()
                    && engine.cluster().barrier().await.is_ok()
                {
                    self.confirmed.send_replace(Some(begun));
                    let state = engine.cluster().state();
                    self.rates.lock().retain(|hash, _| state.access.tokens.contains_key(hash));
                }
                sleep(CONFIRM_PAUSE).await;
                let _ = timeout(CONFIRM_INTERVAL.min(self.stale_max / 3), self.wanted.notified()).await;
            }
        };
        let summarize = async {
            loop {
                sleep(CONFIRM_INTERVAL).await;
                if let Ok(engine) = self.engine()
                    && let Some(summary) = self.denials.take_summary()
                {
                    engine.audit("requests-denied", summary).await;
                    sleep(SUMMARY_INTERVAL).await;
                }
            }
        };
        tokio::join!(confirm, summarize);
    }

    /// Waits until the applied state has everything that is committed now.
    pub(super) async fn confirm(&self) -> Result<(), ApiError> {
        let (now, mut confirmed) = (Some(Instant::now()), self.confirmed.subscribe());
        if self.engine()?.cluster().leadership().borrow().lasting_no_decision().is_some() {
            return Err(stale());
        }
        self.wanted.notify_one();
        timeout(CONFIRM_WAIT, confirmed.wait_for(|confirmed| *confirmed >= now)).await.map(drop).map_err(|_| stale())
    }

    /// Looks up a secret by its hash, so the time that it takes says nothing about other secrets.
    pub(super) async fn authenticate(self: &Arc<Self>, secret: Option<&SecretText>) -> Result<Pass, ApiError> {
        let secret = secret.ok_or_else(|| ApiError::new(&codes::UNAUTHORIZED, "the request has no access token"))?;
        let (engine, hash) = (self.engine()?.clone(), secret.sha256());
        let now = engine.cluster().wall_time();
        let find = || engine.cluster().state().access.tokens.get(&hash).filter(|it| !it.has_expired(now)).cloned();
        let token = match find() {
            Some(token) => token,
            // Another node may have created it a moment ago.
            None => self.confirm().await.and_then(|()| find().ok_or_else(invalid))?,
        };
        let pass = Pass { guard: self.clone(), token, engine, hash };
        pass.charge(1, false).map(|()| pass)
    }

    /// Returns whether the state is recent enough for a request that needs this role.
    pub(super) fn is_current(&self, role: Role) -> bool {
        let confirmed = *self.confirmed.borrow();
        confirmed.is_some_and(|at| at.elapsed() <= self.stale_max)
            || (role == Role::Observe && confirmed.unwrap_or(self.begun).elapsed() <= OBSERVE_STALE_MAX)
    }
}

impl Pass {
    /// Calls `look` with the applied state and the token, if that is still valid for a request that needs this role.
    /// The token may have lost contexts since the request began.
    pub(super) fn check<T>(
        &self,
        role: Role,
        look: impl FnOnce(&State, &AccessToken) -> Result<T, ApiError>,
    ) -> Result<T, ApiError> {
        let cluster = self.engine.cluster();
        let has_expired = self.token.expires.is_some() && self.token.has_expired(cluster.wall_time());
        let state = cluster.state();
        let token = state.access.tokens.get(&self.hash).filter(|_| !has_expired).ok_or_else(invalid)?;
        if self.guard.is_current(role) { look(&state, token) } else { Err(stale()) }
    }

    /// Waits until the token is no longer valid for a stream of events.
    pub(super) async fn ended(&self) -> ApiError {
        let mut changes = self.engine.cluster().changes();
        loop {
            if let Err(error) = self.check(Role::Read, |_, _| Ok(())) {
                return error;
            }
            if let Ok(Err(_)) = timeout(CONFIRM_INTERVAL, changes.changed()).await {
                return stale();
            }
        }
    }

    /// Records that the token reads the files of the log.
    pub(super) async fn audit_backup(&self, address: Option<IpAddr>) {
        {
            let mut audited = self.guard.backups.lock();
            audited.retain(|_, at| at.elapsed() < BACKUP_AUDIT_INTERVAL);
            let Entry::Vacant(entry) = audited.entry(self.hash) else { return };
            entry.insert(Instant::now());
        }
        self.engine.audit("backup-requested", json!({"principal": self.token.name, "address": address})).await;
    }

    /// Counts requests against the token's rate. The rest of a batch whose request `is_admitted` is never refused.
    pub(super) fn charge(&self, count: u32, is_admitted: bool) -> Result<(), ApiError> {
        let Some(rate) = self.token.rate else { return Ok(()) };
        let (mut rates, now) = (self.guard.rates.lock(), self.guard.begun.elapsed());
        let limiter = rates.entry(self.hash).or_default();
        if is_admitted {
            limiter.count(now, rate, count);
            return Ok(());
        }
        limiter.admit(now, rate, count).map_err(|wait| {
            let message = format!("token {} is limited to {rate} requests per second", self.token.name);
            ApiError::new(&codes::RATE, message).retry_after(wait + Duration::from_millis(1))
        })
    }
}

fn invalid() -> ApiError {
    ApiError::new(&codes::UNAUTHORIZED, "the access token is unknown, expired or revoked")
        .hint("get a new one with `evener token create`; `evener token recover` replaces a lost admin token")
}

fn stale() -> ApiError {
    ApiError::new(&codes::NO_LEADER, "this node cannot check the access token, because it is cut off or catching up")
        .hint("use another node, or restore the quorum; --token-stale-max sets how long a node serves without one")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn an_unconfirmed_state_serves_only_the_status_and_not_forever() {
        let stale_max = Duration::from_secs(10);
        let guard = Guard::new(EngineCell::default(), stale_max, Counter::default());
        let serves = || [Role::Read, Role::Observe].map(|role| guard.is_current(role));
        assert_eq!(serves(), [false, true]);
        guard.confirmed.send_replace(Some(Instant::now()));
        assert_eq!(serves(), [true, true]);
        sleep(stale_max * 2).await;
        assert_eq!(serves(), [false, true]);
        sleep(OBSERVE_STALE_MAX).await;
        assert_eq!(serves(), [false, false]);
    }
}
