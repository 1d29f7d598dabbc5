//! Reads a URL as libpq and the providers of databases write it.
//!
//! sqlx knows one host, and ignores the options that it lacks, after logging their values. So it gets one URL for each
//! host, with only the options that it knows. The others are applied here, or refused.

use std::time::Duration;

use sqlx::postgres::{PgConnectOptions, PgSslMode};

use super::{
    connection::{OrUnavailable, misconfigured},
    hosts::{Hosts, Target},
};
use crate::error::ApiError;

/// The default of `connect_timeout` for a single host, which may have to wake up first.
const CONNECT_WAIT: Duration = Duration::from_secs(30);
/// The default of `connect_timeout` for each of several hosts.
const HOST_WAIT: Duration = Duration::from_secs(5);

/// The options that sqlx applies, besides `options`, [`LISTS`] and those for files.
const PASSED: [&str; 7] =
    ["application_name", "dbname", "password", "ssl-mode", "sslmode", "statement-cache-capacity", "user"];
/// The options that have one value for each host, or one for all.
const LISTS: [&str; 3] = ["host", "hostaddr", "port"];
/// The names of the option for the CA file.
const CA_FILE: [&str; 3] = ["sslrootcert", "ssl-root-cert", "ssl-ca"];

/// The names of the options for the client's certificate and key.
const IDENTITY_FILES: [&str; 4] = ["ssl-cert", "ssl-key", "sslcert", "sslkey"];

/// What a URL asks for.
pub(super) struct Url {
    pub hosts: Hosts,
    /// Whether it says that the server is a pooler in transaction mode.
    pub is_pooled: bool,
    /// Whether `sslrootcert` has turned on the verification of the server.
    pub is_mode_raised: bool,
}

impl Url {
    pub(super) fn parse(url: &str) -> Result<Self, ApiError> {
        if url.contains('#') {
            return Err(misconfigured("it has a `#`, after which all options would be ignored: write it as %23"));
        }
        let (head, query) = url.trim().split_once('?').unwrap_or((url.trim(), ""));
        let options = Options::parse(query)?;
        let urls = urls_of_hosts(head, &options.passed)?;
        let all = urls.iter().map(|url| url.parse::<PgConnectOptions>()).collect::<Result<Vec<_>, _>>();
        let all = all.or_unavailable()?;
        let given = all[0].get_ssl_mode();
        let mode = options.ssl_mode(given)?;
        let is_mode_raised = strictness(mode) > strictness(given).max(strictness(PgSslMode::Require));
        let all: Vec<_> = all.into_iter().map(|host| host.ssl_mode(mode)).collect();
        let connect_wait = options.connect_wait.unwrap_or(if all.len() > 1 { HOST_WAIT } else { CONNECT_WAIT });
        let hosts = Hosts { all, target: options.target, connect_wait };
        Ok(Self { hosts, is_pooled: options.is_pooled, is_mode_raised })
    }
}

/// The query of a URL. Names and values are still percent-encoded.
#[derive(Default)]
struct Options<'u> {
    passed: Vec<(&'u str, &'u str)>,
    /// The options that have no effect below an `sslmode`, each with that mode.
    needs: Vec<(&'u str, PgSslMode)>,
    target: Target,
    connect_wait: Option<Duration>,
    is_pooled: bool,
}

impl<'u> Options<'u> {
    fn parse(query: &'u str) -> Result<Self, ApiError> {
        let mut options = Self::default();
        for pair in query.split('&').filter(|pair| !pair.is_empty()) {
            let (name, value) = pair.split_once('=').unwrap_or((pair, ""));
            options.add(name, value).ok_or_else(|| unsupported(name, query))?;
        }
        Ok(options)
    }

    /// Returns `None` if the option or its value is not supported.
    fn add(&mut self, name: &'u str, value: &'u str) -> Option<()> {
        match (name, value) {
            _ if is_passed(name) => self.passed.push((name, value)),
            // sqlx always trusts the system's roots, and would look for a file of this name.
            ("sslrootcert", "system") => self.needs.push((name, PgSslMode::VerifyFull)),
            (_, "") if is_file(name) => {}
            _ if is_file(name) => {
                self.needs.push((name, if CA_FILE.contains(&name) { PgSslMode::VerifyCa } else { PgSslMode::Require }));
                self.passed.push((name, value));
            }
            ("ssl", "true" | "1" | "require") | ("requiressl", "1") => self.needs.push((name, PgSslMode::Require)),
            // These demand nothing that a connection lacks. The store has its own heartbeats, and Supabase marks its
            // URLs with `supa`.
            ("channel_binding" | "gssencmode", "disable" | "prefer")
            | ("ssl" | "requiressl" | "sslcompression", "false" | "0")
            | ("ssl_min_protocol_version", "TLSv1" | "TLSv1.1" | "TLSv1.2")
            | ("sslnegotiation", "postgres")
            | ("sslsni", "1")
            | ("keepalives" | "keepalives_count" | "keepalives_idle" | "keepalives_interval" | "supa", _) => {}
            ("target_session_attrs", _) => self.target = target(value)?,
            ("connect_timeout", _) => {
                let seconds = value.parse::<u32>().ok()?;
                self.connect_wait = (seconds > 0).then(|| Duration::from_secs(seconds.into()));
            }
            ("pgbouncer", _) => self.is_pooled = value.parse().ok()?,
            _ => return None,
        }
        Some(())
    }

    /// Returns the weakest mode, from the given one on, in which all options have their effect.
    fn ssl_mode(&self, given: PgSslMode) -> Result<PgSslMode, ApiError> {
        if !matches!(given, PgSslMode::Disable) {
            let needed = self.needs.iter().map(|(_, mode)| *mode);
            return Ok(needed.fold(given, |mode, other| std::cmp::max_by_key(other, mode, |it| strictness(*it))));
        }
        // A file only says how to use TLS, so a URL may keep it while TLS is off.
        match self.needs.iter().find(|(name, _)| !is_file(name)) {
            Some((name, _)) => {
                Err(misconfigured(format!("`{name}` requires TLS, but sslmode is `disable`: remove one")))
            }
            None => Ok(given),
        }
    }
}

/// Refuses an option. No error quotes a value.
fn unsupported(name: &str, query: &str) -> ApiError {
    let is_known = |name: &str| is_passed(name) || is_file(name);
    let may_be_password = |pair: &str| pair.contains('@') && !pair.split_once('=').is_some_and(|(it, _)| is_known(it));
    if query.split('&').any(may_be_password) {
        return misconfigured("it has an `@` after the `?`").hint("percent-encode the user and the password");
    }
    let hint = match name {
        "channel_binding" => "replace it with sslmode=verify-full, which also authenticates the server",
        _ => "correct or remove it; to encrypt the connection and verify the server, set sslmode=verify-full",
    };
    misconfigured(format!("the option `{name}` or its value is not supported")).hint(hint)
}

fn is_passed(name: &str) -> bool {
    let is_setting = name.starts_with("options[") || name.to_ascii_lowercase().starts_with("options%5b");
    PASSED.contains(&name) || LISTS.contains(&name) || name == "options" || is_setting
}

fn is_file(name: &str) -> bool {
    CA_FILE.contains(&name) || IDENTITY_FILES.contains(&name)
}

fn target(value: &str) -> Option<Target> {
    Some(match value {
        "any" => Target::Any,
        "read-write" => Target::ReadWrite,
        "read-only" => Target::ReadOnly,
        "primary" => Target::Primary,
        "standby" => Target::Standby,
        "prefer-standby" => Target::PreferStandby,
        _ => return None,
    })
}

const fn strictness(mode: PgSslMode) -> u8 {
    match mode {
        PgSslMode::Disable | PgSslMode::Allow | PgSslMode::Prefer => 0,
        PgSslMode::Require => 1,
        PgSslMode::VerifyCa => 2,
        PgSslMode::VerifyFull => 3,
    }
}

/// Returns one URL for each host. `head` is the URL without its query.
fn urls_of_hosts(head: &str, passed: &[(&str, &str)]) -> Result<Vec<String>, ApiError> {
    let authority = head.find("://").map_or(head.len(), |at| at + "://".len());
    let end = head[authority..].find('/').map_or(head.len(), |at| authority + at);
    let start = head[authority..end].rfind('@').map_or(authority, |at| authority + at + 1);
    // Before a socket in `host`, as Cloud SQL has it, sqlx accepts no user without a host.
    let addresses = if start == end && start > authority { "localhost" } else { &head[start..end] };
    let mut columns = vec![("host", items(addresses))];
    for &(name, value) in passed {
        columns.push((name, if LISTS.contains(&name) { items(value) } else { vec![value] }));
    }
    let count = columns.iter().map(|(_, values)| values.len()).max().unwrap_or(1);
    if let Some((name, _)) = columns.iter().find(|(_, values)| values.len() != 1 && values.len() != count) {
        return Err(misconfigured(format!("`{name}` needs one value, or one for each of the {count} hosts")));
    }
    let url = |nth: usize| {
        let mut url = format!("{}{}{}?", &head[..start], columns[0].1[nth % columns[0].1.len()], &head[end..]);
        for (name, values) in &columns[1..] {
            let value = values[nth % values.len()];
            if !value.is_empty() || !LISTS.contains(name) {
                url.extend([*name, "=", value, "&"]);
            }
        }
        url
    };
    Ok((0..count).map(url).collect())
}

/// Splits a list, whose commas may be percent-encoded.
fn items(list: &str) -> Vec<&str> {
    list.split(',').flat_map(|item| item.split("%2C")).flat_map(|item| item.split("%2c")).collect()
}

#[cfg(test)]
mod tests;
