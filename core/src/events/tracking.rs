//! How far a program has processed a source of its own, such as another event store. The position is recorded with the
//! events that the program made of the source, in one append, so that the two never differ; or alone, if it made none.

use alloc::{collections::BTreeMap, string::String};

use serde::{Deserialize, Serialize};

use crate::common::{LimitExceeded, LimitName, Limits, Measured};

/// The position up to which a source is processed with an append.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Tracking {
    /// The name of the source.
    pub source: String,
    /// The position in it. It must be greater than the recorded one, so that nothing is processed twice.
    pub position: u64,
}

/// Why a position was not recorded.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Error {
    /// This position is recorded, and the other one is not greater.
    Recorded(u64),
    /// There are too many sources.
    Limit(LimitExceeded),
}

impl From<LimitExceeded> for Error {
    fn from(exceeded: LimitExceeded) -> Self {
        Self::Limit(exceeded)
    }
}

/// The recorded positions of a context, by the names of their sources.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Tracked(BTreeMap<String, u64>);

impl Tracked {
    /// Returns the names of the sources.
    pub fn sources(&self) -> impl Iterator<Item = &str> {
        self.0.keys().map(String::as_str)
    }

    /// Returns the position that is recorded for a source.
    #[must_use]
    pub fn position(&self, source: &str) -> Option<u64> {
        self.0.get(source).copied()
    }

    /// Records a position.
    ///
    /// # Errors
    ///
    /// The recorded position is not less, or there are too many sources. Nothing is changed then.
    pub fn record(&mut self, tracking: &Tracking, limits: &Limits) -> Result<(), Error> {
        let Tracking { source, position } = tracking;
        match self.0.get_mut(source) {
            Some(recorded) if *recorded >= *position => Err(Error::Recorded(*recorded)),
            Some(recorded) => {
                *recorded = *position;
                Ok(())
            }
            None => {
                let (max, count) = (limits.tracked_sources_max, self.0.len() + 1);
                LimitExceeded::check(LimitName::TrackedSources, max, count, || Measured::TrackedSources)?;
                self.0.insert(source.clone(), *position);
                Ok(())
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use alloc::{format, vec::Vec};

    use proptest::{collection::vec, prelude::*};

    use super::*;

    proptest! {
        #[test]
        fn the_position_of_a_source_only_grows(records in vec((0..5_u8, 0..9_u64), 0..60)) {
            let limits = Limits { tracked_sources_max: 3, ..Limits::DEFAULT };
            let (mut tracked, mut accepted) = (Tracked::default(), Vec::new());
            for (source, position) in records {
                let before = tracked.clone();
                let source = format!("{source}");
                let positions = |of: &str| accepted.iter().filter(|(known, _)| known == of).map(|(_, at)| *at).max();
                let last: Option<u64> = positions(&source);
                let is_new = last.is_none() && tracked.0.len() == 3;
                let recorded = tracked.record(&Tracking { source: source.clone(), position }, &limits);
                match recorded {
                    Ok(()) => {
                        prop_assert!(last < Some(position) && !is_new);
                        accepted.push((source.clone(), position));
                        prop_assert_eq!(tracked.position(&source), Some(position));
                    }
                    Err(refusal) => {
                        prop_assert_eq!(&tracked, &before);
                        match refusal {
                            Error::Recorded(recorded) => prop_assert!(last == Some(recorded) && recorded >= position),
                            Error::Limit(_) => prop_assert!(is_new),
                        }
                    }
                }
                prop_assert!(tracked.0.len() <= 3);
            }
        }
    }
}
