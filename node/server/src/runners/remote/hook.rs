//! The hooks of a replay in connected workers.

use evener_api::internal::{Failure, SequenceGuard};
use evener_core::{effects::checkpoint::Save, processor::replay::ReplayPhase};
use futures::future::BoxFuture;

use super::{Guard, Needed, Remote, Task};
use crate::handler::{Error, Reset, Result as Handled};

impl Remote {
    /// Runs a hook in a worker that has hooks, unless none is connected that has.
    pub(super) async fn run_hook(&self, phase: ReplayPhase, reset: Reset) -> Handled {
        let hook = reset.hook(phase);
        let worker = self.connected(Needed::WithHooks(hook.segment), &[]).await;
        let worker = worker.map_err(|no_answer| Error::retry(no_answer.into_cause()))?;
        let moves_rows = worker.abilities.checkpoint && phase == ReplayPhase::Preparing;
        if !worker.abilities.hooks && moves_rows && self.pool.has_hooks() {
            return Err(Error::retry("the worker that has the hook is hung"));
        }
        if !worker.abilities.hooks {
            return if moves_rows { reset.checkpoint().rewind(self, hook.from).await } else { Ok(()) };
        }
        // One whose node has lost the segment meanwhile may still run.
        let permits = self.pool.hook.clone().acquire_owned().await.ok();
        let guard = permits.map(|permits| Guard {
            permits: permits.into(),
            _sequence: SequenceGuard::default(),
            _others: Vec::new(),
        });
        let from = hook.from;
        let transact = |save: Option<Save>| -> BoxFuture<'_, Result<(), Failure>> {
            Box::pin(futures::TryFutureExt::map_ok(self.transact(Task::Hook(hook, save), guard), drop))
        };
        if moves_rows {
            return reset.checkpoint().prepare_replay_by(self, from, |save| transact(Some(save))).await;
        }
        transact(None).await.map_err(|failure| failure.into_error(|cause| cause.to_string()))
    }
}
