//! What the programs of a processor have declared.
//!
//! A declared setting is applied only if it differs from the one that was declared before, so an operator's edit
//! outlasts a restart. The declared types decide which worker gets an event.

use alloc::{
    collections::{BTreeSet, VecDeque},
    string::String,
};

use serde::{Deserialize, Serialize};

use crate::{
    backoff::Backoff,
    events::Criteria,
    processor::{Definition, DefinitionEdit, OnError},
};

/// The most sets of types that are remembered for a processor.
pub const TYPE_SETS_MAX: usize = 8;
/// The most bytes of a set that is remembered.
pub const TYPE_SET_BYTES_MAX: usize = 64 << 10;
/// The most workers that are remembered for each set.
pub const INSTANCES_MAX: usize = 1_024;

/// Names of event types.
pub type Types = BTreeSet<String>;

/// See the [module](self).
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Declared {
    /// The latest value of each setting.
    pub policy: Policy,
    /// The latest sets of types, each with the workers that stored declarations name. New ones name none.
    pub types: VecDeque<(Types, VecDeque<u32>)>,
}

/// The settings that both programs and operators change.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Policy {
    /// What happens if an event fails.
    pub on_error: Option<OnError>,
    /// The first wait before a retry.
    pub first_ms: Option<u32>,
    /// The longest wait before a retry.
    pub max_ms: Option<u32>,
    /// The number of attempts.
    pub attempts: Option<u32>,
    /// The time for one attempt.
    pub deadline_ms: Option<u32>,
}

impl Policy {
    /// Returns all settings of a processor.
    #[must_use]
    pub const fn of(definition: &Definition, deadline_ms: Option<u32>) -> Self {
        let Backoff { first_ms, max_ms, attempts } = definition.backoff;
        let on_error = Some(definition.on_error);
        Self { on_error, first_ms: Some(first_ms), max_ms: Some(max_ms), attempts: Some(attempts), deadline_ms }
    }

    /// Returns the settings that differ from those of `other`.
    #[must_use]
    pub fn except(self, other: Self) -> Self {
        Self {
            on_error: self.on_error.filter(|_| self.on_error != other.on_error),
            first_ms: self.first_ms.filter(|_| self.first_ms != other.first_ms),
            max_ms: self.max_ms.filter(|_| self.max_ms != other.max_ms),
            attempts: self.attempts.filter(|_| self.attempts != other.attempts),
            deadline_ms: self.deadline_ms.filter(|_| self.deadline_ms != other.deadline_ms),
        }
    }

    /// Takes the settings that it lacks from `other`.
    #[must_use]
    pub fn or(self, other: Self) -> Self {
        Self {
            on_error: self.on_error.or(other.on_error),
            first_ms: self.first_ms.or(other.first_ms),
            max_ms: self.max_ms.or(other.max_ms),
            attempts: self.attempts.or(other.attempts),
            deadline_ms: self.deadline_ms.or(other.deadline_ms),
        }
    }

    /// Returns the edit that applies it, except for the deadline. A wait that it lacks yields to the other one.
    #[must_use]
    pub fn edit(self, known: Backoff) -> DefinitionEdit {
        let Self { on_error, first_ms, max_ms, attempts, .. } = self;
        DefinitionEdit {
            on_error,
            first_ms: first_ms.or(max_ms.filter(|max| *max < known.first_ms)),
            max_ms: max_ms.or(first_ms.filter(|first| *first > known.max_ms)),
            attempts,
            ..DefinitionEdit::default()
        }
    }
}

impl Declared {
    /// Records a declaration. `types` is empty if the worker takes all, and `instance` is 0 if it has none.
    pub fn add(&mut self, policy: Policy, types: &Types, instance: u32) {
        self.policy = policy.or(self.policy);
        if types.is_empty() || types.iter().map(String::len).sum::<usize>() > TYPE_SET_BYTES_MAX {
            return;
        }
        let known = self.types.iter().position(|(known, _)| known == types).and_then(|at| self.types.remove(at));
        let (types, mut instances) = known.unwrap_or_else(|| (types.clone(), VecDeque::new()));
        if instance != 0 && !instances.contains(&instance) {
            instances.truncate(INSTANCES_MAX - 1);
            instances.push_front(instance);
        }
        self.types.truncate(TYPE_SETS_MAX - 1);
        self.types.push_front((types, instances));
    }

    /// Returns who has named a type, so that it needs a handler. A processor that selects every type needs handlers
    /// only for those that some worker has declared.
    #[must_use]
    pub fn named_by(&self, criteria: &Criteria, kind: &str) -> Option<NamedBy> {
        if self.types.iter().any(|(types, _)| types.contains(kind)) {
            return Some(NamedBy::Worker);
        }
        criteria.0.iter().flat_map(|item| &item.types).any(|named| named == kind).then_some(NamedBy::Processor)
    }
}

/// Who has named a type.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum NamedBy {
    /// Only the processor's definition.
    Processor,
    /// The declaration of a worker.
    Worker,
}

impl NamedBy {
    /// Returns whether a worker gets the type although it has declared only others. During a deployment, even a handler
    /// that takes other types leaves a type to the workers that have declared it.
    #[must_use]
    pub fn allows(self, takes_other_types: bool) -> bool {
        takes_other_types && self == Self::Processor
    }
}

/// Returns the types that criteria select; none if they select every type.
#[must_use]
pub fn types_of(criteria: &Criteria) -> Types {
    let names_all = criteria.0.iter().all(|item| !item.types.is_empty());
    criteria.0.iter().filter(|_| names_all).flat_map(|item| &item.types).cloned().collect()
}

#[cfg(test)]
mod tests {
    use alloc::string::ToString;

    use super::*;

    #[test]
    fn a_restart_loop_displaces_only_workers_with_the_same_types() {
        let (mut declared, types) = (Declared::default(), |name: usize| Types::from([name.to_string()]));
        let of_worker = |all: &Declared, id| all.types.iter().find(|it| it.1.contains(&id)).map(|it| it.0.clone());
        declared.add(Policy::default(), &types(0), 1);
        (2..3 + INSTANCES_MAX as u32).for_each(|instance| declared.add(Policy::default(), &types(1), instance));
        assert_eq!([1, 2, 3].map(|it| of_worker(&declared, it)), [Some(types(0)), None, Some(types(1))]);
        (2..=TYPE_SETS_MAX).for_each(|name| declared.add(Policy::default(), &types(name), 0));
        assert_eq!(["0", "1"].map(|kind| declared.named_by(&Criteria::ANY, kind)), [None, Some(NamedBy::Worker)]);
        declared.add(Policy::default(), &["x".repeat(TYPE_SET_BYTES_MAX + 1)].into(), 1);
        assert_eq!(of_worker(&declared, 1), None);
        assert_eq!(declared.named_by(&Criteria::types(["0"]), "0"), Some(NamedBy::Processor));
    }
}
