//! How an event names its cause.
//!
//! The id of an emitted event contains that of the handled event. That link is exact, and outlasts an erasure. Any
//! other event can name its cause in `causationid`, which lacks the cause's source.

use alloc::string::String;

use crate::events::event::{Event, EventContent, GivenId};

/// The extension with the id of the event that has caused this one.
pub const CAUSATION: &str = "causationid";

/// The extension that all events of a chain share. It is the id of the first one, unless that has its own value.
pub const CORRELATION: &str = "correlationid";

/// What precedes the name of a processor in the default source of the events that it emits.
pub const PROCESSOR_SOURCE: &str = "/evener/processors/";

/// A longer `causationid` is not indexed: `causation_bytes_max`.
pub const CAUSATION_BYTES_MAX: usize = 1_024;

/// Returns the JSON value of an extension.
#[must_use]
pub fn extension<'e>(event: &'e impl EventContent, name: &str) -> Option<&'e str> {
    event.extensions().find(|(own, _)| *own == name).map(|(_, value)| value)
}

/// Returns the text under which the index lists an event as an effect: the UUID in its id, or else its `causationid`.
#[must_use]
pub fn key(event: &impl EventContent) -> Option<&str> {
    keys(event).next()
}

/// Returns all texts under which the index lists an event as an effect. A user's id may look like an emitted one, so
/// `causationid` counts too, unless the event has the source of its processor.
pub fn keys(event: &impl EventContent) -> impl Iterator<Item = &str> {
    let parts = match event.given_id() {
        Some(GivenId::Text(given)) => id_parts(given),
        _ => None,
    };
    let parts = parts.filter(|[_, _, cause, ..]| matches!(GivenId::of(cause), GivenId::Uuid(_)));
    let is_emitted = parts.is_some_and(|[processor, ..]| has_source_of(event.source(), processor));
    let named = (!is_emitted).then(|| extension(event, CAUSATION)).flatten();
    parts.map(|[_, _, cause, ..]| cause).into_iter().chain(named.filter(|value| value.len() <= CAUSATION_BYTES_MAX))
}

/// Returns whether a source is the one that a processor's events get unless they have their own.
#[must_use]
pub fn has_source_of(source: &str, processor: &str) -> bool {
    source.strip_prefix(PROCESSOR_SOURCE) == Some(processor)
}

/// Splits the id of an emitted event into its processor, its component, the id and the place of its cause, and its
/// number. The place is a position, a [`Scope`](crate::effects::process::Scope), or empty.
pub(crate) fn id_parts(given: &str) -> Option<[&str; 5]> {
    let mut parts = given.splitn(8, '/');
    let (processor, version, component) = (parts.next()?, parts.next()?, parts.next()?);
    let (cause, place, number) = match core::array::from_fn(|_| parts.next()) {
        [Some(cause), Some(number), None, None, None] => (cause, "", number),
        [Some(cause), Some(place), Some(number), None, None]
        | [Some(_), Some(place), Some(cause), Some(number), None] => (cause, place, number),
        _ => return None,
    };
    let is_number = |text: &str| !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit());
    let is_nth = number.strip_prefix("timer-").map_or(is_number(number), |nth| nth.splitn(2, '@').all(is_number));
    (is_number(version) && is_nth).then_some([processor, component, cause, place, number])
}

/// Gives an event the extensions that it lacks, and returns their names. `id` is that of the cause, as a JSON string.
pub fn mark(event: &mut Event, cause: &Event, id: &str) -> [Option<&'static str>; 2] {
    [(CAUSATION, id), (CORRELATION, extension(cause, CORRELATION).unwrap_or(id))].map(|(name, value)| {
        // With an extension, a stub would become an event.
        if event.is_erased() || extension(event, name).is_some() {
            return None;
        }
        let at = event.extensions.partition_point(|(other, _)| other.as_str() < name);
        event.extensions.insert(at, (String::from(name), String::from(value)));
        Some(name)
    })
}

#[cfg(test)]
mod tests {
    use alloc::{format, vec};

    use super::*;

    const ID: &str = "0198c1f2-0000-5000-8000-000000000001";

    #[test]
    fn the_id_of_an_emitted_event_takes_precedence_over_a_causationid_within_the_limit() {
        let key_of = |given: String, value: &str| {
            let extensions = vec![(CAUSATION.into(), value.into())];
            key(&Event { given_id: Some(given), extensions, ..Event::default() }).map(String::from)
        };
        for given in [format!("p/1/0/{ID}/2"), format!("p/1/0/{ID}/7/timer-0@5"), format!("p/1/0/9/7/{ID}/2")] {
            assert_eq!(key_of(given, "1").as_deref(), Some(ID));
        }
        for given in ["a/b/c/d/e".into(), format!("p/v1/0/{ID}/2"), format!("p/1/0/{ID}/paid")] {
            assert_eq!(key_of(given, "1").as_deref(), Some("1"));
        }
        assert_eq!(key_of("a".into(), &"1".repeat(CAUSATION_BYTES_MAX + 1)), None);
    }
}
