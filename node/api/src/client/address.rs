//! The addresses of stores. Messages must not show their passwords.

/// Returns a list of URLs, or a connection string, without user, password and parameters.
///
/// It parses nothing, since a password with unescaped characters is the usual reason why an address is invalid.
#[must_use]
pub fn without_secrets(address: &str) -> String {
    let scheme = address.split_once("://").map(|(scheme, _)| scheme);
    let scheme = scheme.filter(|scheme| scheme.chars().all(char::is_alphanumeric));
    let (scheme, rest) = address.split_at(scheme.map_or(0, |scheme| scheme.len() + "://".len()));
    let start = rest.rfind('@').map_or(0, |at| at + 1);
    let end = [rest.find('?'), rest.to_ascii_lowercase().find("password")].into_iter().flatten().min();
    format!("{scheme}{}", rest.get(start..end.unwrap_or(rest.len())).unwrap_or("***"))
}

/// Returns whether a server is reached over TLS.
pub(super) fn is_https(server: &str) -> bool {
    server.starts_with("https://")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_part_of_a_password_is_shown() {
        for (address, shown) in [
            ("http://a:1,http://b:2", "http://a:1,http://b:2"),
            ("postgres://me:secret@db/shop", "postgres://db/shop"),
            ("postgres://me:se/c@r,e#t=@db/shop", "postgres://db/shop"),
            ("postgres://me:sec?ret@db/shop", "postgres://***"),
            ("postgres://db/shop?password=secret", "postgres://db/shop"),
            ("postgres://db/shop?password=sec@ret", "postgres://***"),
            ("me:sec://ret@db", "db"),
            ("host=db Password = secret", "host=db "),
        ] {
            assert_eq!(without_secrets(address), shown);
        }
    }
}
