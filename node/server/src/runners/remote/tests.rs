//! Tests of connected workers, as the stream uses them.

use std::ops::Range;

use evener_api::internal::{SequenceLocks, sample::delivery};
use evener_core::common::Position;
use tokio::{
    task::JoinHandle,
    time::{Instant, timeout},
};

use super::{
    task::{ROW_MAX, TABLE_ROWS_MAX},
    *,
};

mod deadlines;
mod quotas;

const ANSWER_WAIT: Duration = Duration::from_secs(30);

struct Node {
    workers: RemoteWorkers,
    runner: RemoteRunner,
    locks: SequenceLocks,
}

impl Node {
    fn new() -> Self {
        let workers = RemoteWorkers::default();
        Self {
            runner: workers.runner(
                "p",
                "n1",
                ANSWER_WAIT,
                Box::new(|_| Some(evener_core::processor::declaration::NamedBy::Processor)),
            ),
            workers,
            locks: SequenceLocks::default(),
        }
    }

    fn connect(&self, credits: u32) -> Connection {
        self.workers.connect("p", credits, Abilities::default()).expect("there is room")
    }

    /// Connects a worker that handles this many events of a segment at the same time.
    fn connect_for(&self, credits: u32, concurrency: u32) -> Connection {
        let capacity = Capacity { concurrency: Some(concurrency), ..Capacity::default() };
        self.workers.connect("p", credits, Abilities { capacity, ..Abilities::default() }).expect("there is room")
    }

    fn connect_for_runs(&self, credits: u32) -> Connection {
        let abilities = Abilities { takes_runs: true, ..Abilities::default() };
        self.workers.connect("p", credits, abilities).expect("there is room")
    }

    /// Handles an event. Each position of a segment stands for a sequence.
    fn handle(&self, delivery: Delivery) -> JoinHandle<Verdict> {
        let (runner, locks) = (self.runner.clone(), self.locks.clone());
        let sequence = u64::from(delivery.segment.0) << 32 | delivery.stored.position.0;
        tokio::spawn(async move {
            let guard = locks.lock(0, sequence).await;
            runner.run(Delivery { guard, ..delivery }).await
        })
    }
}

impl Connection {
    /// Returns the next event for the worker, with its number.
    async fn event(&mut self) -> (u64, Delivery) {
        match self.next().await.unwrap() {
            (number, Task::Handle(delivery, _, None)) => (number, delivery),
            (_, other) => panic!("it is an event without a transaction: {other:?}"),
        }
    }

    /// Returns the numbers of the events in the next run for the worker.
    async fn run(&mut self) -> Range<u64> {
        match self.next().await.unwrap() {
            (first, Task::Run(tasks, _)) => first..first + tasks.len() as u64,
            (_, other) => panic!("it is a run: {other:?}"),
        }
    }

    fn handled(&self, number: u64) -> bool {
        self.answer(number, Reply::Verdict(Verdict::Handled))
    }
}

#[tokio::test(start_paused = true)]
async fn each_worker_that_connects_makes_the_processor_available() {
    let node = Node::new();
    let available = tokio::spawn(node.runner.available().unwrap());
    tokio::time::sleep(Duration::from_secs(60)).await;
    assert!(!available.is_finished());
    let first = node.connect(1);
    available.await.unwrap();
    let available = tokio::spawn(node.runner.available().unwrap());
    drop(first);
    tokio::time::sleep(Duration::from_secs(60)).await;
    assert!(!available.is_finished(), "one that is disconnected handles nothing");
    let _second = node.connect(1);
    available.await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_connected_worker_gives_the_verdict() {
    let node = Node::new();
    let early = node.handle(delivery(1, 7));
    let mut worker = node.connect(10);
    let (number, got) = worker.event().await;
    assert_eq!((got.segment, got.stored.position), (SegmentId(1), Position(7)));
    assert!(worker.handled(number) && !worker.handled(number));
    assert_eq!(early.await.unwrap(), Verdict::Handled);
}

#[tokio::test(start_paused = true)]
async fn a_segment_waits_a_moment_for_a_worker_and_then_moves() {
    let node = Node::new();
    let begun = Instant::now();
    let Verdict::Unable { cause, .. } = node.handle(delivery(1, 7)).await.unwrap() else { panic!("it has no worker") };
    assert!(cause.contains("no worker for p is connected to node n1"), "{cause}");
    assert_eq!(begun.elapsed(), CONNECT_WAIT);
}

#[tokio::test(start_paused = true)]
async fn p10_a_worker_has_no_more_unanswered_events_than_credits() {
    let node = Node::new();
    let mut worker = node.connect(2);
    let handled: Vec<_> = (0..5).map(|segment| node.handle(delivery(segment, 7))).collect();
    let first = worker.event().await.0;
    worker.event().await;
    assert!(timeout(ANSWER_WAIT / 2, worker.next()).await.is_err(), "it has two already");
    worker.handled(first);
    worker.event().await;
    drop(worker);
    let verdicts = futures::future::join_all(handled).await;
    let count =
        |wanted: fn(&Verdict) -> bool| verdicts.iter().filter(|verdict| wanted(verdict.as_ref().unwrap())).count();
    assert_eq!(count(|verdict| *verdict == Verdict::Handled), 1);
    assert_eq!(count(|verdict| matches!(verdict, Verdict::Retry { .. })), 2, "those that it had");
    assert_eq!(count(|verdict| matches!(verdict, Verdict::Unable { .. })), 2, "those that waited for it");
}

#[tokio::test(start_paused = true)]
async fn a_segment_gets_no_event_while_a_worker_handles_one_of_it() {
    let node = Node::new();
    let mut worker = node.connect(10);
    let cancelled = node.handle(delivery(1, 7));
    let (number, _) = worker.event().await;
    cancelled.abort();
    let next = node.handle(delivery(1, 8));
    assert!(timeout(ANSWER_WAIT / 2, worker.next()).await.is_err(), "the cancelled event is still handled");
    assert!(worker.handled(number));
    let (number, got) = worker.event().await;
    assert_eq!(got.stored.position, Position(8));
    worker.handled(number);
    assert_eq!(next.await.unwrap(), Verdict::Handled);
}

#[tokio::test(start_paused = true)]
async fn a_worker_gets_as_many_events_of_a_segment_as_it_offers_to_handle_and_one_of_each_sequence() {
    let node = Node::new();
    let mut first = node.connect_for(10, 2);
    assert_eq!(node.runner.capacity().overlap(false), 2);
    let cancelled = node.handle(delivery(1, 1));
    let (number, _) = first.event().await;
    cancelled.abort();
    let _ = cancelled.await;
    let again = node.handle(delivery(1, 1));
    assert!(timeout(ANSWER_WAIT / 2, first.next()).await.is_err(), "the sequence has an unanswered event");
    first.handled(number);
    let beside = node.handle(delivery(1, 2));
    let numbers = [first.event().await.0, first.event().await.0];
    let third = node.handle(delivery(1, 3));
    assert!(timeout(ANSWER_WAIT / 4, first.next()).await.is_err(), "it has two already");

    // One of an earlier version takes its place.
    first.stop();
    let mut second = node.connect(10);
    assert_eq!(node.runner.capacity().overlap(false), 1);
    first.handled(numbers[0]);
    assert!(timeout(ANSWER_WAIT / 4, second.next()).await.is_err(), "it gets an event only if there is no other");
    first.handled(numbers[1]);
    let (number, _) = second.event().await;
    let fourth = node.handle(delivery(1, 4));
    assert!(timeout(ANSWER_WAIT / 4, second.next()).await.is_err());
    second.handled(number);
    let (number, _) = second.event().await;
    second.handled(number);
    for verdict in [again, beside, third, fourth] {
        assert_eq!(verdict.await.unwrap(), Verdict::Handled);
    }
}

#[tokio::test(start_paused = true)]
async fn a_worker_that_stops_answers_what_it_has_and_others_take_the_rest() {
    let node = Node::new();
    let (mut first, mut second) = (node.connect(1), node.connect(1));
    let handled = [node.handle(delivery(0, 7)), node.handle(delivery(2, 7))];
    let (number, _) = first.event().await;
    first.stop();
    assert!(!first.is_idle());
    let (other, _) = second.event().await;
    assert!(first.handled(number) && second.handled(other) && first.is_idle());
    for verdict in handled {
        assert_eq!(verdict.await.unwrap(), Verdict::Handled);
    }
}

#[tokio::test]
async fn the_rows_that_a_worker_sends_are_limited() {
    let workers = RemoteWorkers::default();
    let mut connection = workers.connect("p", 1, Abilities { checkpoint: true, ..Abilities::default() }).unwrap();
    let remote = workers
        .runner(
            "p",
            "n1",
            Duration::from_secs(60),
            Box::new(|_| Some(evener_core::processor::declaration::NamedBy::Processor)),
        )
        .remote;
    let segment = evener_core::segment::Segment { id: 0, mask: 0 };
    let asking = tokio::spawn(async move { remote.ask(Task::Claim(segment, None), None).await.ok() });
    let (number, _) = connection.next().await.unwrap();
    let record = evener_core::effects::checkpoint::Record { position: Position(1), hash: 2, handled: false };
    let part = |rows| CheckpointTables { records: vec![record; rows], ..CheckpointTables::default() };
    assert!(connection.add_part(number, part(TABLE_ROWS_MAX)) && connection.add_part(number, part(1)));
    assert_eq!(connection.rows_kept(number), TABLE_ROWS_MAX);
    assert!(connection.answer(number, Reply::Tables(part(1))));
    let Some(Reply::Unusable(why)) = asking.await.unwrap() else { panic!("the rows are not complete") };
    assert!(why.contains("more than 4194304 rows"), "{why}");
}

#[tokio::test(start_paused = true)]
async fn a_worker_that_takes_runs_gets_events_ahead_and_only_the_first_is_blamed_for_its_loss() {
    let (node, locks) = (Node::new(), SequenceLocks::default());
    let row = async || {
        let mut row = Vec::new();
        for sequence in 1..=3 {
            row.push(Delivery { guard: locks.lock(0, sequence).await, ..delivery(1, sequence) });
        }
        row
    };
    let handle = |row| {
        let runner = node.runner.clone();
        tokio::spawn(async move { runner.run_ahead(row).await.verdicts })
    };
    let connect = || node.connect_for_runs(1);
    let mut worker = connect();
    assert_eq!((node.runner.grouping(), node.runner.capacity().overlap(false)), (Grouping::Ahead(ROW_MAX), 1));
    let handling = handle(row().await);
    let numbers = worker.run().await;
    assert_eq!(numbers.end - numbers.start, 3, "a run takes one credit");
    worker.handled(numbers.start);
    drop(worker);
    assert_eq!(handling.await.unwrap(), [Verdict::Handled], "the others are handled again");

    let mut worker = connect();
    let handling = handle(row().await);
    worker.run().await;
    drop(worker);
    let verdicts = handling.await.unwrap();
    assert!(matches!(&verdicts[..], [Verdict::Retry { .. }]), "{verdicts:?}");

    let _workers = [connect(), node.connect(10)];
    assert_eq!(node.runner.grouping(), Grouping::Single, "one takes no runs");
}

#[tokio::test(start_paused = true)]
async fn p6_a_lost_event_keeps_its_place_if_another_one_of_its_run_finds_no_worker() {
    let (node, timing) = (Node::new(), Timing::new(None));
    let handle = |position| node.handle(Delivery { timing: timing.clone(), ..delivery(1, position) });
    let mut worker = node.connect_for(1, 2);
    let handling = [handle(1), handle(2)];
    worker.event().await;
    drop(worker);
    let verdicts = futures::future::try_join_all(handling).await.unwrap();
    assert!(matches!(&verdicts[..], [Verdict::Retry { .. }, Verdict::Unable { .. }]), "{verdicts:?}");
    let mut call = evener_core::processor::blame::Attempted::default();
    timing.describe(&mut call);
    assert!(call.is_lost && call.place.is_some(), "{call:?}");
}

#[tokio::test(start_paused = true)]
async fn p6_after_a_loss_each_segment_gives_as_many_events_as_a_row_has_one_at_a_time() {
    let (node, locks) = (Node::new(), SequenceLocks::default());
    let connect = || node.connect_for_runs(100);
    let row_length = async |worker: &mut Connection, segment, verdict: Verdict| {
        let mut row = Vec::new();
        for sequence in 1..=3 {
            row.push(Delivery { guard: locks.lock(0, sequence).await, ..delivery(segment, sequence) });
        }
        let mut handling = tokio::spawn(node.runner.run_ahead(row));
        loop {
            tokio::select! {
                row = &mut handling => return row.unwrap().verdicts.len(),
                numbers = worker.run() => for number in numbers {
                    worker.answer(number, Reply::Verdict(verdict.clone()));
                },
            };
        }
    };
    let (mut worker, stopped) = (connect(), connect());
    stopped.stop();
    drop(stopped);
    assert_eq!(row_length(&mut worker, 1, Verdict::Handled).await, 3);
    for (has_peers, owned, length) in [(false, &[1][..], 3), (true, &[1], 3), (true, &[1, 2], 1)] {
        let owned = Vec::from_iter(owned.iter().copied().map(SegmentId));
        let last = owned[owned.len() - 1].0;
        node.workers.place("p", Placement { owned, has_peers, ..Placement::default() });
        assert_eq!(row_length(&mut worker, last, Verdict::Handled).await, length, "only one from another node");
    }

    // It may have had events on another node.
    drop(connect());
    assert_eq!(row_length(&mut worker, 1, Verdict::unable("not now")).await, 1);
    for _ in 0..ROW_MAX {
        assert_eq!(row_length(&mut worker, 1, Verdict::Handled).await, 1);
    }
    assert_eq!(row_length(&mut worker, 1, Verdict::Handled).await, 3);
    assert_eq!(row_length(&mut worker, 2, Verdict::Handled).await, 1);
}

#[tokio::test(start_paused = true)]
async fn a_run_repeats_sequences_and_its_worker_returns_the_events_behind_a_slow_call() {
    let (node, locks) = (Node::new(), SequenceLocks::default());
    let guards = [locks.lock(0, 1).await, locks.lock(0, 2).await];
    let row = || (0..5).map(|nth| Delivery { guard: guards[nth % 2].clone(), ..delivery(1, nth as u64) }).collect();
    let handle = || tokio::spawn(node.runner.run_ahead(row()));
    let mut worker = node.connect_for_runs(100);
    let handling = handle();
    let numbers = worker.run().await;
    let (first, stated) = (numbers.start, Duration::from_millis(7));
    assert_eq!(numbers.end, first + 5);
    let returned = numbers.skip(2).map(|number| (number, Reply::Returned));
    let replies = [(first, Reply::Verdict(Verdict::Handled))].into_iter().chain(returned).collect();
    assert_eq!(worker.end_run(replies, stated), Ok(()));
    let Ahead { verdicts, took, running } = handling.await.unwrap();
    assert_eq!((verdicts, took), (vec![Verdict::Handled], stated));
    assert!(worker.handled(first + 1));
    assert_eq!(running.unwrap().await, Verdict::Handled);
    assert_eq!(worker.end_run(vec![(first, Reply::Returned)], stated), Err(first), "it is answered already");

    worker.stop();
    drop(worker);
    let mut earlier = node.connect(100);
    let handling = handle();
    let (number, _) = earlier.event().await;
    earlier.handled(number);
    assert_eq!(handling.await.unwrap().verdicts, [Verdict::Handled], "a worker without runs gets single events");
}

#[tokio::test(start_paused = true)]
async fn the_calls_of_a_segment_overlap_by_default_only_if_its_processor_is_automatic() {
    for is_automatic in [false, true] {
        let node = Node::new();
        let mut worker = node.connect(10);
        node.workers.place("p", Placement { owned: vec![SegmentId(1)], is_automatic, ..Placement::default() });
        let _handling = [1, 2].map(|position| node.handle(delivery(1, position)));
        worker.event().await;
        assert_eq!(timeout(ANSWER_WAIT / 2, worker.next()).await.is_ok(), is_automatic);
    }
}
