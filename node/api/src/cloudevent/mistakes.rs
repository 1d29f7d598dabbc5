//! Extension attributes that their producer probably meant as something else.

use evener_core::events::{DataKind, Event};

use super::{Error, read::misspelt};

/// Checks an event that was written as JSON, where every unknown name becomes an extension.
///
/// # Errors
///
/// An extension looks like a field of the append, or like an attribute that the event lacks. Storing the event would
/// leave out a condition, the context, the stream, the tags or the data.
pub fn check_meant(event: &Event) -> Result<(), Error> {
    event.extensions.iter().try_for_each(|(name, json)| {
        let advice = misplaced(name, json).map(str::to_owned).or_else(|| lacking(event, name).map(did_you_mean));
        advice.map_or(Ok(()), |advice| Err(Error::wrong(name, format!("would be a mere extension: {advice}"))))
    })
}

/// Returns what to do instead, if an extension with this JSON value looks like a field of the append.
fn misplaced(name: &str, json: &str) -> Option<&'static str> {
    // In binary mode every value is a string.
    let is_structured = json.trim_start_matches('"').starts_with(['[', '{']);
    match name {
        "context" if json.starts_with('"') => Some("choose the context with ?context=NAME or --context NAME"),
        "expect" | "expectedrevision" | "expectedversion" => {
            Some("a revision is checked only in `expect` beside `events`, as in {\"events\":[…],\"expect\":[…]}")
        }
        "conditions" | "condition" | "unless" | "tracking" | "timers" if is_structured => {
            Some("`conditions`, `tracking` and `timers` take effect only beside `events`, as in {\"events\":[…]}")
        }
        _ => None,
    }
}

/// Returns the attribute that an event lacks, if an extension has another word for it or its name with one typo.
fn lacking(event: &Event, extension: &str) -> Option<&'static str> {
    let is_near = |name| strsim::osa_distance(extension, name) == 1;
    match extension {
        "payload" | "body" => (event.data_kind == DataKind::None).then_some("data"),
        "tag" => event.tags.is_empty().then_some("tags"),
        _ => (event.stream.is_none() && (is_near("subject") || is_near("stream"))).then_some("subject"),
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

/// Returns whether an extension with this JSON value looks like a field of the append, such as `expect`.
#[must_use]
pub fn is_misplaced(name: &str, json: &str) -> bool {
    misplaced(name, json).is_some()
}

/// Returns a warning if an extension in an imported file is probably a mistake.
#[must_use]
pub fn likely_mistake(name: &str) -> Option<String> {
    Some(format!("{name:?} is stored as an extension attribute; {}", did_you_mean(meant(name)?)))
}

fn did_you_mean(attribute: &str) -> String {
    format!("did you mean {attribute:?}?")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_extensions_of_a_snapshot_are_no_mistake() {
        assert_eq!(["ofposition", "ofrevision"].map(likely_mistake), [None, None]);
    }
}
