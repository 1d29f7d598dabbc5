//! A position for each part of a processor's events, whatever its segments are by now.

use alloc::{collections::BTreeMap, vec::Vec};

use serde::{Deserialize, Serialize};

use super::Segment;
use crate::common::Position;

/// Positions of parts, which may overlap: a hash has the highest position of the parts that hold it, or 0.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Positions(pub BTreeMap<Segment, Position>);

impl Positions {
    /// Returns the position of a hash.
    #[must_use]
    pub fn of(&self, hash: u64) -> Position {
        self.covering(Segment::of_hash(hash)).unwrap_or_default()
    }

    /// Returns the highest position of the parts that cover all of this one.
    #[must_use]
    pub fn covering(&self, part: Segment) -> Option<Position> {
        part.with_ancestors().filter_map(|part| self.0.get(&part).copied()).max()
    }

    /// Returns the highest position of the parts that share events with this one.
    #[must_use]
    pub fn overlapping(&self, part: Segment) -> Option<Position> {
        self.0.iter().filter(|(other, _)| other.overlaps(part)).map(|(_, position)| *position).max()
    }

    /// Raises the position of a part, unless it is higher.
    pub fn raise(&mut self, part: Segment, to: Position) {
        let known = self.0.entry(part).or_default();
        *known = to.max(*known);
    }

    /// Lowers the positions of all hashes of a part, unless they are lower.
    pub fn lower(&mut self, part: Segment, to: Position) {
        let higher: Vec<_> = self.0.extract_if(.., |other, position| other.overlaps(part) && *position > to).collect();
        for (other, position) in higher {
            self.raise(other.within(part), to);
            other.without(part).for_each(|rest| self.raise(rest, position));
        }
    }
}

impl FromIterator<(Segment, Position)> for Positions {
    fn from_iter<I: IntoIterator<Item = (Segment, Position)>>(parts: I) -> Self {
        let mut all = Self::default();
        parts.into_iter().for_each(|(part, position)| all.raise(part, position));
        all
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn each_hash_has_its_own_position(steps: Vec<(bool, u8, u8, u8)>) {
            let (mut positions, mut model) = (Positions::default(), [Position(0); 8]);
            for (raises, id, bits, to) in steps {
                let (mask, to) = ((1 << (bits % 4)) - 1, Position(to.into()));
                let part = Segment { id: u32::from(id) & mask, mask };
                if raises { positions.raise(part, to) } else { positions.lower(part, to) }
                for (hash, known) in (0..).zip(&mut model) {
                    if part.holds(hash) {
                        *known = if raises { to.max(*known) } else { to.min(*known) };
                    }
                    prop_assert_eq!(positions.of(hash), *known);
                }
            }
        }
    }
}
