//! What the server parses of a request before it is authenticated, for fuzz tests.

use axum::http::{HeaderMap, HeaderName, HeaderValue, Method, Uri};
use evener_core::common::fuzz::Decoder;

use super::{Hosts, event_source, foreign, is_public, login, refused};
use crate::{codes, error::ApiError};

/// Takes a URI, and then a header on each line.
pub(crate) const HEAD: Decoder = Decoder::new("request-head", head, samples);

fn head(bytes: &[u8]) {
    let mut lines = bytes.split(|byte| *byte == b'\n');
    let uri = lines.next().and_then(|line| Uri::try_from(line).ok()).unwrap_or_default();
    let header = |line: &[u8]| {
        let (name, value) = line.split_at(line.iter().position(|byte| *byte == b':')?);
        Some((HeaderName::from_bytes(name).ok()?, HeaderValue::from_bytes(&value[1..]).ok()?))
    };
    let headers: HeaderMap = lines.take(100).filter_map(header).collect();
    let name = Hosts::default().foreign(&uri, &headers).or(foreign(&uri, &headers));
    let error = ApiError::new(&codes::NOT_READY, name.unwrap_or_default());
    _ = (is_public(uri.path()), refused(&headers, &error), event_source::failed(&headers, &error));
    if let Some(secret) = login::secret(&Method::POST, &headers) {
        assert!(headers.contains_key("authorization") || headers.contains_key("origin"), "a cookie is not enough");
        assert_eq!(login::secret(&Method::GET, &headers), Some(secret));
    }
}

fn samples() -> Vec<Vec<u8>> {
    let samples = [
        "https://[::1]:4750/evener.v1.Events/Head\ncontent-type:application/grpc\nauthorization:Bearer evener_00",
        "/\nhost:localhost\norigin:https://localhost\nsec-fetch-site:same-origin\n\
         cookie:a=b; __Host-evener=YWJj; __Host-evener-key=AAAA",
        "/events/tail\nhost:Node.:1\naccept:text/event-stream\nlast-event-id:7@1!",
    ];
    samples.map(Vec::from).into()
}
