//! P2: all replicas have the same state at the same applied index, also after a restart.

use std::collections::BTreeMap;

use evener_core::common::LogIndex;

use super::Violation;

/// The hashes of states by applied index, each with the node on which it was seen first.
#[derive(Debug, Default)]
pub struct StateHashes(BTreeMap<LogIndex, (String, u64)>);

impl StateHashes {
    /// Checks the hash of a node's state.
    pub fn check(&mut self, node: &str, applied: LogIndex, hash: u64) -> Option<Violation> {
        let (first, known) = self.0.entry(applied).or_insert_with(|| (node.into(), hash));
        let what = || format!("the state at index {applied} differs between {first} and {node}");
        (*known != hash).then(|| Violation { promise: "P2", what: what() })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn different_states_at_one_index_are_found() {
        let mut states = StateHashes::default();
        assert_eq!(states.check("n1", LogIndex(4), 7), None);
        assert_eq!(states.check("n2", LogIndex(4), 7), None);
        assert_eq!(states.check("n2", LogIndex(5), 8), None);
        assert!(states.check("n3", LogIndex(4), 8).is_some());
    }
}
