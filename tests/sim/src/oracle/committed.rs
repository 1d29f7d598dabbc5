//! P1: no committed entry is ever overwritten. Once a node has committed an entry, no node commits another one at its
//! index, and none finds another one there later.

use std::collections::BTreeMap;

use evener_core::common::LogIndex;
use evener_store::Frame;

use super::Violation;

/// The committed entries, each with the node on which it was seen first.
#[derive(Debug, Default)]
pub struct CommittedLog(BTreeMap<LogIndex, (String, Frame)>);

impl CommittedLog {
    /// Checks an entry in the committed part of a node's log.
    pub fn check(&mut self, node: &str, entry: &Frame) -> Option<Violation> {
        let (first, committed) = self.0.entry(entry.index).or_insert_with(|| (node.into(), entry.clone()));
        (!evener_store::recovery::log_match::is_same_frame(committed, entry)).then(|| {
            let (index, old, new) = (entry.index, committed.term, entry.term);
            let what = format!("{first} committed entry {index} of term {old}; {node} has another one, of term {new}");
            Violation { promise: "P1", what }
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::oracle::samples::entry;

    #[test]
    fn another_entry_at_a_committed_index_is_found_on_any_node() {
        let mut log = CommittedLog::default();
        assert_eq!(log.check("n1", &entry(5, 1, "a")), None);
        assert_eq!(log.check("n2", &entry(5, 1, "a")), None);
        assert_eq!(log.check("n2", &entry(6, 2, "b")), None);
        assert!(log.check("n2", &entry(5, 2, "a")).is_some());
        assert!(log.check("n1", &entry(5, 1, "b")).is_some());
    }
}
