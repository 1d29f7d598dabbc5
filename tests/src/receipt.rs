//! A generated event log with the shape of a business process, and the checks on a run that handled it.
//!
//! Each case begins with a confirmation of receipt. Cases differ in length and are interleaved, and a few activities
//! make up most of the events. The log is the same in every run.

use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
};

use jiff::{Timestamp, tz::Offset};
use serde_json::{Value, json};
use xxhash_rust::xxh3::xxh3_64_with_seed;

/// The number of events in the log.
pub const EVENTS: usize = 8_577;
/// A case with more events than any other, spread over the whole log.
pub const LONGEST_CASE: &str = "case-0";

const LONGEST_CASE_EVENTS: usize = 25;
/// The number of other cases that are in progress at any time.
const OPEN_CASES: usize = 40;
/// The maximum length of those cases.
const CASE_EVENTS_MAX: usize = 11;

/// Writes the log into a folder, one CloudEvent per line, and returns the path of the file.
#[must_use]
pub fn write(folder: &Path) -> PathBuf {
    let line = |(position, (case, step))| format!("{}\n", event(position, case, step));
    let text: String = steps().enumerate().map(line).collect();
    let path = folder.join("receipts.ndjson");
    std::fs::write(&path, text).expect("the event log can be written");
    path
}

/// Returns the case of each event, and the number of earlier events in that case.
fn steps() -> impl Iterator<Item = (usize, usize)> {
    let mut open: Vec<_> = (1..=OPEN_CASES).map(|case| (case, 0)).collect();
    let interval = EVENTS.div_ceil(LONGEST_CASE_EVENTS);
    (0..EVENTS).map(move |position| {
        if position.is_multiple_of(interval) {
            return (0, position / interval);
        }
        let slot = &mut open[draw("slot", position, OPEN_CASES)];
        let (case, step) = *slot;
        let is_last = step == draw("length", case, CASE_EVENTS_MAX);
        *slot = if is_last { (case + OPEN_CASES, 0) } else { (case, step + 1) };
        (case, step)
    })
}

fn event(position: usize, case: usize, step: usize) -> Value {
    let activity = match step {
        0 => "Confirmation of receipt".to_owned(),
        1..=5 => format!("T{step:02} Check the application"),
        _ => format!("T{:02} Ask for advice", 6 + draw("activity", position, 21)),
    };
    let time = Timestamp::from_millisecond(1_600_000_000_000 + position as i64 * 61_007).expect("it is in 2020");
    let clerk = format!("clerk-{}", draw("clerk", position, 48));
    json!({
        "specversion": "1.0",
        "id": format!("receipt-{position}"),
        "source": "/receipt",
        "type": activity,
        "subject": format!("case-{case}"),
        "time": time.display_with_offset(Offset::constant(2)).to_string(),
        "datacontenttype": "application/json",
        "tags": format!("case=case-{case},clerk={clerk}"),
        "data": {"step": step, "clerk": clerk, "note": "Fee of 20 € is \"due\". ".repeat(draw("note", position, 28))},
    })
}

/// Returns a pseudo-random number below `bound` that depends only on the arguments.
fn draw(purpose: &str, nth: usize, bound: usize) -> usize {
    (xxh3_64_with_seed(purpose.as_bytes(), nth as u64) % bound as u64) as usize
}

/// Returns the case and the activity of each line of the file, in order.
#[must_use]
pub fn lines(path: &Path) -> Vec<(String, String)> {
    let text = std::fs::read_to_string(path).expect("the event log can be read");
    let parse = |line: &str| {
        let event: serde_json::Value = serde_json::from_str(line).expect("a line is an event");
        (event["subject"].as_str().unwrap_or("").to_owned(), event["type"].as_str().unwrap_or("").to_owned())
    };
    text.lines().map(parse).collect()
}

/// Checks that the first handlings, `(position, case, activity)` in their order, match the file: each event once, dense
/// positions, and the file's order within a case.
///
/// # Panics
///
/// A handling differs from the file.
pub fn check(handled: &[(u64, String, String)], lines: &[(String, String)]) {
    let mut by_position = BTreeMap::new();
    let mut cases = BTreeMap::<&str, Vec<u64>>::new();
    for (position, case, activity) in handled {
        if by_position.insert(*position, (case.as_str(), activity.as_str())).is_none() {
            cases.entry(case).or_default().push(*position);
        }
    }
    assert_eq!(by_position.len(), lines.len(), "every event is handled");
    for (nth, (case, activity)) in lines.iter().enumerate() {
        let found = by_position.get(&(nth as u64));
        assert_eq!(found, Some(&(case.as_str(), activity.as_str())), "line {nth} of the file is at position {nth}");
    }
    for (case, positions) in &cases {
        assert!(positions.is_sorted(), "the events of {case} were first handled in the order {positions:?}");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_log_has_many_interleaved_cases_and_one_long_one() {
        let folder = tempfile::tempdir().unwrap();
        let lines = lines(&write(folder.path()));
        let mut lengths = BTreeMap::<&str, usize>::new();
        for (case, _) in &lines {
            *lengths.entry(case).or_default() += 1;
        }
        assert_eq!((lines.len(), lengths.remove(LONGEST_CASE)), (EVENTS, Some(LONGEST_CASE_EVENTS)));
        assert_eq!((lengths.values().min(), lengths.values().max()), (Some(&1), Some(&CASE_EVENTS_MAX)));
        assert!(lengths.len() > 1_000, "{} cases", lengths.len());
        let adjacent = lines.windows(2).filter(|pair| pair[0].0 == pair[1].0).count();
        assert!((1..EVENTS / 10).contains(&adjacent), "{adjacent} events directly follow one of their case");
    }
}
