//! The answers of a program to tasks that it was given together.

use std::{sync::Arc, time::Duration};

use parking_lot::Mutex;
use tokio::{
    sync::Notify,
    time::{Instant, timeout_at},
};

use super::Reply;

/// How long a task and its answer may be on their way, on a busy machine.
const WAY_MAX: Duration = Duration::from_millis(50);

/// See the [module](self).
pub(super) struct Answers {
    state: Mutex<State>,
    /// Notified once, when no answer can follow any more.
    complete: Notify,
}

struct State {
    replies: Vec<Option<Reply>>,
    /// How many places are left.
    places: usize,
    /// When the tasks were given, ...
    given: Instant,
    /// ... when the first answer came, ...
    first: Option<Instant>,
    /// ... and the last one, or if there is none, the same as `given`.
    answered: Instant,
}

/// The place of one answer. If it is dropped, there will be none.
pub(super) struct Place {
    answers: Arc<Answers>,
    nth: usize,
}

impl Answers {
    /// Returns what collects so many answers, and their places.
    pub(super) fn new(count: usize) -> (Arc<Self>, impl Iterator<Item = Place>) {
        let replies = std::iter::repeat_with(|| None).take(count).collect();
        let given = Instant::now();
        let state = Mutex::new(State { replies, places: count, given, first: None, answered: given });
        let answers = Arc::new(Self { state, complete: Notify::new() });
        let places = answers.clone();
        (answers, (0..count).map(move |nth| Place { answers: places.clone(), nth }))
    }

    /// Waits until no answer can follow any more. Returns false if there was none for this long.
    pub(super) async fn wait(&self, answer_wait: Duration) -> bool {
        loop {
            let until = self.state.lock().answered + answer_wait;
            if timeout_at(until, self.complete.notified()).await.is_ok() {
                return true;
            }
            if self.state.lock().answered + answer_wait <= until {
                return false;
            }
        }
    }

    /// Waits until no answer can follow any more, however long that takes.
    pub(super) async fn complete(&self) {
        self.complete.notified().await;
    }

    /// Returns how long the program took for the tasks that it did one after the other. The times between its answers
    /// tell that. One answer alone tells it only if the task took much longer than its way.
    pub(super) fn took(&self) -> Duration {
        let State { given, first, answered, replies, .. } = &*self.state.lock();
        match (first, replies.len()) {
            (Some(first), count @ 2..) => answered.duration_since(*first).mul_f64(count as f64 / (count - 1) as f64),
            _ => Some(answered.duration_since(*given)).filter(|took| *took > WAY_MAX).unwrap_or_default(),
        }
    }

    /// Returns the answers, in the order of the tasks.
    pub(super) fn take(&self) -> Vec<Option<Reply>> {
        std::mem::take(&mut self.state.lock().replies)
    }
}

impl Place {
    /// Records the answer. It is ignored if the caller has stopped waiting.
    pub(super) fn answer(self, reply: Reply) {
        let mut state = self.answers.state.lock();
        state.answered = Instant::now();
        let answered = state.answered;
        state.first.get_or_insert(answered);
        if let Some(place) = state.replies.get_mut(self.nth) {
            *place = Some(reply);
        }
    }
}

impl Drop for Place {
    fn drop(&mut self) {
        let mut state = self.answers.state.lock();
        state.places -= 1;
        if state.places == 0 {
            self.answers.complete.notify_one();
        }
    }
}
