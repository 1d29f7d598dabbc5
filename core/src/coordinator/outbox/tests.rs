//! One outbox between a worker and a naive log, under lost answers, limits and worker deaths (P4, P6).

use std::{collections::BTreeSet, string::String, vec, vec::Vec};

use proptest::{collection, prelude::*};

use super::*;
use crate::{
    command::SequenceLease,
    common::{ComponentId, Epoch, LimitName, SegmentId},
    coordinator::Bounds,
    processor::dead_letter::{Failure, Weight},
};

const SEGMENT: SegmentId = SegmentId(0);
const EPOCH: Epoch = Epoch(1);
const RETRY_DELAY: Duration = Duration::from_secs(2);

/// What happens to one event.
#[derive(Clone, Copy, Debug)]
enum Event {
    Handled,
    SetAside,
    Queued,
    Skipped,
}

#[derive(Clone, Debug)]
enum Step {
    /// The worker reports these events, this number of results of tries, and perhaps a stall or the end of one.
    Report(Vec<Event>, usize, Option<bool>),
    /// As much as fits is sent: at most this number of dead letters.
    Send(usize),
    /// The answer arrives.
    Answered,
    /// The answer is lost; the progress was processed or not.
    Lost(bool),
    /// Sets whether the limit of the log is reached.
    Full(bool),
    Pass(u64),
    /// The worker failed, or stopped because it was idle; another one starts.
    Restart,
}

fn steps() -> impl Strategy<Value = Vec<Step>> {
    let event = prop_oneof![
        4 => Just(Event::Handled),
        1 => Just(Event::SetAside),
        1 => Just(Event::Queued),
        1 => Just(Event::Skipped),
    ];
    let step = prop_oneof![
        5 => (collection::vec(event, 0..5), 0_usize..3, proptest::option::weighted(0.2, any::<bool>()))
            .prop_map(|(events, tries, stall)| Step::Report(events, tries, stall)),
        6 => (1_usize..6).prop_map(Step::Send),
        4 => Just(Step::Answered),
        2 => any::<bool>().prop_map(Step::Lost),
        1 => any::<bool>().prop_map(Step::Full),
        2 => (0_u64..5_000).prop_map(Step::Pass),
        1 => Just(Step::Restart),
    ];
    collection::vec(step, 0..120)
}

/// A log that knows one segment: it accepts dead letters in order, refuses those that it has no room for, and moves the
/// token no further than the first refused dead letter.
#[derive(Default)]
struct Log {
    token: u64,
    /// Dead letters that hold the token, in the order of arrival.
    holding: Vec<DeadLetterMove>,
    tries: Vec<DeadLetterMove>,
    stall: Option<DeadLetterMove>,
    is_full: bool,
}

impl Log {
    /// Evaluates one progress; returns whether the limit refused a dead letter.
    fn apply(&mut self, next: Position, dead_letters: &[DeadLetterMove]) -> bool {
        let mut held = None;
        for dead_letter in dead_letters {
            match dead_letter.holds() {
                _ if held.is_some() => {}
                Some(position) if position.0 < self.token => {}
                Some(position) if self.is_full => held = Some(position),
                Some(_) => self.holding.push(dead_letter.clone()),
                None if is_about_stall(dead_letter) => self.stall = Some(dead_letter.clone()),
                None if self.tries.contains(dead_letter) => {}
                None => self.tries.push(dead_letter.clone()),
            }
        }
        self.token = self.token.max(held.map_or(next, |held| next.min(held)).0);
        held.is_some()
    }

    fn has(&self, dead_letter: &DeadLetterMove) -> bool {
        self.holding.contains(dead_letter) || self.tries.contains(dead_letter)
    }
}

/// An outbox between its worker and the log.
struct Setup {
    outbox: Outbox,
    log: Log,
    /// Whether the outbox is for lent dead letters: its worker reports results of tries only, and moves no token.
    is_lent: bool,
    now: u64,
    events: u64,
    /// Reports of the present worker.
    reports: u64,
    /// All dead letters, each with the report of the present worker that had it; 0 if a predecessor had it.
    reported: Vec<(u64, DeadLetterMove)>,
    last_stall: Option<DeadLetterMove>,
    sent: Option<(Position, Vec<DeadLetterMove>)>,
}

impl Setup {
    fn new(is_lent: bool) -> Self {
        Self {
            outbox: Outbox::new(Position(0)),
            log: Log::default(),
            is_lent,
            now: 0,
            events: 0,
            reports: 0,
            reported: Vec::new(),
            last_stall: None,
            sent: None,
        }
    }

    fn dead_letter_of(position: u64, event: Event) -> Option<DeadLetterMove> {
        let position = Position(position);
        let (segment, epoch, sequence, kind) = (SEGMENT, EPOCH, sequence(position.0), String::new());
        match event {
            Event::Handled => None,
            Event::SetAside => {
                Some(DeadLetterMove::SetAside { segment, epoch, sequence, position, kind, failure: failure() })
            }
            Event::Queued => Some(DeadLetterMove::Queue { segment, epoch, sequence, position, kind }),
            Event::Skipped => Some(DeadLetterMove::Skipped { segment, epoch, sequence, position }),
        }
    }

    fn report(&mut self, events: &[Event], tries: usize, stall: Option<bool>) {
        let mut dead_letters = Vec::new();
        for nth in 0..tries as u64 {
            let (lease, unique) =
                (SequenceLease::Claim(SEGMENT, EPOCH), Position(1_000_000 + self.reported.len() as u64 + nth));
            dead_letters.push(DeadLetterMove::Done { lease, sequence: sequence(0), position: unique, skipped: false });
        }
        let events = if self.is_lent { &[] } else { events };
        for (position, event) in (self.events..).zip(events) {
            dead_letters.extend(Self::dead_letter_of(position, *event));
        }
        self.events += events.len() as u64;
        if let Some(stalls) = stall.filter(|_| !self.is_lent) {
            let (segment, epoch, position) = (SEGMENT, EPOCH, Position(self.events));
            self.last_stall = Some(match stalls {
                true => DeadLetterMove::Stall { segment, epoch, position, failure: failure(), unable: false },
                false => DeadLetterMove::Resume { segment, epoch, position },
            });
            dead_letters.extend(self.last_stall.clone());
        }
        self.reports += 1;
        let kept = dead_letters.iter().filter(|dead_letter| !is_about_stall(dead_letter));
        self.reported.extend(kept.map(|dead_letter| (self.reports, dead_letter.clone())));
        let (done, emitted) = (events.len(), Vec::new());
        self.outbox.receive(Report { number: self.reports, done, dead_letters, emitted, drained: false });
    }

    fn send(&mut self, letters_max: usize) {
        if self.sent.is_some() {
            return;
        }
        let bounds = Bounds { progress_dead_letters_max: letters_max, ..Bounds::default() };
        let ((mut room, _), mut dead_letters) = (Room::of(bounds), Vec::new());
        let next = Position(self.events);
        let sent = self.outbox.send(Moment(self.now), next, &mut room, &mut dead_letters);
        assert!(sent <= next && sent >= self.outbox.acknowledged_position());
        assert!(dead_letters.len() <= letters_max);
        self.sent = Some((sent, dead_letters));
    }

    fn answer(&mut self, is_processed: bool, is_lost: bool) {
        let Some((next, dead_letters)) = self.sent.take() else { return };
        let is_refused = is_processed && self.log.apply(next, &dead_letters);
        if is_lost {
            return self.outbox.take_back(Moment(self.now));
        }
        if is_refused {
            let limit = LimitReached::new(LimitName::Letters, 1);
            self.outbox.refuse(Moment(self.now), RETRY_DELAY, limit, Position(self.log.token));
        } else {
            self.outbox.acknowledge();
        }
    }

    /// Starts another worker. A coordinator does that only if nothing is pending or in flight.
    fn restart(&mut self) {
        let nothing_in_flight = self.sent.as_ref().is_none_or(|(_, dead_letters)| dead_letters.is_empty());
        if nothing_in_flight && !self.outbox.has_dead_letters() && self.outbox.unacknowledged_events() == 0 {
            self.outbox.restart();
            self.reports = 0;
            self.reported.iter_mut().for_each(|(report, _)| *report = 0);
        }
    }

    fn take(&mut self, step: &Step) {
        match step {
            Step::Report(events, tries, stall) => self.report(events, *tries, *stall),
            Step::Send(letters_max) => self.send(*letters_max),
            Step::Answered => self.answer(true, false),
            Step::Lost(is_processed) => self.answer(*is_processed, true),
            Step::Full(is_full) => self.log.is_full = *is_full,
            Step::Pass(millis) => self.now += millis,
            Step::Restart => self.restart(),
        }
        self.check();
    }

    /// Checks the properties that the coordinator and the worker rely on, after every step.
    fn check(&self) {
        let refused: BTreeSet<_> = self.outbox.refused_sequences().map(|(sequence, _)| sequence).collect();
        for (report, dead_letter) in &self.reported {
            if dead_letter.holds().is_some_and(|position| position.0 < self.log.token) {
                assert!(
                    self.log.has(dead_letter),
                    "the token passed a dead letter that the log does not have: {dead_letter:?}"
                );
            }
            let is_known = match dead_letter {
                DeadLetterMove::Skipped { .. } => true,
                DeadLetterMove::SetAside { sequence, .. } | DeadLetterMove::Queue { sequence, .. } => {
                    refused.contains(sequence) || self.log.has(dead_letter)
                }
                _ => self.log.has(dead_letter),
            };
            assert!(
                is_known || *report == 0 || *report > self.outbox.settled(),
                "settled although the log never had it: {dead_letter:?}"
            );
        }
        let again = self.events.saturating_sub(self.log.token);
        assert!(
            again <= self.outbox.unacknowledged_events() as u64,
            "the outbox counts too few events that would be handled again"
        );
        assert!(self.outbox.settled() <= self.reports);
        assert!(!self.outbox.is_empty() || self.outbox.settled() == self.reports);
        assert_eq!(self.outbox.is_in_flight(), self.sent.is_some());
    }

    /// Lets the log accept everything, and checks that all reports arrive.
    fn settle(&mut self) {
        self.take(&Step::Full(false));
        for _ in 0..10_000 {
            if self.outbox.is_empty() {
                break;
            }
            self.take(&Step::Answered);
            self.take(&Step::Pass(1_000));
            self.take(&Step::Send(4));
            self.take(&Step::Answered);
        }
        self.take(&Step::Send(4));
        self.take(&Step::Answered);
        assert!(self.outbox.is_empty());
        assert_eq!(self.log.token, self.events);
        let holding = self
            .reported
            .iter()
            .map(|(_, dead_letter)| dead_letter)
            .filter(|dead_letter| dead_letter.holds().is_some());
        assert_eq!(self.log.holding, holding.cloned().collect::<Vec<_>>(), "each arrives once, in order");
        let tries = self
            .reported
            .iter()
            .map(|(_, dead_letter)| dead_letter)
            .filter(|dead_letter| dead_letter.holds().is_none());
        assert_eq!(self.log.tries, tries.cloned().collect::<Vec<_>>());
        assert_eq!(self.log.stall, self.last_stall, "only the latest counts");
    }
}

fn sequence(position: u64) -> SequenceKey {
    SequenceKey { component: ComponentId(0), name: std::format!("s{position}") }
}

fn failure() -> Failure {
    Failure { attempt: 1, cause: "cause".into(), wait_ms: 1_000, random: 0, weight: Weight::Counts }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 2_000, ..ProptestConfig::default() })]

    #[test]
    fn p4_reports_arrive_in_order_despite_lost_answers_and_refusals(is_lent in any::<bool>(), steps in steps()) {
        let mut setup = Setup::new(is_lent);
        steps.iter().for_each(|step| setup.take(step));
        setup.settle();
    }
}

#[test]
fn an_abandoned_outbox_awaits_its_answer_and_is_empty_after_it() {
    let mut setup = Setup::new(false);
    setup.take(&Step::Report(vec![Event::SetAside, Event::Handled], 1, None));
    setup.take(&Step::Send(4));
    setup.take(&Step::Report(vec![Event::Handled], 0, None));
    setup.outbox.abandon();
    assert!(setup.outbox.is_in_flight() && !setup.outbox.has_dead_letters());
    assert_eq!(setup.outbox.unacknowledged_events(), 0);
    setup.outbox.take_back(Moment(0));
    assert!(setup.outbox.is_empty());
}

#[test]
fn p5_a_renewal_waits_for_emitted_events_but_no_failure_overtakes_it() {
    let failure = Failure { attempt: 1, cause: String::new(), wait_ms: 0, random: 0, weight: Weight::Counts };
    let (sequence, position) = (SequenceKey { component: ComponentId(0), name: "a".into() }, Position(5));
    let aside =
        DeadLetterMove::SetAside { segment: SEGMENT, epoch: EPOCH, sequence, position, kind: "t".into(), failure };
    let dead_letters = vec![DeadLetterMove::Renew { segment: SEGMENT, epoch: EPOCH }, aside];
    for (emitted_at, letters_max, expected) in [(4, 9, 0), (6, 9, 2), (6, 1, 0)] {
        let emitted = vec![crate::segment_worker::Emitted {
            position: Position(emitted_at),
            dead_letter: None,
            output: Vec::new().into(),
        }];
        let (mut outbox, mut sent) = (Outbox::default(), Vec::new());
        outbox.receive(Report { number: 1, done: 2, dead_letters: dead_letters.clone(), emitted, drained: false });
        let (mut room, _) = Room::of(Bounds { progress_dead_letters_max: letters_max, ..Bounds::default() });
        outbox.send(Moment(0), Position(7), &mut room, &mut sent);
        assert_eq!((sent.len(), outbox.dead_letters.len()), (expected, 2 - expected));
    }
}
