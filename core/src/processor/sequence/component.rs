//! A component: some of the handlers of a processor, with a sequencing policy of their own. Each component of a
//! processor handles each event once.
//!
//! An event has a sequence in every component, and these have nothing in common. So each component has segments of its
//! own, and everything that is kept by segment is kept by component: progress, claims, blocked events, and the rows in
//! users' databases. For this, the hashes of a component's sequences end in bits that no other component has. They are
//! the binary digits of its number after the first one:
//!
//! ```text
//!  of three components    the first: 100 = 4    hashes end in 00
//!                        the second:  11 = 3                   1
//!                         the third: 110 = 6                  10
//! ```
//!
//! If their number is no power of two, some components have twice as many hashes as others, and so twice as many
//! segments. A processor without named components has one, 0, which has all hashes.

use alloc::{string::String, vec::Vec};
use core::fmt;

use serde::{Deserialize, Serialize};

use super::{SequencedBy, Sequencing};
use crate::{
    common::{ComponentId, hash, name},
    segment::Segment,
};

/// A component of a processor.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Component {
    /// Unique in its processor.
    pub name: String,
    /// Which events it handles one after the other.
    #[serde(deserialize_with = "Policy::deserialize")]
    pub sequencing: Sequencing,
}

/// The policies of components. They have no components of their own, so that what is read has an end.
#[derive(Deserialize)]
#[serde(remote = "Sequencing", rename_all = "kebab-case")]
enum Policy {
    KeyElseStream,
    Stream,
    Tag(String),
    Extension(String),
    Whole,
    None,
    FirstOf(Vec<SequencedBy>),
    Function(String),
}

impl ComponentId {
    /// Returns the number of the `nth` of `count` components, from 0.
    #[must_use]
    pub fn nth(nth: u32, count: u32) -> Self {
        let Segment { id, mask } = Segment::nth_of(nth, count);
        Self(u16::try_from(id + mask + 1).unwrap_or_default())
    }

    /// Returns the hashes of its sequences: they are in the segments that this one covers.
    #[must_use]
    pub const fn part(self) -> Segment {
        match self.0.checked_ilog2() {
            // The first digit is not compared.
            Some(bits) => {
                let mask = (1 << bits) - 1;
                Segment { id: self.0 as u32 & mask, mask }
            }
            None => Segment::ROOT,
        }
    }

    /// Returns the hash of its sequence with this name, which selects the segment.
    #[must_use]
    pub fn hash(self, name: &str) -> u64 {
        let Segment { id, mask } = self.part();
        hash::sequence(name.as_bytes()) << mask.count_ones() | u64::from(id)
    }
}

impl Sequencing {
    /// Returns the components with their policies. A processor without named components has one, 0.
    pub fn components(&self) -> impl Iterator<Item = (ComponentId, &Self)> {
        let (one, several) = match self {
            Self::Components(all) => (None, all.as_slice()),
            policy => (Some((ComponentId(0), policy)), &[][..]),
        };
        let count = several.len() as u32;
        let numbered = (0..count).map(move |nth| ComponentId::nth(nth, count)).zip(several);
        one.into_iter().chain(numbered.map(|(id, component)| (id, &component.sequencing)))
    }

    /// Returns the component that has the events of `segment`, and its policy.
    #[must_use]
    pub fn component_of(&self, segment: Segment) -> (ComponentId, &Self) {
        self.components().find(|(id, _)| id.part().covers(segment)).unwrap_or((ComponentId(0), self))
    }

    /// Returns the policy of a component.
    #[must_use]
    pub fn of_component(&self, id: ComponentId) -> &Self {
        self.components().find(|(known, _)| *known == id).map_or(self, |(_, policy)| policy)
    }

    /// Returns the name of a component, if it has one.
    #[must_use]
    pub fn component_name(&self, id: ComponentId) -> Option<&str> {
        let Self::Components(all) = self else { return None };
        let nth = self.components().position(|(known, _)| known == id)?;
        Some(&all[nth].name)
    }

    /// Returns whether only the program that handles the events can name the sequences of some component.
    #[must_use]
    pub fn needs_program(&self) -> bool {
        self.components().any(|(_, policy)| matches!(policy, Self::Function(_)))
    }
}

/// Why a processor cannot have some components.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Error {
    /// The name of one is not valid.
    Name(name::Error),
    /// There is none, or the same name twice.
    Names,
    /// One of them has components of its own.
    Nested,
    /// Functions of one program handle all events, not a command or a webhook.
    Handler,
    /// Each needs a segment of its own.
    Segments {
        /// The number of components.
        components: usize,
        /// The number of segments.
        segments: u32,
    },
}

/// Checks that a new processor with this number of segments can have these components.
///
/// # Errors
///
/// Why it cannot.
pub fn check(all: &[Component], segments: u32) -> Result<(), Error> {
    all.iter().try_for_each(|component| name::check(&component.name)).map_err(Error::Name)?;
    let mut names: Vec<&str> = all.iter().map(|component| component.name.as_str()).collect();
    names.sort_unstable();
    names.dedup();
    if all.is_empty() || names.len() < all.len() {
        return Err(Error::Names);
    }
    if all.iter().any(|component| matches!(component.sequencing, Sequencing::Components(_))) {
        return Err(Error::Nested);
    }
    if all.len() > segments as usize {
        return Err(Error::Segments { components: all.len(), segments });
    }
    Ok(())
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Name(error) => write!(f, "the name of a component {error}"),
            Self::Names => f.write_str("each component of a processor needs a unique name"),
            Self::Nested => f.write_str("a component has one sequencing policy, and no components of its own"),
            Self::Handler => f.write_str(
                "only a program's handler functions can form several components: a command or a webhook is a single \
                 component, so create a processor for each policy",
            ),
            Self::Segments { components, segments } => write!(
                f,
                "each component has segments of its own, so a processor with {components} components needs at least as \
                 many segments, not {segments}"
            ),
        }
    }
}

impl core::error::Error for Error {}

#[cfg(test)]
mod tests {
    use alloc::{string::ToString, vec};

    use super::*;
    use proptest::{collection, prelude::*};

    fn components(count: u32) -> Sequencing {
        let named = |nth: u32| Component { name: nth.to_string(), sequencing: Sequencing::Tag(nth.to_string()) };
        Sequencing::Components((0..count).map(named).collect())
    }

    #[test]
    fn three_components_have_the_parts_that_the_drawing_shows() {
        let numbers = [0, 1, 2].map(|nth| ComponentId::nth(nth, 3).0);
        assert_eq!(numbers, [0b100, 0b11, 0b110]);
        let ends = [0, 1, 2].map(|nth| ComponentId::nth(nth, 3).hash("a") & 0b11);
        assert_eq!((ends[0], ends[1] & 1, ends[2]), (0b00, 1, 0b10));
        assert_eq!(ComponentId(0).hash("a"), hash::sequence(b"a"), "nothing changes for processors without components");
        assert_eq!(ComponentId::nth(0, 1).hash("a"), hash::sequence(b"a"));
    }

    #[test]
    fn a_component_is_found_by_its_number_and_by_its_segments() {
        let all = components(3);
        let second = ComponentId::nth(1, 3);
        assert_eq!((all.component_name(second), all.component_name(ComponentId(0))), (Some("1"), None));
        assert_eq!(all.of_component(second), &Sequencing::Tag("1".into()));
        assert_eq!(all.component_of(Segment { id: 0b101, mask: 0b111 }), (second, &Sequencing::Tag("1".into())));
        assert_eq!(Sequencing::Stream.component_of(Segment::ROOT), (ComponentId(0), &Sequencing::Stream));
    }

    #[test]
    fn what_cannot_be_components_is_refused() {
        let named = |name: &str, sequencing| Component { name: name.into(), sequencing };
        let [a, b] = ["a", "b"].map(|name| named(name, Sequencing::Stream));
        assert_eq!(check(&[a.clone(), b.clone()], 2), Ok(()));
        assert_eq!(check(&[a.clone(), b], 1), Err(Error::Segments { components: 2, segments: 1 }));
        assert_eq!((check(&[a.clone(), a], 2), check(&[], 2)), (Err(Error::Names), Err(Error::Names)));
        assert_eq!(check(&[named("a", Sequencing::Components(vec![]))], 2), Err(Error::Nested));
        assert!(matches!(check(&[named("a/b", Sequencing::Stream)], 2), Err(Error::Name(_))));
    }

    proptest! {
        #[test]
        fn each_segment_has_sequences_of_one_component(
            count in 1..70_u32,
            more in 0..70_u32,
            names in collection::vec("[a-z]{0,3}", 1..20),
        ) {
            let all = components(count);
            for (id, _) in all.components() {
                for name in &names {
                    let holds = Segment::cover(count + more).into_iter().filter(|segment| segment.holds(id.hash(name)));
                    let holds: Vec<Segment> = holds.collect();
                    prop_assert_eq!(holds.len(), 1);
                    prop_assert_eq!(all.component_of(holds[0]).0, id);
                }
            }
        }
    }
}
