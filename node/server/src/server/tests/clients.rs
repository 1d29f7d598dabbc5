//! A client with several servers, some of which accept connections and do not answer, as a stopped process does.

use std::{future::pending, sync::Arc, time::Duration};

use axum::{Router, routing::get};
use evener_api::internal::{AnyReply, AnyRequest, Pending, Service};
use evener_core::{
    common::{ContextId, Position},
    events::{
        Event,
        append::{self, Appended},
    },
};
use futures::future::join_all;
use tokio::{
    io::{AsyncReadExt, copy},
    net::{TcpListener, TcpSocket, TcpStream},
    sync::{Barrier, Notify},
    time::Instant,
};

use super::stalls::once_within;
use crate::{
    api::{Consistency, Processor, Read, What, ask},
    client::{ATTEMPT_TIMEOUT, BATCH_BYTES, CHECK_AFTER, Client, LONE_APPENDS_MAX},
    codes,
    error::ApiError,
    server::tests::{Small, serve_small},
    wire::protobuf::requests,
};

/// The longest time of a request with one unresponsive server: far less than [`ATTEMPT_TIMEOUT`].
const SOON: Duration = Duration::from_secs(10);
/// Time that a busy server takes for an answer: longer than [`CHECK_AFTER`].
const LONG: Duration = Duration::from_secs(4);

async fn listener() -> (TcpListener, String) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    (listener, url)
}

/// Reserves a port that refuses connections.
fn closed() -> (TcpSocket, String) {
    let socket = TcpSocket::new_v4().unwrap();
    socket.bind(([127, 0, 0, 1], 0).into()).unwrap();
    let url = format!("http://{}", socket.local_addr().unwrap());
    (socket, url)
}

/// Accepts connections and does not answer.
async fn frozen() -> String {
    let (listener, url) = listener().await;
    tokio::spawn(async move {
        let mut taken = Vec::new();
        while let Ok((stream, _)) = listener.accept().await {
            taken.push(stream);
        }
    });
    url
}

/// Passes one connection on to a server, with at most this many bytes of its answers. After them, or when `ends`
/// completes, it exits; unless it `freezes`.
async fn proxy(server: &str, bytes: u64, freezes: bool, ends: impl Future<Output = ()> + Send + 'static) -> String {
    let ((listener, url), mut server) =
        (listener().await, TcpStream::connect(&server["http://".len()..]).await.unwrap());
    tokio::spawn(async move {
        let (mut client, _) = listener.accept().await.unwrap();
        let _listener = freezes.then_some(listener);
        let ((mut requests, mut to_client), (answers, mut to_server)) = (client.split(), server.split());
        let mut answers = answers.take(bytes);
        tokio::select! {
            _ = copy(&mut requests, &mut to_server) => {}
            _ = copy(&mut answers, &mut to_client) => {}
            () = ends => {}
        }
        if freezes {
            pending::<()>().await;
        }
    });
    url
}

async fn server(routes: Router) -> String {
    let (listener, url) = listener().await;
    tokio::spawn(async move { axum::serve(listener, routes).await });
    url
}

/// Starts a server without processors and events.
async fn empty() -> String {
    with_events(0).await
}

/// Starts a server that has all events before this position.
async fn with_events(end: u128) -> String {
    let small = Small::default();
    (0..end).for_each(|id| assert!(small.append(&one(id).events).is_ok()));
    serve_small(Arc::new(small)).await
}

fn one(id: u128) -> append::Request {
    let event = Event { id: uuid::Uuid::from_u128(id), kind: "t.v1".into(), source: "/t".into(), ..Event::default() };
    append::Request { events: vec![event], ..append::Request::default() }
}

fn append() -> AnyRequest {
    AnyRequest::Append(ask::Append(one(0)))
}

#[tokio::test]
async fn requests_move_from_a_frozen_server_to_the_next_and_stay_there() {
    let servers = format!("{},{}", frozen().await, empty().await);
    let ask = async |client: Client| (client.get(ask::Processors).await, client);
    let connect = || Client::connect(&servers).unwrap();
    let (reply, client) = once_within(SOON, "moving on", async || ask(connect()).await).await;
    assert_eq!(reply.unwrap(), Vec::<Processor>::new());
    assert!(servers.ends_with(&client.server()), "the next request goes to the second server");
    let head = async || client.head(ContextId::DEFAULT, Consistency::Local).await;
    assert_eq!(once_within(CHECK_AFTER, "the next request", head).await.unwrap(), Position(0));
    let (reply, _) =
        once_within(CHECK_AFTER, "a hasty request", async || ask(connect().within(CHECK_AFTER)).await).await;
    assert!(reply.is_ok(), "a short deadline leaves time for the second server");
}

#[tokio::test]
async fn a_slow_server_that_is_alive_may_take_its_time() {
    let slow = || async {
        tokio::time::sleep(LONG).await;
        "[]"
    };
    let slow = server(Router::new().route("/processors", get(slow)).route("/livez", get(|| async { "alive" }))).await;
    let (_socket, closed) = closed();
    let client = Client::connect(&format!("{slow},{closed}")).unwrap();
    assert!(client.get(ask::Processors).await.is_ok());
    assert_eq!(client.server(), slow);
}

#[tokio::test]
async fn if_all_servers_are_frozen_only_a_read_certainly_changed_nothing() {
    let (a, b) = (frozen().await, frozen().await);
    let client = || Client::connect(&format!("{a},{b}")).unwrap();
    let (looking, hasty) = (client(), client().with_retry_time(Duration::ZERO));
    let (add, pause) = (append(), AnyRequest::Change(What::Pause("p".into()).into()));
    let (looked, added, paused) =
        tokio::join!(looking.get(ask::Processors), hasty.over_http(&add), hasty.over_http(&pause));
    let error = looked.unwrap_err();
    assert_eq!(error.exit_code(), 7, "{error}");
    assert!(error.message.contains(&a) && error.message.contains(&b) && !error.message.contains('`'), "{error}");
    assert_eq!([added, paused].map(|answer| answer.unwrap_err().exit_code()), [5, 5]);
}

/// Reads twenty events, first from a server that sends only this many bytes.
async fn read_after(bytes: u64, freezes: bool) {
    let server = with_events(20).await;
    let client = Client::connect(&format!("{},{server}", proxy(&server, bytes, freezes, pending()).await)).unwrap();
    let page = client.read(Read::default()).all().await.unwrap();
    assert_eq!((page.next, page.marker, page.end, client.server()), (Position(20), Position(20), true, server));
    assert!(page.events.iter().map(|stored| stored.position.0).eq(0..20), "after {bytes} bytes: {page:?}");
}

#[tokio::test]
async fn a_read_continues_on_another_server_if_its_server_freezes() {
    once_within(SOON, "the read", async || read_after(500, true).await).await;
}

#[tokio::test]
async fn a_read_continues_after_the_last_whole_page_if_its_connection_breaks() {
    for bytes in (0..1_100).step_by(61) {
        read_after(bytes, false).await;
    }
}

/// Answers one request, and has no leader afterwards.
struct LosesLeader(Client, std::sync::Once);

impl Service for LosesLeader {
    fn serve<'r>(&'r self, _: &'r AnyRequest) -> Pending<'r, AnyReply> {
        Box::pin(async {
            if self.1.is_completed() {
                return Err(ApiError::new(&codes::NO_LEADER, "no majority"));
            }
            self.1.call_once(|| ());
            Ok(AnyReply::Read(self.0.read(Read::default()).page().await?.unwrap()))
        })
    }
}

#[tokio::test]
async fn a_read_continues_on_another_server_after_an_error_within_its_answer() {
    let server = with_events(9).await;
    let first = serve_small(Arc::new(LosesLeader(Client::connect(&server).unwrap(), std::sync::Once::new()))).await;
    let page = Client::connect(&format!("{first},{server}")).unwrap().read(Read::default()).all().await.unwrap();
    assert!(page.events.iter().map(|stored| stored.position.0).eq(0..9), "{page:?}");
}

#[tokio::test]
async fn appends_and_reads_use_one_connection_one_after_the_other() {
    let client = Client::connect(&proxy(&empty().await, u64::MAX, false, pending()).await).unwrap();
    for id in 0..3 {
        let appended = client.append(&one(id)).await.unwrap();
        assert_eq!(client.read(Read::default()).all().await.unwrap().marker, appended.next);
    }
}

#[tokio::test]
async fn an_invalid_append_leaves_the_others_of_its_batch() {
    let client = Client::connect(&empty().await).unwrap();
    let mut requests = [0, 1, 2, 3, 4].map(one);
    requests[1].events[0].kind.clear();
    requests[3].events[0].kind = "x".repeat(9 << 20);
    let answers = join_all(requests.iter().map(|request| client.append(request))).await;
    let codes: Vec<_> = answers.iter().map(|answer| answer.as_ref().err().map(|error| &*error.code)).collect();
    assert_eq!(codes, [None, Some("EV0105"), None, Some("EV0102"), None]);
    assert_eq!(client.append(&one(5)).await.unwrap().first, Position(3));
}

#[tokio::test]
async fn a_tail_ends_at_its_limit_or_its_last_position() {
    let client = Client::connect(&with_events(9).await).unwrap();
    for read in [Read { to: Some(Position(3)), ..Read::default() }, Read { limit: Some(3), ..Read::default() }] {
        assert_eq!(client.tail(read).all().await.unwrap().events.len(), 3);
    }
}

#[test]
fn a_client_outlives_the_runtime_on_which_it_was_first_used() {
    let runtime = || tokio::runtime::Runtime::new().unwrap();
    let server = runtime();
    let client = Client::connect(&server.block_on(empty())).unwrap();
    for id in 0..2 {
        runtime().block_on(client.append(&one(id))).unwrap();
    }
}

#[tokio::test]
async fn an_unknown_outcome_stays_unknown_after_an_unreachable_server() {
    let (_socket, closed) = closed();
    let client = Client::connect(&format!("{},{closed}", frozen().await)).unwrap();
    let error = client.with_retry_time(CHECK_AFTER * 2).over_http(&append()).await.unwrap_err();
    assert_eq!(error.exit_code(), 5, "{error}");
    assert!(error.message.contains("and then: failed to connect"), "{error}");
}

#[tokio::test(start_paused = true)]
async fn a_request_to_a_single_frozen_server_fails_after_one_attempt() {
    let client = Client::connect(&frozen().await).unwrap();
    let begun = Instant::now();
    assert_eq!(client.read(Read::default()).next().await.unwrap_err().exit_code(), 7);
    assert!((ATTEMPT_TIMEOUT..ATTEMPT_TIMEOUT + SOON).contains(&begun.elapsed()), "{:?}", begun.elapsed());
}

#[tokio::test(start_paused = true)]
async fn appends_that_wait_for_a_batch_have_a_deadline_too() {
    let (client, mut long) = (Client::connect(&frozen().await).unwrap(), one(0));
    long.events[0].kind = "x".repeat(BATCH_BYTES);
    let begun = Instant::now();
    assert!(join_all((0..60).map(|_| client.append(&long))).await.iter().all(Result::is_err));
    assert!(begun.elapsed() < ATTEMPT_TIMEOUT + SOON, "{:?}", begun.elapsed());
}

#[tokio::test(start_paused = true)]
async fn an_exact_time_is_a_deadline() {
    let time = Duration::from_millis(1_500);
    let client = Client::connect(&frozen().await).unwrap().within(time);
    for request in [append(), AnyRequest::Processors(ask::Processors)] {
        let (begun, error) = (Instant::now(), client.over_http(&request).await.unwrap_err());
        assert!(error.message.ends_with("within 1.5 s"), "{error}");
        assert!((time..time * 2).contains(&begun.elapsed()), "{:?}", begun.elapsed());
    }
    let begun = Instant::now();
    assert_eq!(client.read(Read::default()).next().await.unwrap_err().exit_code(), 7);
    assert!((time..time * 2).contains(&begun.elapsed()), "{:?}", begun.elapsed());
}

#[tokio::test]
async fn a_request_with_a_deadline_reports_why_no_server_answered() {
    let (_socket, closed) = closed();
    let client = Client::connect(&closed).unwrap().within(Duration::from_millis(100));
    let error = client.get(ask::Processors).await.unwrap_err();
    assert!(error.message.contains("Connection refused"), "{error}");
}

#[tokio::test]
async fn not_ready_names_the_unresponsive_servers() {
    let (_socket, closed) = closed();
    let servers = format!("{closed},{}", frozen().await);
    let why = Client::connect(&servers).unwrap().not_ready().await.unwrap();
    for word in [&format!("{closed}: Connection refused"), "; http://", "has not answered"] {
        assert!(why.contains(word), "all are named: {why}");
    }
}

/// Refuses each append of a batch, as a server without a majority does, once so many batches have arrived. Notifies of
/// each arrival.
async fn minority(together: usize) -> (String, Arc<Notify>) {
    struct Minority(Barrier, Arc<Notify>);
    impl Service for Minority {
        fn serve<'r>(&'r self, _: &'r AnyRequest) -> Pending<'r, AnyReply> {
            Box::pin(async {
                self.1.notify_one();
                self.0.wait().await;
                Err(ApiError::new(&codes::NO_LEADER, "no majority"))
            })
        }
    }
    let came = Arc::new(Notify::new());
    (serve_small(Arc::new(Minority(Barrier::new(together), came.clone()))).await, came)
}

#[tokio::test]
async fn batches_that_are_refused_together_move_to_the_next_server_once() {
    let ((refuses, came), next) = (minority(2).await, empty().await);
    let client = Client::connect(&format!("{refuses},{next}")).unwrap().with_retry_time(Duration::ZERO);
    let request = append::Request::default();
    let second = async {
        // The first one is in flight, so this one gets its own batch.
        came.notified().await;
        client.append(&request).await
    };
    let (first, second) = tokio::join!(client.append(&request), second);
    assert!(first.is_err() && second.is_err());
    assert_eq!(client.server(), next, "and not back to the server that refused them");
}

#[tokio::test]
async fn an_unknown_outcome_of_a_batch_stays_unknown_after_a_refusal() {
    let (silent, came) = minority(2).await;
    let exits = proxy(&silent, u64::MAX, false, came.notified_owned()).await;
    let client = Client::connect(&format!("{exits},{}", minority(1).await.0)).unwrap();
    let error = client.with_retry_time(CHECK_AFTER / 4).append(&append::Request::default()).await.unwrap_err();
    assert_eq!(error.exit_code(), 5, "{error}");
}

#[tokio::test]
async fn p10_appends_with_conditions_take_a_limited_number_of_connections() {
    /// Counts the appends that it has at the same time.
    struct Slow(parking_lot::Mutex<(usize, usize)>);
    impl Service for Slow {
        fn serve<'r>(&'r self, _: &'r AnyRequest) -> Pending<'r, AnyReply> {
            Box::pin(async {
                let count = |(now, most): &mut (usize, usize)| (*now, *most) = (*now + 1, (*now + 1).max(*most));
                count(&mut self.0.lock());
                tokio::time::sleep(Duration::from_millis(200)).await;
                self.0.lock().0 -= 1;
                Ok(AnyReply::Append(Appended { first: Position(0), next: Position(1), repeated: false }))
            })
        }
    }
    let slow = Arc::new(Slow(parking_lot::Mutex::default()));
    let client = Client::connect(&serve_small(slow.clone()).await).unwrap();
    let request = append::Request { conditions: vec![append::Condition::default()], ..one(0) };
    assert!(join_all((0..3 * LONE_APPENDS_MAX).map(|_| client.append(&request))).await.iter().all(Result::is_ok));
    assert!(slow.0.lock().1 <= LONE_APPENDS_MAX);
}

#[tokio::test]
async fn an_append_that_ends_its_stream_fails_no_other_of_its_batch() {
    let client = Client::connect(&empty().await).unwrap();
    let expect = append::Expect { stream: "s".into(), at: append::Expected::NoStream };
    let (wrong, right) = (append::Request { expect: vec![expect; 140_000], ..one(0) }, one(1));
    let batch = [&wrong, &right].map(requests::append).concat().into();
    let answers = client.append_to(&client.server(), None, batch, 2).await.unwrap();
    let may_repeat: Vec<_> = answers.iter().map(|answer| answer.as_ref().unwrap_err().may_repeat()).collect();
    assert_eq!(may_repeat, [false, true], "{answers:?}");
}
