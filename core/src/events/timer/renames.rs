//! Renamed event types. A timer may outlive the program that has set it, so its conditions also match the other names
//! of their types.

use alloc::{collections::BTreeSet, string::String, vec::Vec};

use serde::{Deserialize, Serialize};

pub use crate::events::append::effect::Rename;
use crate::{common::LogIndex, events::append::Condition};

/// The most renames of a context: `renames_max`.
pub const RENAMES_MAX: u32 = 4_096;

/// The renames of one context.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Renames {
    /// All that writers have declared.
    pub all: BTreeSet<Rename>,
    /// The last entry that has added one.
    pub changed: LogIndex,
}

impl Renames {
    /// Adds the other names of their types to conditions.
    pub fn widen(&self, conditions: &mut [Condition]) {
        for item in conditions.iter_mut().flat_map(|condition| &mut condition.criteria.0) {
            let others = self.other_names(&item.types);
            item.types.extend(others);
        }
    }

    /// Returns the former names of these types, and all their later ones. Two types that have become one stay distinct.
    fn other_names(&self, types: &[String]) -> Vec<String> {
        let mut later = BTreeSet::from_iter(types);
        while let Some(next) = self.all.iter().find(|it| later.contains(&it.former) && !later.contains(&it.current)) {
            later.insert(&next.current);
        }
        later.extend(self.all.iter().filter(|it| types.contains(&it.current)).map(|it| &it.former));
        later.into_iter().filter(|name| !types.contains(name)).cloned().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_type_matches_its_former_and_all_later_names_but_not_a_type_that_was_merged_with_it() {
        let pairs = [("a", "b"), ("b", "a"), ("b", "c"), ("x", "c")];
        let all = pairs.map(|(former, current)| Rename { former: former.into(), current: current.into() }).into();
        let renames = Renames { all, ..Renames::default() };
        for (name, expected) in [("a", "bc"), ("c", "bx"), ("x", "c"), ("other", "")] {
            assert_eq!(renames.other_names(&[name.into()]).concat(), expected, "{name}");
        }
        assert!(renames.other_names(&[]).is_empty());
    }
}
