use std::sync::Arc;

use http_body_util::BodyExt;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt, DuplexStream, duplex},
    net::TcpStream,
    time::{Duration, Instant},
};

use super::*;
use crate::process::open_files::{CONNECTIONS_MAX, connections_max};
use crate::server::{
    body::{BODY_BYTES_PER_SECOND_MIN, BODY_PAUSE_MAX},
    tests::{Small, router as router_of},
};

/// Returns the server's routes, and `/ticks`, whose answer gains a line every second.
fn router() -> axum::Router {
    let tick = async |()| {
        tokio::time::sleep(Duration::from_secs(1)).await;
        Some((Ok::<_, std::convert::Infallible>("tick\n\n"), ()))
    };
    let ticks = async move || axum::body::Body::from_stream(futures::stream::unfold((), tick));
    router_of(Arc::new(Small::default())).route("/ticks", axum::routing::get(ticks))
}

/// The client's end of a connection.
struct TestClient {
    stream: DuplexStream,
    begun: Instant,
}

impl TestClient {
    fn new() -> Self {
        let (stream, ours) = duplex(1 << 16);
        tokio::spawn(connection(ours, RequestOrigin::default(), router(), Http2::DEFAULT, CancellationToken::new()));
        Self { stream, begun: Instant::now() }
    }

    async fn say(&mut self, text: &str) {
        self.stream.write_all(text.as_bytes()).await.unwrap();
    }

    /// Returns everything received until the connection is closed, and the time until then.
    async fn receive(&mut self) -> (String, Duration) {
        let mut received = String::new();
        self.stream.read_to_string(&mut received).await.unwrap();
        (received, self.begun.elapsed())
    }

    /// Returns the answer up to and including `end`.
    async fn receive_until(&mut self, end: &str) -> String {
        let mut received = Vec::new();
        while !String::from_utf8_lossy(&received).contains(end) {
            let byte = self.stream.read_u8().await;
            received.push(byte.unwrap_or_else(|_| panic!("{} ended", String::from_utf8_lossy(&received))));
        }
        String::from_utf8(received).unwrap()
    }
}

#[tokio::test(start_paused = true)]
async fn p10_a_connection_without_a_complete_head_is_closed() {
    for half in ["", "GET /livez HTTP/1.1\r\nhost: localhost\r\nx-more: "] {
        let mut client = TestClient::new();
        client.say(half).await;
        let (received, after) = client.receive().await;
        assert!(!received.contains("200") && after >= HEAD_WAIT && after < HEAD_WAIT * 2, "{after:?}: {received}");
    }
}

#[tokio::test(start_paused = true)]
async fn p10_a_head_that_is_too_long_is_refused() {
    let mut client = TestClient::new();
    client.say("GET /livez HTTP/1.1\r\nx-long: ").await;
    // The server stops reading before the end.
    let _ = client.stream.write_all(&[b'x'; 2 * HEAD_BYTES_MAX]).await;
    let (received, after) = client.receive().await;
    assert!(received.starts_with("HTTP/1.1 431") && after < HEAD_WAIT, "{after:?}: {received}");
}

#[tokio::test(start_paused = true)]
async fn only_a_refusal_that_leaves_the_body_unread_announces_the_end_of_the_connection() {
    let mut client = TestClient::new();
    for body in ["content-length: 1\r\n\r\n[", "transfer-encoding: chunked\r\n\r\n1\r\n[\r\n0\r\n\r\n"] {
        client.say(&format!("POST /events HTTP/1.1\r\nhost: localhost\r\n{body}")).await;
        let received = client.receive_until("}\n").await;
        assert!(received.contains("HTTP/1.1 400") && !received.contains("connection: close"), "{received}");
    }
    client.say("PATCH /events HTTP/1.1\r\nhost: localhost\r\ncontent-length: 2\r\n\r\n").await;
    let (received, _) = client.receive().await;
    assert!(received.contains("HTTP/1.1 405") && received.contains("connection: close"), "{received}");
}

#[tokio::test(start_paused = true)]
async fn p10_a_body_that_pauses_is_refused() {
    let mut client = TestClient::new();
    client.say("POST /events HTTP/1.1\r\nhost: localhost\r\ncontent-length: 4000000\r\n\r\n{\"events\":[").await;
    let (received, after) = client.receive().await;
    assert!(received.starts_with("HTTP/1.1 408") && received.contains("EV0108"), "{received}");
    assert!(after >= BODY_PAUSE_MAX && after < BODY_PAUSE_MAX * 2, "{after:?}");
}

#[tokio::test(start_paused = true)]
async fn p10_a_grpc_request_without_its_message_is_refused() {
    let mut client = TestClient::new();
    let head = "host: localhost\r\ncontent-type: application/grpc\r\ncontent-length: 9\r\n\r\n";
    client.say(&format!("POST /evener.v1.Events/Append HTTP/1.1\r\n{head}")).await;
    let (received, after) = client.receive().await;
    assert!(received.contains("grpc-status") && after < BODY_PAUSE_MAX * 2, "{after:?}: {received}");
}

#[tokio::test(start_paused = true)]
async fn a_long_answer_is_sent_in_full_to_a_client_that_reads_slowly() {
    let mut client = TestClient::new();
    let data = "x".repeat(300_000);
    let event = format!(r#"{{"events":[{{"id":"1","source":"s","type":"t","data":"{data}"}}]}}"#);
    let head = format!("host: localhost\r\ncontent-length: {}\r\n\r\n", event.len());
    client.say(&format!("POST /events HTTP/1.1\r\n{head}{event}")).await;
    client.receive_until("\"next\":1").await;
    client.say("GET /events HTTP/1.1\r\nhost: localhost\r\n\r\n").await;
    let (mut received, mut part) = (Vec::new(), [0; 1_024]);
    while !received.ends_with(b"\r\n0\r\n\r\n") {
        tokio::time::sleep(Duration::from_secs(1)).await;
        let bytes = client.stream.read(&mut part).await.unwrap();
        assert!(bytes > 0, "the connection ended after {} bytes", received.len());
        received.extend_from_slice(&part[..bytes]);
    }
    assert!(received.len() > data.len());
}

#[tokio::test(start_paused = true)]
async fn p10_a_body_that_is_too_slow_is_refused() {
    let mut client = TestClient::new();
    client.say("POST /events HTTP/1.1\r\nhost: localhost\r\ncontent-length: 4000000\r\n\r\n").await;
    let (mut reading, mut writing) = tokio::io::split(client.stream);
    let trickle = tokio::spawn(async move {
        while writing.write_all(b" ").await.is_ok() {
            tokio::time::sleep(BODY_PAUSE_MAX / 4).await;
        }
    });
    let mut received = String::new();
    reading.read_to_string(&mut received).await.unwrap();
    let after = client.begun.elapsed();
    assert!(received.contains("EV0108") && after < BODY_PAUSE_MAX * 2, "{after:?}: {received}");
    trickle.abort();
}

#[tokio::test(start_paused = true)]
async fn a_long_body_at_the_minimum_rate_is_accepted() {
    let mut client = TestClient::new();
    let chunks = 20;
    let event = r#"{"events":[{"id":"1","source":"s","type":"t"}]}"#;
    let length = chunks * BODY_BYTES_PER_SECOND_MIN + event.len();
    client.say(&format!("POST /events HTTP/1.1\r\nhost: localhost\r\ncontent-length: {length}\r\n\r\n")).await;
    for _ in 0..chunks {
        tokio::time::sleep(Duration::from_secs(1)).await;
        client.say(&" ".repeat(BODY_BYTES_PER_SECOND_MIN)).await;
    }
    client.say(event).await;
    let received = client.receive_until("\"next\":1").await;
    assert!(received.starts_with("HTTP/1.1 200") && client.begun.elapsed() > BODY_PAUSE_MAX, "{received}");
}

#[tokio::test(start_paused = true)]
async fn a_stream_stays_open_while_the_client_reads() {
    let mut client = TestClient::new();
    client.say("GET /ticks HTTP/1.1\r\nhost: localhost\r\n\r\n").await;
    let mut received = 0;
    while client.begun.elapsed() < HEAD_WAIT * 3 {
        client.receive_until("\n\n\r\n").await;
        received += 1;
    }
    assert!(received > 30, "{received}");
}

#[tokio::test(start_paused = true)]
async fn http2_carries_many_requests_and_is_closed_when_it_is_idle() {
    let (stream, ours) = duplex(1 << 16);
    let serving =
        tokio::spawn(connection(ours, RequestOrigin::default(), router(), Http2::DEFAULT, CancellationToken::new()));
    let (mut client, driving) =
        hyper::client::conn::http2::handshake(TokioExecutor::new(), TokioIo::new(stream)).await.unwrap();
    tokio::spawn(driving);
    let mut get = async |path: &str| {
        let request = Request::get(format!("http://localhost{path}")).body(String::new()).unwrap();
        client.send_request(request).await.unwrap()
    };
    let begun = Instant::now();
    let mut ticks = get("/ticks").await;
    while begun.elapsed() < HEAD_WAIT * 4 {
        assert!(ticks.frame().await.unwrap().is_ok());
    }
    assert_eq!(get("/processors").await.into_body().collect().await.unwrap().to_bytes(), "[]");
    let begun = Instant::now();
    drop(ticks);
    serving.await.unwrap();
    assert!((HEAD_WAIT..HEAD_WAIT * 3).contains(&begun.elapsed()), "{:?}", begun.elapsed());
}

/// The first bytes of an HTTP/2 client: the preface, its settings, and a request of `/ticks`.
fn http2_request() -> Vec<u8> {
    // The method, scheme, path and host, each by its index in the static table of HPACK.
    let head = [&b"\x82\x86\x04\x06/ticks\x01\x09localhost"[..]].concat();
    let frame = [&[0, 0, head.len() as u8, 1, 5, 0, 0, 0, 1], head.as_slice()].concat();
    [&b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0"[..], &frame].concat()
}

#[tokio::test(start_paused = true)]
async fn p10_the_connection_of_an_http2_client_that_answers_no_ping_is_closed() {
    for sent in [http2_request(), http2_request()[..40].to_vec()] {
        let mut client = TestClient::new();
        client.stream.write_all(&sent).await.unwrap();
        let mut received = Vec::new();
        client.stream.read_to_end(&mut received).await.unwrap();
        let after = client.begun.elapsed();
        assert!((HEAD_WAIT..HEAD_WAIT * 3).contains(&after), "{after:?}");
    }
}

/// A server with a maximum of two connections.
struct Narrow {
    address: std::net::SocketAddr,
    stop: CancellationToken,
    serving: tokio::task::JoinHandle<()>,
    metrics: Metrics,
}

impl Narrow {
    async fn start() -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let (address, stop) = (listener.local_addr().unwrap(), CancellationToken::new());
        let (router, metrics) = (router(), Metrics::default());
        let serving = tokio::spawn(serve(listener, None, router, 2, Http2::DEFAULT, metrics.clone(), stop.clone()));
        Self { address, stop, serving, metrics }
    }

    async fn connect(&self) -> TcpStream {
        TcpStream::connect(self.address).await.unwrap()
    }
}

/// Sends a request, and returns the answer up to `end`, or until the connection is closed.
async fn ask(stream: &mut TcpStream, path: &str, end: &str) -> String {
    stream.write_all(format!("GET {path} HTTP/1.1\r\nhost: localhost\r\n\r\n").as_bytes()).await.unwrap();
    let mut received = Vec::new();
    while !received.ends_with(end.as_bytes()) && stream.read_buf(&mut received).await.is_ok_and(|bytes| bytes > 0) {}
    String::from_utf8(received).unwrap()
}

#[tokio::test]
async fn p10_a_connection_beyond_the_maximum_is_refused_and_served_again_once_another_ends() {
    let server = Narrow::start().await;
    let (mut first, mut second) = (server.connect().await, server.connect().await);
    for stream in [&mut first, &mut second] {
        assert!(ask(stream, "/processors", "[]").await.starts_with("HTTP/1.1 200"));
    }
    let received = ask(&mut server.connect().await, "/processors", "never").await;
    assert!(received.starts_with("HTTP/1.1 503") && received.contains("2 connections are already open"), "{received}");
    assert!(received.contains("connection: close"), "{received}");
    let tail = crate::server::tests::http_client().get(format!("http://{}/events/tail", server.address));
    let answer = tail.header("accept", "text/event-stream").send().await.unwrap();
    assert!(answer.status() == 200 && answer.text().await.unwrap().contains("EV0402"), "a browser tries again");
    assert_eq!(server.metrics.connections.get(), 2);
    drop(first);
    while !ask(&mut server.connect().await, "/processors", "[]").await.starts_with("HTTP/1.1 200") {}
    server.stop.cancel();
    server.serving.await.unwrap();
    assert_eq!(second.read(&mut [0]).await.unwrap(), 0, "an idle connection is closed at the end");
}

#[tokio::test]
async fn health_checks_are_answered_beyond_the_maximum_of_connections() {
    let server = Narrow::start().await;
    let mut silent = Vec::new();
    for _ in 0..2 + 2 * RESERVED_MAX {
        silent.push(server.connect().await);
    }
    let received = ask(&mut server.connect().await, "/livez", "never").await;
    assert!(received.starts_with("HTTP/1.1 200") && received.ends_with("alive\n"), "{received}");
    assert!(received.contains("connection: close"), "{received}");
    let received = ask(&mut server.connect().await, "/readyz", "never").await;
    assert!(received.starts_with("HTTP/1.1 503") && received.ends_with("leader: no leader\n"), "{received}");
    let received = ask(&mut server.connect().await, "/healthz?verbose", "never").await;
    assert!(received.contains("ok   storage"), "{received}");
    let received = ask(&mut server.connect().await, "/metrics", "never").await;
    assert!(received.contains("2 connections are already open"), "{received}");
}

#[tokio::test(start_paused = true)]
async fn p10_the_connection_of_a_client_that_reads_nothing_is_closed() {
    let small = Arc::new(Small::default());
    let event = format!(r#"{{"events":[{{"id":"1","source":"s","type":"t","data":"{}"}}]}}"#, "x".repeat(900_000));
    let (stream, ours) = duplex(1 << 10);
    let serving = tokio::spawn(connection(
        ours,
        RequestOrigin::default(),
        router_of(small),
        Http2::DEFAULT,
        CancellationToken::new(),
    ));
    let (mut reading, mut writing) = tokio::io::split(stream);
    let head = format!("POST /events HTTP/1.1\r\nhost: localhost\r\ncontent-length: {}\r\n\r\n", event.len());
    writing.write_all((head + &event + "GET /events HTTP/1.1\r\nhost: localhost\r\n\r\n").as_bytes()).await.unwrap();
    let begun = Instant::now();
    serving.await.unwrap();
    assert!((WRITE_WAIT..WRITE_WAIT * 2).contains(&begun.elapsed()), "{:?}", begun.elapsed());
    let mut received = Vec::new();
    reading.read_to_end(&mut received).await.unwrap();
    assert!(received.len() <= 1 << 10, "only what fits the buffer was sent: {}", received.len());
}

#[test]
fn half_of_the_files_are_left_to_the_log() {
    assert!((1..=CONNECTIONS_MAX).contains(&connections_max()));
}
