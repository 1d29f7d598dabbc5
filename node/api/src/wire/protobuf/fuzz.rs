//! The requests of gRPC, for fuzz tests.

use evener_core::common::fuzz::Decoder;
use prost::Message;

use super::{
    codec::check_fields,
    generated::{evener, umadb},
    values,
};

/// Takes a byte that selects the method, and then its message. An empty event has two bytes, and hundreds in memory.
pub const REQUEST: Decoder = Decoder { memory: 64 << 20, ..Decoder::new("grpc-request", request, samples) };

fn request(bytes: &[u8]) {
    let Some((method, message)) = bytes.split_first() else { return };
    match method % 7 {
        0 => decode(message).iter().for_each(append),
        1 => _ = decode(message).map(values::read),
        2 => _ = decode(message).map(values::tail),
        3 => _ = decode(message).map(values::save_snapshot),
        4 => _ = decode(message).map(values::emitted),
        5 => _ = decode::<evener::WorkRequest>(message),
        _ => _ = decode::<umadb::AppendRequest>(message),
    }
}

fn decode<M: Message + Default + 'static>(message: &[u8]) -> Option<M> {
    check_fields::<M>(message).ok().and_then(|()| M::decode(message).ok())
}

fn append(request: &evener::AppendRequest) {
    let (owned, is_borrowed) = (values::append(request), values::borrowed_append(request).is_some());
    assert!(owned.is_ok() || !is_borrowed, "only the fast decoder accepts an append: {owned:?}");
}

fn samples() -> Vec<Vec<u8>> {
    let time = || Some("2026-01-01T00:00:00Z".to_owned());
    let plain = evener::Event {
        id: "0193b1c2-0000-7000-8000-000000000001".into(),
        source: "/s".into(),
        r#type: "t".into(),
        subject: Some("a".into()),
        tags: vec!["k=v".into()],
        data: Some(evener::event::Data::Json(r#"{"cents":100}"#.into())),
        ..evener::Event::default()
    };
    let full = evener::Event {
        key: Some("k".into()),
        time: time(),
        data_content_type: Some("application/json".into()),
        extensions: [("count".to_owned(), "7".to_owned())].into(),
        ..plain.clone()
    };
    let criteria = vec![evener::Criterion { types: vec!["t".into()], tags: vec!["k=v".into()] }];
    let append = |event: &evener::Event| evener::AppendRequest {
        events: vec![event.encode_to_vec().into()],
        conditions: vec![evener::Condition { criteria: criteria.clone(), ..Default::default() }],
        expectations: vec![evener::Expectation { stream: "a".into(), ..Default::default() }],
        ..Default::default()
    };
    let read = evener::ReadRequest { criteria: criteria.clone(), until: time(), limit: Some(5), ..Default::default() };
    let tail = evener::TailRequest { from: 7, since: time(), stream: Some("a".into()), ..Default::default() };
    let snapshot = evener::SaveSnapshotRequest { stream: "a".into(), ..Default::default() };
    let messages = [
        (0, append(&plain).encode_to_vec()),
        (0, append(&full).encode_to_vec()),
        (1, read.encode_to_vec()),
        (2, tail.encode_to_vec()),
        (3, snapshot.encode_to_vec()),
        (4, full.encode_to_vec()),
        // An answer with an emitted event, and an append of one event.
        (5, vec![0x12, 7, 0x08, 1, 0x2a, 3, 0x1a, 1, b't']),
        (6, vec![0x0a, 3, 0x0a, 1, b't']),
    ];
    messages.map(|(method, message)| [vec![method], message].concat()).into()
}
