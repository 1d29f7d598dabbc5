//! A run: deliveries that a worker handles one after the other, and of which it returns those that it does not get to.

use std::{collections::VecDeque, pin::pin, time::Duration};

use futures::{SinkExt, channel::mpsc, poll};
use prost::Message;
use tokio::time::{Instant, timeout_at};

use super::attempts::{Attempt, Unsent};
use crate::wire::protobuf::generated::evener::{Answer, Delivery, WorkRequest, answer::Verdict, work_request::Request};

/// The bytes from which on an answer ends its run, and is sent alone: a node limits the size of a message.
const ANSWER_BYTES_MAX: usize = 16 << 10;

impl Unsent {
    /// Handles the deliveries, as long as they succeed and may begin. The first one begins in any case.
    pub(super) async fn run<F: Future<Output = Answer>>(
        self,
        deliveries: VecDeque<(Delivery, Attempt)>,
        begin_until: Instant,
        mut requests: mpsc::Sender<WorkRequest>,
        handle: impl Fn(Delivery, Attempt) -> F,
    ) {
        self.0.lock().waiting = deliveries;
        // The waiting attempts refer to the run, so they must be dropped if this task is cancelled.
        let _ending = Ending(self.clone());
        let (begun, mut emitting, mut large) = (Instant::now(), Vec::new(), None);
        loop {
            let is_free = |(next, _): &mut (Delivery, Attempt)| !next.sequence.iter().any(|it| emitting.contains(it));
            let Some((delivery, attempt)) = self.0.lock().waiting.pop_front_if(is_free) else { break };
            let sequence = delivery.sequence.first().copied();
            let mut handling = pin!(handle(delivery, attempt));
            let answer = match poll!(&mut handling) {
                std::task::Poll::Ready(answer) => answer,
                std::task::Poll::Pending => match timeout_at(begin_until, &mut handling).await {
                    Ok(answer) => answer,
                    Err(_) => {
                        send(&mut requests, self.end(begun.elapsed())).await;
                        handling.await
                    }
                },
            };
            // The node may refuse what the handler has emitted, and the event has failed then.
            emitting.extend(sequence.filter(|_| !answer.emit.is_empty() || !answer.timers.is_empty()));
            let is_handled = matches!(answer.verdict(), Verdict::Handled | Verdict::HandledWithTimers);
            if answer.encoded_len() > ANSWER_BYTES_MAX {
                large = Some(WorkRequest { request: Some(Request::Answer(answer)) });
                break;
            }
            self.0.lock().answers.push(answer);
            if !is_handled || Instant::now() >= begin_until {
                break;
            }
        }
        send(&mut requests, self.end(begun.elapsed())).await;
        send(&mut requests, large).await;
    }
}

struct Ending(Unsent);

impl Drop for Ending {
    fn drop(&mut self) {
        self.0.end(Duration::ZERO);
    }
}

async fn send(requests: &mut mpsc::Sender<WorkRequest>, request: Option<WorkRequest>) {
    if let Some(request) = request {
        // If the connection is lost, this task is about to be cancelled.
        let _ = requests.send(request).await;
    }
}

#[cfg(test)]
mod tests {
    use super::{super::attempts::Attempts, *};
    use crate::wire::protobuf::generated::evener::Event;

    const BEGIN_WITHIN: Duration = Duration::from_millis(50);

    /// Handles a run of deliveries with these sequences, numbered from 1. The second one takes this time, and gets this
    /// answer. Returns for each message the deliveries that it answers, and those that it returns.
    async fn run(sequences: &[u64], takes: Duration, second: Answer) -> Vec<(Vec<u64>, Vec<u64>)> {
        let ((requests, mut sent), unsent) = (mpsc::channel(8), Unsent::default());
        let mut attempts = Attempts::new(requests.clone());
        let delivery = |(number, sequence): (u64, &u64)| {
            let delivery = Delivery { delivery: number, sequence: vec![*sequence], ..Delivery::default() };
            (delivery, attempts.add(number, Some(unsent.clone())))
        };
        let deliveries = (1..).zip(sequences).map(delivery).collect();
        let handle = |delivery: Delivery, _: Attempt| {
            let number = delivery.delivery;
            let answer = if number == 2 { second.clone() } else { handled() };
            async move {
                if number == 2 && !takes.is_zero() {
                    tokio::time::sleep(takes).await;
                }
                Answer { delivery: number, ..answer }
            }
        };
        unsent.run(deliveries, Instant::now() + BEGIN_WITHIN, requests, handle).await;
        let numbers = |request: WorkRequest| match request.request {
            Some(Request::Answers(run)) => (run.answers.iter().map(|it| it.delivery).collect(), run.returned),
            Some(Request::Answer(alone)) => (vec![alone.delivery], vec![]),
            other => panic!("it is no answer: {other:?}"),
        };
        std::iter::from_fn(|| sent.try_recv().ok()).map(numbers).collect()
    }

    fn handled() -> Answer {
        Answer { verdict: Verdict::Handled.into(), ..Answer::default() }
    }

    #[tokio::test(start_paused = true)]
    async fn a_run_is_answered_in_one_message_and_ends_at_a_failure() {
        assert_eq!(run(&[7, 7, 7], BEGIN_WITHIN / 2, handled()).await, [(vec![1, 2, 3], vec![])]);
        let failed = Answer { verdict: Verdict::Retry.into(), ..Answer::default() };
        assert_eq!(run(&[7, 8, 9], Duration::ZERO, failed).await, [(vec![1, 2], vec![3])]);
    }

    #[tokio::test(start_paused = true)]
    async fn the_rest_of_a_run_is_returned_while_a_slow_call_runs() {
        assert_eq!(run(&[6, 7, 8, 9], BEGIN_WITHIN * 2, handled()).await, [(vec![1], vec![3, 4]), (vec![2], vec![])]);
    }

    #[tokio::test(start_paused = true)]
    async fn p5_a_run_ends_before_the_next_event_of_a_sequence_that_has_emitted() {
        let emits = Answer { emit: vec![Event::default()], ..handled() };
        assert_eq!(run(&[7, 7, 8, 7, 9], Duration::ZERO, emits).await, [(vec![1, 2, 3], vec![4, 5])]);
    }

    #[tokio::test(start_paused = true)]
    async fn p10_a_large_answer_is_sent_alone() {
        let large = Answer { cause: "x".repeat(ANSWER_BYTES_MAX), ..handled() };
        assert_eq!(run(&[7, 8, 9], Duration::ZERO, large).await, [(vec![1], vec![3]), (vec![2], vec![])]);
    }
}
