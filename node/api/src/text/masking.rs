//! Hides the secrets of URLs that are shown: credentials, the query's values, and tokens in the path.

use std::ops::Range;

/// What is shown in place of a secret.
pub const MASK: &str = "***";
/// The longest word of a path that is shown, if it consists of letters.
const WORD_BYTES_MAX: usize = 15;
/// The longest word of a path that is shown whatever it consists of, such as `v2`.
const SHORT_BYTES_MAX: usize = 3;

/// Returns a URL without its secrets. It need not be valid.
#[must_use]
pub fn masked_url(url: &str) -> String {
    masked(url, secrets(url))
}

/// Returns a text, such as a command, without the secrets of the URLs in it.
#[must_use]
pub fn masked_urls(text: &str) -> String {
    map_urls(text, masked_url)
}

/// Returns a message without the credentials of the URLs in it. Paths stay, since a URL may be an event's source.
pub(crate) fn masked_credentials(message: String) -> String {
    if message.contains('@') { map_urls(&message, |url| masked(url, credentials(url))) } else { message }
}

/// Returns the ranges of a URL that may be secret, in ascending order.
pub(crate) fn secrets(url: &str) -> Vec<Range<usize>> {
    let mut found = Vec::from_iter(credentials(url));
    let host = found.first().map_or(after_scheme(url), |credentials| credentials.end);
    let query = url[host..].find(['?', '#']).map_or(url.len(), |at| host + at);
    let mut start = host;
    for segment in url[host..query].split('/') {
        if start > host && !segment.split(['-', '_', '.']).all(is_word) {
            found.push(start..start + segment.len());
        }
        start += segment.len() + 1;
    }
    for parameter in url[query..].split(['?', '&', '#']).skip(1) {
        // A final `=` may be the padding of a token.
        let value = parameter.trim_end_matches('=').find('=').map_or(0, |at| at + 1);
        found.push(start + value..start + parameter.len());
        start += parameter.len() + 1;
    }
    found.retain(|range| !range.is_empty());
    found
}

/// Returns the range of the user name and password.
fn credentials(url: &str) -> Option<Range<usize>> {
    let start = after_scheme(url);
    let authority = url[start..].split(['/', '?', '#']).next()?;
    // If what follows the colon is no port, it begins a password with a delimiter that was not escaped.
    let is_cut = authority.rsplit_once(':').is_some_and(|(_, port)| port.parse::<u16>().is_err());
    let end = authority.rfind('@').or_else(|| url[start..].rfind('@').filter(|_| is_cut))?;
    Some(start..start + end)
}

fn after_scheme(url: &str) -> usize {
    url.find("://").map_or(0, |at| at + "://".len())
}

fn is_word(word: &str) -> bool {
    word.len() <= SHORT_BYTES_MAX || word.len() <= WORD_BYTES_MAX && word.bytes().all(|byte| byte.is_ascii_lowercase())
}

fn masked(url: &str, ranges: impl IntoIterator<Item = Range<usize>>) -> String {
    let (mut shown, mut next) = (String::new(), 0);
    for range in ranges {
        shown.extend([&url[next..range.start], MASK]);
        next = range.end;
    }
    shown + &url[next..]
}

fn map_urls(text: &str, map: impl Fn(&str) -> String) -> String {
    let is_end = |c: char| c.is_whitespace() || matches!(c, '"' | '\'' | '`');
    let mapped = text.split_inclusive(is_end).map(|part| {
        let word = part.trim_end_matches(is_end);
        if word.contains("://") { map(word) + &part[word.len()..] } else { part.to_owned() }
    });
    mapped.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn credentials_query_values_and_tokens_are_masked() {
        for (url, shown) in [
            ("https://h.example:1/api/v2/order-events", "https://h.example:1/api/v2/order-events"),
            ("http://[::1]", "http://[::1]"),
            ("https://h/a?key=k&c2VjcmV0==&n=1#f", "https://h/a?key=***&***&n=***#***"),
            ("https://h/services/T0123/B0456/AbCdEfGh", "https://h/services/***/***/***"),
            ("https://h/a/0192f0c1-0000@7000/send", "https://h/a/***/send"),
            ("https://h/abcdefghijklmno/abcdefghijklmnop", "https://h/abcdefghijklmno/***"),
            ("postgres://me:p@ss@h/shop?password=p", "postgres://***@h/shop?password=***"),
            ("postgres://me:p/s?s@h/shop", "postgres://***@h/shop"),
            ("me:p@h/a b?é=é", "***@h/a b?é=***"),
            ("", ""),
        ] {
            assert_eq!(masked_url(url), shown);
        }
    }

    #[test]
    fn urls_are_found_in_texts() {
        let text = "DB=postgres://me:p@h/a  run 'http://h/?k=1' p@2";
        assert_eq!(masked_urls(text), "DB=postgres://***@h/a  run 'http://h/?k=***' p@2");
        assert_eq!(masked_credentials(text.into()), "DB=postgres://***@h/a  run 'http://h/?k=1' p@2");
    }

    proptest::proptest! {
        #[test]
        fn any_text_can_be_masked(url in "(://|[a1é:/?#@&=]){0,16}") {
            proptest::prop_assert_eq!(masked_url(&url).contains(MASK), !secrets(&url).is_empty());
        }
    }
}
