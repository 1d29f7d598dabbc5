//! P11: erased bytes are in no file, and every other event is byte for byte what was appended.

use std::collections::BTreeSet;

use evener_core::events::Event;
use uuid::Uuid;

use super::{LogEvent, Violation};

const MARK: &str = "canary:";

/// An event that was appended, with its [`canary`] in its payload.
#[derive(Clone, Debug)]
pub struct Expected {
    /// The event.
    pub event: Event,
    /// Whether it was erased.
    pub is_erased: bool,
}

/// Returns a text that only the event with this id has, and its copies.
#[must_use]
pub fn canary(id: Uuid) -> String {
    format!("{MARK}{}", id.simple())
}

/// Checks that a file has no canary of these events.
#[must_use]
pub fn check_file(file: &str, bytes: &[u8], erased: &BTreeSet<Uuid>) -> Option<Violation> {
    let text = String::from_utf8_lossy(bytes);
    let mut ids = text.split(MARK).skip(1).filter_map(|rest| rest.get(..32)?.parse().ok());
    ids.find(|id| erased.contains(id)).map(|id: Uuid| violation(format!("{file} has bytes of the erased event {id}")))
}

/// Checks that a node returns exactly these events, and stubs for exactly the erased ones, concealed or not.
#[must_use]
pub fn check_log(node: &str, log: &[LogEvent], expected: &[Expected]) -> Option<Violation> {
    (0..log.len().max(expected.len())).find_map(|nth| {
        let expected = expected.get(nth).cloned().map(|it| if it.is_erased { it.event.into_stub() } else { it.event });
        let found = log.get(nth).map(|logged| &logged.event);
        let concealed = expected.clone().filter(Event::is_erased).map(Event::into_concealed);
        let is_expected = found == expected.as_ref() || (found.is_some() && found == concealed.as_ref());
        (!is_expected).then(|| violation(format!("{node} has {found:?} at {nth}, not {expected:?}")))
    })
}

/// Checks that no stub of a log shows a tag or a key.
#[must_use]
pub fn check_concealed(node: &str, log: &[LogEvent]) -> Option<Violation> {
    let shown = log.iter().find(|it| it.event.is_erased() && it.event != it.event.clone().into_concealed())?;
    Some(violation(format!("{node} shows the tags or the key of the erased event {:?}", shown.event)))
}

/// Returns a violation of this promise.
#[must_use]
pub const fn violation(what: String) -> Violation {
    Violation { promise: "P11", what }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_canary_that_stays_and_an_event_that_changes_are_found() {
        let id = Uuid::from_u128(7);
        let event = Event { id, data: [b"\xff", canary(id).as_bytes(), b"00"].concat(), ..Event::default() };
        assert!(check_file("f", &event.data, &[id].into()).is_some());
        assert!(check_file("f", &event.data, &[Uuid::nil()].into()).is_none());
        for (found, is_stub) in [(event.clone(), false), (event.clone().into_stub(), true)] {
            let log = [LogEvent { position: Default::default(), revision: None, event: found }];
            let check = |is_erased| check_log("n", &log, &[Expected { event: event.clone(), is_erased }]);
            assert!(check(is_stub).is_none() && check(!is_stub).is_some());
        }
    }
}
