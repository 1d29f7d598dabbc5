//! The window of a segment worker: the events that it was fed and has not reported yet, in the order of the log.

use alloc::{
    boxed::Box,
    collections::{BTreeMap, BTreeSet, VecDeque, btree_map},
    vec::Vec,
};

use super::{Fault, RunId, Work};
use crate::{
    command::Output,
    common::{Moment, Position},
};

/// See the [module](self).
#[derive(Clone, Debug)]
pub(super) struct Window<T> {
    entries: VecDeque<(Work<T>, Stage)>,
    /// The entries that keep the later events of their sequence waiting, counted by its hash.
    busy: BTreeMap<u64, u32>,
    /// The number of entries that are [done](Stage::Done).
    held: usize,
}

/// How far an event is.
#[derive(Clone, Debug)]
pub(super) enum Stage {
    Waiting,
    /// In a run beside which none begins, so that its sequence need not be looked up.
    Exclusive(RunId),
    /// In a run beside which others may begin.
    Running(RunId),
    /// Its call ended at this moment. The result is held until all earlier events are reported.
    Done(Moment, Option<Box<Outcome>>),
}

/// What a call leaves for the log. The next event of its sequence may depend on that.
#[derive(Clone, Debug)]
pub(super) enum Outcome {
    Emitted(Output),
    Failed { fault: Fault, attempt: u32 },
}

impl Stage {
    pub(super) const fn run(&self) -> Option<RunId> {
        if let Self::Exclusive(run) | Self::Running(run) = self { Some(*run) } else { None }
    }

    pub(super) fn fault(&self) -> Option<&Fault> {
        let Self::Done(_, Some(outcome)) = self else { return None };
        if let Outcome::Failed { fault, .. } = &**outcome { Some(fault) } else { None }
    }

    const fn is_busy(&self) -> bool {
        matches!(self, Self::Running(_) | Self::Done(_, Some(_)))
    }

    const fn is_done(&self) -> bool {
        matches!(self, Self::Done(..))
    }
}

impl<T> Window<T> {
    pub(super) const fn new() -> Self {
        Self { entries: VecDeque::new(), busy: BTreeMap::new(), held: 0 }
    }

    pub(super) fn extend(&mut self, works: Vec<Work<T>>) {
        self.entries.extend(works.into_iter().map(|work| (work, Stage::Waiting)));
    }

    pub(super) fn len(&self) -> usize {
        self.entries.len()
    }

    /// Returns the number of results that wait for an earlier event.
    pub(super) const fn held(&self) -> usize {
        self.held
    }

    /// Returns since when the first of them has waited.
    pub(super) fn held_since(&self) -> Option<Moment> {
        let mut stages = self.entries.iter().take_while(|_| self.held > 0).map(|(_, stage)| stage);
        stages.find_map(|stage| if let Stage::Done(since, _) = stage { Some(*since) } else { None })
    }

    /// Returns whether an event is handled, so that it would be repeated if the segment went back before it.
    pub(super) fn has_handled(&self) -> bool {
        self.entries.iter().any(|(_, stage)| stage.is_done() && stage.fault().is_none())
    }

    pub(super) fn is_busy(&self, hash: u64) -> bool {
        self.busy.contains_key(&hash)
    }

    pub(super) fn head(&self) -> Option<&(Work<T>, Stage)> {
        self.entries.front()
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &(Work<T>, Stage)> {
        self.entries.iter()
    }

    pub(super) fn work(&self, index: usize) -> &Work<T> {
        &self.entries[index].0
    }

    /// Returns the indices of the events of a run, which has none before `first`.
    pub(super) fn of_run(&self, run: RunId, first: Position) -> impl Iterator<Item = usize> {
        let from = self.entries.partition_point(|(work, _)| work.position < first);
        (from..self.entries.len()).filter(move |index| self.entries[*index].1.run() == Some(run))
    }

    pub(super) fn set(&mut self, index: usize, stage: Stage) -> Stage {
        let (work, known) = &mut self.entries[index];
        let (hash, is_busy) = (work.hash, stage.is_busy());
        self.held = self.held + usize::from(stage.is_done()) - usize::from(known.is_done());
        let before = core::mem::replace(known, stage);
        if is_busy != before.is_busy() {
            match self.busy.entry(hash) {
                entry if is_busy => *entry.or_default() += 1,
                btree_map::Entry::Occupied(last) if *last.get() == 1 => _ = last.remove(),
                entry => *entry.or_default() -= 1,
            }
        }
        before
    }

    /// Removes the first event.
    pub(super) fn pop(&mut self) -> (Work<T>, Stage) {
        let stage = self.set(0, Stage::Waiting);
        (self.entries.pop_front().expect("its stage was set just now").0, stage)
    }

    /// Makes the events with such outcomes wait again, unless a later event of their sequence has begun.
    pub(super) fn forget(&mut self, is_void: impl Fn(&Outcome) -> bool) {
        let mut followed = BTreeSet::new();
        for index in (0..self.entries.len()).rev() {
            match &self.entries[index] {
                (_, Stage::Waiting) => {}
                (work, Stage::Done(_, Some(outcome))) if is_void(outcome) && !followed.contains(&work.hash) => {
                    self.set(index, Stage::Waiting);
                }
                (work, _) => _ = followed.insert(work.hash),
            }
        }
    }

    /// Makes all events wait again, and returns the stage of the first one.
    pub(super) fn rewind(&mut self) -> Stage {
        debug_assert!(self.entries.iter().all(|(_, stage)| stage.run().is_none()), "no handler has any of them");
        (1..self.entries.len()).for_each(|index| drop(self.set(index, Stage::Waiting)));
        self.set(0, Stage::Waiting)
    }
}
