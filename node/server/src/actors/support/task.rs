//! An actor that runs one future, so that its supervisor learns of a panic in it.

use std::panic::AssertUnwindSafe;

use futures::{FutureExt, future::BoxFuture};
use ractor::{Actor, ActorProcessingErr, ActorRef};
use tokio_util::task::AbortOnDropHandle;

/// See the [module](self). A future that returns has nothing left to do, and is not a failure.
pub(in crate::actors) struct Task;

impl Actor for Task {
    /// The message of the panic.
    type Msg = String;
    type State = AbortOnDropHandle<()>;
    type Arguments = BoxFuture<'static, ()>;

    async fn pre_start(&self, me: ActorRef<String>, run: Self::Arguments) -> Result<Self::State, ActorProcessingErr> {
        Ok(AbortOnDropHandle::new(tokio::spawn(async move {
            if let Err(panic) = AssertUnwindSafe(run).catch_unwind().await {
                let text = panic.downcast_ref::<String>().map(String::as_str).or(panic.downcast_ref::<&str>().copied());
                let _ = me.cast(text.unwrap_or("the task panicked").to_owned());
            }
        })))
    }

    async fn handle(&self, _: ActorRef<String>, panic: String, _: &mut Self::State) -> Result<(), ActorProcessingErr> {
        Err(panic.into())
    }

    async fn post_stop(&self, _: ActorRef<String>, task: &mut Self::State) -> Result<(), ActorProcessingErr> {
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
