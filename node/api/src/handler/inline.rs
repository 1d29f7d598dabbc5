//! Whether the present task runs an inline handler. What such a handler appends does not wait for inline processors: it
//! would wait for itself.

use std::future::Future;

tokio::task_local! {
    static RUNS: ();
}

/// Returns whether the present task or thread runs an inline handler.
pub fn runs() -> bool {
    RUNS.try_with(|()| ()).is_ok()
}

/// Marks a task that runs an inline handler.
pub fn marked<F: Future>(handling: F) -> impl Future<Output = F::Output> {
    RUNS.scope((), handling)
}

/// Returns a function that runs on another thread as a part of the present handler.
pub(super) fn part<R>(function: impl FnOnce() -> R + Send) -> impl FnOnce() -> R + Send {
    let runs = runs();
    move || if runs { RUNS.sync_scope((), function) } else { function() }
}
