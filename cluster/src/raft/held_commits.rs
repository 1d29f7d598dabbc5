//! Requests to a follower that only report a commit. While a writer appends again as soon as it is answered, they are
//! held and sent with the next entry: on their own, they would wake the follower once more for each append. At
//! other times they are sent at once, since handlers on the follower wait for them.

use std::time::Duration;

use futures::{Stream, StreamExt, stream};
use tokio::time::timeout;

use super::pace::Pace;

/// The longest time for which a commit is held.
const HOLD_TIME: Duration = Duration::from_millis(1);

/// Returns all requests in their order, some of those without entries later.
pub(super) fn with_commits_held<R>(
    requests: impl Stream<Item = R> + Unpin,
    has_entries: fn(&R) -> bool,
) -> impl Stream<Item = R> {
    let together = stream::unfold((requests.fuse(), Pace::default()), move |(mut requests, mut pace)| async move {
        let (first, mut next) = (requests.next().await?, None);
        pace.record(has_entries(&first));
        if !has_entries(&first) {
            if pace.is_quick() {
                next = timeout(HOLD_TIME, requests.next()).await.ok().flatten();
                next.iter().for_each(|next| pace.record(has_entries(next)));
            } else {
                // Those who wait for the commit on this node are answered first.
                tokio::task::yield_now().await;
            }
        }
        Some((stream::iter([first].into_iter().chain(next)), (requests, pace)))
    });
    together.flatten()
}

#[cfg(test)]
mod tests {
    use tokio::time::{Instant, sleep_until};

    use super::*;

    /// Returns for how many milliseconds each commit is held, if an entry follows each after these milliseconds.
    async fn delays(pauses: &[u64]) -> Vec<u128> {
        let mut due = Instant::now();
        let requests = pauses.iter().flat_map(|pause| {
            let committed = due + Duration::from_millis(5);
            due = committed + Duration::from_millis(*pause);
            [(false, committed), (true, due)]
        });
        let requests: Vec<_> = requests.collect();
        let given = stream::iter(requests.clone()).then(async |request| {
            sleep_until(request.1).await;
            request
        });
        let sent = with_commits_held(Box::pin(given), |request| request.0).map(|it| (it, it.1.elapsed().as_millis()));
        let (sent, delays): (Vec<_>, Vec<_>) = sent.unzip().await;
        assert_eq!(sent, requests);
        assert!(delays.iter().skip(1).step_by(2).all(|delay| *delay == 0), "entries are never held");
        delays.into_iter().step_by(2).collect()
    }

    #[tokio::test(start_paused = true)]
    async fn a_commit_is_held_only_after_several_quick_entries_and_not_for_long() {
        assert_eq!(delays(&[0, 0, 0, 9, 0, 9]).await, [0; 6]);
        assert_eq!(delays(&[0, 0, 0, 0, 0, 9, 9]).await, [0, 0, 0, 0, 0, 1, 0]);
    }

    #[tokio::test(start_paused = true)]
    async fn commits_are_still_held_after_a_late_entry_but_not_after_three_or_a_pause() {
        assert_eq!(delays(&[&[0; 50][..], &[9; 5]].concat()).await[50..], [1, 1, 1, 0, 0]);
        assert_eq!(delays(&[&[0; 50][..], &[10; 2]].concat()).await[50..], [1, 0]);
    }
}
