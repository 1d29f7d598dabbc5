//! P5 for `Emit`: the log has what the handler emits for each event exactly once, in the order of the event's stream.

use std::collections::BTreeMap;

use evener_core::{
    common::Position,
    events::{DataKind, Event},
};

use super::{LogEvent, Violation};

/// The type of emitted events.
pub const KIND: &str = "billed";

/// Returns what the handler emits for an event: none, one or two events, each of which names its cause.
#[must_use]
pub fn emitted_for(position: Position, event: &Event) -> Vec<Event> {
    let emitted = |nth| Event {
        kind: KIND.into(),
        stream: Some(format!("bill-{}", event.stream.as_deref().unwrap_or_default())),
        data_kind: DataKind::Json,
        data: format!("[{position},{nth}]").into_bytes(),
        ..Event::default()
    };
    (0..event.id.as_u128() % 3).map(emitted).collect()
}

/// Returns the first wrong event of each emitted stream in the log of a context that its processor has caught up with.
#[must_use]
pub fn check(log: &[LogEvent]) -> Vec<Violation> {
    let mut streams = BTreeMap::<_, [Vec<String>; 2]>::new();
    let mut add = |list: usize, event: &Event| {
        streams.entry(event.stream.clone()).or_default()[list].push(String::from_utf8_lossy(&event.data).into_owned());
    };
    for LogEvent { position, event, .. } in log {
        match event.kind == KIND {
            true => add(0, event),
            false => emitted_for(*position, event).iter().for_each(|expected| add(1, expected)),
        }
    }
    let wrong = streams.into_iter().filter_map(|(stream, [stored, expected])| {
        let at = (0..stored.len().max(expected.len())).find(|at| stored.get(*at) != expected.get(*at))?;
        let (stream, stored, expected) = (stream.unwrap_or_default(), stored.get(at), expected.get(at));
        Some(format!("revision {at} of the emitted stream {stream} is {stored:?} instead of {expected:?}"))
    });
    wrong.map(|what| Violation { promise: "P5", what }).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::oracle::samples::event;

    /// Returns two events of a stream, followed by the three events that are emitted for them.
    fn log() -> Vec<LogEvent> {
        let handled = [event(1, "s"), event(2, "s")];
        let emitted = handled.iter().zip(0..).flat_map(|(event, position)| emitted_for(Position(position), event));
        let all = handled.iter().cloned().chain(emitted).zip(0..);
        all.map(|(event, position)| LogEvent { position: Position(position), revision: None, event }).collect()
    }

    #[test]
    fn emitted_events_that_are_missing_repeated_or_out_of_order_are_found() {
        assert_eq!((log().len(), check(&log())), (5, Vec::new()));
        let changes: [fn(&mut Vec<LogEvent>); 4] =
            [|log| drop(log.pop()), |log| log.push(log[4].clone()), |log| log.swap(2, 3), |log| drop(log.remove(1))];
        for (nth, change) in changes.into_iter().enumerate() {
            let mut log = log();
            change(&mut log);
            assert_eq!(check(&log).len(), 1, "change {nth}");
        }
    }
}
