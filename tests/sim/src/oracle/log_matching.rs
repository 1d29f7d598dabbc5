//! P2: two logs with an entry of the same index and term are equal up to that entry (Raft's log matching).
//!
//! By induction it is enough that such entries are equal and follow entries of the same term.

use std::collections::BTreeMap;

use evener_core::common::{LogIndex, Term};
use evener_store::Frame;

use super::Violation;

/// Every entry that was seen in any log, committed or not.
#[derive(Debug, Default)]
pub struct LogMatching(BTreeMap<(LogIndex, Term), FirstSeen>);

#[derive(Debug)]
struct FirstSeen {
    node: String,
    previous: Option<Term>,
    entry: Frame,
}

impl LogMatching {
    /// Checks an entry in the log of a node, where it follows an entry of the term `previous`.
    pub fn check(&mut self, node: &str, previous: Option<Term>, entry: &Frame) -> Option<Violation> {
        let Frame { index, term, .. } = *entry;
        let new = || FirstSeen { node: node.into(), previous, entry: entry.clone() };
        let first = self.0.entry((index, term)).or_insert_with(new);
        let difference = if !evener_store::recovery::log_match::is_same_frame(&first.entry, entry) {
            "has different content".into()
        } else if first.previous != previous {
            format!("follows terms {} and {}", first.previous.unwrap_or_default(), previous.unwrap_or_default())
        } else {
            return None;
        };
        let what = format!("entry {index} of term {term} {difference} on {} and {node}", first.node);
        Some(Violation { promise: "P2", what })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::oracle::samples::entry;

    #[test]
    fn a_spliced_log_and_a_reused_term_are_found() {
        let mut logs = LogMatching::default();
        assert_eq!(logs.check("n1", Some(Term(2)), &entry(5, 2, "a")), None);
        assert_eq!(logs.check("n2", Some(Term(2)), &entry(5, 2, "a")), None);
        assert_eq!(logs.check("n3", Some(Term(1)), &entry(5, 1, "b")), None, "an uncommitted entry of another term");
        assert!(logs.check("n3", Some(Term(1)), &entry(5, 2, "a")).is_some());
        assert!(logs.check("n3", Some(Term(2)), &entry(5, 2, "b")).is_some());
    }
}
