//! Persistent streams on the wire.

use std::collections::{BTreeMap, BTreeSet};

use evener_axon::{
    Channel,
    proto::{
        MetaDataValue, SerializedObject,
        event::Event,
        meta_data_value::Data,
        streams::{
            CreateResult, CreateStreamRequest, DeleteStreamRequest, InitializationProperties, ListStreamsRequest, Open,
            ProgressAcknowledgement, Requests, ResetStreamConfiguration, ResetStreamRequest, SegmentError,
            SequencingPolicy, StreamRequest, StreamSignal, StreamStatus, UpdateStreamRequest,
            persistent_stream_service_client::PersistentStreamServiceClient as Streams,
            reset_stream_configuration::Type as To, stream_request::Request, stream_signal::Type,
        },
    },
    tonic::Code,
};
use futures::TryStreamExt;

use crate::axon::{
    bus::clients::*,
    store::{LONG_LEASE, event},
};

const ID: &str = "my stream";
const NAME: &str = "axon-stream:my%20stream";
const CLOSED: i64 = -45;

/// A client that behaves like the Java connector.
struct Consumer {
    call: Duplex<StreamRequest, StreamSignal>,
    open: BTreeSet<i32>,
}

#[derive(Debug, PartialEq)]
struct Delivered {
    segment: i32,
    token: i64,
    is_replay: bool,
}

fn properties(segments: i32, policy: &[&str]) -> InitializationProperties {
    let parameter = policy[1..].iter().map(ToString::to_string).collect();
    let sequencing_policy = Some(SequencingPolicy { policy_name: policy[0].into(), parameter });
    InitializationProperties { segments, sequencing_policy, ..Default::default() }
}

fn one_segment() -> InitializationProperties {
    properties(1, &["SequentialPolicy"])
}

impl Consumer {
    async fn open(channel: &Channel, client: &str, properties: InitializationProperties) -> Self {
        let call = Duplex::call(async |it| Streams::new(channel.clone()).open_stream(it).await).await.unwrap();
        let consumer = Self { call, open: BTreeSet::new() };
        let initialization_properties = Some(properties);
        consumer.send(Request::Open(Open {
            stream_id: ID.into(),
            client_id: client.into(),
            initialization_properties,
        }));
        consumer
    }

    fn send(&self, request: Request) {
        self.call.outbound.send(StreamRequest { request: Some(request) }).unwrap();
    }

    fn acknowledge(&self, segment: i32, position: i64) {
        self.send(Request::AcknowledgeProgress(ProgressAcknowledgement { segment, position }));
    }

    /// Takes one signal, and returns its event if it has one.
    async fn step(&mut self) -> Option<Delivered> {
        let StreamSignal { segment, r#type } = self.call.next().await;
        match r#type.unwrap() {
            Type::Open(_) => {
                assert!(self.open.insert(segment));
                self.send(Request::Requests(Requests { segment, requests: 10_000 }));
            }
            Type::Closed(_) => {
                assert!(self.open.remove(&segment));
                self.acknowledge(segment, CLOSED);
            }
            Type::Event(it) => {
                assert!(self.open.contains(&segment));
                return Some(Delivered { segment, token: it.event.unwrap().token, is_replay: it.replay });
            }
        }
        None
    }

    async fn next(&mut self) -> Delivered {
        loop {
            if let Some(delivered) = self.step().await {
                return delivered;
            }
        }
    }

    async fn handle(&mut self, count: usize) -> Vec<Delivered> {
        let mut all = Vec::new();
        while all.len() < count {
            let next = self.next().await;
            self.acknowledge(next.segment, next.token);
            all.push(next);
        }
        all
    }

    async fn tokens(&mut self, count: usize) -> Vec<i64> {
        self.handle(count).await.iter().map(|it| it.token).collect()
    }

    async fn wait_for_segments(&mut self, count: usize) {
        while self.open.len() != count {
            assert_eq!(self.step().await, None);
        }
    }
}

async fn listed(channel: &Channel) -> Vec<StreamStatus> {
    let all = Streams::new(channel.clone()).list_streams(ListStreamsRequest {}).await;
    all.unwrap().into_inner().try_collect().await.unwrap()
}

#[tokio::test]
async fn p5_instances_share_the_segments_and_take_over_what_is_not_acknowledged() {
    let nodes = Nodes::start(3, &LONG_LEASE).await;
    let (channel, store) = (nodes.channel(1), nodes.client("n1", ""));
    let per_aggregate = || properties(4, &["SequentialPerAggregatePolicy"]);
    let mut a = Consumer::open(&channel, "a", per_aggregate()).await;
    a.wait_for_segments(4).await;
    let mut b = Consumer::open(&channel, "b", per_aggregate()).await;
    tokio::join!(a.wait_for_segments(2), b.wait_for_segments(2));
    assert!(a.open.is_disjoint(&b.open));
    let owners = Vec::from_iter(listed(&channel).await[0].segments.iter().map(|it| it.client_id.clone()));
    assert_eq!(owners, Vec::from_iter((0..4).map(|segment| if a.open.contains(&segment) { "a" } else { "b" })));
    assert_has(&nodes.cluster.run_ok(&["processor", "list"]).await, &[NAME]);

    store.append((0..1_000).map(|n| event(&(n % 20).to_string(), n / 20))).await.unwrap();
    b.next().await;
    drop(b);
    let mut of_aggregates = BTreeMap::<_, Vec<_>>::new();
    for token in a.tokens(1_000).await {
        of_aggregates.entry(token % 20).or_default().push(token / 20);
    }
    assert!(of_aggregates.values().all(|sequences| sequences.iter().copied().eq(0..50)), "{of_aggregates:?}");
    nodes.cluster.wait_passed(NAME).await;
    a.call.close().await;

    store.append([event("0", 50)]).await.unwrap();
    let mut c = Consumer::open(&nodes.channel(2), "c", one_segment()).await;
    assert_eq!(c.tokens(1).await, [1_000]);
}

#[tokio::test]
async fn p5_an_event_that_is_not_acknowledged_blocks_its_segment_and_is_reported() {
    let (nodes, channel) = Nodes::with_channel().await;
    let mut a = Consumer::open(&channel, "a", one_segment()).await;
    a.wait_for_segments(1).await;
    nodes.cluster.run_ok(&["processor", "edit", NAME, "--deadline", "1s"]).await;
    nodes.client("n1", "").append([event("a", 0), event("a", 1)]).await.unwrap();
    assert_eq!(a.next().await.token, 0);
    while a.call.next().await.r#type != Some(Type::Closed(true)) {}
    until(async || nodes.cluster.get("n1", "/health").await.contains(NAME)).await;
    assert_eq!(listed(&channel).await[0].segments[0].position, -1);
    nodes.cluster.run_ok(&["processor", "edit", NAME, "--deadline", "1m"]).await;
    a.open.clear();
    a.acknowledge(0, CLOSED);
    assert_eq!(a.tokens(2).await, [0, 1]);
}

#[tokio::test]
async fn p6_the_rest_of_a_batch_does_not_overtake_an_event_that_fails_while_it_is_sent() {
    let (nodes, channel) = Nodes::with_channel().await;
    let payload =
        Some(SerializedObject { r#type: "large".into(), data: vec![1; 16 << 10].into(), ..Default::default() });
    for first in (0..1_000).step_by(50) {
        let events = (first..first + 50).map(|n| Event { payload: payload.clone(), ..event("a", n) });
        nodes.client("n1", "").append(events).await.unwrap();
    }
    let mut a = Consumer::open(&channel, "a", one_segment()).await;
    for token in 0..1_000 {
        assert_eq!(a.next().await.token, token);
        if token % 67 == 0 {
            a.send(Request::Error(SegmentError { segment: 0, error: "it fails once".into() }));
            while a.step().await.is_some() {}
            assert_eq!(a.next().await.token, token);
        }
        a.acknowledge(0, token);
    }
}

#[tokio::test]
async fn p6_events_come_in_batches_and_a_stall_names_the_one_that_fails() {
    const FAILING: i64 = 300;
    let (nodes, channel) = Nodes::with_channel().await;
    nodes.client("n1", "").append((0..400).map(|n| event("a", n))).await.unwrap();
    let mut a = Consumer::open(&channel, "a", one_segment()).await;
    let mut batches = Vec::new();
    while batches.last() != Some(&vec![FAILING]) {
        let mut batch = vec![a.next().await.token];
        while let Ok(next) = tokio::time::timeout(std::time::Duration::from_millis(10), a.next()).await {
            batch.push(next.token);
        }
        if batch.contains(&FAILING) {
            a.send(Request::Error(SegmentError { segment: 0, error: "it fails".into() }));
            while a.step().await.is_some() {}
        } else {
            a.acknowledge(0, batch[batch.len() - 1]);
        }
        batches.push(batch);
    }
    assert!(batches.iter().position(|batch| batch.contains(&FAILING)) < Some(100), "{batches:?}");
    assert!(batches.iter().filter(|batch| !batch.contains(&FAILING)).flatten().copied().eq(0..FAILING), "{batches:?}");
    let names_it = |it: &evener::engine::Processor| {
        it.segments[0].token == 300
            && it.segments[0].reason.as_ref().is_some_and(|why| why.contains("it fails") && !why.contains("one of"))
    };
    nodes.cluster.wait_for(NAME, "a stall at the failing event", names_it).await;
}

#[tokio::test]
async fn a_stream_is_reset_resized_and_deleted() {
    let (nodes, channel) = Nodes::with_channel().await;
    let (store, mut streams) = (nodes.client("n1", ""), Streams::new(channel.clone()));
    store.append((0..3).map(|n| Event { timestamp: 1_000 * n, ..event("a", n) })).await.unwrap();
    let initialization_properties = Some(InitializationProperties { initial_position: -99, ..one_segment() });
    let create = CreateStreamRequest { stream_id: ID.into(), initialization_properties };
    for result in [CreateResult::Created, CreateResult::AlreadyExists] {
        assert_eq!(streams.create_stream(create.clone()).await.unwrap().get_ref().result(), result);
    }
    let mut a = Consumer::open(&channel, "a", one_segment()).await;
    store.append([event("a", 3)]).await.unwrap();
    assert_eq!(a.handle(1).await, [Delivered { segment: 0, token: 3, is_replay: false }]);
    for (to, first) in [(To::Tail(()), 0), (To::Position(2), 2), (To::Datetime(500), 1)] {
        nodes.cluster.wait_passed(NAME).await;
        let options = Some(ResetStreamConfiguration { r#type: Some(to) });
        streams.reset_stream(ResetStreamRequest { stream_id: ID.into(), options }).await.unwrap();
        let replayed = Vec::from_iter((first..4).map(|token| Delivered { segment: 0, token, is_replay: true }));
        assert_eq!(a.handle(replayed.len()).await, replayed);
    }
    for segments in [5, 2] {
        streams
            .update_stream(UpdateStreamRequest { stream_id: ID.into(), segments, ..Default::default() })
            .await
            .unwrap();
        assert_eq!(listed(&channel).await[0].segments.len(), segments as usize);
        a.wait_for_segments(segments as usize).await;
    }
    streams.delete_stream(DeleteStreamRequest { stream_id: ID.into() }).await.unwrap();
    while soon(a.call.inbound.message()).await.unwrap().is_some() {}
    assert_eq!(listed(&channel).await, []);
    let missing = streams.delete_stream(DeleteStreamRequest { stream_id: ID.into() }).await;
    assert_eq!(missing.unwrap_err().code(), Code::NotFound);
}

#[tokio::test]
async fn metadata_names_sequences_and_a_filter_selects_types() {
    let (nodes, channel) = Nodes::with_channel().await;
    let sent = |n: i64| {
        let meta_data = [("tenant".into(), MetaDataValue { data: Some(Data::NumberValue(n % 10)) })].into();
        let payload = Some(SerializedObject { r#type: format!("T{}", n / 100), ..Default::default() });
        Event { meta_data, payload, ..event(&n.to_string(), 0) }
    };
    nodes.client("n1", "").append((0..300).map(sent)).await.unwrap();
    let filter = r#"payloadType = "T0" or payloadType = "T2""#.to_owned();
    let given = InitializationProperties { filter, ..properties(8, &["MetaDataSequencingPolicy", "tenant"]) };
    let all = Consumer::open(&channel, "a", given.clone()).await.handle(200).await;
    assert!(BTreeSet::from_iter(all.iter().map(|it| it.token)).into_iter().eq((0..100).chain(200..300)));
    assert_eq!(BTreeSet::from_iter(all.iter().map(|it| (it.token % 10, it.segment))).len(), 10);
    assert!(all.iter().any(|it| it.segment != all[0].segment));
    let status = listed(&channel).await.remove(0);
    assert_eq!(
        (&*status.stream_id, status.filter, status.sequencing_policy),
        (ID, given.filter, given.sequencing_policy)
    );
}

#[tokio::test]
async fn a_filter_that_cannot_be_evaluated_is_refused_and_reported_until_it_is_corrected() {
    let (nodes, channel) = Nodes::with_channel().await;
    let mut control = Control::open(&channel, "a").await;
    control.sync().await;
    let given = InitializationProperties { filter: "token > 5".into(), ..one_segment() };
    assert_has(Consumer::open(&channel, "a", given).await.call.failure().await.message(), &["token > 5"]);
    let health = async || nodes.cluster.get("n1", "/health").await;
    until(async || {
        health().await.contains("Application shop has called OpenStream for the persistent stream my stream")
    })
    .await;
    assert_eq!(listed(&channel).await, []);
    Consumer::open(&channel, "a", one_segment()).await.wait_for_segments(1).await;
    until(async || !health().await.contains("call-refused")).await;
}

#[tokio::test]
async fn a_stream_needs_the_role_process_in_its_context() {
    let mut nodes = Nodes::start(1, &["--secure"]).await;
    let (reader, _) = nodes.log_in("reader", "one", &["--role", "read"]).await;
    assert_eq!(Consumer::open(&reader, "a", one_segment()).await.call.failure().await.code(), Code::PermissionDenied);
    let (worker, _) = nodes.log_in("worker", "one", &["--role", "process"]).await;
    let mut a = Consumer::open(&worker, "a", one_segment()).await;
    a.wait_for_segments(1).await;
    assert_eq!(Consumer::open(&reader, "a", one_segment()).await.call.failure().await.code(), Code::PermissionDenied);
    let deleted = Streams::new(worker).delete_stream(DeleteStreamRequest { stream_id: ID.into() }).await;
    assert_eq!(deleted.unwrap_err().code(), Code::PermissionDenied);
    nodes.cluster.run_ok(&["token", "revoke", "worker"]).await;
    assert_eq!(a.call.failure().await.code(), Code::PermissionDenied);
}
