//! Runs against runners that record their calls.

use evener_core::common::{Position, SegmentId};
use futures::future::{BoxFuture, ready};
use parking_lot::Mutex;

use super::*;
use crate::handler::{Handlers, sample::delivery};

struct Nowhere;

impl Host for Nowhere {
    async fn lease_held(&self) {}

    fn accept(&self, _: &LogEvent, _: bool, verdict: Verdict, _: &mut Emitted) -> Option<Fault> {
        fault_of(verdict, self.random())
    }

    fn random(&self) -> u16 {
        0
    }
}

/// Answers a batch of this size in this way, and records the sizes.
struct Receiver(fn(usize) -> Verdict, Arc<Mutex<Vec<usize>>>);

impl Runner for Receiver {
    fn run(&self, _: Delivery) -> BoxFuture<'static, Verdict> {
        unreachable!("it takes batches")
    }

    fn batch_events_max(&self) -> usize {
        8
    }

    fn run_batch(&self, deliveries: Vec<Delivery>) -> BoxFuture<'static, Verdict> {
        self.1.lock().push(deliveries.len());
        let verdict = self.0(deliveries.len());
        if verdict == Verdict::retry("late") {
            deliveries[0].timing.abandon();
        }
        Box::pin(ready(verdict))
    }
}

/// Returns the sizes of the batches of a run of eight events, and its result.
async fn run(answer: fn(usize) -> Verdict) -> (Vec<usize>, usize, Option<FaultKind>) {
    let sizes = Arc::default();
    let Ran { handled, fault, .. } = run_by(Arc::new(Receiver(answer, Arc::clone(&sizes))), 8).await;
    let sizes = sizes.lock().clone();
    (sizes, handled, fault.map(|fault| fault.kind))
}

/// Returns the result of a run of eight events of this many sequences.
async fn run_by(runner: Arc<dyn Runner>, sequences: u64) -> Ran {
    run_after(Arc::default(), runner, sequences).await
}

/// Does the same after a run that has left this length.
async fn run_after(row_length: Arc<AtomicUsize>, runner: Arc<dyn Runner>, sequences: u64) -> Ran {
    let work = move |nth| {
        let event = delivery(0, nth).stored;
        Work { position: Position(nth), hash: nth % sequences, replaying: false, event }
    };
    let (handlers, timing) = (Handlers::current(), Timing::new(None));
    let run = Run {
        checkpoint: Arc::default(),
        host: Nowhere,
        runner,
        locks: handlers.sequence_locks().clone(),
        processor: 0,
        on_error: OnError::SetAside,
        row_length,
        stop: Arc::default(),
        timing: timing.clone(),
        deliver: move |stored, _, _, guard| Delivery { stored, guard, timing: timing.clone(), ..delivery(0, 0) },
    };
    let (done, wait) = tokio::sync::oneshot::channel();
    let _task = handlers.spawn("p".into(), SegmentId(0), |timer| async move {
        let _ = done.send(run.handle(&timer, (0..8).map(work).collect(), 1, &mut Vec::new()).await);
    });
    wait.await.unwrap()
}

#[tokio::test(start_paused = true)]
async fn a_batch_is_halved_only_if_one_of_its_events_may_be_at_fault() {
    let (sizes, handled, fault) = run(|_| Verdict::retry("no")).await;
    assert_eq!((&sizes[..], handled, fault), (&[8, 4, 2, 1][..], 0, Some(FaultKind::Retry)));
    assert_eq!(run(|_| Verdict::unable("overloaded")).await, (vec![8], 0, Some(FaultKind::Unable)));
    assert_eq!(run(|_| Verdict::retry("late")).await, (vec![8], 0, Some(FaultKind::Unable)), "it may still run");
    let later = |_| Verdict::Retry { cause: "later".into(), after: Some(Duration::from_secs(9)) };
    assert_eq!(run(later).await, (vec![8], 0, Some(FaultKind::Unable)));
    let (sizes, handled, fault) = run(|size| if size > 3 { Verdict::retry("no") } else { Verdict::Handled }).await;
    assert_eq!((&sizes[..3], handled, fault), (&[8, 4, 2][..], 8, None));
}

#[tokio::test(start_paused = true)]
async fn p6_halving_continues_after_a_batch_has_ended_its_program() {
    let (sizes, length) = (Arc::default(), Arc::default());
    let ends = |size| if size == 8 { Verdict::retry("lost") } else { Verdict::unable("no worker") };
    run_after(Arc::clone(&length), Arc::new(Receiver(ends, Arc::clone(&sizes))), 8).await;
    for _ in 0..2 {
        run_after(Arc::clone(&length), Arc::new(Receiver(|_| Verdict::Handled, Arc::clone(&sizes))), 8).await;
    }
    assert_eq!(*sizes.lock(), [8, 4, 4, 4, 8]);
}

/// Takes rows of up to eight events, and records them. Fails for these, and answers no more than three. May take
/// several events of a sequence.
struct Rows(&'static [u64], Arc<Mutex<Vec<Vec<u64>>>>, bool);

impl Runner for Rows {
    fn run(&self, _: Delivery) -> BoxFuture<'static, Verdict> {
        unreachable!("it takes rows")
    }

    fn row_max(&self) -> usize {
        8
    }

    fn row_repeats(&self) -> bool {
        self.2
    }

    fn run_row(&self, deliveries: Vec<Delivery>) -> BoxFuture<'static, Row> {
        let row: Vec<u64> = deliveries.iter().map(|delivery| delivery.stored.position.0).collect();
        let answer = |position| if self.0.contains(position) { Verdict::retry("no") } else { Verdict::Handled };
        let verdicts = row.iter().take(3).map(answer).collect();
        self.1.lock().push(row);
        Box::pin(ready(Row { verdicts, took: Duration::ZERO }))
    }
}

#[tokio::test(start_paused = true)]
async fn a_fast_program_gets_events_of_different_sequences_in_rows() {
    let run = async |fails, sequences, repeats| {
        let rows = Arc::default();
        let ran = run_by(Arc::new(Rows(fails, Arc::clone(&rows), repeats)), sequences).await;
        let later: Vec<bool> = ran.later.iter().map(Option::is_some).collect();
        let rows = rows.lock().clone();
        (rows, ran.handled, ran.fault.is_some(), later)
    };
    let rows = vec![vec![0], vec![1, 2, 3, 4], vec![4], vec![5, 6, 7]];
    assert_eq!(run(&[], 8, false).await, (rows.clone(), 8, false, vec![]), "what was not answered begins the next row");
    assert_eq!(run(&[], 1, true).await, (rows, 8, false, vec![]), "of one sequence");
    let rows = vec![vec![0], vec![1, 2], vec![3, 4], vec![5, 6], vec![7]];
    assert_eq!(run(&[], 2, false).await, (rows, 8, false, vec![]), "a sequence has one event in a row");
    assert_eq!(run(&[1, 3], 8, false).await, (vec![vec![0], vec![1, 2, 3, 4]], 1, true, vec![false, true]));
}

/// Takes 2 ms for each event, several at a time, and fails for these in this way. Records when it begins and ends
/// each.
struct Slow(&'static [u64], fn() -> Verdict, Arc<Mutex<Vec<String>>>);

impl Runner for Slow {
    fn run(&self, delivery: Delivery) -> BoxFuture<'static, Verdict> {
        let (position, log, failure) = (delivery.stored.position.0, self.2.clone(), self.1);
        let fails = self.0.contains(&position);
        Box::pin(async move {
            log.lock().push(format!("+{position}"));
            tokio::time::sleep(Duration::from_millis(2)).await;
            log.lock().push(format!("-{position}"));
            if fails { failure() } else { Verdict::Handled }
        })
    }

    fn concurrency(&self) -> usize {
        3
    }
}

#[tokio::test(start_paused = true)]
async fn several_events_are_handled_at_a_time_in_order_within_each_sequence() {
    let run = async |fails, sequences| {
        let log = Arc::default();
        let ran = run_by(Arc::new(Slow(fails, || Verdict::retry("no"), Arc::clone(&log))), sequences).await;
        let faults: Vec<bool> = ran.later.iter().map(Option::is_some).collect();
        let log = log.lock().join(" ");
        (log, ran.handled, ran.fault.is_some(), faults)
    };
    let all = "+0 +1 +2 -0 -1 -2 +3 +4 +5 -3 -4 -5 +6 +7 -6 -7";
    assert_eq!(run(&[], 8).await, (all.into(), 8, false, vec![]));
    let pairs = "+0 +1 -0 -1 +2 +3 -2 -3 +4 +5 -4 -5";
    assert_eq!(run(&[], 2).await, (pairs.into(), 6, false, vec![]), "a run ends after 5 ms");
    // What was begun beside an event that fails is finished, and not handled again.
    let (log, handled, failed, later) = run(&[3, 5], 8).await;
    assert_eq!((&*log, handled, failed), ("+0 +1 +2 -0 -1 -2 +3 +4 +5 -3 -4 -5", 3, true));
    assert_eq!(later, [false, true]);
}

/// Handles three events at the same time, and records the numbers of those that it is given together.
struct AtOnce(Arc<Mutex<Vec<usize>>>);

impl Runner for AtOnce {
    fn run(&self, _: Delivery) -> BoxFuture<'static, Verdict> {
        unreachable!("it takes rows")
    }

    fn row_min(&self) -> usize {
        3
    }

    fn row_max(&self) -> usize {
        3
    }

    fn run_row(&self, deliveries: Vec<Delivery>) -> BoxFuture<'static, Row> {
        self.0.lock().push(deliveries.len());
        Box::pin(async move {
            tokio::time::sleep(Duration::from_millis(2)).await;
            Row { verdicts: vec![Verdict::Handled; deliveries.len()], took: Duration::from_millis(2) }
        })
    }
}

#[tokio::test(start_paused = true)]
async fn a_program_that_handles_several_events_at_the_same_time_gets_them_however_slow_it_is() {
    let rows = Arc::default();
    let ran = run_by(Arc::new(AtOnce(Arc::clone(&rows))), 8).await;
    assert_eq!((ran.handled, &rows.lock()[..]), (8, &[3, 3, 2][..]));
}

#[tokio::test(start_paused = true)]
async fn an_event_blocks_the_segment_only_if_no_later_one_is_done() {
    let kinds = async |fails| {
        let ran = run_by(Arc::new(Slow(fails, || Verdict::unable("no"), Arc::default())), 8).await;
        [ran.fault].into_iter().chain(ran.later).map(|fault| fault.map(|fault| fault.kind)).collect::<Vec<_>>()
    };
    assert_eq!(kinds(&[0, 2]).await, [Some(FaultKind::Deferred), None, Some(FaultKind::Unable)]);
    assert_eq!(kinds(&[0, 1, 2]).await, [Some(FaultKind::Unable); 3]);
}

/// Handles events together, in a transaction or else in a row, and fails all of them because of the one at position 3.
struct Together {
    shares: bool,
    failure: Verdict,
    calls: Mutex<Vec<usize>>,
}

impl Together {
    fn verdict(&self, deliveries: &[Delivery]) -> Verdict {
        self.calls.lock().push(deliveries.len());
        if deliveries.iter().any(|it| it.stored.position == Position(3)) {
            self.failure.clone()
        } else {
            Verdict::Handled
        }
    }
}

impl Runner for Together {
    fn run(&self, delivery: Delivery) -> BoxFuture<'static, Verdict> {
        self.run_batch(vec![delivery])
    }

    fn run_batch(&self, deliveries: Vec<Delivery>) -> BoxFuture<'static, Verdict> {
        Box::pin(ready(self.verdict(&deliveries)))
    }

    fn run_row(&self, row: Vec<Delivery>) -> BoxFuture<'static, Row> {
        Box::pin(ready(Row { verdicts: vec![self.verdict(&row); row.len()], took: Duration::from_millis(100) }))
    }

    fn shares_transactions(&self) -> bool {
        self.shares
    }

    fn row_max(&self) -> usize {
        8
    }

    fn row_fails_whole(&self) -> bool {
        true
    }
}

#[tokio::test(start_paused = true)]
async fn p6_events_that_fail_together_are_repeated_alone() {
    let later = Verdict::Retry { cause: "later".into(), after: Some(Duration::from_secs(9)) };
    for (failure, kind) in [(later, FaultKind::Retry), (Verdict::Skip { cause: "no".into() }, FaultKind::Skip)] {
        let runner = Arc::new(Together { shares: true, failure, calls: Mutex::default() });
        let ran = run_by(runner.clone(), 8).await;
        assert_eq!((&runner.calls.lock()[..], ran.handled, ran.fault.unwrap().kind), (&[1, 4, 1, 1, 1][..], 3, kind));
    }
    let ran =
        run_by(Arc::new(Together { shares: false, failure: Verdict::retry("no"), calls: Mutex::default() }), 8).await;
    assert_eq!((ran.handled, ran.fault.unwrap().kind, ran.later), (1, FaultKind::Unable, vec![]), "it uses no attempt");
}
