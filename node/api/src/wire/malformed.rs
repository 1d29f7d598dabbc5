//! The usual reasons why a file or a body is not the JSON that was expected.

use serde::de::IgnoredAny;

use super::without_bom;
use crate::{cloudevent::BATCH_MEDIA_TYPE, codes, error::ApiError};

/// How to convert a text that is not UTF-8.
pub const CONVERT: &str = "save it as UTF-8, or convert it, for example with `iconv -f WINDOWS-1252 -t UTF-8`";

/// What the first bytes of a file say about it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Signature {
    /// It is compressed with gzip.
    Gzip,
    /// It is UTF-16.
    Utf16 {
        /// The byte order mark that it lacks, if any.
        missing_bom: &'static [u8],
    },
    /// Evener does not read it.
    Unsupported {
        /// What it is.
        what: &'static str,
        /// What to do.
        hint: &'static str,
    },
}

impl Signature {
    /// The number of bytes that identify a file.
    pub const BYTES: usize = 4;

    /// Returns the signature that a file begins with; `None` if it may be UTF-8.
    #[must_use]
    pub fn of(start: &[u8]) -> Option<Self> {
        let (what, hint) = match start {
            [0x1f, 0x8b, ..] => return Some(Self::Gzip),
            [0xff, 0xfe, 0, 0, ..] | [0, 0, 0xfe, 0xff, ..] => ("UTF-32", "convert it: iconv -f UTF-32 -t UTF-8"),
            [0xff, 0xfe, ..] | [0xfe, 0xff, ..] => return Some(Self::Utf16 { missing_bom: b"" }),
            [1..=0xff, 0, 1..=0xff, 0, ..] => return Some(Self::Utf16 { missing_bom: b"\xff\xfe" }),
            [0, 1..=0xff, 0, 1..=0xff, ..] => return Some(Self::Utf16 { missing_bom: b"\xfe\xff" }),
            [b'P', b'K', 3, 4, ..] => ("a workbook or a ZIP archive", "save the sheet as CSV, or unpack the archive"),
            [0xd0, 0xcf, 0x11, 0xe0, ..] => ("an Excel workbook", "save the sheet as CSV"),
            [0x28, 0xb5, 0x2f, 0xfd, ..] => ("compressed with zstd", "decompress it: zstd -d"),
            [0xfd, b'7', b'z', b'X', ..] => ("compressed with xz", "decompress it: xz -d"),
            [b'B', b'Z', b'h', b'1'..=b'9', ..] => ("compressed with bzip2", "decompress it: bzip2 -d"),
            [b'P', b'A', b'R', b'1', ..] => ("a Parquet file", "export it as JSON or CSV"),
            [b'<', b'?' | b'!' | b'h', ..] => ("XML or HTML", "export it as JSON or CSV"),
            _ => return None,
        };
        Some(Self::Unsupported { what, hint })
    }
}

/// Returns the offset of the byte at which the parser has stopped.
#[must_use]
pub fn offset_of(json: &[u8], error: &serde_json::Error) -> usize {
    let earlier = json.split_inclusive(|byte| *byte == b'\n').take(error.line().saturating_sub(1));
    (earlier.map(<[u8]>::len).sum::<usize>() + error.column()).saturating_sub(1).min(json.len())
}

/// Returns the cause of a syntax error at this offset, if it is a common one.
#[must_use]
pub fn syntax_mistake(json: &[u8], offset: usize) -> Option<&'static str> {
    let (before, rest) = json.split_at_checked(offset)?;
    let begins = |words: &[&str]| words.iter().any(|word| rest.starts_with(word.as_bytes()));
    Some(match () {
        () if begins(&["NaN"]) => "JSON has no NaN; write null or a string",
        () if begins(&["Infinity"]) => "JSON has no Infinity; write null or a string",
        () if begins(&["None", "True", "False"]) => "JSON writes None, True and False as null, true and false",
        () if begins(&["'", "\u{201c}", "\u{201d}"]) => "JSON needs straight double quotes",
        () if begins(&["//", "/*", "#"]) => "JSON has no comments",
        () if begins(&["}", "]"]) && before.trim_ascii_end().ends_with(b",") => "JSON allows no trailing comma",
        () => return None,
    })
}

/// Returns the error for a body with events that cannot be parsed, if the cause is a common one.
pub(super) fn of_body(body: &[u8]) -> Option<ApiError> {
    let wrong = |what: &str, hint: &str| {
        Some(ApiError::new(&codes::BAD_BODY, format!("the body {what}")).hint(hint.to_owned()))
    };
    match Signature::of(body) {
        Some(Signature::Gzip) => return wrong("is compressed with gzip", "decompress it, or use `evener import`"),
        Some(Signature::Utf16 { .. }) => return wrong("is UTF-16", "send UTF-8, or use `evener import`"),
        Some(Signature::Unsupported { what, hint }) => return wrong(&format!("is {what}"), hint),
        None => {}
    }
    let body = without_bom(body);
    if let Err(error) = str::from_utf8(body) {
        let line = body[..error.valid_up_to()].split(|byte| *byte == b'\n').count();
        return wrong(&format!("is not UTF-8 in line {line}"), CONVERT);
    }
    let first = body.trim_ascii_start().first()?;
    let Err(error) = serde_json::from_slice::<IgnoredAny>(body) else {
        return if *first == b'[' { Some(array()) } else { of_other_store(body) };
    };
    let (offset, line) = (offset_of(body, &error), error.line());
    if let Some(mistake) = syntax_mistake(body, offset) {
        return wrong(&format!("is invalid at line {line} column {}: {mistake}", error.column()), "correct the body");
    }
    if body.get(offset) == Some(&b'{') && serde_json::from_slice::<IgnoredAny>(&body[..offset]).is_ok() {
        let what = format!("is not one JSON value: another begins in line {line}");
        return wrong(&what, "put the events into {\"events\":[…]}, or use `evener import`");
    }
    let rows = body.split(|byte| *byte == b'\n').filter(|row| row.iter().any(|byte| b",;\t".contains(byte)));
    if !b"{[".contains(first) && rows.count() > 1 {
        return wrong("is not JSON, and looks like CSV", "use `evener import`, which reads CSV");
    }
    None
}

/// Returns the error for an array in place of an object.
pub(super) fn array() -> ApiError {
    ApiError::new(&codes::BAD_BODY, "the body is a JSON array").hint(format!("send it as {BATCH_MEDIA_TYPE}"))
}

/// Returns the error for an event in the format of another event store.
pub(super) fn of_other_store(json: &[u8]) -> Option<ApiError> {
    #[derive(serde::Deserialize)]
    #[serde(rename_all = "camelCase")]
    struct Fields {
        message_identifier: Option<IgnoredAny>,
        event_number: Option<IgnoredAny>,
    }
    let fields: Fields = serde_json::from_slice(json).ok().filter(|_| !json.starts_with(b"["))?;
    let store = fields.message_identifier.map(|_| "Axon Server").or(fields.event_number.map(|_| "KurrentDB"))?;
    let error = ApiError::new(&codes::BAD_EVENT, format!("the event is in the format of {store}, not a CloudEvent"));
    Some(error.hint("use `evener import`, which converts it"))
}
