//! Back-pressure: how often a node may call a handler whose service is overloaded, or whose program declares a limit.
//!
//! Calls are not paced until the service refuses some of them repeatedly while others succeed. The node then starts at
//! the rate that has succeeded. Each success raises that rate a little, and each refusal lowers it by much more, so
//! it settles where a few calls in a hundred are refused. Nodes that share a service need no coordination for that.
//!
//! A plain error is no refusal, unless many events fail and then succeed. That is only a guess, so the node drops the
//! limit if the failures do not become rarer.

#[cfg(test)]
mod tests;

use alloc::collections::BTreeSet;
use core::time::Duration;

use crate::{
    common::{Moment, NodeId},
    processor::{Processor, blame::Limiter, dead_letter::SetAside},
    state::State,
};

/// The time in which the rate reacts, unless two calls take longer. The other times are counted in such periods.
const PERIOD_MIN: Duration = Duration::from_secs(1);
/// For how many periods results are added up.
const WINDOW_PERIODS: u32 = 15;
/// After so many periods without a refusal, the limit ends.
const CALM_PERIODS: u32 = 30;
/// After so many periods without a success, the service is down, and the back-off replaces the limit.
const DOWN_PERIODS: u32 = 5;
/// A guessed limit is checked after so many periods.
const CHECK_PERIODS: u32 = 3;
/// The failed checks in a row that refute it. One is too few, because other nodes may not have slowed down yet.
const CHECKS_MAX: u32 = 3;
/// After so many periods, a guessed limit ends if it has fallen by a quarter: a few failures may just be usual.
const GUESS_PERIODS: u32 = 60;
/// How long the node makes no new guess after a wrong one.
const GUESS_PAUSE: Duration = Duration::from_secs(60);
/// How long an overload lasts after its last sign.
const OVERLOAD_TIME: Duration = Duration::from_secs(10);
/// Refusals or recoveries are common if there is one for so many successes, or fewer.
const COMMON: u32 = 20;
/// The recoveries from which plain errors may mean overload.
const RECOVERIES_MIN: u32 = 8;
/// The same for new events that the handler postpones.
const POSTPONED_MIN: u32 = 5;
/// The plain errors from which they lead to a limit, if they are a third of all calls.
const FAILURES_MIN: u32 = 20;
/// The successes of a period together raise its calls by one, and a refusal takes one away. These bound the part of
/// one success, and so the share of refusals at which the rate settles.
const GAIN: (f64, f64) = (0.005, 0.06);
/// The lowest rate, in calls for each period.
const CALLS_MIN: f64 = 0.25;
/// Calls may begin together if they are due within this time, so that a high rate needs no timer for each call.
const BURST_MS: f64 = 10.0;

/// A call that has failed at a place where others succeed.
#[derive(Clone, Copy, Debug)]
pub struct Setback {
    /// If the handler has said that its service is unavailable, how long the segment waits.
    pub refusal: Option<Duration>,
    /// Whether a new event has failed with a wait of the handler's choice, as after a `Retry-After`.
    pub is_postponed: bool,
    /// Whether the previous call at that place has succeeded. An outage has only one such failure.
    pub is_relapse: bool,
}

/// See the [module](self).
#[derive(Clone, Debug, Default)]
pub struct BackPressure {
    /// This node's part of the declared limit, in calls per second.
    pub declared: Option<f64>,
    window: Option<Window>,
    limit: Option<Limit>,
    /// The time that a call has lately taken.
    call: Duration,
    succeeded: Moment,
    overloaded_until: Moment,
    guesses_from: Moment,
    /// When the next call is due, in milliseconds.
    due: f64,
    /// When a call last had to wait.
    waited: Option<Moment>,
}

/// The results since a failure.
#[derive(Clone, Copy, Debug, Default)]
struct Window {
    since: Moment,
    successes: u32,
    failures: u32,
    refusals: u32,
    postponed: u32,
    relapses: u32,
    recoveries: u32,
}

#[derive(Clone, Copy, Debug)]
struct Limit {
    /// In calls per second.
    rate: f64,
    lowered: Moment,
    /// When the latest burst of refusals began, and the rate before it.
    before: (Moment, f64),
    /// The periods that the last refusal has cost its segment, at least one.
    cost: u32,
    /// If only plain errors have led to it, when they did, and the rate that it began with.
    guess: Option<(Moment, f64)>,
    failed_checks: u32,
}

impl BackPressure {
    /// Takes calls that have succeeded, and the time for one of them if that is known.
    pub fn succeeded(&mut self, now: Moment, calls: u32, each: Option<Duration>) {
        self.expire(now);
        (self.succeeded, self.call) = (now, each.map_or(self.call, |each| (self.call * 7 + each) / 8));
        let period = self.period();
        if let Some(window) = &mut self.window {
            window.successes = window.successes.saturating_add(calls);
        }
        if let Some(limit) = &mut self.limit {
            // A long time without a refusal shows that the service can take much more.
            let doublings = now.since(limit.lowered).div_duration_f64(period * (1 + limit.cost)) as u32;
            let gain = (1.0 / (limit.rate * period.as_secs_f64())).clamp(GAIN.0, GAIN.1);
            limit.rate += f64::from(calls) * gain * f64::from(1 << doublings.min(8)) / period.as_secs_f64();
        }
    }

    /// Takes an event that has succeeded after a plain error, although its place was not at fault.
    pub fn recovered(&mut self, now: Moment) {
        let window = self.window(now);
        window.recoveries += 1;
        if window.has_many_recoveries() {
            self.overloaded_until = now.after(OVERLOAD_TIME);
        }
    }

    /// Takes a failure.
    pub fn failed(&mut self, now: Moment, Setback { refusal, is_postponed, is_relapse }: Setback) {
        let period = self.period();
        let window = self.window(now);
        window.failures += 1;
        window.refusals += u32::from(refusal.is_some());
        window.postponed += u32::from(is_postponed);
        window.relapses += u32::from(is_relapse);
        let window = *window;
        let (age, cost) = (now.since(window.since), refusal.map_or(1.0, |wait| wait.div_duration_f64(period)));
        let cost = (cost as u32).clamp(1, DOWN_PERIODS * 2);
        let is_refused = refusal.is_some() && window.relapses >= 2 && window.refusals * COMMON >= window.successes;
        match &mut self.limit {
            Some(Limit { guess: Some(_), failed_checks, .. }) if age >= period * CHECK_PERIODS => {
                (*failed_checks, self.window) = (if window.fails_at(6) { *failed_checks + 1 } else { 0 }, None);
                if *failed_checks == CHECKS_MAX {
                    (self.limit, self.guesses_from) = (None, now.after(GUESS_PAUSE));
                }
            }
            Some(limit) if refusal.is_some() || limit.guess.is_some() => {
                // Refusals come in bursts, so those of one period halve the rate at most.
                let before = Some(limit.before).filter(|(since, _)| now.since(*since) < period);
                let before = before.unwrap_or((now, limit.rate));
                let least = limit.guess.map_or(CALLS_MIN / period.as_secs_f64(), |(_, first)| first / 2.0);
                let rate = (limit.rate - f64::from(cost) / period.as_secs_f64()).max(before.1 / 2.0).max(least);
                let guess = limit.guess.filter(|_| refusal.is_none());
                *limit = Limit { rate, before, lowered: now, cost, guess, ..*limit };
            }
            Some(_) => return,
            None if age < period || window.relapses < 2 => {}
            None if is_refused || (window.suggests_overload() && now >= self.guesses_from) => {
                let rate = f64::from(window.successes.max(1)) / age.as_secs_f64();
                let guess = (!is_refused).then_some((now, rate));
                // The calls that are in flight still fail, and must not lower it.
                let limit = Limit { rate, before: (now, 2.0 * rate), lowered: now, cost, guess, failed_checks: 0 };
                (self.limit, self.window) = (Some(limit), None);
            }
            None => {}
        }
        // Retries with equal waits may all meet the end of a quota again, so that none of them recovers.
        let has_many_postponed = window.postponed >= POSTPONED_MIN && window.postponed * COMMON >= window.successes;
        if is_refused || self.limit.is_some() || (is_postponed && has_many_postponed) {
            self.overloaded_until = now.after(OVERLOAD_TIME);
        }
    }

    /// Returns whether the service has lately failed at events that are not at fault, while it handled others.
    #[must_use]
    pub fn is_overloaded(&self, now: Moment) -> bool {
        now < self.overloaded_until
    }

    /// Returns how many calls may begin together; `None` if calls are not paced.
    pub fn burst(&mut self, now: Moment) -> Option<usize> {
        self.expire(now);
        self.rate().map(|(rate, _)| ((rate * BURST_MS / 1_000.0) as usize).max(1))
    }

    /// Lets so many calls begin.
    ///
    /// # Errors
    ///
    /// If they are not due yet. The error is the time at which to ask again, because the rate may rise meanwhile.
    pub fn admit(&mut self, now: Moment, calls: usize) -> Result<(), Moment> {
        self.expire(now);
        let Some((rate, _)) = self.rate() else { return Ok(()) };
        let now_ms = now.0 as f64;
        if now_ms < self.due {
            self.waited = Some(now);
            return Err(Moment(self.due as u64 + 1).min(now.after(PERIOD_MIN)));
        }
        self.due = self.due.max(now_ms - BURST_MS) + calls as f64 * 1_000.0 / rate;
        Ok(())
    }

    /// Returns what has lately made calls wait.
    #[must_use]
    pub fn limiter(&self, now: Moment) -> Option<Limiter> {
        let has_waited = self.waited.is_some_and(|waited| now.since(waited) < self.period() * DOWN_PERIODS);
        self.rate().filter(|_| has_waited).map(|(_, limiter)| limiter)
    }

    /// Returns the lower one of the limits.
    fn rate(&self) -> Option<(f64, Limiter)> {
        let declared = self.declared.map(|rate| (rate, Limiter::Program));
        let found = self.limit.map(|limit| (limit.rate, Limiter::Service));
        let lowest = declared.into_iter().chain(found).min_by(|a, b| a.0.total_cmp(&b.0));
        debug_assert!(lowest.is_none_or(|(rate, _)| rate > 0.0), "calls never stop for good");
        lowest
    }

    fn period(&self) -> Duration {
        PERIOD_MIN.max(self.call * 2)
    }

    fn window(&mut self, now: Moment) -> &mut Window {
        self.expire(now);
        self.window.get_or_insert(Window { since: now, ..Window::default() })
    }

    fn expire(&mut self, now: Moment) {
        let (period, succeeded) = (self.period(), self.succeeded);
        let is_old = |since| now.since(since) > period * GUESS_PERIODS;
        self.window.take_if(|window| now.since(window.since) > period * WINDOW_PERIODS);
        self.limit.take_if(|limit| {
            now.since(limit.lowered) > period * CALM_PERIODS
                || now.since(succeeded) > period * (DOWN_PERIODS + limit.cost)
                || limit.guess.is_some_and(|(since, first)| is_old(since) && limit.rate < first * 0.75)
        });
    }
}

impl Window {
    const fn has_many_recoveries(&self) -> bool {
        self.recoveries >= RECOVERIES_MIN && self.recoveries * COMMON >= self.successes
    }

    const fn suggests_overload(&self) -> bool {
        self.has_many_recoveries() && self.failures >= FAILURES_MIN && self.fails_at(3)
    }

    /// Returns whether at least one of so many calls has failed.
    const fn fails_at(&self, calls: u32) -> bool {
        self.failures * (calls - 1) >= self.successes
    }
}

/// Returns a node's part of a processor's declared limit. Each segment with work has an equal part, and so does each
/// node that is about to retry some of its sequences.
#[must_use]
pub fn part_of_limit(state: &State, processor: &Processor, node: NodeId) -> f64 {
    let head = state.readable_until(processor);
    let behind = processor.segments.iter().filter(|(_, record)| record.token.low() < head);
    let mut busy: BTreeSet<_> = behind.map(|(id, record)| (*id, record.claim.owner)).collect();
    let is_due = |aside: &SetAside| aside.due().is_some_and(|due| due <= state.recorded.after(PERIOD_MIN));
    for (sequence, aside) in processor.set_aside.iter().filter(|(_, aside)| is_due(aside)) {
        let holder = aside.loan.map(|loan| loan.node);
        busy.extend(processor.segment_of(sequence.hash()).map(|(id, record)| (*id, holder.or(record.claim.owner))));
    }
    let own = busy.iter().filter(|(_, holder)| *holder == Some(node)).count();
    match own {
        // The log's time is behind, or the log has had no room for a dead letter.
        0 => 1.0 / processor.segments.len().max(busy.len() + 1) as f64,
        own => own as f64 / busy.len() as f64,
    }
}
