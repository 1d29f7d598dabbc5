//! The request that delivers an event, signed according to the Standard Webhooks specification.

use axum::{
    body::Bytes,
    http::{
        HeaderName, HeaderValue, Request,
        header::{CONTENT_TYPE, USER_AGENT},
    },
};
use evener_cluster::transport::{Clock as _, SystemClock};
use evener_core::common::{ClusterId, ProcessorId};
use http_body_util::Full;
use percent_encoding::{AsciiSet, CONTROLS, utf8_percent_encode};

use crate::{
    cloudevent, handler::Delivery, model::webhook_target::Target, settings::Secret, text::printable::escaped_json,
    trace::TraceContext,
};

/// The characters that are percent-encoded in headers, as in those of CloudEvents.
const ENCODED: &AsciiSet = &CONTROLS.add(b' ').add(b'"').add(b'%');

/// Returns the request that delivers events of this processor to `target`: an array of them if the receiver takes
/// batches, else the only one. They have the claim, the attempt and the reset in common. An edited payload is part of
/// the id, since a receiver ignores an id that it has seen.
///
/// # Panics
///
/// There is no delivery.
pub(super) fn of(
    (cluster, processor): (ClusterId, ProcessorId),
    target: &Target,
    deliveries: &[Delivery],
    is_batch: bool,
    is_edited: bool,
    secrets: &[Secret],
) -> Request<Full<Bytes>> {
    let delivery = deliveries.first().expect("a request has an event");
    let (body, media_type) = match is_batch {
        true => (array(deliveries), cloudevent::BATCH_MEDIA_TYPE),
        false => (cloudevent::to_strict_json(&delivery.stored), cloudevent::MEDIA_TYPE),
    };
    let (processor, generation) = (processor.0.to_le_bytes(), delivery.generation.0.to_le_bytes());
    let positions = deliveries.iter().flat_map(|delivery| delivery.stored.position.0.to_le_bytes());
    let positions: Vec<u8> = positions.collect();
    let event = &delivery.stored.event;
    let edit = if is_edited { [&[event.data_kind as u8], &event.data[..]].concat() } else { Vec::new() };
    let id = cloudevent::uuid_v5([cluster.0.as_bytes(), &processor[..], &generation, &positions, &edit]);
    let (id, timestamp) = (id.to_string(), (SystemClock.wall().0 / 1_000).to_string());
    let signature = signature(&id, &timestamp, &body, secrets);

    let mut request = Request::new(Full::new(body.into()));
    (*request.method_mut(), *request.uri_mut()) = (axum::http::Method::POST, target.uri.clone());
    let headers = request.headers_mut();
    headers.insert(CONTENT_TYPE, HeaderValue::from_static(media_type));
    headers.insert(USER_AGENT, HeaderValue::from_static(concat!("evener/", env!("CARGO_PKG_VERSION"))));
    headers.extend(target.headers.clone());
    let mut add = |name, value: String| {
        let value = HeaderValue::from_str(&value).expect("encoded text, numbers and base64 are visible ASCII");
        headers.insert(HeaderName::from_static(name), value);
    };
    add("webhook-id", id);
    add("webhook-timestamp", timestamp);
    if !secrets.is_empty() {
        add("webhook-signature", signature);
    }
    add("evener-processor", utf8_percent_encode(&delivery.processor, ENCODED).to_string());
    add("evener-segment", delivery.segment.to_string());
    add("evener-mask", delivery.mask.to_string());
    add("evener-epoch", delivery.epoch.to_string());
    add("evener-lent", delivery.lent.to_string());
    add("evener-attempt", delivery.attempt.to_string());
    add("evener-replaying", delivery.replaying.to_string());
    if let Some(context) = &delivery.replay_context {
        add("evener-context", ascii(context));
    }
    if let Some(context) = TraceContext::of_span(&tracing::Span::current()) {
        context.fields().for_each(|(name, value)| add(name, value.to_owned()));
    }
    request
}

fn array(deliveries: &[Delivery]) -> String {
    let events: Vec<String> = deliveries.iter().map(|delivery| cloudevent::to_strict_json(&delivery.stored)).collect();
    format!("[{}]", events.join(","))
}

/// Returns a signature with each of the secrets: receivers accept any, so that secrets can be replaced one after the
/// other.
fn signature(id: &str, timestamp: &str, body: &str, secrets: &[Secret]) -> String {
    let signed = [id, ".", timestamp, ".", body].map(str::as_bytes);
    secrets.iter().map(|secret| format!("v1,{}", secret.sign(&signed))).collect::<Vec<_>>().join(" ")
}

/// Returns the same JSON with all other characters than visible ASCII escaped. Apart from white space, such characters
/// occur only in strings.
fn ascii(json: &str) -> String {
    escaped_json(&json.replace(['\t', '\r', '\n'], " "), |c| !matches!(c, ' '..='~')).into_owned()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::settings::Value as _;

    /// The expected value is that of the specification's own library for Python.
    #[test]
    fn a_signature_is_that_of_the_specification() {
        let secret = || Secret::parse("whsec_MfKQ9r8GKYqrTwjUPD8ILPZIo2LaLaSw").unwrap();
        let sign = |secrets: &[Secret]| {
            signature("msg_p5jXN8AQM9LWM0D4loKWxJek", "1614265330", r#"{"test": 2432232314}"#, secrets)
        };
        let one = "v1,g0hM9SsE+OTPJTGt/tmIKtSyZlE3uFJELVlNIOLJ1OE=";
        assert_eq!(sign(&[secret()]), one);
        assert_eq!(sign(&[secret(), secret()]), format!("{one} {one}"));
    }

    #[test]
    fn a_context_in_a_header_is_the_same_json() {
        let json = "{\"größe\":\n\t\"😀 ~\"}";
        let header = ascii(json);
        assert!(HeaderValue::from_str(&header).is_ok_and(|header| header.to_str().is_ok()), "{header}");
        let read = |json: &str| serde_json::from_str::<serde_json::Value>(json).unwrap();
        assert_eq!(read(&header), read(json));
    }
}
