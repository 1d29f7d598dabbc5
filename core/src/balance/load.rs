//! Balancing by load: one rule for the nodes of a processor, which the leader applies, and for the workers of a node.
//!
//! A place's *time to drain* is its backlog divided by the rate that it reaches while it has one. If that time stays
//! long at one place, its segments move to places where they are done clearly sooner, the most helpful one first. That
//! covers busy keys, slow nodes and slow workers alike. Free slots would be no measure, since a few keys can saturate a
//! process.
//!
//! Segments move little: each waits longer after every move, and they return to even shares only once the processor
//! is idle, or has kept up for long.

#[cfg(test)]
mod tests;

use alloc::{collections::BTreeMap, vec::Vec};
use core::time::Duration;

use serde::{Deserialize, Serialize};

use crate::{
    backoff::doubled,
    common::{Moment, Position, SegmentId},
    processor::capacity::{Capacity, SLOTS},
};

/// How often loads are compared.
pub const CHECK_EVERY: Duration = Duration::from_secs(1);
/// The seconds to drain from which on a place is behind, ...
const BEHIND_SECONDS: f64 = 1.5;
/// ... if at least this many events wait there.
const BEHIND_EVENTS: u64 = 32;
/// A place that has been this many times slower than the fastest one is behind with fewer events, too.
const SLOW_TIMES: f64 = 4.0;
/// How long a place is behind before segments move, if the processor is automatic and if it is not.
const PATIENCE: [Duration; 2] = [Duration::from_secs(2), Duration::from_secs(30)];
/// The part of its place's time to drain within which a segment's next place must drain.
const GAIN: f64 = 0.9;
/// A segment whose events take fewer seconds than this is not worth moving.
const MOVED_SECONDS_MIN: f64 = 0.05;
/// The most moves of one round.
const MOVES_MAX: usize = 64;
/// The time between rounds, in which rates are measured, and a segment's first wait after a move.
const ROUND_WAIT: Duration = Duration::from_secs(2);
const MOVE_WAIT_MAX: Duration = Duration::from_secs(300);
/// A segment without a result for this long is blocked, which no move cures.
const BLOCKED_AFTER: Duration = Duration::from_secs(15);
/// How long a processor is idle before its segments return.
const IDLE_WAIT: Duration = Duration::from_secs(10);
/// How long it keeps up before they return. This doubles each time, up to the maximum.
const RETURN_WAIT: Duration = Duration::from_secs(600);
const RETURN_WAIT_MAX: Duration = Duration::from_secs(86_400);
/// The events and the seconds over which a rate is measured.
const RATE_EVENTS: f64 = 64.0;
const RATE_SECONDS_MAX: f64 = 60.0;

/// What the owner of a segment reports.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Load {
    /// About how many events wait for a call.
    pub backlog: u64,
    /// The events for which calls have ended on this node.
    pub done: u64,
    /// What its handler can take.
    pub capacity: Capacity,
}

/// The place of each segment, while they are placed by their load; empty otherwise.
pub type Placed<P> = BTreeMap<SegmentId, P>;

/// A processor at one moment. `P` names a node or a worker.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Seen<P> {
    /// Whether it is [automatic](crate::processor::Processor::is_automatic).
    pub is_automatic: bool,
    /// The end of its events.
    pub head: Position,
    /// The places that can have its segments.
    pub places: Vec<P>,
    /// Its segments.
    pub segments: BTreeMap<SegmentId, SeenSegment<P>>,
}

/// A segment at one moment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SeenSegment<P> {
    /// Where it is.
    pub place: P,
    /// Its load, unless the processor keeps up or the owner has not answered.
    pub load: Option<Load>,
    /// Whether it may go to another place.
    pub is_movable: bool,
}

/// See the [module](self).
#[derive(Clone, Debug)]
pub struct Relief<P> {
    last: Option<(Moment, Seen<P>)>,
    /// The events and the seconds of each place, while it has had a backlog.
    rates: BTreeMap<P, (f64, f64)>,
    tracks: BTreeMap<SegmentId, Track>,
    placed: Placed<P>,
    behind_since: Option<Moment>,
    /// When a place was last behind, and when the processor last had events.
    was_behind: Moment,
    was_busy: Moment,
    next_round: Moment,
    returns: u32,
}

#[derive(Clone, Copy, Debug, Default)]
struct Track {
    /// When it last had a result.
    progressed: Option<Moment>,
    moves: u32,
    rests_until: Moment,
}

/// A place in one round.
#[derive(Clone, Debug, Default)]
struct Place {
    /// Events per second.
    rate: f64,
    backlog: u64,
    /// See [`SLOW_TIMES`].
    is_slow: bool,
    /// The segments that may leave, with their backlogs.
    movable: Vec<(SegmentId, u64)>,
}

impl Place {
    /// Returns the seconds that these events take here.
    fn seconds(&self, events: u64) -> f64 {
        events as f64 / self.rate
    }

    /// Returns when it is done with such a backlog, which follows the calls in its slots.
    fn done_after(&self, backlog: u64) -> f64 {
        self.seconds(backlog + u64::from(SLOTS))
    }

    fn is_behind(&self) -> bool {
        (self.is_slow || self.backlog >= BEHIND_EVENTS) && self.seconds(self.backlog) >= BEHIND_SECONDS
    }
}

impl<P> Default for Relief<P> {
    fn default() -> Self {
        let (last, rates, tracks, placed, behind_since, [was_behind, was_busy, next_round], returns) =
            Default::default();
        Self { last, rates, tracks, placed, behind_since, was_behind, was_busy, next_round, returns }
    }
}

impl<P: Copy + Ord> Relief<P> {
    /// Returns where the segments belong.
    #[must_use]
    pub const fn placed(&self) -> &Placed<P> {
        &self.placed
    }

    /// Returns whether a place has been behind for long enough that something should change.
    #[must_use]
    pub fn is_behind(&self, now: Moment) -> bool {
        let is_automatic = self.last.as_ref().is_some_and(|(_, seen)| seen.is_automatic);
        self.behind_since.is_some_and(|since| now.since(since) >= PATIENCE[usize::from(!is_automatic)])
    }

    /// Takes what is seen, about every [`CHECK_EVERY`].
    pub fn step(&mut self, now: Moment, seen: Seen<P>) {
        let is_same = |last: &Seen<P>| last.places == seen.places && last.segments.keys().eq(seen.segments.keys());
        let Some((then, last)) = self.last.take().filter(|(then, last)| *then < now && is_same(last)) else {
            *self = Self { last: Some((now, seen)), ..Self::default() };
            return;
        };
        let places = self.measure(now, now.since(then).as_secs_f64(), &last, &seen);
        let is_behind = places.values().any(Place::is_behind);
        self.behind_since = is_behind.then(|| self.behind_since.unwrap_or(now));
        self.was_behind = if is_behind { now } else { self.was_behind };
        // A slow place may take long for the calls in its slots, while no event waits.
        let has_results = self.tracks.values().any(|track| track.progressed == Some(now));
        let is_busy = has_results || seen.head != last.head || places.values().any(|place| place.backlog > 0);
        self.was_busy = if is_busy { now } else { self.was_busy };
        let present = |(id, segment): (&SegmentId, &SeenSegment<P>)| (*id, segment.place);
        let present: Placed<P> = seen.segments.iter().map(present).collect();
        self.last = Some((now, seen));
        let has_kept_up = now.since(self.was_behind) >= doubled(RETURN_WAIT, self.returns, RETURN_WAIT_MAX);
        if self.is_behind(now) && now >= self.next_round {
            self.relieve(now, places, present);
        } else if !self.placed.is_empty() && (has_kept_up || now.since(self.was_busy) >= IDLE_WAIT) {
            let returns = if has_kept_up { self.returns + 1 } else { 0 };
            *self = Self { last: self.last.take(), returns, ..Self::default() };
        }
    }

    /// Updates the rates, and returns the places that have them.
    fn measure(&mut self, now: Moment, seconds: f64, last: &Seen<P>, seen: &Seen<P>) -> BTreeMap<P, Place> {
        let mut places: BTreeMap<P, Place> = seen.places.iter().map(|place| (*place, Place::default())).collect();
        // The events and the earlier backlog of each place whose segments have stayed.
        let mut samples: BTreeMap<P, (u64, u64)> = seen.places.iter().map(|place| (*place, (0, 0))).collect();
        for ((id, segment), before) in seen.segments.iter().zip(last.segments.values()) {
            let track = self.tracks.entry(*id).or_default();
            let loads = segment.load.zip(before.load).filter(|_| segment.place == before.place);
            let done = loads.map_or(0, |(load, before)| load.done.saturating_sub(before.done));
            track.progressed = (done > 0).then_some(now).or(track.progressed);
            let progresses = track.progressed.is_some_and(|at| now.since(at) < BLOCKED_AFTER);
            let backlog = |load: Option<Load>| load.filter(|_| progresses).map_or(0, |load| load.backlog);
            if segment.place != before.place {
                samples.retain(|place, _| ![segment.place, before.place].contains(place));
            }
            samples.entry(segment.place).and_modify(|it| *it = (it.0 + done, it.1 + backlog(before.load)));
            if let Some(place) = places.get_mut(&segment.place) {
                place.backlog += backlog(segment.load);
                let may_move = segment.is_movable && now >= track.rests_until && backlog(segment.load) > 0;
                place.movable.extend(may_move.then(|| (*id, backlog(segment.load))));
            }
        }
        for (id, (done, earlier)) in samples {
            let place = places.get_mut(&id).expect("each sample is of a place");
            if earlier.min(place.backlog) < BEHIND_EVENTS {
                // It has room, so it can do more than it does.
                place.rate = 2.0 * done as f64 / seconds;
                continue;
            }
            let (events, time) = self.rates.entry(id).or_default();
            let kept = if *events >= RATE_EVENTS || *time >= RATE_SECONDS_MAX { 0.5 } else { 1.0 };
            (*events, *time) = (*events * kept + done as f64, *time * kept + seconds);
        }
        let rate = |(events, time): &(f64, f64)| events.max(1.0) / time;
        // A place that has never been behind is expected to be faster than those that have.
        let best = self.rates.values().map(rate).reduce(f64::max);
        let expected = best.map_or(f64::INFINITY, |best| 2.0 * best);
        for (id, place) in &mut places {
            place.rate = place.rate.max(self.rates.get(id).map_or(expected, rate));
            place.is_slow = best.is_some_and(|best| SLOW_TIMES * place.rate < best);
        }
        places
    }

    /// Moves segments, as long as that helps.
    fn relieve(&mut self, now: Moment, mut places: BTreeMap<P, Place>, mut placed: Placed<P>) {
        self.next_round = now.after(ROUND_WAIT);
        for _ in 0..MOVES_MAX {
            let Some((from, nth, to)) = best_move(&places) else { break };
            let source = places.get_mut(&from).expect("it was chosen among them");
            let (segment, backlog) = source.movable.swap_remove(nth);
            source.backlog -= backlog;
            places.entry(to).and_modify(|place| place.backlog += backlog);
            let track = self.tracks.entry(segment).or_default();
            track.rests_until = now.after(doubled(ROUND_WAIT, track.moves, MOVE_WAIT_MAX));
            track.moves += 1;
            placed.insert(segment, to);
            self.placed.clone_from(&placed);
        }
    }
}

/// Returns the move that most shortens the longest time to drain which any move shortens: the place, the index among
/// its movable segments, and the next place.
fn best_move<P: Copy + Ord>(places: &BTreeMap<P, Place>) -> Option<(P, usize, P)> {
    let mut behind: Vec<_> = places.iter().filter(|(_, place)| place.is_behind()).collect();
    behind.sort_by(|(_, a), (_, b)| b.done_after(b.backlog).total_cmp(&a.done_after(a.backlog)));
    behind.into_iter().find_map(|(from, source)| {
        let option = |(nth, &(_, events)): (usize, &(SegmentId, u64))| {
            let others = places.iter().filter(|(to, _)| *to != from);
            let drained = others.map(|(to, place)| (place.done_after(place.backlog + events), *to));
            let (there, to) = drained.min_by(|a, b| a.0.total_cmp(&b.0))?;
            let helps = there < GAIN * source.done_after(source.backlog) && source.seconds(events) >= MOVED_SECONDS_MIN;
            helps.then(|| (there.max(source.done_after(source.backlog - events)), (*from, nth, to)))
        };
        let options = source.movable.iter().enumerate().filter_map(option);
        options.min_by(|a, b| a.0.total_cmp(&b.0)).map(|(_, best)| best)
    })
}
