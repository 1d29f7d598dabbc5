//! Calls that overlap, and the invariants of the scheduler.

use super::*;

/// The time for a call that waits: too long for exclusive runs, and too short to park a backlog at once.
const CALL: Duration = Duration::from_millis(10);

/// A segment whose runs have one event each, and get their slots at once.
pub(super) struct Scheduled {
    pub worker: Worker<TestEvent>,
    /// The effects of the latest input.
    pub effects: Vec<Effect<TestEvent>>,
    now: Moment,
    fed: u64,
    runs: BTreeMap<u64, RunId>,
}

impl Scheduled {
    /// Returns a segment in which this many calls may overlap.
    pub(super) fn new(calls: u32) -> Self {
        let mut worker = overlapping(calls);
        worker.pace.each = CALL;
        Self { worker, effects: Vec::new(), now: T0, fed: 0, runs: BTreeMap::new() }
    }

    /// Takes an input, and returns the positions of the events that begin.
    pub(super) fn step(&mut self, input: Input<TestEvent>) -> Vec<u64> {
        self.effects = self.worker.step(self.now, input);
        let (mut begun, mut nth) = (Vec::new(), 0);
        while let Some(effect) = self.effects.get(nth).cloned() {
            nth += 1;
            if let Effect::Run { run, works, overlap, .. } = effect {
                assert_eq!((works.len(), overlap), (1, Overlap::Always));
                begun.push(works[0].position.0);
                self.runs.insert(works[0].position.0, run);
                self.effects.extend(self.worker.step(self.now, Input::Began(run)));
            }
        }
        begun
    }

    /// Feeds an event for each letter, which names its sequence.
    pub(super) fn feed(&mut self, sequences: &str) -> Vec<u64> {
        let works = works(self.fed, sequences);
        self.fed += works.len() as u64;
        self.step(Input::Feed(works))
    }

    pub(super) fn pass(&mut self, time: Duration) -> Vec<u64> {
        self.now = self.now.after(time);
        self.step(Input::Woken)
    }

    /// Ends the call with the event at a position.
    pub(super) fn end(&mut self, position: u64, fault: Option<Fault>) -> Vec<u64> {
        self.end_with(position, Ran { handled: usize::from(fault.is_none()), fault, ..Ran::default() })
    }

    /// Ends a call whose handler has emitted an event.
    pub(super) fn emit(&mut self, position: u64) -> Vec<u64> {
        let emitted = vec![(Position(position), vec![Event::default()].into())];
        self.end_with(position, Ran { handled: 1, emitted, ..Ran::default() })
    }

    pub(super) fn end_with(&mut self, position: u64, ran: Ran) -> Vec<u64> {
        let run = self.runs.remove(&position).expect("the handler has the event");
        self.step(Input::Ran(Ran { run, took: self.worker.pace.each, ..ran }))
    }

    /// Checks the events that the latest input has made done, and its dead letters.
    #[track_caller]
    pub(super) fn assert_reports(&self, done: usize, dead_letters: &[&str]) {
        let reports =
            self.effects.iter().filter_map(|it| if let Effect::Report(report) = it { Some(report) } else { None });
        assert_eq!(reports.clone().flat_map(describe).collect::<Vec<_>>(), dead_letters);
        assert_eq!(reports.map(|report| report.done).sum::<usize>(), done);
    }
}

fn overlapping(calls: u32) -> Worker<TestEvent> {
    let mut worker = worker(OnError::SetAside);
    worker.set_capacity(Capacity { concurrency: Some(calls), ..Capacity::default() });
    worker
}

fn works(from: u64, sequences: &str) -> Vec<Work<TestEvent>> {
    (from..).zip(sequences.chars()).map(|(position, name)| work(position, &String::from(name))).collect()
}

/// Returns the positions of the only run that begins, and whether others begin beside it.
fn only_run(effects: &[Effect<TestEvent>]) -> (Vec<u64>, Overlap) {
    let overlap =
        effects.iter().find_map(|it| if let Effect::Run { overlap, .. } = it { Some(*overlap) } else { None });
    let mut runs = runs(effects);
    assert_eq!(runs.len(), 1);
    (runs.remove(0).0, overlap.unwrap())
}

#[test]
fn s1_other_sequences_overtake_a_busy_one_whose_events_stay_in_order() {
    let mut segment = Scheduled::new(4);
    assert_eq!(segment.feed("aaabcb"), [0, 3, 4]);
    assert_eq!(segment.end(3, None), [5]);
    assert_eq!(segment.end(0, None), [1]);
    assert_eq!(segment.end(1, None), [2]);
}

#[test]
fn s1_a_sequence_waits_while_its_failure_or_its_emitted_events_are_held() {
    let mut segment = Scheduled::new(4);
    assert_eq!(segment.feed("abcbc"), [0, 1, 2]);
    assert!(segment.end(1, fault()).is_empty() && segment.emit(2).is_empty());
    assert_eq!(segment.end(0, None), [4]);
    segment.assert_reports(4, &["aside 1 false", "queue 3"]);
}

#[test]
fn s2_a_result_is_reported_only_after_those_of_all_earlier_events() {
    let mut segment = Scheduled::new(4);
    segment.feed("abcd");
    segment.emit(2);
    segment.assert_reports(0, &[]);
    segment.end(0, None);
    segment.assert_reports(1, &[]);
    assert!(report(&segment.effects).emitted.is_empty());
    segment.end(1, None);
    segment.assert_reports(2, &[]);
    assert_eq!(report(&segment.effects).emitted[0].position, Position(2));
}

#[test]
fn s3_one_run_waits_for_a_slot_and_no_more_begin_than_may_overlap() {
    let mut worker = Scheduled::new(2).worker;
    assert_eq!(runs(&worker.step(T0, Input::Feed(works(0, "abc")))), [(vec![0], 1)]);
    assert_eq!(runs(&worker.step(T0, Input::Woken)), []);
    assert_eq!(runs(&worker.step(T0, Input::Began(RunId(0)))), [(vec![1], 1)]);
    assert_eq!(runs(&worker.step(T0, Input::Began(RunId(1)))), []);
    let ran = Ran { run: RunId(1), handled: 1, took: CALL, ..Ran::default() };
    assert_eq!(runs(&worker.step(T0, Input::Ran(ran))), [(vec![2], 1)]);
}

#[test]
fn s4_a_segment_that_is_drained_or_paused_parks_the_events_that_were_overtaken() {
    for (input, is_drained) in [(Input::Drain, true), (Input::SetPaused(true), false)] {
        let mut segment = Scheduled::new(4);
        assert_eq!(segment.feed("aaba"), [0, 2]);
        segment.end(2, None);
        segment.step(input);
        assert_eq!(segment.effects.first(), Some(&Effect::StopRun));
        assert!(segment.end(0, None).is_empty());
        segment.assert_reports(3, &["queue 1"]);
        assert_eq!(report(&segment.effects).drained, is_drained);
        assert_eq!(segment.effects.last() == Some(&Effect::ReportPaused), !is_drained);
    }
}

#[test]
fn events_overtake_one_that_cannot_be_parked_for_a_limited_time() {
    let mut segment = Scheduled::new(4);
    segment.worker.settings.parked_max = 0;
    segment.feed("ab");
    segment.end(1, None);
    segment.pass(OVERTAKE_TIME_MAX);
    assert_eq!(segment.feed("c"), [2]);
    segment.pass(Duration::from_millis(1));
    assert!(segment.feed("d").is_empty(), "a crash would repeat too much");
    assert_eq!(segment.end(0, None), [3]);
}

#[test]
fn an_event_that_cannot_be_handled_blocks_the_segment_only_if_no_later_one_is_handled() {
    for (second, done, dead_letters) in
        [(None, 2, &["queue 0", "stall 2 1 1000"][..]), (unable(), 0, &["stall 0 1 1000"][..])]
    {
        let mut segment = Scheduled::new(4);
        segment.feed("abc");
        segment.end(0, unable());
        assert!(segment.feed("d").is_empty());
        segment.end(2, unable());
        segment.assert_reports(0, &[]);
        assert!(segment.end(1, second).is_empty());
        segment.assert_reports(done, dead_letters);
    }
}

#[test]
fn a_fast_handler_keeps_long_exclusive_runs_until_a_call_is_slow() {
    let mut worker = overlapping(16);
    let effects = worker.step(T0, Input::Feed(works(0, &"ab".repeat(100))));
    assert_eq!(only_run(&effects), (Vec::from_iter(0..64), Overlap::IfSlow));
    let ran = Ran { handled: 64, took: Duration::from_micros(64), ..Ran::default() };
    assert_eq!(only_run(&worker.step(T0, Input::Ran(ran))), (Vec::from_iter(64..128), Overlap::IfSlow));
    let slow = Ran { handled: 3, took: SLOW_CALL, continues: true, ..Ran::default() };
    let effects = worker.step(T0, Input::Ran(slow));
    assert_eq!(report(&effects).done, 3);
    assert_eq!(only_run(&effects), (Vec::from_iter((68..84).step_by(2)), Overlap::Always), "the other sequence");
}

#[test]
fn events_that_a_worker_returns_wait_behind_the_one_of_their_sequence_that_failed() {
    let mut worker = overlapping(16);
    worker.step(T0, Input::Feed(works(0, "aabac")));
    let effects = worker.step(T0, ran(0, fault()));
    assert_eq!(describe(&report(&effects)), ["aside 0 false", "queue 1"]);
    assert_eq!(runs(&effects), [(vec![2, 4], 1)]);
    let report = report(&worker.step(T0, ran(2, None)));
    assert_eq!((describe(&report), report.done), (vec!["queue 3".into()], 3));
}

#[test]
fn a_segment_that_stops_at_a_failure_is_serial_whatever_its_handler_can_take() {
    let mut worker = worker(OnError::Stop);
    worker.set_capacity(Capacity { concurrency: Some(16), ..Capacity::default() });
    worker.pace.each = CALL;
    assert_eq!(only_run(&worker.step(T0, Input::Feed(works(0, "abc")))), (vec![0, 1, 2], Overlap::Never));
}

#[test]
fn runs_double_while_calls_are_quick_although_one_was_very_slow() {
    let mut worker = overlapping(4);
    let mut effects = worker.step(T0, Input::Feed(works(0, "a")));
    let mut sizes = Vec::new();
    for took in [1_000_000, 50, 100, 200].map(Duration::from_micros) {
        let handled = runs(&effects)[0].0.len();
        worker.step(T0, Input::Ran(Ran { handled, took, ..Ran::default() }));
        effects = worker.step(T0, Input::Feed(works(100 * (sizes.len() as u64 + 1), &"a".repeat(1 << sizes.len()))));
        sizes.push(runs(&effects)[0].0.len());
    }
    assert_eq!(sizes, [1, 2, 4, 8]);
}
