//! What limits a processor that is behind, and whether another node or worker would help.
//!
//! A declared limit, such as a throttle, explains a backlog by itself. Otherwise the place with the longest backlog
//! shows the cause, by comparing three numbers:
//!
//! ```text
//!   parallel   the calls that its waiting events allow: one for each sequence, up to the overlap of each segment
//!   slots      the calls that it may make
//!   running    the calls that it makes
//!
//!   parallel <= slots      one sequence or the segments are the limit, so more slots would stay free
//!   running near slots     the slots are the limit, so another process helps
//!   neither                the calls are so short that the nodes' own work is the limit
//! ```

mod advice;
#[cfg(test)]
mod tests;

use alloc::{string::String, vec::Vec};
use core::time::Duration;

use serde::{Deserialize, Serialize};

pub(super) use self::advice::LOCKS;
use crate::processor::blame::Limiter;

/// The lag from which a limit is measured. Under a steady load, the latest events are always on their way.
const LAG_MIN: Duration = Duration::from_secs(2);
/// The lag from which a database's commits are the limit.
const COMMITS_LAG_MIN: Duration = Duration::from_secs(1);
/// The time within which the wanted processes clear the backlog.
const DRAIN_TIME: Duration = Duration::from_secs(60);
/// The share of their slots that the wanted processes use.
const UTILIZATION: f64 = 0.85;
/// The share of a node's CPU time from which that is the limit.
const CPU_SHARE_MIN: f64 = 0.85;
/// The share of a throttle's rate from which that is the limit.
const THROTTLE_SHARE_MIN: f64 = 0.9;
/// A place is the limit if its calls take so many times as long as those of another, and at least so many milliseconds.
const SLOW: (f64, f64) = (3.0, 20.0);
/// A segment is hot if it has this many waiting events, and two thirds of all.
const HOT_EVENTS_MIN: u64 = 100;

/// A kind of limit.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Kind {
    /// All slots are busy.
    #[default]
    Slots,
    /// Each segment makes all the calls that it may.
    Segments,
    /// One segment has most of the backlog, in many sequences.
    Segment,
    /// The backlog belongs to one sequence, or to a few.
    Key,
    /// The calls of one node take much longer than those of the others.
    SlowNode,
    /// The same for a worker.
    SlowWorker,
    /// The handler's service is overloaded.
    Service,
    /// The commits, the locks or the connections of the handler's database.
    Database,
    /// An operator's throttle, or the rate limit of the program.
    Throttle,
    /// The CPUs of the nodes.
    Cpu,
    /// A kind that only a later release knows.
    #[serde(other)]
    Unknown,
}

impl Kind {
    /// Returns its name in the API.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Slots => "slots",
            Self::Segments => "segments",
            Self::Segment => "segment",
            Self::Key => "key",
            Self::SlowNode => "slow-node",
            Self::SlowWorker => "slow-worker",
            Self::Service => "service",
            Self::Database => "database",
            Self::Throttle => "throttle",
            Self::Cpu => "cpu",
            Self::Unknown => "unknown",
        }
    }
}

/// What a node or a worker does for a processor. Each node reports its own part of a worker.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Usage {
    /// The name of the node or the worker.
    pub name: String,
    /// The instance number of the worker, or 0.
    pub instance: u32,
    /// The calls that it may make; `None` if only its segments limit them.
    pub slots: Option<u32>,
    /// The calls that it makes, on average.
    pub running: f64,
    /// The events that it handles per second.
    pub handled: f64,
    /// The mean duration of its calls, if any has ended lately.
    pub call_ms: Option<f64>,
    /// The unfinished events of its segments.
    pub backlog: u64,
    /// The sequences of the oldest of those events.
    pub sequences: u32,
    /// The calls that those events allow at once.
    pub parallel: u32,
    /// Its segment with the longest backlog.
    pub busiest: Option<Busiest>,
    /// The share of its CPU time that the node uses.
    pub cpu: f64,
}

/// The segment with the longest backlog.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Busiest {
    /// Its id.
    pub segment: u32,
    /// Its unfinished events.
    pub backlog: u64,
    /// Whether it has no more sequences than calls may overlap.
    pub has_few_sequences: bool,
    /// Whether one of them has half of its events.
    pub has_busy_sequence: bool,
    /// The events of its busiest sequence, among the oldest ones.
    pub queued: u64,
    /// The name of that sequence, unless its events are erased.
    pub key: Option<String>,
}

impl Usage {
    /// Adds further segments of the same place.
    pub fn add(&mut self, other: Self) {
        let weighted = |it: &Self| it.call_ms.map_or((0.0, 0.0), |ms| (ms * it.handled.max(0.1), it.handled.max(0.1)));
        let ((own, own_weight), (more, weight)) = (weighted(self), weighted(&other));
        self.call_ms = (own_weight + weight > 0.0).then(|| (own + more) / (own_weight + weight));
        self.slots = self.slots.into_iter().chain(other.slots).reduce(u32::saturating_add);
        (self.running, self.handled) = (self.running + other.running, self.handled + other.handled);
        (self.backlog, self.cpu) = (self.backlog + other.backlog, self.cpu.max(other.cpu));
        (self.sequences, self.parallel) = (self.sequences + other.sequences, self.parallel + other.parallel);
        self.busiest = self.busiest.take().into_iter().chain(other.busiest).max_by_key(|it| it.backlog);
    }
}

/// What is known of a processor.
#[derive(Clone, Debug, Default)]
pub struct Facts {
    /// The name that commands take.
    pub name: String,
    /// Whether workers handle its events.
    pub is_remote: bool,
    /// Whether its calls are set with `--concurrency`, as for a webhook or a handler program.
    pub has_no_program: bool,
    /// Whether its segments follow its processes.
    pub is_automatic: bool,
    /// Whether it is an exact projection that has all the segments that it may have.
    pub has_all_transactions: bool,
    /// Its segments.
    pub segments: u32,
    /// The nodes that own them.
    pub nodes: u32,
    /// The events that wait in segments which make progress.
    pub lag_events: u64,
    /// The age of the oldest of them.
    pub lag: Duration,
    /// Whether any event waits for a handler, also as a retry or in a segment that stands still.
    pub has_work: bool,
    /// The events per second that arrive.
    pub arriving: f64,
    /// The events per second that an operator allows.
    pub throttle: Option<u32>,
    /// What has lately made its calls wait.
    pub limiter: Option<Limiter>,
    /// Whether each event has its own transaction, whose commit takes longer than the handler.
    pub is_commit_bound: bool,
    /// Whether its transactions keep conflicting.
    pub is_lock_bound: bool,
    /// Its workers, or else its nodes.
    pub places: Vec<Usage>,
}

/// What limits a processor.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Bottleneck {
    /// The kind of the limit.
    pub kind: Kind,
    /// The node or worker at which it is, if it is at one.
    pub place: Option<String>,
    /// The name of the sequence that is the limit. It quotes an event, unlike the other texts.
    pub key: Option<String>,
    /// What helps, if more processes do.
    pub growth: Option<Growth>,
    /// The words after "waiting for", and the advice.
    pub text: String,
    /// The command that helps, or that waits for the advice to take effect.
    pub remedy: String,
}

/// The processes that a processor needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Growth {
    /// Whether they are workers, and not nodes.
    pub of_workers: bool,
    /// How many it has.
    pub present: u32,
    /// How many would keep up, and clear the backlog within a minute.
    pub wanted: u32,
}

/// A limit before it is put into words.
#[derive(Clone, Copy)]
enum Cause<'f> {
    Throttle,
    RateLimit,
    Service,
    Commits,
    Locks,
    Transactions,
    Key(&'f Busiest),
    FewKeys,
    /// The place, with the milliseconds of its calls and of the fastest place's.
    Slow(&'f Usage, f64, f64),
    Segment(&'f Busiest),
    Segments,
    Slots,
    Cpu,
}

impl Facts {
    /// Returns what limits the processor, if it is behind.
    #[must_use]
    pub fn bottleneck(&self) -> Option<Bottleneck> {
        self.cause().map(|cause| self.advise(cause))
    }

    /// Returns how many workers the processor needs: none if it has nothing to do.
    #[must_use]
    pub fn workers_wanted(&self) -> u32 {
        if let Some(growth) = self.cause().and_then(|cause| self.growth(cause)).filter(|growth| growth.of_workers) {
            return growth.wanted;
        }
        if !self.has_work && self.sum(|it| it.handled) == 0.0 {
            return 0;
        }
        let present = self.places.len() as u32;
        let needed = self.slots_each().map(|slots| ceil(self.sum(|it| it.running) / (slots * UTILIZATION)));
        // If something else is the limit, busy slots are no reason to add workers.
        needed.map_or(present, |needed| if self.cause().is_some() { needed.min(present) } else { needed }).max(1)
    }

    fn cause(&self) -> Option<Cause<'_>> {
        if self.lag_events == 0 {
            return None;
        }
        let is_at_throttle =
            self.throttle.is_some_and(|rate| self.sum(|it| it.handled) >= f64::from(rate) * THROTTLE_SHARE_MIN);
        Some(match self.limiter {
            _ if is_at_throttle => Cause::Throttle,
            Some(Limiter::Service) => Cause::Service,
            Some(Limiter::Program) => Cause::RateLimit,
            None if self.is_lock_bound && self.throttle.is_none() => Cause::Locks,
            None if self.is_commit_bound && self.throttle.is_none() && self.lag >= COMMITS_LAG_MIN => Cause::Commits,
            None => self.measured_cause().or_else(|| self.throttle.map(|_| Cause::Throttle))?,
        })
    }

    fn measured_cause(&self) -> Option<Cause<'_>> {
        let worst = self.places.iter().max_by_key(|it| it.backlog).filter(|_| self.lag >= LAG_MIN)?;
        let (busiest, backlog) = (worst.busiest.as_ref()?, self.places.iter().map(|it| it.backlog).sum::<u64>());
        let allowed = worst.slots.map_or(worst.parallel, |slots| slots.min(worst.parallel));
        // Every unfinished event has a call, however slow.
        if worst.backlog <= u64::from(allowed) {
            return None;
        }
        let has_free_slots = worst.slots.is_none_or(|slots| worst.parallel <= slots);
        let is_busy = worst.running >= f64::from(allowed) / 2.0;
        let is_hot = self.segments > 1 && busiest.backlog >= HOT_EVENTS_MIN.max(2 * (backlog - busiest.backlog));
        let others = self.places.iter().filter(|it| !core::ptr::eq(*it, worst));
        let times = worst.call_ms.zip(others.filter_map(|it| it.call_ms).min_by(f64::total_cmp));
        let is_key_bound =
            has_free_slots && (busiest.has_few_sequences || busiest.has_busy_sequence) && busiest.queued > 1;
        let cause = match times {
            // A throttled processor reads no further, so its windows say nothing about its backlog.
            _ if self.throttle.is_some() && !is_busy => return None,
            _ if is_key_bound && busiest.has_busy_sequence && 2 * busiest.backlog > backlog => Cause::Key(busiest),
            Some((own, least)) if own >= SLOW.1.max(SLOW.0 * least) && 2 * worst.backlog >= backlog => {
                Cause::Slow(worst, own, least)
            }
            _ if is_key_bound => Cause::FewKeys,
            _ if worst.cpu >= CPU_SHARE_MIN => Cause::Cpu,
            _ if !is_busy => (worst.handled > 0.0).then_some(Cause::Cpu)?,
            _ if !has_free_slots => Cause::Slots,
            _ if self.has_all_transactions => Cause::Transactions,
            _ if is_hot => Cause::Segment(busiest),
            _ => Cause::Segments,
        };
        // A further process would get no segment.
        let lacks_segments =
            !self.is_automatic && self.processes(cause).is_some_and(|(_, present)| present >= self.segments);
        Some(if lacks_segments { Cause::Segments } else { cause })
    }

    /// Returns whether further workers or further nodes lift a limit, and how many of those the processor has.
    fn processes(&self, cause: Cause<'_>) -> Option<(bool, u32)> {
        let of_workers = match cause {
            Cause::Cpu => false,
            Cause::Slots => self.is_remote,
            Cause::Segments if self.splits() => self.is_remote,
            _ => return None,
        };
        Some((of_workers, if of_workers { self.places.len() as u32 } else { self.nodes }.max(1)))
    }

    const fn splits(&self) -> bool {
        self.is_automatic && !self.has_all_transactions
    }

    /// Returns the processes that would keep up, if more of them help.
    fn growth(&self, cause: Cause<'_>) -> Option<Growth> {
        let (of_workers, present) = self.processes(cause)?;
        // Without any success, the handler may hang, and then no number of processes is enough.
        let each = Some(self.sum(|it| it.handled) / f64::from(present)).filter(|each| *each > 0.0)?;
        let wanted = ceil((self.arriving / UTILIZATION + self.lag_events as f64 / DRAIN_TIME.as_secs_f64()) / each);
        let calls = self.sum(|it| f64::from(if self.splits() { it.sequences } else { it.parallel }));
        let by_calls = self.slots_each().filter(|_| matches!(cause, Cause::Slots)).map(|slots| ceil(calls / slots));
        let useful = by_calls.into_iter().chain((!self.splits()).then_some(self.segments));
        Some(Growth { of_workers, present, wanted: useful.fold(wanted, u32::min).max(present) })
    }

    /// Returns the slots of one process, if they are limited.
    fn slots_each(&self) -> Option<f64> {
        self.places.iter().filter_map(|it| it.slots).max().filter(|slots| *slots > 0).map(f64::from)
    }

    fn sum(&self, value: impl Fn(&Usage) -> f64) -> f64 {
        self.places.iter().map(value).sum()
    }
}

/// Rounds up. `core` has no such function.
fn ceil(number: f64) -> u32 {
    let whole = number as u32;
    whole.saturating_add((f64::from(whole) < number).into())
}
