//! Runs against runners that record their calls.

use evener_core::{
    common::{Position, SegmentId},
    segment_worker::Overlap,
};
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

    fn grouping(&self) -> Grouping {
        Grouping::Batch(8)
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

/// Does the same after a run that has left this size.
async fn run_after(group_size: Arc<AtomicUsize>, runner: Arc<dyn Runner>, sequences: u64) -> Ran {
    let [ran] = <[Ran; 1]>::try_from(results(Overlap::Never, group_size, runner, sequences).await).unwrap();
    ran
}

/// Returns all results of such a run: it has two if it continues with a slow call.
async fn results(overlap: Overlap, group_size: Arc<AtomicUsize>, runner: Arc<dyn Runner>, sequences: u64) -> Vec<Ran> {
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
        returns_rest: overlap != Overlap::Never,
        is_one_call: false,
        group_size,
        stop: CancellationToken::new(),
        timing: timing.clone(),
        deliver: move |stored, _, _, guard| Delivery { stored, guard, timing: timing.clone(), ..delivery(0, 0) },
    };
    let (done, wait) = tokio::sync::oneshot::channel();
    let _task = handlers.spawn("p".into(), SegmentId(0), |timer| async move {
        let (works, all) = (Vec::from_iter((0..8).map(work)), Mutex::new(Vec::new()));
        let last = run.handle(&timer, &works, 1, |ran| all.lock().push(ran)).await;
        all.lock().push(last);
        let _ = done.send(all.into_inner());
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

    fn grouping(&self) -> Grouping {
        if self.2 { Grouping::Ahead(8) } else { Grouping::Piped(8) }
    }

    fn run_ahead(&self, deliveries: Vec<Delivery>) -> BoxFuture<'static, Ahead> {
        let row: Vec<u64> = deliveries.iter().map(|delivery| delivery.stored.position.0).collect();
        let answer = |position| if self.0.contains(position) { Verdict::retry("no") } else { Verdict::Handled };
        let verdicts = row.iter().take(3).map(answer).collect();
        self.1.lock().push(row);
        Box::pin(ready(Ahead { verdicts, took: Duration::ZERO, running: None }))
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
    assert_eq!(run(&[], 8, false).await, (rows, 8, false, vec![]), "what was not answered begins the next row");
    let rows = vec![vec![0], vec![1, 2, 3, 4], vec![4, 5, 6, 7], vec![7]];
    assert_eq!(run(&[], 1, true).await, (rows, 8, false, vec![]), "a worker gets several of one sequence");
    let rows = vec![vec![0], vec![1, 2], vec![3, 4], vec![5, 6], vec![7]];
    assert_eq!(run(&[], 2, false).await, (rows, 8, false, vec![]), "a sequence has one event in a row");
    assert_eq!(run(&[1, 3], 8, false).await, (vec![vec![0], vec![1, 2, 3, 4]], 1, true, vec![false, true]));
}

/// Takes so many milliseconds for the event at a position.
struct Slow(fn(u64) -> u64);

impl Runner for Slow {
    fn run(&self, delivery: Delivery) -> BoxFuture<'static, Verdict> {
        let takes = Duration::from_millis(self.0(delivery.stored.position.0));
        Box::pin(async move {
            if !takes.is_zero() {
                sleep(takes).await;
            }
            Verdict::Handled
        })
    }
}

/// Returns for each result of a run how many events were handled, and whether the run continues.
async fn handled(overlap: Overlap, runner: impl Runner) -> Vec<(usize, bool)> {
    let results = results(overlap, Arc::default(), Arc::new(runner), 8).await;
    results.iter().map(|ran| (ran.handled, ran.continues)).collect()
}

#[tokio::test(start_paused = true)]
async fn a_run_ends_after_its_time() {
    assert_eq!(handled(Overlap::IfSlow, Slow(|_| 0)).await, [(8, false)]);
    assert_eq!(handled(Overlap::IfSlow, Slow(|_| 2)).await, [(3, false)]);
}

#[tokio::test(start_paused = true)]
async fn a_run_returns_its_other_events_during_a_slow_call_unless_its_segment_is_serial() {
    let slow = || Slow(|position| if position == 2 { 1_000 } else { 0 });
    for overlap in [Overlap::IfSlow, Overlap::Always] {
        assert_eq!(handled(overlap, slow()).await, [(2, true), (1, false)]);
    }
    assert_eq!(handled(Overlap::Never, slow()).await, [(3, false)]);
}

/// A worker that answers the first event that it gets, is slow with the second, and returns the others.
struct Returning;

impl Runner for Returning {
    fn run(&self, _: Delivery) -> BoxFuture<'static, Verdict> {
        unreachable!("it takes runs")
    }

    fn grouping(&self) -> Grouping {
        Grouping::Ahead(8)
    }

    fn run_ahead(&self, deliveries: Vec<Delivery>) -> BoxFuture<'static, Ahead> {
        let running = deliveries.into_iter().nth(1).map(|second| Slow(|_| 1_000).run(second));
        Box::pin(ready(Ahead { verdicts: vec![Verdict::Handled], took: Duration::ZERO, running }))
    }
}

#[tokio::test(start_paused = true)]
async fn a_run_continues_with_the_slow_call_of_a_worker_that_has_returned_the_rest() {
    assert_eq!(handled(Overlap::IfSlow, Returning).await, [(2, true), (1, false)]);
    assert_eq!(handled(Overlap::Never, Returning).await, [(3, false)]);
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

    fn run_ahead(&self, row: Vec<Delivery>) -> BoxFuture<'static, Ahead> {
        let verdicts = vec![self.verdict(&row); row.len()];
        Box::pin(ready(Ahead { verdicts, took: Duration::from_millis(100), running: None }))
    }

    fn grouping(&self) -> Grouping {
        if self.shares { Grouping::Shared } else { Grouping::Acknowledged(8) }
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
