//! All nodes have the same content at the end: the same events, and identical sealed chunks.

use std::collections::BTreeMap;

use super::{LogEvent, Violation};

/// The content of one node.
#[derive(Clone, Debug, Default)]
pub struct Replica {
    /// The name of the node.
    pub node: String,
    /// All events that it returns to readers.
    pub log: Vec<LogEvent>,
    /// Hashes of its sealed chunks, by file name.
    pub chunks: BTreeMap<String, u64>,
}

/// Returns all differences between replicas.
#[must_use]
pub fn check(replicas: &[Replica]) -> Vec<Violation> {
    let mut found = Vec::new();
    for pair in replicas.windows(2) {
        let (one, other) = (&pair[0], &pair[1]);
        if let Some(position) = first_difference(&one.log, &other.log) {
            found.push(Violation {
                promise: "P2",
                what: format!("{} and {} differ at position {position}", one.node, other.node),
            });
        }
    }
    found.extend(different_chunks(replicas));
    found
}

fn first_difference(one: &[LogEvent], other: &[LogEvent]) -> Option<usize> {
    let common = one.iter().zip(other).position(|(a, b)| a != b);
    common.or_else(|| (one.len() != other.len()).then(|| one.len().min(other.len())))
}

fn different_chunks(replicas: &[Replica]) -> Vec<Violation> {
    let mut first = BTreeMap::new();
    let mut found = Vec::new();
    for Replica { node, chunks, .. } in replicas {
        for (file, hash) in chunks {
            let (known, other) = *first.entry(file).or_insert((hash, node));
            if known != hash {
                let what = format!("the sealed chunk {file} differs between {other} and {node}");
                found.push(Violation { promise: "P8", what });
            }
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::oracle::samples::{Sample, event};

    fn two() -> [Replica; 2] {
        ["n1", "n2"].map(|node| Replica {
            node: node.into(),
            log: Sample::of_two_appends().log,
            chunks: BTreeMap::from([("0".to_string(), 1)]),
        })
    }

    #[track_caller]
    fn finds(change: impl FnOnce(&mut Replica)) {
        let mut replicas = two();
        assert_eq!(check(&replicas), []);
        change(&mut replicas[1]);
        assert_eq!(check(&replicas).len(), 1);
    }

    #[test]
    fn any_difference_is_found() {
        finds(|replica| drop(replica.log.pop()));
        finds(|replica| replica.log[1].event = event(9, "s"));
        finds(|replica| *replica.chunks.get_mut("0").unwrap() = 2);
    }
}
