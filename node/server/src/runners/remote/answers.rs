//! The answers of a worker to tasks that it was given together, and the deadline of the next one.

use std::{sync::Arc, time::Duration};

use evener_core::segment_worker::SLOW_CALL;
use parking_lot::Mutex;
use tokio::{
    sync::Notify,
    time::{Instant, timeout},
};

use super::Reply;

/// How long a task and its answer may be on their way, on a busy machine.
const WAY_MAX: Duration = Duration::from_millis(50);

/// See the [module](self).
pub(super) struct Answers {
    /// The time for each answer, from the previous one on; `None` if it may take any time.
    allowed: Option<Duration>,
    state: Mutex<State>,
    /// Notified when no answer can follow any more, and when the worker ends their run.
    changed: Notify,
}

struct State {
    replies: Vec<Option<Reply>>,
    /// How many slots are left.
    slots: usize,
    /// When the tasks were given, ...
    given: Instant,
    /// ... when the first answer came, ...
    first: Option<Instant>,
    /// ... and the last one, or if there is none, the same as `given`.
    answered: Instant,
    /// The deadline of the next answer.
    until: Option<Instant>,
    late: Option<Late>,
    /// The time that the worker has stated for their run.
    took: Option<Duration>,
    has_run_ended: bool,
}

/// A missed deadline.
#[derive(Clone, Copy)]
pub(super) struct Late {
    /// The time that the worker had.
    pub after: Duration,
    /// Whether the event may be at fault. It is not if the worker was hung before it got the event.
    pub is_attempt: bool,
}

/// The slot of one answer. If it is dropped, there will be none.
pub(super) struct AnswerSlot {
    answers: Arc<Answers>,
    nth: usize,
}

impl Answers {
    /// Returns what collects so many answers, and their slots.
    pub(super) fn new(count: usize, allowed: Option<Duration>) -> (Arc<Self>, impl Iterator<Item = AnswerSlot>) {
        let replies = std::iter::repeat_with(|| None).take(count).collect();
        let given = Instant::now();
        let until = allowed.map(|allowed| given + allowed);
        let state = State {
            replies,
            slots: count,
            given,
            first: None,
            answered: given,
            until,
            late: None,
            took: None,
            has_run_ended: false,
        };
        let answers = Arc::new(Self { allowed, state: Mutex::new(state), changed: Notify::new() });
        let shared = answers.clone();
        (answers, (0..count).map(move |nth| AnswerSlot { answers: shared.clone(), nth }))
    }

    /// Waits until no answer can follow any more.
    pub(super) async fn complete(&self) {
        self.wait(|state| state.slots == 0).await;
    }

    /// Waits until at most the answer to one slow call can follow. Returns whether it can.
    pub(super) async fn run_ended(&self) -> bool {
        self.wait(|state| state.slots <= usize::from(state.has_run_ended)).await;
        self.state.lock().slots > 0
    }

    /// Waits briefly for the answer if there is only one task, for which a worker ends no run. Returns whether it is
    /// missing.
    pub(super) async fn is_single_slow(&self) -> bool {
        let is_single = self.state.lock().replies.len() == 1;
        is_single && timeout(SLOW_CALL, self.complete()).await.is_err()
    }

    async fn wait(&self, is_over: impl Fn(&State) -> bool) {
        while !is_over(&self.state.lock()) {
            self.changed.notified().await;
        }
    }

    /// Records the time that the worker has stated.
    pub(super) fn set_took(&self, took: Duration) {
        self.state.lock().took = Some(took);
    }

    /// Records that the worker begins no further task.
    pub(super) fn end_run(&self) {
        self.state.lock().has_run_ended = true;
        self.changed.notify_one();
    }

    /// Returns the deadline of the next answer.
    pub(super) fn until(&self) -> Option<Instant> {
        self.state.lock().until
    }

    /// Returns the deadline that was missed, if one was.
    pub(super) fn late(&self) -> Option<Late> {
        self.state.lock().late
    }

    /// Returns how long the worker took for the tasks that it did one after the other. Unless it has stated that, the
    /// times between its answers tell. One answer alone tells only if the task took much longer than its way.
    pub(super) fn took(&self) -> Duration {
        let State { given, first, answered, replies, took, .. } = &*self.state.lock();
        match (first, replies.len()) {
            _ if let Some(took) = took => *took,
            (Some(first), count @ 2..) => answered.duration_since(*first).mul_f64(count as f64 / (count - 1) as f64),
            _ => Some(answered.duration_since(*given)).filter(|took| *took > WAY_MAX).unwrap_or_default(),
        }
    }

    /// Takes the answers from this one on, as far as none is missing or returned.
    pub(super) fn take(&self, from: usize) -> Vec<Reply> {
        let is_answer = |reply: &mut Reply| !matches!(reply, Reply::Returned);
        self.state.lock().replies[from..].iter_mut().map_while(|reply| reply.take_if(is_answer)).collect()
    }

    /// Returns whether there is such a task, and it was not returned.
    pub(super) fn is_kept(&self, nth: usize) -> bool {
        self.state.lock().replies.get(nth).is_some_and(|reply| !matches!(reply, Some(Reply::Returned)))
    }
}

impl AnswerSlot {
    /// Records the answer, and returns the deadline of the next one.
    pub(super) fn answer(self, reply: Reply) -> Option<Instant> {
        let (mut state, now) = (self.answers.state.lock(), Instant::now());
        if !matches!(reply, Reply::Returned) {
            (state.answered, state.until) = (now, self.answers.allowed.map(|allowed| now + allowed));
            state.first.get_or_insert(now);
        }
        if let Some(slot) = state.replies.get_mut(self.nth) {
            *slot = Some(reply);
        }
        state.until.filter(|_| state.slots > 1)
    }

    pub(super) fn answers(&self) -> Arc<Answers> {
        self.answers.clone()
    }

    /// Returns the time since the previous answer, or since the tasks were given.
    pub(super) fn elapsed(&self) -> Duration {
        self.answers.state.lock().answered.elapsed()
    }

    /// Returns the deadline of this answer.
    pub(super) fn until(&self) -> Option<Instant> {
        self.answers.until()
    }

    /// Moves the deadline to this time, unless it is later.
    pub(super) fn extend(&self, to: Instant) {
        let mut state = self.answers.state.lock();
        state.until = state.until.map(|until| until.max(to));
    }

    /// Records that the deadline has passed without the answer, and returns the time that a task may take.
    pub(super) fn miss(self, is_attempt: bool) -> Duration {
        let mut state = self.answers.state.lock();
        let after = state.until.map_or(Duration::ZERO, |until| until.duration_since(state.answered));
        state.late.get_or_insert(Late { after: Duration::from_millis(after.as_millis() as u64), is_attempt });
        self.answers.allowed.unwrap_or_default()
    }
}

impl Drop for AnswerSlot {
    fn drop(&mut self) {
        let mut state = self.answers.state.lock();
        state.slots -= 1;
        if state.slots == 0 {
            self.answers.changed.notify_one();
        }
    }
}
