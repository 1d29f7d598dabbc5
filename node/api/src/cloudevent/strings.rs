//! The characters that strings of an event must not contain. CloudEvents forbids control characters and noncharacters
//! in values of its type String, which all context attributes have.

use evener_core::events::{EventContent, GivenId};

use super::Error;

/// What is wrong with an empty attribute.
pub(super) const EMPTY: &str = "is empty: set a value or omit it";

/// Checks the attributes of an event before it is stored.
///
/// # Errors
///
/// Names the first attribute that is empty, or that has a forbidden character, and the character.
pub(super) fn check(event: &impl EventContent) -> Result<(), Error> {
    // The node adds an id and a source that are left out.
    if let Some(GivenId::Text(id)) = event.given_id() {
        allowed("id", id)?;
    }
    allowed("source", event.source())?;
    allowed("type", event.kind())?;
    let given = |name, text: &str| if text.is_empty() { Err(Error::wrong(name, EMPTY)) } else { allowed(name, text) };
    let [_, content_type, schema] = event.descriptions();
    let (stream, key) = (event.stream(), event.key());
    for (name, text) in [("subject", stream), ("key", key), ("datacontenttype", content_type), ("dataschema", schema)] {
        text.map_or(Ok(()), |text| given(name, text))?;
    }
    event.tags().try_for_each(|tag| given("tags", tag))?;
    for (name, json) in event.extensions() {
        allowed(name, json)?;
        // Forbidden characters can only occur escaped here.
        if json.contains('\\')
            && let Ok(text) = serde_json::from_str::<String>(json)
        {
            allowed(name, &text)?;
        }
    }
    Ok(())
}

#[inline]
fn allowed(name: &str, text: &str) -> Result<(), Error> {
    if is_plain(text) { Ok(()) } else { all_allowed(name, text) }
}

fn all_allowed(name: &str, text: &str) -> Result<(), Error> {
    match text.chars().find(|c| is_forbidden(*c)) {
        None => Ok(()),
        Some(c) => {
            let why = format!("contains U+{:04X}, a character that CloudEvents forbids in strings", u32::from(c));
            Err(Error::wrong(name, why))
        }
    }
}

/// Returns whether the text consists only of printable ASCII characters, as most do. Checks eight bytes at a time.
#[inline]
pub(super) fn is_plain(text: &str) -> bool {
    let (words, rest) = text.as_bytes().as_chunks::<8>();
    let Some(last) = text.as_bytes().last_chunk() else { return rest.iter().all(|byte| (b' '..0x7f).contains(byte)) };
    // For a byte that is not plain, the highest bit is set in the byte itself, by the addition (0x7f), or by the
    // subtraction (below 0x20). Only such bytes carry into their neighbours.
    let not_plain = |word: &[u8; 8]| {
        let word = u64::from_le_bytes(*word);
        (word | word.wrapping_add(u64::from_le_bytes([1; 8])) | word.wrapping_sub(u64::from_le_bytes([b' '; 8])))
            & u64::from_le_bytes([0x80; 8])
    };
    words.iter().fold(not_plain(last), |found, word| found | not_plain(word)) == 0
}

/// Returns whether `c` is a control character or a Unicode noncharacter.
pub fn is_forbidden(c: char) -> bool {
    c.is_control() || matches!(u32::from(c), 0xfdd0..=0xfdef) || u32::from(c) & 0xfffe == 0xfffe
}

#[cfg(test)]
mod tests {
    use crate::cloudevent::{from_json, stored_from_json};

    const FORBIDDEN: [&str; 7] = [r"\u0000", r"\u001b", r"\u007f", "\u{80}", r"\u009f", "\u{fdd0}", "\u{1ffff}"];

    #[test]
    fn characters_that_cloudevents_forbids_are_rejected_in_every_attribute() {
        for name in ["id", "source", "type", "subject", "key", "tags", "datacontenttype", "dataschema", "myextension"] {
            let with = |value: &str| {
                let given = ["id", "source", "type"].into_iter().filter(|other| *other != name);
                let others: String = given.map(|other| format!(r#","{other}":"x""#)).collect();
                format!(r#"{{"{name}":"{value}"{others}}}"#)
            };
            for forbidden in FORBIDDEN {
                let error = from_json(&with(&format!("a{forbidden}b"))).unwrap_err().to_string();
                assert!(error.contains(&format!("`{name}`")) && error.contains("forbid"), "{forbidden:?}: {error}");
            }
            let allowed = with("é漢\u{a0}\u{fffd}😀");
            from_json(&allowed).unwrap_or_else(|error| panic!("{allowed}: {error}"));
        }
        // Half of a surrogate pair is not a character.
        assert!(from_json(r#"{"id":"\ud800","source":"x","type":"x"}"#).is_err());
    }

    #[test]
    fn texts_of_printable_ascii_are_plain() {
        for byte in 0..=0x7f_u8 {
            for (before, after) in [(0, 0), (3, 9), (7, 0), (8, 1), (15, 16)] {
                let text = format!("{}{}{}", "~".repeat(before), char::from(byte), " ".repeat(after));
                assert_eq!(super::is_plain(&text), (b' '..=b'~').contains(&byte), "{text:?}");
            }
        }
        assert!(super::is_plain("") && !super::is_plain("abcdefghé") && !super::is_plain("\u{80}"));
    }

    #[test]
    fn data_may_contain_any_character() {
        let json = "{\"id\":\"1\",\"source\":\"x\",\"type\":\"x\",\"data\":\"\u{9b}\\u0000\"}";
        assert_eq!(from_json(json).unwrap().data, "\"\u{9b}\\u0000\"".as_bytes());
    }

    #[test]
    fn events_stored_by_earlier_versions_can_be_read() {
        let place = r#""position":1,"recorded":"2026-01-01T00:00:00Z""#;
        let json = format!("{{\"id\":\"1\",\"source\":\"x\",\"type\":\"a\u{9b}b\",{place}}}");
        assert_eq!(stored_from_json(&json).unwrap().event.kind, "a\u{9b}b");
    }
}
