//! How an event names its cause.
//!
//! The id of an emitted event contains that of the handled event. That link is exact, and outlasts an erasure. Any
//! other event can name its cause in `causationid`, which lacks the cause's source.

use alloc::string::String;

use crate::event::{Event, EventContent, GivenId};

/// The extension with the id of the event that has caused this one.
pub const CAUSATION: &str = "causationid";

/// The extension that all events of a chain share. It is the id of the first one, unless that has its own value.
pub const CORRELATION: &str = "correlationid";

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
    let in_id = match event.given_id() {
        Some(GivenId::Text(given)) => id_parts(given).map(|[_, _, cause, ..]| cause),
        _ => None,
    };
    let in_id = in_id.filter(|cause| matches!(GivenId::of(cause), GivenId::Uuid(_)));
    in_id.or_else(|| extension(event, CAUSATION).filter(|value| value.len() <= CAUSATION_BYTES_MAX))
}

/// Splits the id of an emitted event into its processor, its component, the id and the position of its cause, and its
/// number. The position may be empty.
pub(crate) fn id_parts(given: &str) -> Option<[&str; 5]> {
    let mut parts = given.splitn(8, '/');
    let (processor, _version, component) = (parts.next()?, parts.next()?, parts.next()?);
    let (cause, position, number) = match core::array::from_fn(|_| parts.next()) {
        [Some(cause), Some(number), None, None, None] => (cause, "", number),
        [Some(cause), Some(position), Some(number), None, None]
        | [Some(_), Some(position), Some(cause), Some(number), None] => (cause, position, number),
        _ => return None,
    };
    Some([processor, component, cause, position, number])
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
        assert_eq!(key_of("a/b/c/d/e".into(), "1").as_deref(), Some("1"));
        assert_eq!(key_of("a".into(), &"1".repeat(CAUSATION_BYTES_MAX + 1)), None);
    }
}
