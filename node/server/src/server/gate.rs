//! The gate between the routes and the node. It alone holds the engine and the runners, and gives each request a
//! [`Caller`], which does only what the request's token allows.

mod audit;
mod caller;
mod guard;
mod needs;
mod visible;

#[cfg(test)]
mod tests;

use std::sync::Arc;

use evener_api::internal::Service;
use tokio_util::sync::CancellationToken;

use super::{body::Budget, connections::RequestOrigin, hosts::Hosts};
pub(super) use crate::engine::AppendOptions;
use crate::{
    api::SecretText, codes, engine::EngineCell, error::ApiError, metrics::Metrics, process::health::Health,
    runners::remote::RemoteWorkers, settings::SecuritySettings,
};
pub(super) use caller::Caller;
use caller::Identity;
use guard::Guard;

/// The gate of one node.
pub(crate) struct Gate {
    /// The engine, or what a test puts in its place.
    service: Arc<dyn Service>,
    cell: EngineCell,
    remote: RemoteWorkers,
    health: Health,
    /// Checks tokens; `None` if the node is not secure.
    guard: Option<Arc<Guard>>,
    /// Whether plaintext clients are served, who need no token.
    is_open: bool,
    pub(super) metrics: Metrics,
    pub(super) hosts: Hosts,
    pub(super) budget: Budget,
    /// Cancelled when the node stops serving clients.
    pub stop: CancellationToken,
}

impl Gate {
    /// Returns a gate that admits everyone.
    pub(crate) fn open(
        cell: EngineCell,
        remote: RemoteWorkers,
        metrics: Metrics,
        health: Health,
        hosts: Hosts,
    ) -> Self {
        let (budget, stop) = (Budget::default(), CancellationToken::new());
        let service = Arc::new(cell.clone());
        Self { service, cell, remote, health, guard: None, is_open: true, metrics, hosts, budget, stop }
    }

    #[cfg(test)]
    pub(super) fn serving(self, service: Arc<dyn Service>) -> Self {
        Self { service, ..self }
    }

    /// Makes the gate require tokens. Returns the task that keeps them current and reports denied requests.
    pub(crate) fn secure(&mut self, settings: &SecuritySettings) -> impl Future<Output = ()> + use<> {
        let guard = Arc::new(Guard::new(self.cell.clone(), settings.token_stale_max, self.metrics.denied.clone()));
        (self.guard, self.is_open) = (Some(guard.clone()), settings.insecure_clients);
        let stop = self.stop.clone();
        async move {
            stop.run_until_cancelled(guard.run()).await;
            if let (Ok(engine), Some(summary)) = (guard.engine(), guard.denials.take_summary()) {
                engine.audit("requests-denied", summary).await;
            }
        }
    }

    /// Returns the caller of a request. On a public path, a caller without a valid token is admitted without any role.
    pub(super) async fn admit(
        self: &Arc<Self>,
        origin: RequestOrigin,
        secret: Option<SecretText>,
        is_public: bool,
    ) -> Result<Caller, ApiError> {
        let identity = match &self.guard {
            Some(guard) if origin.is_tls => match guard.authenticate(secret.as_ref()).await {
                Ok(pass) => Identity::Token(pass),
                Err(error) if is_public && secret.is_none() => Identity::Stranger(error),
                Err(error) if is_public => Identity::Stranger(guard.denials.count(origin.address, None, error)),
                Err(error) => return Err(guard.denials.count(origin.address, None, error)),
            },
            Some(guard) if !self.is_open => {
                let error = ApiError::new(&codes::NEEDS_TLS, "this node is secure, and the request is in plaintext");
                return Err(guard.denials.count(origin.address, None, error));
            }
            _ => Identity::Trusted,
        };
        Ok(Caller::new(self.clone(), identity, origin.address))
    }
}
