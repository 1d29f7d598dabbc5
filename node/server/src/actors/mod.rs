//! The actors of a node: thin wrappers around the state machines of `evener_core`.
//!
//! ```text
//! node ─┬─ balancer          plans, while this node is the leader
//!       ├─ scaler            splits and merges segments within an operator's bounds, while this node is the leader
//!       ├─ loads             moves and splits segments where events wait
//!       ├─ announcer         keeps the log in step with the connected workers
//!       ├─ watcher           tells the root when processors may have changed
//!       ├─ troubles          keeps the log in step with what this node concludes about failures
//!       ├─ progress sender   one Advance a tick for all processors
//!       └─ NAME              a coordinator per processor
//!           ├─ NAME/0        a segment worker per segment that has work
//!           └─ NAME/loans    a segment worker for the dead letters lent to this node
//! ```
//!
//! The root restarts a child that fails, with exponential back-off, and a coordinator replaces a segment worker that
//! fails. A panic in a task fails its actor, and a failure of the root stops the node. The word "worker" alone
//! means an external program.
//!
//! A message *is* the machine's input. Effects are performed in order before the next input; long-running work has its
//! own task and its result returns as an input. Each actor publishes its status on the
//! [`StatusBoard`](crate::status::StatusBoard) and is never queried.

mod announcer;
mod balancer;
mod coordinator;
mod database_check;
mod loads;
mod observations;
mod progress_sender;
mod root;
mod scaler;
mod segment_worker;
mod support;
#[cfg(test)]
mod tests;
mod troubles;

use std::{sync::Arc, time::Duration};

use evener_core::processor::Definition;
use ractor::{Actor, ActorCell, ActorId, ActorRef, SupervisionEvent};
use tokio::task::AbortHandle;

use crate::{
    delivery::{NodeServices, Settings, runners::Runners},
    handler::Runner,
};

/// How long an actor that stops waits for each of its children, which then is killed.
const STOP_WAIT: Duration = Duration::from_secs(1);

/// An embedded processor: its definition and its runner.
pub type Embedded = (Definition, Arc<dyn Runner>);

/// The running actors of one node.
#[derive(Clone)]
pub struct Actors {
    root: ActorRef<root::Message>,
    /// The task that stops the node if the root fails.
    root_watch: AbortHandle,
    services: Arc<NodeServices>,
}

impl Actors {
    /// Starts all actors. Embedded processors must exist in the log already.
    ///
    /// # Errors
    ///
    /// If the root cannot be started.
    pub async fn start(services: NodeServices, embedded: Vec<Embedded>, settings: Settings) -> Result<Self, String> {
        let services = Arc::new(services);
        let embedded = embedded.into_iter().map(|(definition, runner)| (definition.name, runner)).collect();
        let runners = Arc::new(Runners { embedded, settings });
        let arguments = root::Arguments { services: services.clone(), runners };
        let (root, root_ended) = Actor::spawn(None, root::Root, arguments)
            .await
            .map_err(|error| format!("the actors could not be started: {error}"))?;
        let cluster = services.cluster().clone();
        // Without actors, the node would keep its session and its segments, and handle no event.
        let root_watch = tokio::spawn(async move {
            let _ = root_ended.await;
            cluster.fail("its root actor has failed; restart the node, and report this with its log output".into());
        });
        Ok(Self { root, root_watch: root_watch.abort_handle(), services })
    }

    /// Drains the node: hands over segments to other nodes if there are any, waits for running handlers, and sends
    /// their progress to the log. Takes at most `wait`, and ends early if the quorum is lost, since no more progress
    /// can be stored then and unfinished events are handled again in any case.
    pub async fn drain(&self, wait: Duration) {
        let leaving = async {
            self.services.drain().await;
            self.services.stopping.send_replace(true);
            self.services.until_idle().await;
        };
        tokio::select! {
            _ = tokio::time::timeout(wait, leaving) => {}
            () = self.services.cluster().quorum_lost() => {}
        }
        self.services.stopping.send_replace(true);
    }

    /// Stops all actors. Running handlers are cancelled.
    pub async fn stop(&self) {
        self.root_watch.abort();
        let _ = self.root.stop_and_wait(None, None).await;
        let services = &self.services;
        let live =
            services.look(|state, _| state.sessions.get(&services.me()).map(|it| (Some(it.session), it.draining)));
        // The log may still have the session of an earlier process, which has crashed.
        if live == Some((*services.notes.session.lock(), false)) {
            services.notes.note_stop(services.log_time());
        }
    }

    /// Waits until all segments are closed: until handler programs have had the time to exit.
    pub async fn closed(&self) {
        self.services.handlers.closed().await;
    }

    /// Ends all actors at once, as if the process had ended.
    #[cfg(any(test, feature = "testing"))]
    pub async fn kill(&self) {
        self.root_watch.abort();
        let _ = self.root.kill_and_wait(None).await;
    }
}

/// Returns the child that has failed or stopped, and why.
fn ended(event: SupervisionEvent) -> Option<(ActorId, String)> {
    match event {
        SupervisionEvent::ActorFailed(actor, error) => Some((actor.get_id(), error.to_string())),
        SupervisionEvent::ActorTerminated(actor, last_state, reason) => {
            // Dropping the state removes the actor's status row, which must happen before a successor publishes one.
            drop(last_state);
            Some((actor.get_id(), reason.unwrap_or_else(|| "it stopped".into())))
        }
        _ => None,
    }
}

/// Stops the children of an actor, in the order in which they were started. Without this they would be killed, and
/// could not end their work.
async fn stop_children(actor: ActorCell) {
    let mut children = actor.get_children();
    children.sort_by_key(ActorCell::get_id);
    children.iter().for_each(|child| child.stop(None));
    for child in children {
        let _ = child.wait(Some(STOP_WAIT)).await;
    }
}
