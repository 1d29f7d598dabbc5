//! The servers that a client knows, and the one that gets the next request.

use std::{sync::Arc, time::Duration};

use base64::{Engine, prelude::BASE64_STANDARD};
use hyper::{header::HeaderValue, http::uri::Authority};
use parking_lot::Mutex;
use percent_encoding::percent_decode_str;
use tokio::time::Instant;

use super::address::{is_https, without_secrets};
use crate::{codes, error::ApiError};

/// Servers of one cluster. A clone is the same list.
#[derive(Clone, Debug)]
pub(super) struct Servers(Arc<Mutex<List>>);

#[derive(Debug)]
struct List {
    servers: Vec<Server>,
    current: usize,
    answered: bool,
}

#[derive(Debug)]
struct Server {
    /// Its URL without credentials, which messages may show.
    url: String,
    /// The user and password of its URL, for a proxy in front of it.
    basic_auth: Option<HeaderValue>,
    /// When it last left a request without an answer.
    unresponsive_since: Option<Instant>,
    /// Its latest failure since any server last answered.
    failure: Option<Failure>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Failure {
    Unresponsive,
    Unreachable,
}

/// A server that left a request without an answer is skipped for this time, even if it is named as the leader:
/// another failed attempt would take seconds. None is skipped once all have failed.
const SKIP_TIME: Duration = Duration::from_secs(10);

impl Servers {
    /// Reads `URL[,URL…]`; `host:port` is short for `http://host:port`. The URL of a proxy may have a path.
    pub(super) fn parse(urls: &str) -> Result<Self, ApiError> {
        let each = urls.split(',').map(str::trim).filter(|url| !url.is_empty());
        let servers: Result<Vec<_>, _> = each.map(Server::parse).collect();
        // The error quotes a part of the list, which may be a part of a password.
        let servers = servers.map_err(|error| match without_secrets(urls) {
            shown if shown == urls || !error.is(&codes::USAGE) => error,
            shown => invalid(&format!(
                "'{shown}' (shown without credentials and parameters) is not a server: expected a form like \
                 http://127.0.0.1:4750"
            )),
        })?;
        if servers.is_empty() {
            return Err(invalid("no server is specified"));
        }
        Ok(Self(Arc::new(Mutex::new(List { servers, current: 0, answered: false }))))
    }

    /// Returns the server for the next request.
    pub(super) fn current(&self) -> String {
        let list = self.0.lock();
        list.servers[list.current].url.clone()
    }

    /// Returns the `Authorization` header for the user and password in the URL of a server.
    pub(super) fn basic_auth(&self, url: &str) -> Option<HeaderValue> {
        self.0.lock().servers.iter().find(|server| server.url == url)?.basic_auth.clone()
    }

    /// Returns all servers.
    pub(super) fn all(&self) -> Vec<String> {
        self.0.lock().servers.iter().map(|server| server.url.clone()).collect()
    }

    /// Returns the number of servers.
    pub(super) fn len(&self) -> usize {
        self.0.lock().servers.len()
    }

    /// Selects the next server after a request to `url` failed: the leader that the error names, else the next one.
    pub(super) fn failed(&self, url: &str, error: &ApiError) {
        match &error.leader {
            Some(leader) => self.follow_hint(url, leader),
            None => self.advance(url),
        }
    }

    /// Selects the next server if `url` is still the current one: of many concurrent requests to it only the first
    /// failure advances.
    pub(super) fn advance(&self, url: &str) {
        let mut list = self.0.lock();
        if list.servers[list.current].url == url {
            list.current = list.next();
        }
    }

    /// Selects the leader that the server `url` named, if it is in the list: a client of a proxy must stay behind it.
    pub(super) fn follow_hint(&self, url: &str, leader: &str) {
        // A hint must not turn TLS off, and one that has come in plaintext must not decide where the token goes.
        let leader = Server::parse(leader).ok().filter(|leader| is_https(&leader.url) == is_https(url));
        let Some(leader) = leader else { return self.advance(url) };
        let mut list = self.0.lock();
        match list.servers.iter().position(|server| server.url == leader.url) {
            // It named itself and failed: another server may know a newer leader.
            Some(_) if leader.url == url => {}
            Some(place) if list.servers[place].is_skipped() => {}
            Some(place) => return list.current = place,
            None => {}
        }
        drop(list);
        self.advance(url);
    }

    /// Records that this server left a request without an answer.
    pub(super) fn mark_unresponsive(&self, url: &str) {
        if let Some(server) = self.0.lock().find(url) {
            (server.unresponsive_since, server.failure) = (Some(Instant::now()), Some(Failure::Unresponsive));
        }
    }

    /// Records that no connection to this server could be opened.
    pub(super) fn mark_unreachable(&self, url: &str) {
        if let Some(server) = self.0.lock().find(url) {
            server.failure = Some(Failure::Unreachable);
        }
    }

    /// Records that an unreachable server is back, and selects it.
    pub(super) fn mark_returned(&self, url: &str) {
        let mut list = self.0.lock();
        if let Some(place) = list.servers.iter().position(|server| server.url == url) {
            let server = &mut list.servers[place];
            (server.unresponsive_since, server.failure) = (None, None);
            list.current = place;
        }
    }

    /// Returns the unreachable servers, or none unless all servers have failed.
    pub(super) fn unreachable_if_all_failed(&self) -> Vec<String> {
        let list = self.0.lock();
        let unreachable = list.servers.iter().filter(|server| server.failure == Some(Failure::Unreachable));
        if list.have_all_failed() { unreachable.map(|server| server.url.clone()).collect() } else { Vec::new() }
    }

    /// Returns whether every server was unresponsive or unreachable since the last answer.
    pub(super) fn have_all_failed(&self) -> bool {
        self.0.lock().have_all_failed()
    }

    /// Returns whether a server has left a request without an answer within this time.
    pub(super) fn has_unresponsive(&self, within: Duration) -> bool {
        self.0
            .lock()
            .servers
            .iter()
            .filter_map(|server| server.unresponsive_since)
            .any(|since| since.elapsed() < within)
    }

    /// Records that this server has answered.
    pub(super) fn mark_answered(&self, url: &str) {
        let mut list = self.0.lock();
        list.answered = true;
        list.servers.iter_mut().for_each(|server| server.failure = None);
        if let Some(server) = list.find(url) {
            server.unresponsive_since = None;
        }
    }

    /// Returns whether any server ever answered.
    pub(super) fn ever_answered(&self) -> bool {
        self.0.lock().answered
    }
}

impl List {
    /// Returns the index of the next server that is not skipped; if all are skipped or have failed, of the next one.
    fn next(&self) -> usize {
        let places = || (1..=self.servers.len()).map(|step| (self.current + step) % self.servers.len());
        let next = places().find(|place| !self.servers[*place].is_skipped());
        next.filter(|_| !self.have_all_failed()).or_else(|| places().next()).unwrap_or(0)
    }

    fn have_all_failed(&self) -> bool {
        self.servers.iter().all(|server| server.failure.is_some())
    }

    fn find(&mut self, url: &str) -> Option<&mut Server> {
        self.servers.iter_mut().find(|server| server.url == url)
    }
}

impl Server {
    fn parse(url: &str) -> Result<Self, ApiError> {
        let (scheme, rest) = url.split_once("://").unwrap_or(("http", url));
        let (scheme, rest) = (scheme.to_ascii_lowercase(), rest.trim_end_matches('/'));
        let (authority, path) = rest.split_at(rest.find('/').unwrap_or(rest.len()));
        // Without an `@`, the path cannot be the end of a password.
        let is_path = path.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"/-._~".contains(&byte));
        if !matches!(&*scheme, "http" | "https") || authority.contains(['?', '#']) || !is_path {
            return Err(invalid(&format!("'{url}' is not a server: expected a form like http://127.0.0.1:4750")));
        }
        let (user, address) = authority.rsplit_once('@').unwrap_or(("", authority));
        check_address(address).map_err(|why| invalid(&format!("'{scheme}://{rest}' is not an address: {why}")))?;
        let basic_auth = (!user.is_empty()).then(|| basic_auth(user));
        Ok(Self { url: format!("{scheme}://{address}{path}"), basic_auth, unresponsive_since: None, failure: None })
    }

    fn is_skipped(&self) -> bool {
        self.unresponsive_since.is_some_and(|unresponsive_since| unresponsive_since.elapsed() < SKIP_TIME)
    }
}

/// Checks `host[:port]`.
fn check_address(address: &str) -> Result<(), &'static str> {
    let authority: Authority = address.parse().map_err(|_| "invalid host or port")?;
    let has_port = !matches!(&address[authority.host().len()..], "" | ":");
    match authority.port() {
        _ if authority.host().is_empty() => Err("empty host"),
        None if has_port => Err("invalid port number"),
        _ => Ok(()),
    }
}

/// Converts the `user[:password]` of a URL to a header.
fn basic_auth(user: &str) -> HeaderValue {
    let pair: Vec<u8> = percent_decode_str(user).chain((!user.contains(':')).then_some(b':')).collect();
    let mut value = HeaderValue::try_from(format!("Basic {}", BASE64_STANDARD.encode(pair))).expect("base64 is ASCII");
    value.set_sensitive(true);
    value
}

fn invalid(message: &str) -> ApiError {
    ApiError::new(&codes::USAGE, message).hint("name servers with --server URL[,URL…] or EVENER_SERVER")
}

#[cfg(test)]
mod tests {
    use super::*;

    const A: &str = "http://a:1";
    const B: &str = "http://b:2";
    const C: &str = "http://c:3";

    #[test]
    fn servers_are_used_in_turn_and_hints_are_followed() {
        let servers = Servers::parse("http://a:1/, b:2,c:3").unwrap();
        assert_eq!(servers.current(), A);
        servers.advance(A);
        assert_eq!(servers.current(), B);
        servers.follow_hint(B, A);
        assert_eq!(servers.current(), A);
        servers.follow_hint(A, C);
        assert_eq!(servers.current(), C);
        servers.follow_hint(C, C);
        assert_eq!(servers.current(), A, "a server that names itself and fails is not tried again");
    }

    #[test]
    fn a_client_of_a_proxy_keeps_its_path_and_stays_behind_it() {
        let proxy = "http://proxy/shop/evener";
        let servers = Servers::parse("me:secret@proxy/shop/evener/").unwrap();
        servers.follow_hint(proxy, A);
        assert_eq!(servers.all(), [proxy]);
    }

    #[test]
    fn a_hint_does_not_change_the_scheme() {
        let secure = "https://a:1";
        for (url, hint, next) in [(secure, B, C), (B, secure, C), ("https://b:2", secure, secure)] {
            let servers = Servers::parse(&format!("{url},{C},{hint}")).unwrap();
            servers.follow_hint(url, hint);
            assert_eq!(servers.current(), next);
        }
    }

    #[test]
    fn only_the_first_of_many_concurrent_failures_advances() {
        let servers = Servers::parse("a:1,b:2,c:3").unwrap();
        servers.advance(A);
        servers.advance(A);
        servers.follow_hint(A, A);
        assert_eq!(servers.current(), B);
    }

    #[tokio::test(start_paused = true)]
    async fn an_unresponsive_server_is_skipped_for_a_while() {
        let servers = Servers::parse("a:1,b:2,c:3").unwrap();
        servers.mark_unresponsive(A);
        servers.advance(A);
        servers.follow_hint(B, A);
        assert_eq!(servers.current(), C, "even if it is named as the leader");
        servers.advance(C);
        assert_eq!(servers.current(), B);
        tokio::time::advance(SKIP_TIME).await;
        servers.follow_hint(B, A);
        assert_eq!(servers.current(), A);
        servers.mark_unresponsive(A);
        servers.mark_answered(A);
        servers.advance(A);
        servers.follow_hint(B, A);
        assert_eq!(servers.current(), A, "a server that answers is not skipped");
    }

    #[tokio::test(start_paused = true)]
    async fn if_no_server_answers_all_are_tried_in_turn() {
        let servers = Servers::parse("a:1,b:2").unwrap();
        servers.mark_unresponsive(A);
        servers.mark_unresponsive(B);
        servers.advance(A);
        assert_eq!(servers.current(), B);
        servers.advance(B);
        assert_eq!(servers.current(), A);
    }

    #[tokio::test(start_paused = true)]
    async fn an_unresponsive_server_is_not_skipped_while_the_others_are_down() {
        let servers = Servers::parse("a:1,b:2").unwrap();
        servers.mark_unresponsive(A);
        servers.advance(A);
        servers.mark_unreachable(B);
        servers.advance(B);
        assert_eq!(servers.current(), A);
        servers.advance(A);
        servers.mark_answered(B);
        servers.advance(B);
        assert_eq!(servers.current(), B);
    }

    #[test]
    fn credentials_are_sent_but_not_shown() {
        let servers = Servers::parse("me:s%40 @@a:1,HTTP://me@b:2,[::1],my_host:").unwrap();
        assert_eq!(servers.all(), [A, B, "http://[::1]", "http://my_host:"]);
        assert_eq!([A, B].map(|url| servers.basic_auth(url).unwrap()), ["Basic bWU6c0AgQA==", "Basic bWU6"]);
        assert!(!format!("{servers:?}").contains("bWU6"));
    }

    #[test]
    fn an_invalid_server_is_refused() {
        let code = |urls| Servers::parse(urls).unwrap_err().code.into_owned();
        for urls in ["", "ftp://a:1", "me:1/2@a:1", "a:1?b", "a:65536", "a:b", ":1", "a b", "http://", "::1"] {
            assert_eq!(code(urls), "EV0600", "{urls}");
        }
    }
}
