//! What has happened to the members and the segments of the cluster, for operators. It is part of the replicated state,
//! so every node has the same one. No decision depends on it, and it quotes no event.

use alloc::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    string::String,
    vec,
    vec::Vec,
};
use core::time::Duration;

use serde::{Deserialize, Serialize};

use crate::{
    access::principal::Principal,
    command::{
        WorkerIdentity,
        subject::{ChangeKind, Subject},
    },
    common::{LogIndex, NodeId, ProcessorId, SegmentId, SessionId, Term, Timestamp},
    processor::{Reshape, blame::TRIAL_TIME},
};

/// The most records of the timeline: `timeline_max`.
pub const TIMELINE_MAX: usize = 1_024;

/// The records that the cluster keeps, however many those of processors are, and a processor against a busier one.
const SHARE: usize = 256;

/// The most segments in one record. Further ones begin another record.
const MOVED_MAX: usize = 256;

/// For how long a record takes up equal happenings.
const GROUP_TIME: Duration = Duration::from_secs(3);

/// For how long after a lost majority the end of a silent voter's session belongs to it.
const RECOVERY_TIME: Duration = Duration::from_secs(60);

/// See the [module](self).
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Timeline {
    /// The oldest comes first.
    pub records: VecDeque<Record>,
    /// The number of the last record.
    pub issued: u64,
    /// The last leader that has announced itself.
    pub leader: Option<(NodeId, Term)>,
    /// The previous owner of each segment that waits for its next one, and why the segment has left.
    pub vacant: BTreeMap<(ProcessorId, SegmentId), (String, MoveCause)>,
}

/// One row of the timeline.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Record {
    /// Counts the records, from 1.
    pub number: u64,
    /// The entry that has begun it.
    pub began: LogIndex,
    /// The last entry that has added to it.
    pub index: LogIndex,
    /// When it began.
    pub recorded: Timestamp,
    /// The full name of the processor that it concerns.
    pub processor: Option<String>,
    /// What has happened.
    pub what: Happening,
}

/// Members have the names that they had at the time.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Happening {
    /// A member or its session has changed.
    Member(String, MemberChange),
    /// Another member has become the leader.
    Elected(String, Term),
    /// The cluster was restored from a backup.
    Restored,
    /// Segments have a new owner.
    Moved(Route, Vec<SegmentId>),
    /// Every call fails at a place, so it gets no events. The flag is set if it was on trial.
    Ejected(NodeOrWorker, bool),
    /// An ejected place gets events again.
    Trial(NodeOrWorker),
    /// The second segment was cut out of the first.
    Split(SegmentId, SegmentId),
    /// The second segment was merged into the first.
    Merged(SegmentId, SegmentId),
    /// An operation has changed something, this many times.
    Changed(Changed, u32),
    /// So many segments were split or merged. The list has the first ones that took part.
    Reshaped(Reshape, u32, Vec<SegmentId>),
    /// The second version has replaced the first.
    Promoted(u32, u32),
    /// A worker has come or gone.
    Worker(WorkerIdentity, Presence),
    /// An outage has begun, or ended.
    Outage(bool),
    /// The cluster had no majority for so many milliseconds, in which these voters did not answer.
    NoMajority(u64, Vec<String>),
}

/// What has happened to a worker.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Presence {
    /// It has connected. The sessions are those of the nodes that still have a connection.
    Connected(Vec<SessionId>),
    /// It has asked to stop, and then disconnected.
    Stopped,
    /// It has disconnected without notice.
    Lost,
}

/// What has happened to a member.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum MemberChange {
    /// It was admitted.
    Joined,
    /// Its session has begun.
    Started,
    /// Its session has ended after it announced that.
    Stopped,
    /// Its session has ended without notice.
    Lost,
    /// It was removed.
    Left,
    /// Its session has ended without notice, but its process has not.
    CutOff,
}

/// Where segments have moved, and why.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Route {
    /// The previous owner; `None` for new segments.
    pub from: Option<String>,
    /// The new owner.
    pub to: String,
    /// The cause.
    pub cause: MoveCause,
}

/// Why a segment has changed its owner.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum MoveCause {
    /// It had no owner before.
    New,
    /// The shares of the nodes or of their workers were uneven.
    Balance,
    /// The new owner has just started, and gets its share.
    Newcomer,
    /// The new owner is on trial.
    Trial,
    /// The owner's session has ended without notice.
    Lost,
    /// The owner stops or leaves.
    Stopping,
    /// An operator has drained the owner.
    Drained,
    /// Every call fails on the owner.
    Ejected,
    /// The owner has no worker for it.
    NoWorker,
    /// An operator has pinned it to the new owner.
    Pinned,
    /// An operator has released it.
    Released,
    /// The event that blocks it has used its attempts on the owner.
    Failed,
    /// The handler could not be called on the owner.
    Unable,
    /// The owner could not reach a majority.
    CutOff,
}

/// Where handlers run.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum NodeOrWorker {
    /// A node.
    Node(String),
    /// The worker with this instance number and name.
    Worker(u32, String),
}

/// An operation, without the name of its sequence.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Changed {
    /// Its kind.
    pub kind: ChangeKind,
    /// Its subject.
    pub subject: Subject,
    /// The requester, if known.
    pub principal: Option<Principal>,
    /// The requester's reason.
    pub reason: Option<String>,
}

/// An entry of the log, with its time.
pub type At = (LogIndex, Timestamp);

impl Timeline {
    /// Adds a record. If there are too many, the oldest one of a processor goes: of the one with the most, if that has
    /// more than its share, so that it displaces no others. Records about the whole cluster keep their share too.
    pub fn add(&mut self, (index, recorded): At, processor: Option<&str>, what: Happening) {
        self.issued += 1;
        let processor = processor.map(String::from);
        self.records.push_back(Record { number: self.issued, began: index, index, recorded, processor, what });
        if self.records.len() > TIMELINE_MAX {
            let mut counts = BTreeMap::new();
            for (nth, record) in self.records.iter().enumerate() {
                counts.entry(&record.processor).or_insert((0, core::cmp::Reverse(nth))).0 += 1;
            }
            let greedy = counts.into_values().max().filter(|(count, _)| *count > SHARE).map(|(_, nth)| nth.0);
            let oldest = greedy.or_else(|| self.records.iter().position(|it| it.processor.is_some()));
            self.records.remove(oldest.unwrap_or(0));
        }
    }

    /// Records a move, together with the recent ones on the same route.
    pub fn add_move(&mut self, at: At, processor: &str, segment: SegmentId, mut route: Route) {
        if route.cause == MoveCause::Balance {
            route.cause = self.attraction(at.1, processor, &route.to).unwrap_or(route.cause);
        }
        for record in self.group(at.1, Some(processor)) {
            match &mut record.what {
                Happening::Moved(known, all) if *known == route && all.len() < MOVED_MAX && !all.contains(&segment) => {
                    record.index = at.0;
                    return all.push(segment);
                }
                // An earlier record would show the moves of this segment in the wrong order.
                Happening::Moved(_, all) if !all.contains(&segment) => {}
                _ => break,
            }
        }
        self.add(at, Some(processor), Happening::Moved(route, vec![segment]));
    }

    /// Records a split or a merge, together with the recent ones.
    pub fn add_reshape(&mut self, at: At, processor: &str, what: Happening) {
        let parts = |what: &Happening| match what {
            Happening::Split(low, high) => Some((Reshape::Split, 1, vec![*low, *high])),
            Happening::Merged(low, high) => Some((Reshape::Merge, 1, vec![*low, *high])),
            Happening::Reshaped(reshape, count, all) => Some((*reshape, *count, all.clone())),
            _ => None,
        };
        let latest = self.group(at.1, Some(processor)).find_map(|record| Some((parts(&record.what)?, record)));
        match (latest, parts(&what)) {
            (Some(((known, count, mut all), record)), Some((reshape, _, more))) if known == reshape => {
                let new: Vec<_> = more.into_iter().filter(|segment| !all.contains(segment)).collect();
                all.extend(new);
                all.truncate(MOVED_MAX);
                (record.index, record.what) = (at.0, Happening::Reshaped(reshape, count + 1, all));
            }
            _ => self.add(at, Some(processor), what),
        }
    }

    /// Records a time without a majority from its beginning, unless another node has.
    pub fn add_lost_majority(&mut self, (index, since): At, lasted: Duration, silent: Vec<String>) {
        let overlaps = |it: &Record| matches!(it.what, Happening::NoMajority(ms, _) if since.0 < it.recorded.0 + ms);
        if !self.records.iter().any(overlaps) {
            self.add((index, since), None, Happening::NoMajority(lasted.as_millis() as u64, silent.clone()));
            self.backdate(self.records.len() - 1, since);
            silent.iter().for_each(|name| self.backdate_loss(name, LogIndex(0), since.after(lasted)));
        }
    }

    /// Dates the loss of a session at the beginning of a recent time without a majority, if its voter did not answer
    /// then. The log could record the loss only afterwards. The session `began` at that entry, or earlier.
    pub fn backdate_loss(&mut self, name: &str, began: LogIndex, now: Timestamp) {
        let Some(from) = self.records.iter().rposition(|it| matches!(it.what, Happening::NoMajority(..))) else {
            return;
        };
        let Record { began: before, recorded: since, what: Happening::NoMajority(ms, silent), .. } =
            &self.records[from]
        else {
            return;
        };
        let is_recent = now.since(*since) <= Duration::from_millis(*ms) + RECOVERY_TIME;
        let first = self.records.range(from..).enumerate().find_map(|(nth, it)| match &it.what {
            Happening::Member(member, change) if member == name => Some((from + nth, *change)),
            _ => None,
        });
        if let Some((nth, MemberChange::Lost | MemberChange::CutOff)) =
            first.filter(|_| is_recent && began <= *before && silent.iter().any(|it| it == name))
        {
            self.backdate(nth, *since);
        }
    }

    /// Moves a record back to an earlier time. A member's record stays behind that member's previous one.
    pub fn backdate(&mut self, nth: usize, to: Timestamp) {
        let Some(mut record) = self.records.remove(nth) else { return };
        let precedes = |it: &Record| match (&it.what, &record.what) {
            (Happening::Member(other, _), Happening::Member(name, _)) if other == name => true,
            _ => it.recorded <= to,
        };
        let before = self.records.range(..nth).rposition(precedes);
        let previous = before.map(|at| &self.records[at]);
        record.recorded = record.recorded.min(previous.map_or(to, |it| it.recorded.max(to)));
        record.began = previous.map_or(LogIndex(0), |it| it.began);
        self.records.insert(before.map_or(0, |at| at + 1), record);
    }

    /// Returns the processors whose latest outage has not ended.
    #[must_use]
    pub fn outages(&self) -> BTreeSet<String> {
        let mut all = BTreeSet::new();
        for Record { processor, what, .. } in &self.records {
            match (processor, what) {
                (Some(name), Happening::Outage(true)) => _ = all.insert(name.clone()),
                (Some(name), Happening::Outage(false)) => _ = all.remove(name),
                _ => {}
            }
        }
        all
    }

    /// Returns the latest record about a worker of a processor.
    pub fn presence(&mut self, processor: &str, instance: u32) -> Option<&mut Presence> {
        let mut own = self.records.iter_mut().rev().filter(|it| it.processor.as_deref() == Some(processor));
        own.find_map(|it| match &mut it.what {
            Happening::Worker(worker, presence) if worker.instance == instance => Some(presence),
            _ => None,
        })
    }

    /// Records an operation, or counts it if it repeats the last one.
    pub fn add_change(&mut self, at: At, processor: Option<&str>, change: Changed) {
        if let Some(Record { index, what: Happening::Changed(known, times), .. }) = self.group(at.1, processor).next()
            && *known == change
        {
            (*index, *times) = (at.0, times.saturating_add(1));
            return;
        }
        self.add(at, processor, Happening::Changed(change, 1));
    }

    /// Records that a place is ejected, or is not any more.
    pub fn add_ejection(&mut self, at: At, processor: &str, place: NodeOrWorker, is_ejected: bool) {
        let what = if is_ejected {
            let was_on_trial = self.is_on_trial(at.1, processor, &place);
            Happening::Ejected(place, was_on_trial)
        } else {
            Happening::Trial(place)
        };
        self.add(at, Some(processor), what);
    }

    /// Returns the names of a processor's workers whose last record is an ejection, by their instance numbers.
    #[must_use]
    pub fn ejected_workers(&self, processor: &str) -> BTreeMap<u32, String> {
        let mut ejected = BTreeMap::new();
        for record in self.records.iter().filter(|it| it.processor.as_deref() == Some(processor)) {
            match &record.what {
                Happening::Ejected(NodeOrWorker::Worker(instance, name), _) => {
                    drop(ejected.insert(*instance, name.clone()))
                }
                Happening::Trial(NodeOrWorker::Worker(instance, _)) => drop(ejected.remove(instance)),
                _ => {}
            }
        }
        ejected
    }

    /// Returns the records about a subject that may still grow, the newest first.
    fn group<'t>(&'t mut self, now: Timestamp, processor: Option<&'t str>) -> impl Iterator<Item = &'t mut Record> {
        let open = self.records.iter_mut().rev().take_while(move |it| now.since(it.recorded) <= GROUP_TIME);
        open.filter(move |it| it.processor.as_deref() == processor)
    }

    fn recent(&self, now: Timestamp) -> impl Iterator<Item = &Record> {
        self.records.iter().rev().take_while(move |it| now.since(it.recorded) <= TRIAL_TIME)
    }

    fn is_on_trial(&self, now: Timestamp, processor: &str, place: &NodeOrWorker) -> bool {
        let mut own = self.recent(now).filter(|it| it.processor.as_deref() == Some(processor));
        own.any(|it| matches!(&it.what, Happening::Trial(known) if known == place))
    }

    /// Returns what has just made a node take segments.
    fn attraction(&self, now: Timestamp, processor: &str, node: &str) -> Option<MoveCause> {
        self.recent(now).find_map(|it| match &it.what {
            Happening::Trial(NodeOrWorker::Node(name))
                if name == node && it.processor.as_deref() == Some(processor) =>
            {
                Some(MoveCause::Trial)
            }
            Happening::Member(name, MemberChange::Started) if name == node => Some(MoveCause::Newcomer),
            _ => None,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn route(from: &str, to: &str) -> Route {
        Route { from: Some(from.into()), to: to.into(), cause: MoveCause::Failed }
    }

    fn moved(timeline: &Timeline) -> Vec<usize> {
        let count = |it: &Record| if let Happening::Moved(_, all) = &it.what { all.len() } else { 0 };
        timeline.records.iter().map(count).collect()
    }

    #[test]
    fn p10_a_processor_that_keeps_moving_displaces_only_its_own_records() {
        let (mut timeline, at) = (Timeline::default(), At::default());
        timeline.add(at, None, Happening::Restored);
        timeline.add_move(at, "calm", SegmentId(0), route("a", "b"));
        for _ in 0..TIMELINE_MAX {
            timeline.add_move(at, "wild", SegmentId(0), route("a", "b"));
            timeline.add_move(at, "wild", SegmentId(0), route("b", "a"));
        }
        let numbers = Vec::from_iter(timeline.records.iter().map(|it| it.number));
        assert_eq!((numbers.len(), &numbers[..3]), (TIMELINE_MAX, &[1, 2, TIMELINE_MAX as u64 + 5][..]));
    }

    #[test]
    fn p10_many_processors_displace_neither_the_records_of_the_cluster_nor_newer_ones() {
        let (mut timeline, at) = (Timeline::default(), At::default());
        (0..10).for_each(|_| timeline.add(at, None, Happening::Restored));
        (0..2_000).for_each(|nth| timeline.add(at, Some(&alloc::format!("p{nth}")), Happening::Restored));
        (0..10).for_each(|_| timeline.add(at, Some("live"), Happening::Restored));
        let count = |name| timeline.records.iter().filter(|it| it.processor.as_deref() == name).count();
        assert_eq!([None, Some("live"), Some("p0")].map(count), [10, 10, 0]);
    }

    #[test]
    fn p10_moves_on_one_route_share_records_of_a_bounded_size_and_time() {
        let mut timeline = Timeline::default();
        for segment in 0..2 * MOVED_MAX as u32 + 2 {
            timeline.add_move(At::default(), "p", SegmentId(segment), route("a", ["b", "c"][segment as usize % 2]));
        }
        timeline.add_move((LogIndex(1), Timestamp(3_001)), "p", SegmentId(999), route("a", "c"));
        assert_eq!(moved(&timeline), [MOVED_MAX, MOVED_MAX, 1, 1, 1]);
    }
}
