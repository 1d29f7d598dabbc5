//! Checks of a short time limit that a stall of the machine does not fail.

use std::time::Duration;

use tokio::time::Instant;

/// A stall slows down some tries, but a fault slows down all of them.
pub const TRIES: usize = 5;

/// Repeats `run` until it takes less than `limit`, and returns the result of that try.
pub async fn once_within<T>(limit: Duration, what: &str, mut run: impl AsyncFnMut() -> T) -> T {
    let mut times = Vec::new();
    for _ in 0..TRIES {
        let begun = Instant::now();
        let result = run().await;
        if begun.elapsed() < limit {
            return result;
        }
        times.push(begun.elapsed());
    }
    panic!("{what} never took less than {limit:?}: {times:?}");
}

#[cfg(test)]
mod tests {
    use super::*;

    async fn after_slow_tries(slow: usize) -> usize {
        let mut tries = 0;
        let run = async || {
            tries += 1;
            tokio::time::advance(Duration::from_secs((tries <= slow).into())).await;
            tries
        };
        once_within(Duration::from_secs(1), "it", run).await
    }

    #[tokio::test(start_paused = true)]
    async fn the_first_quick_try_counts() {
        assert_eq!((after_slow_tries(0).await, after_slow_tries(TRIES - 1).await), (1, TRIES));
    }

    #[tokio::test(start_paused = true)]
    #[should_panic = "it never took less than 1s"]
    async fn a_check_fails_if_all_tries_are_slow() {
        after_slow_tries(TRIES).await;
    }
}
