//! Tests of the services over a small log in memory, with the clients that are generated from the interface.

use std::{
    pin::Pin,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
    task::{Context, Poll},
    time::Duration,
};

use evener_api::internal::sample::delivery;
use futures::{Stream, StreamExt, stream};
use prost::Message;
use tokio::sync::mpsc;
use tonic::{Code, Request, Status, transport::Channel};

use super::METADATA_BYTES_MAX;
use crate::{
    handler::{Runner, Verdict},
    server::tests::{Small, serve_node, serve_small, serve_with_remote},
    wire::{
        APPEND_BYTES_MAX,
        protobuf::{
            error,
            generated::{
                evener::{
                    self, append_stream_response::Answer, event::Data, events_client::EventsClient,
                    processing_client::ProcessingClient, work_request::Request as Asked,
                    work_response::Response as Given,
                },
                health::{HealthCheckRequest, health_check_response::ServingStatus, health_client::HealthClient},
            },
        },
    },
};

async fn connect() -> (Arc<Small>, String, EventsClient<Channel>) {
    let small = Arc::new(Small::default());
    let url = serve_small(small.clone()).await;
    (small, url.clone(), EventsClient::new(channel(&url)))
}

fn channel(url: &str) -> Channel {
    Channel::from_shared(url.to_owned()).unwrap().connect_lazy()
}

fn event(id: u64) -> evener::Event {
    evener::Event {
        id: id.to_string(),
        source: "/s".into(),
        r#type: format!("t{}", id % 2),
        data: Some(Data::Json(format!("{{\"n\":{id}}}").into_bytes())),
        ..evener::Event::default()
    }
}

fn append(ids: std::ops::Range<u64>) -> evener::AppendRequest {
    append_of(ids.map(event))
}

fn append_of(events: impl IntoIterator<Item = evener::Event>) -> evener::AppendRequest {
    let events = events.into_iter().map(|event| event.encode_to_vec().into()).collect();
    evener::AppendRequest { events, ..evener::AppendRequest::default() }
}

/// The messages of a channel.
struct ReceiverStream<T>(mpsc::Receiver<T>);

impl<T> Stream for ReceiverStream<T> {
    type Item = T;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<T>> {
        self.0.poll_recv(cx)
    }
}

/// Returns the error that a status carries.
#[track_caller]
fn details(status: &Status) -> evener::Error {
    let details = status.metadata().get_bin(error::METADATA).unwrap_or_else(|| panic!("{status:?}"));
    evener::Error::decode(details.to_bytes().unwrap()).unwrap()
}

#[tokio::test]
async fn events_are_appended_and_read_over_grpc() {
    let (_, _, mut client) = connect().await;
    let appended = client.append(append(0..5)).await.unwrap().into_inner();
    assert_eq!((appended.first, appended.next, appended.already_stored), (0, 5, false));
    let appended = client.append(append(0..5)).await.unwrap().into_inner();
    assert_eq!((appended.first, appended.next, appended.already_stored), (0, 5, true));
    assert_eq!(client.head(evener::HeadRequest::default()).await.unwrap().into_inner().head, 5);
    let read = async |request: evener::ReadRequest| {
        let answers = client.clone().read(request).await.unwrap().into_inner();
        let pages: Vec<_> = answers.map(Result::unwrap).collect().await;
        let positions: Vec<u64> = pages.iter().flat_map(|page| &page.events).map(|event| event.position).collect();
        let markers: Vec<_> = pages.iter().filter_map(|page| page.marker).collect();
        assert_eq!(markers, [pages.last().unwrap().marker.unwrap()], "only the last message has it");
        (positions, markers[0])
    };
    let all = evener::ReadRequest::default();
    assert_eq!(read(all.clone()).await, (vec![0, 1, 2, 3, 4], 5));
    assert_eq!(read(evener::ReadRequest { limit: Some(3), backwards: true, ..all.clone() }).await.0, [4, 3, 2]);
    let criteria = vec![evener::Criterion { types: vec!["t1".into()], tags: vec![] }];
    assert_eq!(read(evener::ReadRequest { criteria, ..all.clone() }).await, (vec![1, 3], 5));
    let first = client.read(all).await.unwrap().into_inner().next().await.unwrap().unwrap().events.remove(0);
    assert_eq!(first.event, Some(event(0)));
}

#[tokio::test]
async fn a_snapshot_is_saved_and_read_over_grpc() {
    let mut client = EventsClient::new(channel(&serve_node().await));
    let data = Some(evener::save_snapshot_request::Data::Binary(vec![0, 255]));
    let (stream, name) = ("a".to_owned(), "count.v1".to_owned());
    let request = evener::SaveSnapshotRequest { stream, name, position: 2, data, ..Default::default() };
    assert_eq!(client.save_snapshot(request.clone()).await.unwrap().into_inner().revision, 2);
    let (stream, snapshot) = (Some("a".to_owned()), Some("count.v1".to_owned()));
    let read = evener::ReadRequest { stream, snapshot, ..evener::ReadRequest::default() };
    let first = client.read(read.clone()).await.unwrap().into_inner().next().await.unwrap().unwrap();
    let data = Some(evener::snapshot::Data::Binary(vec![0, 255]));
    assert_eq!(
        first.snapshot,
        Some(evener::Snapshot { name: "count.v1".into(), position: 2, revision: 2, data, shape: String::new() })
    );
    assert_eq!(first.events.iter().map(|event| event.position).collect::<Vec<_>>(), [3, 4]);

    let refused = client.save_snapshot(evener::SaveSnapshotRequest { data: None, ..request }).await.unwrap_err();
    assert_eq!((refused.code(), &*details(&refused).code), (Code::InvalidArgument, "EV0208"), "{refused}");
    let without_name = evener::ReadRequest { snapshot: Some(String::new()), ..read };
    let refused = client.read(without_name).await.unwrap_err();
    assert!(refused.message().contains("`snapshot` is empty"), "{refused}");
}

#[tokio::test]
async fn appends_of_a_stream_are_answered_in_order() {
    let (small, _, mut client) = connect().await;
    // The one in the middle has a new event and a stored one.
    let partly = || append_of([event(5_000), event(0)]);
    let appends = (0..500).map(move |n| if n == 250 { partly() } else { append(n * 2..n * 2 + 2) });
    let answers = client.append_stream(stream::iter(appends)).await.unwrap().into_inner();
    let answers: Vec<_> = answers.map(|answer| answer.unwrap().answer.unwrap()).collect().await;
    for (n, answer) in (0..).zip(&answers) {
        match answer {
            Answer::Error(error) => assert_eq!((n, error.code.as_str()), (250, "EV0202")),
            Answer::Appended(appended) => assert_eq!(appended.next - appended.first, 2, "{n}"),
        }
    }
    assert_eq!((answers.len(), small.events()), (500, 998));
}

#[tokio::test]
async fn small_appends_may_be_sent_much_faster_than_they_are_answered() {
    let (small, _, mut client) = connect().await;
    let gate = small.gate.lock().await;
    let sent = Arc::new(AtomicUsize::new(0));
    let counter = sent.clone();
    // A pause after each of them makes it a frame of its own.
    let appends = stream::iter(0..4_000).then(move |n| {
        counter.store(n, Relaxed);
        async move {
            tokio::task::yield_now().await;
            append(n as u64..n as u64 + 1)
        }
    });
    let mut answers = client.append_stream(appends).await.unwrap().into_inner();
    // What fits the window of the request has been sent, and nothing is answered yet.
    while sent.load(Relaxed) < 1_500 {
        tokio::task::yield_now().await;
    }
    assert!(futures::poll!(answers.next()).is_pending());
    drop(gate);
    assert_eq!(answers.fold(0, |count, answer| async move { count + usize::from(answer.is_ok()) }).await, 4_000);
}

#[tokio::test]
async fn p3_cancelled_appends_can_be_repeated() {
    let (small, _, mut client) = connect().await;
    let gate = small.gate.lock().await;
    let stream = client.append_stream(stream::iter([append(0..2)]).chain(stream::pending())).await.unwrap();
    assert!(tokio::time::timeout(Duration::from_millis(50), client.append(append(2..4))).await.is_err());
    drop((stream, gate));
    for ids in [0..2, 2..4] {
        client.append(append(ids)).await.unwrap();
    }
    assert_eq!(small.events(), 4);
}

#[tokio::test]
async fn p10_a_stream_of_appends_whose_answers_are_not_read_is_not_read_either() {
    let (_, url, mut client) = connect().await;
    let (requests, sent) = mpsc::channel(1);
    let _unread = EventsClient::new(channel(&url)).append_stream(ReceiverStream(sent)).await.unwrap();
    // Each is answered with an error, which is long.
    let invalid = evener::AppendRequest { context: "x".repeat(100), events: vec![Default::default()], ..append(0..0) };
    let mut count = 0;
    while requests.send_timeout(invalid.clone(), Duration::from_millis(500)).await.is_ok() {
        count += 1;
        assert!(count < 100_000, "the node keeps reading");
    }
    assert_eq!(client.append(append(0..1)).await.unwrap().into_inner().next, 1);
}

#[tokio::test]
async fn a_tail_sends_existing_events_and_then_new_ones() {
    let (_, _, mut client) = connect().await;
    client.append(append(0..3)).await.unwrap();
    let mut tail = client.tail(evener::TailRequest { from: 1, ..evener::TailRequest::default() }).await.unwrap();
    let mut read_to = async |position| {
        let mut seen = Vec::new();
        loop {
            let page = tail.get_mut().next().await.unwrap().unwrap();
            seen.extend(page.events.iter().map(|event| event.position));
            if page.next == position {
                return seen;
            }
        }
    };
    assert_eq!(read_to(3).await, [1, 2]);
    client.append(append(3..5)).await.unwrap();
    assert_eq!(read_to(5).await, [3, 4]);
}

#[tokio::test]
async fn an_error_has_the_code_and_the_hint_of_http() {
    let (_, url, mut client) = connect().await;
    client.append(append(1..2)).await.unwrap();
    let status = client.append(append(0..2)).await.unwrap_err();
    let error = details(&status);
    assert_eq!((status.code(), error.code.as_str()), (Code::Aborted, "EV0202"));
    assert!(status.message().ends_with("(EV0202)") && !error.hint.is_empty(), "{status:?}");
    assert_eq!(error.class(), evener::error::Class::Conflict);
    let context = evener::HeadRequest { context: "blue".into() };
    assert_eq!(details(&client.head(context).await.unwrap_err()).code, "EV0107");
    let nameless = append_of([evener::Event::default()]);
    let error = details(&client.append(nameless).await.unwrap_err());
    assert!(error.code == "EV0105" && error.message.starts_with("event 0 of the append"), "{error:?}");
    let answer = crate::server::tests::http_client()
        .post(format!("{url}/evener.v1.Events/Append"))
        .body("{}")
        .send()
        .await
        .unwrap();
    assert_eq!(answer.status().as_u16(), 415);
}

#[tokio::test]
async fn p10_a_request_that_is_too_large_is_refused() {
    let (small, _, mut client) = connect().await;
    let long = evener::Event { data: Some(Data::Binary(vec![0; APPEND_BYTES_MAX])), ..event(1) };
    let status = client.append(append_of([long])).await.unwrap_err();
    assert_eq!((status.code(), details(&status).code.as_str()), (Code::InvalidArgument, "EV0102"));
    for (bytes, code) in [(METADATA_BYTES_MAX, "EV0106"), (100 << 10, "")] {
        let mut request = Request::new(append(0..1));
        request.metadata_mut().insert("x-long", "x".repeat(bytes).parse().unwrap());
        let status = client.append(request).await.unwrap_err();
        assert!(code.is_empty() || details(&status).code == code, "{status:?}");
    }
    assert_eq!(small.events(), 0);
    client.append(append(0..1)).await.unwrap();
}

/// A message with other fields than an append has, or with other types.
#[derive(Clone, PartialEq, Message)]
struct Foreign {
    #[prost(bytes = "vec", tag = "4")]
    context: Vec<u8>,
    #[prost(message, repeated, tag = "1")]
    events: Vec<evener::Event>,
    #[prost(string, tag = "99")]
    unknown: String,
}

#[tokio::test]
async fn fields_of_a_newer_client_are_passed_over_and_broken_ones_are_refused() {
    let (small, url, _) = connect().await;
    let send = async |context: &[u8]| {
        let foreign = Foreign { context: context.into(), events: vec![event(1)], unknown: "x".into() };
        let mut client = tonic::client::Grpc::new(channel(&url));
        client.ready().await.unwrap();
        let path = "/evener.v1.Events/Append".parse().unwrap();
        let codec = crate::wire::protobuf::codec::Codec::<Foreign, evener::AppendResponse>::default();
        client.unary(Request::new(foreign), path, codec).await
    };
    let status = send(b"\xff\xfe").await.unwrap_err();
    assert_eq!((status.code(), details(&status).code.as_str()), (Code::InvalidArgument, "EV0100"), "{status:?}");
    assert_eq!(small.events(), 0);
    assert_eq!(send(b"").await.unwrap().into_inner().next, 1);
}

#[tokio::test]
async fn nothing_of_a_stream_is_stored_after_a_message_that_cannot_be_decoded() {
    let (small, url, _) = connect().await;
    // All have one length, and the invalid one fails at its end: the next one could be taken for its rest.
    let message = |n| Foreign {
        context: if n == 1_003 { vec![0xff; 7] } else { b"default".into() },
        events: vec![event(n)],
        unknown: String::new(),
    };
    let mut client = tonic::client::Grpc::new(channel(&url));
    client.ready().await.unwrap();
    let path = "/evener.v1.Events/AppendStream".parse().unwrap();
    let codec = crate::wire::protobuf::codec::Codec::<Foreign, evener::AppendStreamResponse>::default();
    let answers = client.streaming(Request::new(stream::iter((1_000..1_600).map(message))), path, codec).await;
    let answers: Vec<_> = answers.unwrap().into_inner().map(|answer| answer.is_ok()).collect().await;
    assert_eq!((answers, small.events()), (vec![true, true, true, false], 3));
}

#[tokio::test]
async fn a_request_for_another_host_or_service_is_refused() {
    let (_, url, _) = connect().await;
    let foreign = Channel::from_shared(url.clone()).unwrap().origin("http://evil.example".parse().unwrap());
    let status = EventsClient::new(foreign.connect_lazy()).append(append(0..1)).await.unwrap_err();
    assert_eq!((status.code(), details(&status).code.as_str()), (Code::PermissionDenied, "EV0702"));
    let mut client = tonic::client::Grpc::new(channel(&url));
    client.ready().await.unwrap();
    let codec = crate::wire::protobuf::codec::Codec::<evener::HeadRequest, evener::HeadResponse>::default();
    let path = "/evener.v9.Events/Head".parse().unwrap();
    let status = client.unary(Request::new(evener::HeadRequest::default()), path, codec).await.unwrap_err();
    assert_eq!(status.code(), Code::Unimplemented, "{status:?}");
}

#[tokio::test]
async fn p10_answers_that_are_never_read_hold_a_page_each() {
    let (small, url, mut client) = connect().await;
    let long = |id| evener::Event { data: Some(Data::Binary(vec![7; 900_000])), ..event(id) };
    for id in 0..20 {
        client.append(append_of([long(id)])).await.unwrap();
    }
    let mut reader = EventsClient::new(channel(&url)).max_decoding_message_size(usize::MAX);
    let mut unread = Vec::new();
    for _ in 0..20 {
        unread.push(reader.read(evener::ReadRequest::default()).await.unwrap());
    }
    // Other connections are served, and the streams that are not read have not gone on.
    assert_eq!(client.head(evener::HeadRequest::default()).await.unwrap().into_inner().head, 20);
    assert!(small.pages() < 20 * 10 / 2, "{} pages were fetched for 20 reads of 10 pages each", small.pages());
    let events = unread.swap_remove(0).into_inner().map(|page| page.unwrap().events.len());
    drop(unread);
    assert_eq!(events.fold(0, |sum, events| async move { sum + events }).await, 20, "nothing is lost");
}

#[tokio::test]
async fn the_health_service_says_whether_the_node_is_ready() {
    let (_, url, _) = connect().await;
    let mut client = HealthClient::new(channel(&url));
    let of = |service: &str| HealthCheckRequest { service: service.into() };
    let answer = client.check(of("")).await.unwrap().into_inner();
    assert_eq!(answer.status(), ServingStatus::NotServing, "there is no leader in this test");
    assert_eq!(client.check(of("other")).await.unwrap_err().code(), Code::NotFound);
    let mut watch = client.watch(of("evener.v1.Events")).await.unwrap().into_inner();
    assert_eq!(watch.next().await.unwrap().unwrap().status(), ServingStatus::NotServing);
    assert!(futures::poll!(watch.next()).is_pending());
}

#[tokio::test]
async fn a_worker_gets_events_and_gives_verdicts() {
    let small = Arc::new(Small::default());
    let (url, remote) = serve_with_remote(small).await;
    let mut client = ProcessingClient::new(channel(&url));
    let (requests, sent) = mpsc::channel(10);
    let say = async |request| requests.send(evener::WorkRequest { request: Some(request) }).await.unwrap();
    say(Asked::Offer(evener::Offer { processor: "remote".into(), credits: 5_000, ..evener::Offer::default() })).await;
    let mut events = client.work(ReceiverStream(sent)).await.unwrap().into_inner();
    let mut next = async || events.next().await.map(|response| response.map(|response| response.response.unwrap()));
    let Given::Accepted(accepted) = next().await.unwrap().unwrap() else { panic!("it is accepted first") };
    assert_eq!(accepted.credits, 1_024);

    let runner = remote.runner(
        "remote",
        "n1",
        Duration::from_secs(30),
        Box::new(|_| Some(evener_core::processor::declaration::NamedBy::Processor)),
    );
    let handled = tokio::spawn(runner.run(delivery(3, 7)));
    let Given::Delivery(got) = next().await.unwrap().unwrap() else { panic!("it is an event") };
    assert_eq!((got.segment, got.mask, got.epoch, got.event.unwrap().position), (3, 3, 8, 7));
    let (delivery, cause) = (got.delivery, "no such address".to_owned());
    let verdict = evener::answer::Verdict::SetAside.into();
    say(Asked::Answer(evener::Answer { delivery, verdict, cause: cause.clone(), ..evener::Answer::default() })).await;
    assert_eq!(handled.await.unwrap(), Verdict::SetAside { cause });

    let handled = tokio::spawn(runner.run(self::delivery(3, 8)));
    let Given::Delivery(got) = next().await.unwrap().unwrap() else { panic!("it is an event") };
    let emit = vec![evener::Event { r#type: "billed".into(), ..evener::Event::default() }];
    let (delivery, verdict) = (got.delivery, evener::answer::Verdict::Handled.into());
    say(Asked::Answer(evener::Answer { delivery, verdict, emit, ..evener::Answer::default() })).await;
    let Verdict::Emitted { events } = handled.await.unwrap() else { panic!("it emits an event") };
    assert_eq!((events.len(), events[0].kind.as_str(), events[0].source.as_str()), (1, "billed", ""));

    // Too many bytes, or too many events, fail only their own event.
    let large =
        evener::Event { data: Some(evener::event::Data::Binary(vec![0; 5_000_000])), ..evener::Event::default() };
    for (emit, size) in [(vec![large], "has 5000019 bytes"), (vec![evener::Event::default(); 200_000], "has 200003")] {
        let handled = tokio::spawn(runner.run(self::delivery(3, 9)));
        let Given::Delivery(got) = next().await.unwrap().unwrap() else { panic!("it is an event") };
        say(Asked::Answer(evener::Answer { delivery: got.delivery, verdict, emit, ..evener::Answer::default() })).await;
        let failed = handled.await.unwrap();
        assert!(matches!(&failed, Verdict::Retry { cause, .. } if cause.contains(size)), "{failed:?}");
    }
    say(Asked::Stop(evener::Stop {})).await;
    assert!(next().await.is_none(), "it has answered everything");
}

#[tokio::test]
async fn only_a_worker_that_asks_for_heartbeats_gets_them() {
    let (url, _) = serve_with_remote(Arc::new(Small::default())).await;
    let work = async |heartbeats| {
        let offer = evener::Offer { processor: "remote".into(), credits: 1, heartbeats, ..evener::Offer::default() };
        let offer = evener::WorkRequest { request: Some(Asked::Offer(offer)) };
        let requests = stream::iter([offer]).chain(stream::pending());
        let mut responses = ProcessingClient::new(channel(&url)).work(requests).await.unwrap().into_inner();
        assert!(matches!(responses.message().await.unwrap().unwrap().response, Some(Given::Accepted(_))));
        responses
    };
    let (mut older, mut newer) = (work(false).await, work(true).await);
    for _ in 0..2 {
        assert_eq!(newer.message().await.unwrap(), Some(evener::WorkResponse::default()));
    }
    assert!(futures::poll!(older.next()).is_pending());
}

#[tokio::test]
async fn a_worker_that_breaks_the_contract_gets_the_reason() {
    let (url, _) = serve_with_remote(Arc::new(Small::default())).await;
    let check = async |requests: &[Asked], code: &str, part: &str| {
        let requests = requests.iter().cloned().map(|request| evener::WorkRequest { request: Some(request) });
        let requests = stream::iter(requests.collect::<Vec<_>>()).chain(stream::pending());
        let status = match ProcessingClient::new(channel(&url)).work(requests).await {
            Err(status) => status,
            Ok(events) => {
                let mut events = events.into_inner();
                loop {
                    if let Err(status) = events.next().await.unwrap() {
                        break status;
                    }
                }
            }
        };
        let error = details(&status);
        assert!(error.code == code && error.message.contains(part), "{error:?}");
    };
    let offer = |processor: &str| {
        Asked::Offer(evener::Offer { processor: processor.into(), credits: 1, ..evener::Offer::default() })
    };
    let answer = |delivery, verdict: evener::answer::Verdict| {
        Asked::Answer(evener::Answer { delivery, verdict: verdict.into(), ..evener::Answer::default() })
    };
    check(&[Asked::Stop(evener::Stop {})], "EV0100", "must be an offer").await;
    check(&[offer("remote"), offer("remote")], "EV0100", "after its offer").await;
    let manager = evener::Offer { processor: "remote".into(), credits: 1, own_streams: true, ..Default::default() };
    check(&[Asked::Offer(manager.clone())], "EV0100", "without `own_ranges`").await;
    let manager = Asked::Offer(evener::Offer { own_ranges: true, ..manager });
    check(&[manager, offer("remote")], "EV0100", "after its offer").await;
    let handled = answer(9, evener::answer::Verdict::Handled);
    check(&[offer("remote"), handled], "EV0100", "no delivery 9").await;
    let emit = vec![evener::Event::default()];
    let failed =
        evener::Answer { delivery: 1, verdict: evener::answer::Verdict::Skip.into(), emit, ..Default::default() };
    check(&[offer("remote"), Asked::Answer(failed)], "EV0100", "emits events without").await;
    let nothing = answer(1, evener::answer::Verdict::Unspecified);
    check(&[offer("remote"), nothing], "EV0100", "no verdict").await;
}

#[tokio::test]
async fn a_umadb_subscription_after_an_event_that_does_not_exist_is_refused() {
    use crate::wire::protobuf::generated::umadb::{SubscribeRequest, dcb_client::DcbClient};
    let url = serve_small(Arc::new(Small::default())).await;
    let mut client = DcbClient::new(Channel::from_shared(url).unwrap().connect_lazy());
    let events = client.subscribe(SubscribeRequest { after: Some(1), ..SubscribeRequest::default() }).await;
    let refused = events.unwrap().into_inner().message().await.unwrap_err();
    assert!(refused.message().contains("the history has changed"), "{refused}");
}
