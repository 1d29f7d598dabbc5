//! Readiness and shutdown of a node that runs in this process.

use std::time::Duration;

use super::{Node, stop_signal};
use crate::{codes, error::ApiError, handler};

/// Signals within this time count as one: a single Ctrl-C may reach both the process and its process group.
const SIGNAL_DEBOUNCE: Duration = Duration::from_millis(500);

impl Node {
    /// Runs until Ctrl-C or SIGTERM, then waits for running handlers, hands over the segments, and stops. A stopped
    /// node remains a member of its cluster and continues when it is started again with its data directory. `evener
    /// cluster leave` removes it permanently; this function then returns as well. A handle on remote servers only waits
    /// for the signal.
    ///
    /// # Errors
    /// If the node failed, for example because of its disk.
    pub async fn run(self) -> handler::Result {
        let Some(running) = &self.0.running else { return Ok(stop_signal().await?) };
        let mut stopped = running.cluster.stopped();
        enum End {
            Asked,
            Leaving,
            Failed(String),
        }
        let end = tokio::select! {
            asked = stop_signal() => asked.map(|()| End::Asked)?,
            () = running.engine.asked_to_leave() => End::Leaving,
            Ok(why) = stopped.wait_for(Option::is_some) => End::Failed(why.clone().unwrap_or_default()),
        };
        let ending = async {
            match end {
                End::Asked => {
                    running.stop().await;
                    tracing::info!(node = running.name, "stopped");
                }
                End::Leaving => running.leave().await?,
                End::Failed(why) if running.cluster.was_removed() => {
                    return Err(ApiError::new(&codes::REMOVED, why).into());
                }
                End::Failed(why) => return Err(ApiError::new(&codes::FAILED_NODE, why).into()),
            }
            Ok(())
        };
        tracing::info!(node = running.name, "stopping: finishing handlers and handing over segments");
        tokio::select! {
            ended = ending => ended,
            again = second_stop_signal() => {
                again?;
                let message = "received a second stop signal before all segments were handed over";
                Err(ApiError::new(&codes::INTERRUPTED, message).into())
            }
        }
    }

    /// Stops the node as [`Self::run`] does, without waiting for a signal. Running handlers have `hand_over_wait` (5 s
    /// by default) to finish; events of cancelled handlers are handled again on another node.
    pub async fn stop(self) {
        if let Some(running) = &self.0.running {
            running.stop().await;
        }
    }

    /// Ends the node as a crash of its process does: nothing is handed over or written.
    #[cfg(feature = "testing")]
    #[doc(hidden)]
    pub async fn kill(&self) {
        if let Some(running) = &self.0.running {
            running.kill().await;
        }
    }

    /// Returns the URL for clients, `http://127.0.0.1:4750` by default; `None` if this process serves no HTTP.
    #[must_use]
    pub fn url(&self) -> Option<&str> {
        Some(self.0.running.as_ref()?.listener.as_ref()?.url())
    }

    /// Returns the address for peers; `None` for a client.
    #[must_use]
    pub fn peer(&self) -> Option<&str> {
        Some(self.0.running.as_ref()?.cluster.peer_addr())
    }

    /// Returns whether the node is ready. A learner that is about to be promoted is not ready yet: the cluster may
    /// still depend on a single node.
    #[must_use]
    pub fn is_ready(&self) -> bool {
        self.0.running.as_ref().is_none_or(|running| running.not_ready_reason().is_none())
    }

    /// Waits until the node is ready or has failed.
    pub async fn ready(&self) {
        if let Some(running) = &self.0.running {
            running.ready().await;
        }
    }

    /// Returns the JSON line that `evener serve` prints once the node is ready. If it is not ready, the line has the
    /// reason.
    #[must_use]
    pub fn ready_line(&self) -> Option<String> {
        let running = self.0.running.as_ref()?;
        let trouble = running.not_ready_reason();
        let mut line = serde_json::json!({
            "ready": trouble.is_none(),
            "node": running.name,
            "cluster": running.cluster.id().to_string(),
            "http": self.url(),
            "peer": self.peer(),
            "version": env!("CARGO_PKG_VERSION"),
        });
        for (protocol, address) in running.listener.iter().flat_map(|listener| listener.protocols.lock().clone()) {
            line[protocol] = address.into();
        }
        if let Some(why) = trouble.or_else(|| running.engine.note()) {
            line["why"] = why.into();
        }
        Some(line.to_string())
    }
}

/// Waits for a second stop signal.
async fn second_stop_signal() -> std::io::Result<()> {
    tokio::time::sleep(SIGNAL_DEBOUNCE).await;
    stop_signal().await
}
