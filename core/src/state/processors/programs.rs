//! Which events an embedded processor gets while nodes run different programs, as during a rolling upgrade: those that
//! any of the programs handles. A program answers for an event that it has no handler for that another node must handle
//! it. So no event is passed by a node whose program does not know its type yet, and none waits for a handler that no
//! program has any more.

use crate::{
    command::canonical::Canonical,
    common::FeatureLevel,
    events::Criteria,
    processor::{Definition, Handler},
    state::State,
};

/// Set in the numbers of programs, which are announced together with the number of the handlers' version.
const PROGRAM: u32 = 1 << 31;

impl State {
    /// Returns whether the members have announced different programs for a processor.
    pub(in crate::state) fn has_several_programs(&self, name: &str) -> bool {
        let mut all = self.programs.values().filter_map(|programs| programs.get(name));
        let first = all.next();
        all.any(|other| Some(other) != first)
    }

    /// Returns the criteria of a processor after a node has started whose program has this definition: exactly those of
    /// the program once all members run it, and before that also the present ones. A member that is down counts with
    /// the program that it ran last: the events that only that handles wait for it.
    #[must_use]
    pub fn criteria_with(&self, wanted: &Definition) -> Criteria {
        let known = self.defined(&wanted.name).filter(|known| known.definition.handler == Handler::Embedded);
        let Some(known) = known.filter(|_| self.level >= FeatureLevel::PROGRAMS) else {
            return wanted.criteria.clone();
        };
        let program = wanted.criteria.program();
        let mut running = self.programs.values().filter_map(|programs| programs.get(&wanted.name));
        if running.all(|announced| announced.contains(&program)) {
            return wanted.criteria.clone();
        }
        known.definition.criteria.joined(&wanted.criteria)
    }
}

impl Criteria {
    /// Returns the number by which a node announces that its program handles the events that match.
    #[must_use]
    pub fn program(&self) -> u32 {
        self.canonical_digest() as u32 | PROGRAM
    }

    /// Returns criteria that match what any of the two match. They are the same as `self` if they match nothing more.
    #[must_use]
    pub fn joined(&self, other: &Self) -> Self {
        if self.is_any() || other.is_any() {
            return if self.is_any() { self.clone() } else { Self::ANY };
        }
        let mut joined = self.clone();
        for item in &other.0 {
            let Some(known) = joined.0.iter_mut().find(|known| known.tags == item.tags) else {
                joined.0.push(item.clone());
                continue;
            };
            if known.types.is_empty() || item.types.is_empty() {
                known.types.clear();
                continue;
            }
            for kind in &item.types {
                if !known.types.contains(kind) {
                    known.types.push(kind.clone());
                }
            }
        }
        joined
    }
}
