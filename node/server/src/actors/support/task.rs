//! The tasks of actors. A panic in a task stops its actor, which would otherwise wait for the task's result for ever.
//! The supervisor then restarts the actor.

use std::panic::AssertUnwindSafe;

use futures::{FutureExt, future::BoxFuture};
use ractor::{Actor, ActorCell, ActorProcessingErr, ActorRef};
use tokio::task::JoinSet;
use tokio_util::task::AbortOnDropHandle;

/// Starts a task of an actor. Dropping the handle cancels the task.
pub(in crate::actors) fn spawn(
    actor: ActorCell,
    task: impl Future<Output = ()> + Send + 'static,
) -> AbortOnDropHandle<()> {
    AbortOnDropHandle::new(tokio::spawn(supervised(actor, task)))
}

fn supervised(actor: ActorCell, task: impl Future<Output = ()>) -> impl Future<Output = ()> {
    // Unwind safety: the actor's state is dropped, and its successor starts from the log.
    AssertUnwindSafe(task).catch_unwind().map(move |result| {
        if let Err(panic) = result {
            let text = panic.downcast_ref::<String>().map(String::as_str).or(panic.downcast_ref::<&str>().copied());
            actor.stop(Some(text.unwrap_or("a task panicked").to_owned()));
        }
    })
}

/// Tasks that end with their actor.
pub(in crate::actors) struct Tasks {
    actor: ActorCell,
    running: JoinSet<()>,
}

impl Tasks {
    pub(in crate::actors) fn new(actor: ActorCell) -> Self {
        Self { actor, running: JoinSet::new() }
    }

    pub(in crate::actors) fn spawn(&mut self, task: impl Future<Output = ()> + Send + 'static) {
        // A set keeps its finished tasks until they are joined.
        while self.running.try_join_next().is_some() {}
        self.running.spawn(supervised(self.actor.clone(), task));
    }

    /// Cancels the tasks, and waits until they have ended.
    pub(in crate::actors) async fn shutdown(&mut self) {
        self.running.shutdown().await;
    }
}

/// An actor that only runs one task. A task that returns has nothing left to do, and is not a failure.
pub(in crate::actors) struct Task;

impl Actor for Task {
    type Msg = ();
    type State = AbortOnDropHandle<()>;
    type Arguments = BoxFuture<'static, ()>;

    async fn pre_start(&self, me: ActorRef<()>, run: Self::Arguments) -> Result<Self::State, ActorProcessingErr> {
        Ok(spawn(me.get_cell(), run))
    }

    async fn post_stop(&self, _: ActorRef<()>, task: &mut Self::State) -> Result<(), ActorProcessingErr> {
        task.abort();
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn only_a_panic_ends_the_actor() {
        for panics in [false, true] {
            let run = async move { assert!(!panics, "a fault in a task") };
            let (_actor, ended) = Actor::spawn(None, Task, run.boxed()).await.unwrap();
            assert_eq!(tokio::time::timeout(Duration::from_secs(1), ended).await.is_ok(), panics);
        }
    }
}
