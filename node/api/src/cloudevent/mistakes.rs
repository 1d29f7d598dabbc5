//! Extension attributes that their producer probably meant as something else.

use std::collections::BTreeMap;

use evener_core::event::Event;

use super::read::misspelt;

/// The most warnings about one append.
const WARNINGS_MAX: usize = 8;

/// Returns what to do instead, if an extension with this JSON value looks like a field of the append.
pub fn misplaced(name: &str, json: &str) -> Option<&'static str> {
    match (name, json.as_bytes().first()?) {
        ("context", b'"') => Some("it does not choose the context, as ?context=NAME and --context NAME do"),
        ("expect" | "conditions" | "tracking", b'[' | b'{') => {
            Some("it takes effect only beside `events`, in an append of the form {\"events\":[…]}")
        }
        _ => None,
    }
}

/// Returns the attribute that an extension with this name was probably meant to be.
#[must_use]
pub fn meant(name: &str) -> Option<&'static str> {
    match name {
        "payload" | "body" => Some("data"),
        "contenttype" => Some("datacontenttype"),
        // Exported snapshots have these.
        "ofposition" | "ofrevision" => None,
        _ => misspelt(name),
    }
}

/// Returns a warning if an extension with this JSON value is probably a mistake.
#[must_use]
pub fn likely_mistake(name: &str, json: &str) -> Option<String> {
    let advice = match (misplaced(name, json), name) {
        (Some(advice), _) => advice.to_owned(),
        (None, "expect" | "expectedrevision" | "expectedversion") => "only `expect` of an append is checked".to_owned(),
        (None, _) => format!("did you mean {:?}?", meant(name)?),
    };
    Some(format!("{name:?} is stored as an extension attribute; {advice}"))
}

/// Returns the warnings about the events of an append, one for each name.
#[must_use]
pub fn likely_mistakes(events: &[Event]) -> Vec<String> {
    let extensions = events.iter().flat_map(|event| &event.extensions);
    let distinct: BTreeMap<_, _> = extensions.map(|(name, json)| (name, json)).collect();
    distinct.into_iter().filter_map(|(name, json)| likely_mistake(name, json)).take(WARNINGS_MAX).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_extensions_of_a_snapshot_are_no_mistake() {
        assert_eq!(["ofposition", "ofrevision"].map(|name| likely_mistake(name, "7")), [None, None]);
    }

    #[test]
    fn p10_an_append_gets_few_warnings() {
        let extensions = (0..20).map(|nth| (format!("subject{nth}"), "1".into())).collect();
        assert_eq!(likely_mistakes(&[Event { extensions, ..Event::default() }]).len(), WARNINGS_MAX);
    }
}
