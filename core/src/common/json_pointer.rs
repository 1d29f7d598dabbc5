//! JSON pointers (RFC 6901): the value at a place in a JSON text, found without parsing the rest of the text.
//!
//! The text is valid JSON, as stored payloads are. In any other text something else or nothing may be found, but always
//! the same. Of several members with the same name the first one counts.

use alloc::{borrow::Cow, string::String};

/// Returns the value at `pointer`, as it is written; `None` if there is none.
///
/// ```
/// # use evener_core::common::json_pointer::find;
/// let json = r#"{"customer": {"id": 7, "tags": ["a", "b"]}}"#;
/// assert_eq!(find(json, "/customer/id"), Some("7"));
/// assert_eq!(find(json, "/customer/tags/1"), Some("\"b\""));
/// assert_eq!(find(json, "/customer/name"), None);
/// ```
#[must_use]
pub fn find<'j>(json: &'j str, pointer: &str) -> Option<&'j str> {
    let mut steps = pointer.split('/');
    if !steps.next()?.is_empty() {
        return None;
    }
    let mut value = json.trim_start();
    for step in steps {
        value = match value.as_bytes().first()? {
            b'{' => member(value, &step.replace("~1", "/").replace("~0", "~"))?,
            b'[' => element(value, step)?,
            _ => return None,
        };
    }
    value.get(..length(value)?)
}

/// Returns the text of a JSON string; `None` if it is not one.
#[must_use]
pub fn text(json: &str) -> Option<Cow<'_, str>> {
    let inner = json.strip_prefix('"')?.strip_suffix('"')?;
    if !inner.contains('\\') {
        return Some(Cow::Borrowed(inner));
    }
    let mut units = String::with_capacity(inner.len());
    let mut rest = inner.chars();
    while let Some(character) = rest.next() {
        units.push(match character {
            '\\' => match rest.next()? {
                'b' => '\u{8}',
                'f' => '\u{c}',
                'n' => '\n',
                'r' => '\r',
                't' => '\t',
                'u' => unicode(&mut rest)?,
                other => other,
            },
            other => other,
        });
    }
    Some(Cow::Owned(units))
}

/// Reads a character that is written as one or two UTF-16 code units.
fn unicode(rest: &mut core::str::Chars<'_>) -> Option<char> {
    let unit = |rest: &mut core::str::Chars<'_>| -> Option<u16> {
        let digits = rest.as_str().get(..4)?;
        *rest = rest.as_str()[4..].chars();
        u16::from_str_radix(digits, 16).ok()
    };
    let first = unit(rest)?;
    let second = match first {
        0xd800..=0xdbff if rest.as_str().starts_with("\\u") => {
            *rest = rest.as_str()[2..].chars();
            Some(unit(rest)?)
        }
        _ => None,
    };
    let mut decoded = char::decode_utf16([first].into_iter().chain(second));
    Some(decoded.next()?.unwrap_or(char::REPLACEMENT_CHARACTER))
}

/// Returns the text from the value of the member `name` of an object on.
fn member<'j>(object: &'j str, name: &str) -> Option<&'j str> {
    let mut rest = object.get(1..)?.trim_start();
    loop {
        let end = length(rest).filter(|_| rest.starts_with('"'))?;
        let value = rest[end..].trim_start().strip_prefix(':')?.trim_start();
        if text(&rest[..end])? == name {
            return Some(value);
        }
        rest = value[length(value)?..].trim_start().strip_prefix(',')?.trim_start();
    }
}

/// Returns the text from the element at `index` of an array on.
fn element<'j>(array: &'j str, index: &str) -> Option<&'j str> {
    // An index has no leading zeros and no sign.
    let digits = index.bytes().all(|byte| byte.is_ascii_digit()) && (index == "0" || !index.starts_with('0'));
    let index: usize = index.parse().ok().filter(|_| digits)?;
    let mut rest = array.get(1..)?.trim_start();
    for _ in 0..index {
        rest = rest[length(rest)?..].trim_start().strip_prefix(',')?.trim_start();
    }
    (!rest.starts_with(']')).then_some(rest)
}

/// Returns the length of the value with which a text begins. It ends before or after an ASCII character.
fn length(json: &str) -> Option<usize> {
    let (mut depth, mut quoted, mut escaped) = (0_usize, false, false);
    for (at, byte) in json.bytes().enumerate() {
        match byte {
            _ if escaped => escaped = false,
            b'\\' => escaped = quoted,
            b'"' => {
                quoted = !quoted;
                if !quoted && depth == 0 {
                    return Some(at + 1);
                }
            }
            _ if quoted => {}
            b'{' | b'[' => depth += 1,
            b'}' | b']' if depth == 0 => return (at > 0).then_some(at),
            b'}' | b']' => {
                depth -= 1;
                if depth == 0 {
                    return Some(at + 1);
                }
            }
            b',' | b' ' | b'\t' | b'\r' | b'\n' if depth == 0 => return (at > 0).then_some(at),
            _ => {}
        }
    }
    (depth == 0 && !quoted && !json.is_empty()).then_some(json.len())
}

#[cfg(test)]
mod tests {
    use std::{format, string::ToString, vec::Vec};

    use proptest::prelude::*;

    use super::*;

    fn check(json: &str, pointer: &str, expect: Option<&str>) {
        assert_eq!(find(json, pointer), expect, "{pointer} of {json}");
    }

    #[test]
    fn a_pointer_finds_the_value_of_rfc_6901() {
        let json =
            r#" {"foo": ["bar", "baz"], "": 0, "a/b": 1, "m~n": 8, "k\"l": 6, "x": {"y" : [ {"z":null} , -1.5e3 ]}} "#;
        check(json, "", Some(json.trim()));
        check(json, "/foo", Some(r#"["bar", "baz"]"#));
        check(json, "/foo/0", Some(r#""bar""#));
        check(json, "/", Some("0"));
        check(json, "/a~1b", Some("1"));
        check(json, "/m~0n", Some("8"));
        check(json, "/k\"l", Some("6"));
        check(json, "/x/y/0/z", Some("null"));
        check(json, "/x/y/1", Some("-1.5e3"));
        for missing in ["foo", "/bar", "/foo/2", "/foo/01", "/foo/-", "/foo/+1", "/a~1b/c", "/x/y/0/z/0"] {
            check(json, missing, None);
        }
        check("[]", "/0", None);
        check("{}", "/a", None);
        check("7", "", Some("7"));
    }

    #[test]
    fn the_text_of_a_string_is_without_its_escapes() {
        let check = |json: &str, expect: Option<&str>| assert_eq!(text(json).as_deref(), expect, "{json}");
        check(r#""plain ü""#, Some("plain ü"));
        check(r#""\u0041\n\/\\\"\u00fc""#, Some("A\n/\\\"ü"));
        check(r#""\ud83d\ude00""#, Some("😀"));
        check(r#""\ud83d""#, Some("\u{fffd}"));
        check("7", None);
        check(r#""\u00""#, None);
    }

    proptest! {
        #[test]
        fn a_value_is_found_wherever_it_is(
            names in proptest::collection::vec("[a-z/~\"ü]{0,3}", 1..5),
            number in any::<i64>(),
            before in 0_usize..3,
        ) {
            let quoted = |name: &str| format!("\"{}\"", name.replace('"', "\\\""));
            let json = names.iter().rev().fold(number.to_string(), |value, name| {
                let array = [&["[1]", "{}", "\"],\""][..before], &[value.as_str()]].concat().join(" , ");
                format!("{{\"!\":[{{}}], {} : [{array}]}}", quoted(name))
            });
            let steps: Vec<String> = names.iter().map(|name| {
                format!("/{}/{before}", name.replace('~', "~0").replace('/', "~1"))
            }).collect();
            let number = number.to_string();
            prop_assert_eq!(find(&json, &steps.concat()), Some(number.as_str()), "{}", json);
        }

        #[test]
        fn any_text_can_be_searched(json in "[\\[\\]{}\",:\\\\ua0 ü]{0,20}", pointer in "[/a0~]{0,6}") {
            let found = find(&json, &pointer);
            prop_assert!(found.is_none_or(|found| json.contains(found)));
            let _ = text(&json);
        }
    }
}
