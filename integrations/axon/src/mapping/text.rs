//! Reversible escaping. Axon's names may be any text and its tags any bytes, but CloudEvents forbids some characters.
//! The escape character is a rare one, so that ordinary names are stored as they are.

use evener::integration::cloudevent::is_forbidden;

/// Precedes the two hexadecimal digits of a byte.
const ESCAPE: char = '␛';
/// Ends a text: what follows only makes the stored form unique. It also stands for an empty name.
pub(super) const END: &str = "␛#";

/// Returns the stored form of a name, which is never empty.
pub(crate) fn name(text: &str) -> String {
    if text.is_empty() { END.into() } else { escape(text.as_bytes(), None) }
}

/// Escapes forbidden characters, invalid UTF-8 and the separator.
pub(super) fn escape(bytes: &[u8], separator: Option<char>) -> String {
    let escaped = |byte: &u8| format!("{ESCAPE}{byte:02X}");
    let mut stored = String::with_capacity(bytes.len());
    for chunk in bytes.utf8_chunks() {
        for c in chunk.valid().chars() {
            if c == ESCAPE || Some(c) == separator || is_forbidden(c) {
                stored.extend(c.encode_utf8(&mut [0; 4]).as_bytes().iter().map(escaped));
            } else {
                stored.push(c);
            }
        }
        stored.extend(chunk.invalid().iter().map(escaped));
    }
    stored
}

/// Returns the bytes that a stored text stands for.
pub(super) fn unescape(stored: &str) -> Vec<u8> {
    let mut parts = stored.split(ESCAPE);
    let mut bytes = Vec::from(parts.next().unwrap_or_default());
    for part in parts.take_while(|part| !part.starts_with('#')) {
        match part.get(..2).and_then(|digits| u8::from_str_radix(digits, 16).ok()) {
            Some(byte) => bytes.extend([byte].iter().chain(&part.as_bytes()[2..])),
            None => bytes.extend(format!("{ESCAPE}{part}").bytes()),
        }
    }
    bytes
}

/// Returns the text that a stored one stands for.
pub(crate) fn original(stored: String) -> String {
    if stored.contains(ESCAPE) { String::from_utf8(unescape(&stored)).unwrap_or(stored) } else { stored }
}
