//! Whether a task has proposed anything whose first attempt had no answer. Only then can it find its own events among
//! the stored ones, and take them for those of an earlier append.

use std::cell::Cell;

tokio::task_local! {
    static IS_UNSURE: Cell<bool>;
}

/// Awaits `work`. Also returns whether one of its proposals was sent twice, or has ended with an unknown outcome.
pub async fn noting<T>(work: impl Future<Output = T>) -> (T, bool) {
    IS_UNSURE.scope(Cell::new(false), async { (work.await, IS_UNSURE.with(Cell::get)) }).await
}

/// Records that an attempt of this task has had no answer.
pub fn note() {
    let _ = IS_UNSURE.try_with(|is_unsure| is_unsure.set(true));
}
