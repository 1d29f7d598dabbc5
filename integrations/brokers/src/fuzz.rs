//! The decoders of what brokers send, for fuzz tests. librdkafka and lapin decode the protocols.

use evener_core::common::fuzz::Decoder;

use crate::{
    amqp::frames::{Frames, HEADER},
    binding::{Defaults, Fit, Message},
    inbox::to_json,
    rejected::from_json,
};

/// Returns the decoders of messages and of AMQP's properties.
#[must_use]
pub fn decoders() -> Vec<Decoder> {
    vec![Decoder::new("broker-message", message, messages), Decoder::new("amqp-properties", properties, headers)]
}

/// Takes a message in the form in which it is kept if it is rejected.
fn message(bytes: &[u8]) {
    let Some(message) = from_json(bytes) else { return };
    _ = message
        .event(&Defaults { source: "/s".into(), kind: None }, Fit { shortens_key: true, splits_extensions: true });
    assert_eq!(from_json(to_json(&message).to_string().as_bytes()), Some(message));
}

fn messages() -> Vec<Vec<u8>> {
    let attributes = [("ce_specversion", "0.3"), ("ce_id", "1"), ("ce_source", "/s"), ("ce_type", "t")];
    let structured =
        r#"{"specversion":"0.3","id":"1","source":"/s","type":"t","datacontentencoding":"base64","data":""}"#;
    let message = |(content_type, headers, body): (&str, &[(&str, &str)], &str)| {
        let headers = headers.iter().map(|(name, value)| ((*name).into(), Some((*value).into()))).collect();
        let (content_type, key, body) = (Some(content_type.into()), Some(vec![0xff]), Some(body.into()));
        let message =
            Message { id: "1".into(), kind: "t".into(), content_type, headers, key, body, ..Message::default() };
        to_json(&message).to_string().into()
    };
    let plain = ("application/json", &[("traceparent", "00")][..], " {\n}");
    [plain, ("text/plain", &attributes, "x"), ("application/cloudevents+json", &[], structured)].map(message).into()
}

/// Checks that lapin can parse any properties after their repair.
fn properties(bytes: &[u8]) {
    let mut frame = [&[0, 60, 0, 0], &[0; 8][..], bytes].concat();
    Frames::default().repair(HEADER, &mut frame);
    assert!(lapin::protocol::basic::parse_properties(&frame[12..]).is_ok());
}

fn headers() -> Vec<Vec<u8>> {
    let table = b"\x01aS\0\0\0\x01x\x01bF\0\0\0\x04\x01ct\x01\x01dA\0\0\0\x01V";
    vec![[&[0xb4, 0x40, 1, b't', 0, 0, 0, table.len() as u8][..], table, &[2, 1, b'c'], &[0; 8]].concat()]
}
