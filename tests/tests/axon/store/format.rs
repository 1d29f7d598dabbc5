//! The stored form of Axon's events. `tests/data/axon-1.json` pins version 1, and never changes.

use evener_axon::proto::{MetaDataValue, SerializedObject, event::Event, meta_data_value::Data};
use serde_json::Value;

use super::{Nodes, event, payload, tagged, with_note};

const FIXTURE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/data/axon-1.json");

/// Returns an ordinary event, and others with every special case of the format.
pub(crate) fn samples() -> Vec<Event> {
    let odd = "a\0\n\u{7f}\u{ffff}\u{10ffff}␛#=%é";
    let values = [
        ("traceId", Some(Data::TextValue(odd.into()))),
        ("least", Some(Data::NumberValue(i64::MIN))),
        ("one", Some(Data::DoubleValue(1.0))),
        ("infinite", Some(Data::DoubleValue(f64::NEG_INFINITY))),
        ("flag", Some(Data::BooleanValue(false))),
        ("object", payload(vec![0, 255]).map(Data::BytesValue)),
        (odd, None),
    ];
    let meta_data = values.map(|(key, data)| (key.to_owned(), MetaDataValue { data })).into();
    let odd_payload = SerializedObject { r#type: odd.into(), revision: odd.into(), data: vec![0xac, 0xed].into() };
    let events = [
        event("account-7", 0),
        Event { meta_data, payload: payload("<credited/>"), timestamp: -1, ..event("account-7", 1) },
        Event { payload: Some(odd_payload), aggregate_type: odd.into(), timestamp: i64::MIN, ..event(odd, 0) },
        Event { aggregate_type: String::new(), payload: payload("{\n}"), snapshot: true, ..event("account-7", -9) },
        Event::default(),
        with_note(4_100),
    ];
    events.into_iter().zip(0..).map(|(event, n)| Event { message_identifier: format!("id-{n}"), ..event }).collect()
}

fn parsed(json: &str) -> Vec<Value> {
    let mut events: Vec<Value> = serde_json::from_str(json).unwrap();
    events.iter_mut().for_each(|event| event.as_object_mut().unwrap().retain(|name, _| name != "recorded"));
    events
}

#[tokio::test]
async fn events_are_stored_as_in_the_fixture_and_come_back_as_sent() {
    let (nodes, client) = Nodes::one().await;
    client.append(samples()).await.unwrap();
    assert_eq!(client.all().await, samples());
    client.append_tagged(tagged("id-6", &[("course", b"c=1"), ("a=b", b"\xff\0")]), None).await.unwrap();
    let stored = nodes.cluster.run_ok(&["read", "-o", "json"]).await;
    assert_eq!(parsed(&stored), parsed(&std::fs::read_to_string(FIXTURE).unwrap()));
}

#[tokio::test]
async fn events_of_other_producers_are_readable() {
    let (nodes, client) = Nodes::one().await;
    nodes.cluster.run_ok(&["append", "--type", "opened", "a", "--data", "{}"]).await;
    client.append([event("a", 1)]).await.unwrap();
    let read = client.all().await.remove(0);
    assert_eq!((&*read.aggregate_identifier, &*read.aggregate_type), ("a", "Stream"));
    assert!(read.timestamp > 0 && read.payload.unwrap().data == "{}");
    assert_eq!(client.source(0, Vec::new()).await.0[0].event.as_ref().unwrap().version, "0.0.1");
}
