//! The report of a verification, as the command line shows it.

use evener_store::recovery::verify::{Damaged, LogReport};
use serde::Serialize;

/// The result of verifying a directory.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Report {
    /// The directory, or the tar file of a backup.
    pub directory: String,
    /// Its content: `node` or `backup`.
    pub kind: &'static str,
    /// Whether nothing is damaged.
    pub ok: bool,
    /// The id of the cluster, if it can be read.
    pub cluster: Option<String>,
    /// The name of the node, if it can be read.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub node: Option<String>,
    /// The number of files that were read.
    pub files: u64,
    /// The number of their bytes.
    pub bytes: u64,
    /// The number of intact entries of the log.
    pub entries: u64,
    /// The number of events in all contexts but `system`; `None` if the log could not be applied to its end.
    pub events: Option<u64>,
    /// Findings that are not damage.
    pub notes: Vec<String>,
    /// All damage.
    pub damage: Vec<Damage>,
}

/// Damage in a file.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Damage {
    /// The file, relative to the directory.
    pub file: String,
    /// The offset in it.
    pub offset: u64,
    /// The entry of the log, if it is known.
    pub entry: Option<u64>,
    /// What is wrong.
    pub found: String,
    /// The events that it affects, if it affects any.
    pub positions: Option<Positions>,
    /// What to do next.
    pub next: &'static str,
}

/// A range of positions.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub struct Positions {
    /// The first one.
    pub from: u64,
    /// The first one after the range; `None` if that is not known.
    pub to: Option<u64>,
}

impl Report {
    /// Returns the report of a log; `next` says what to do about damage in a file.
    pub(super) fn new(directory: String, kind: &'static str, log: LogReport, next: fn(&str) -> &'static str) -> Self {
        let damage: Vec<_> = log.damage.into_iter().map(|damaged| Damage::new(damaged, next)).collect();
        let (ok, notes) = (damage.is_empty(), Vec::new());
        let LogReport { files, bytes, frames: entries, .. } = log;
        Self { directory, kind, ok, cluster: None, node: None, files, bytes, entries, events: None, notes, damage }
    }
}

impl Damage {
    fn new(damaged: Damaged, next: fn(&str) -> &'static str) -> Self {
        let Damaged { damage: evener_store::Damage { file, offset, frame, found }, from, to } = damaged;
        let positions = from.map(|from| Positions { from: from.0, to: to.map(|to| to.0) });
        Self { offset, entry: frame.map(|index| index.0), found, positions, next: next(&file), file }
    }

    /// Describes it in one line.
    #[must_use]
    pub fn describe(&self) -> String {
        let Self { file, offset, found, .. } = self;
        let positions = match self.positions {
            None => "no event is affected".to_owned(),
            Some(Positions { from, to: None }) => format!("events from position {from} on are affected"),
            Some(Positions { from, to: Some(to) }) if to <= from + 1 => format!("the event at {from} is affected"),
            Some(Positions { from, to: Some(to) }) => format!("the events at {from} to {} are affected", to - 1),
        };
        let entry = self.entry.map(|entry| format!(" (entry {entry})")).unwrap_or_default();
        format!("{file} at offset {offset}{entry}: {found}; {positions}")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn damage_names_the_affected_events() {
        let described = |positions| {
            let (file, found) = ("chunks/1".to_owned(), "its checksum differs".to_owned());
            Damage { file, offset: 7, entry: Some(3), found, positions, next: "" }.describe()
        };
        let start = "chunks/1 at offset 7 (entry 3): its checksum differs; ";
        for (positions, affected) in [
            (None, "no event is affected"),
            (Some((5, None)), "events from position 5 on are affected"),
            (Some((5, Some(6))), "the event at 5 is affected"),
            (Some((5, Some(8))), "the events at 5 to 7 are affected"),
        ] {
            let positions = positions.map(|(from, to)| Positions { from, to });
            assert_eq!(described(positions), format!("{start}{affected}"));
        }
    }
}
