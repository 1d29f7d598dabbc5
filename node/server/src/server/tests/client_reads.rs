//! Reads and tails as clients make them: the library's over gRPC, and browsers by server-sent events.

use std::time::Duration;

use evener_core::{
    common::ContextId,
    events::{Criteria, Criterion},
};
use tokio::time::timeout;

use super::*;
use crate::{
    api::{self, Page},
    event::PackedEvents,
};

#[tokio::test]
async fn a_client_reads_the_same_events_as_json_has() {
    let (small, http) = Http::start().await;
    small.append(&request(0..5).events).unwrap();
    for (query, read) in [
        ("", Read::default()),
        ("?from=1&limit=3", Read { from: Position(1), limit: Some(3), ..Read::default() }),
        ("?backwards=true&limit=3", Read { backwards: true, limit: Some(3), ..Read::default() }),
        ("?from=9", Read { from: Position(9), ..Read::default() }),
    ] {
        let (_, text) = http.ask("GET", &format!("/events{query}"), "").await;
        let (mut reading, mut lines) = (Client::connect(&http.0).unwrap().read(read), String::new());
        while let Some(line) = reading.next().await.unwrap() {
            lines += &match line {
                Line::Event(_, json) | Line::Snapshot(_, json) => json + "\n",
                Line::Progress { next, marker } => format!("{{\"next\":{next},\"marker\":{marker}}}\n"),
            };
        }
        assert_eq!(lines, text, "{query}");
    }
}

#[tokio::test]
async fn a_client_uses_no_connection_of_a_runtime_that_is_not_running() {
    let (_small, http) = Http::start().await;
    let limit = Duration::from_secs(10);
    let in_turn = |client: Client| {
        tokio::task::spawn_blocking(move || {
            let runtimes =
                [(); 2].map(|()| tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap());
            let head = || async { timeout(limit, client.head(ContextId::DEFAULT, api::Consistency::Local)).await };
            runtimes.each_ref().map(|runtime| runtime.block_on(head()).is_ok_and(|head| head.is_ok()))
        })
    };
    let ask = async || in_turn(Client::connect(&http.0).unwrap()).await.unwrap();
    assert_eq!(stalls::once_within(limit, "two requests", ask).await, [true; 2]);
}

/// A log whose third page and all later ones cannot be read.
struct Damaged(Small);

impl Service for Damaged {
    fn serve<'r>(&'r self, request: &'r AnyRequest) -> Pending<'r, AnyReply> {
        match request {
            AnyRequest::Read(request) if request.read.from >= Position(4) => {
                Box::pin(async { Err(ApiError::new(&codes::UNREADABLE, "a frame is damaged")) })
            }
            _ => self.0.serve(request),
        }
    }
}

#[tokio::test]
async fn an_error_after_the_first_page_ends_the_answer() {
    let damaged = async || {
        let small = Small::default();
        small.append(&request(0..9).events).unwrap();
        serve_small(Arc::new(Damaged(small))).await
    };
    let mut reading = Node::connect(&damaged().await).unwrap().read(Criteria::ANY);
    for next in [2, 4] {
        assert_eq!(reading.next_page().await.unwrap().unwrap().next, Position(next));
    }
    let error = reading.next_page().await.unwrap_err();
    assert!(error.is(&codes::UNREADABLE) && error.message == "a frame is damaged", "{error}");
    let (status, text) = Http(damaged().await, http_client()).ask("GET", "/events", "").await;
    let last: ApiError = serde_json::from_str(text.lines().last().unwrap()).unwrap();
    assert_eq!((status, text.lines().count(), last), (200, 5, error));
}

#[tokio::test]
async fn a_tail_knows_its_position_while_no_event_matches() {
    let (small, http) = Http::start().await;
    let criteria = Criteria(vec![Criterion { types: vec!["t1".into()], tags: vec![] }]);
    let mut tail = Node::connect(&http.0).unwrap().tail(Position(0)).matching(criteria);
    small.append(&request(0..1).events).unwrap();
    while tail.position() < Position(1) {
        assert!(timeout(Duration::from_millis(20), tail.next()).await.is_err(), "no event matches");
    }
    small.append(&request(1..2).events).unwrap();
    assert_eq!(tail.next().await.unwrap().position, Position(1));
    assert_eq!(tail.position(), Position(2));
}

#[tokio::test]
async fn a_tail_continues_after_the_last_event_id() {
    let (small, http) = Http::start().await;
    small.append(&request(0..5).events).unwrap();
    let (_, first) = http.ask("GET", "/events/tail?limit=2", "").await;
    let id = first.lines().rev().find_map(|line| line.strip_prefix("id: ")).unwrap();
    let again = http.1.get(format!("{}/events/tail?limit=2", http.0)).header("last-event-id", id);
    let all = first.clone() + &again.send().await.unwrap().text().await.unwrap();
    let position = |line: &str| serde_json::from_str::<Value>(line.strip_prefix("data: ")?).ok()?["position"].as_u64();
    assert_eq!(all.lines().filter_map(position).collect::<Vec<_>>(), [0, 1, 2, 3]);
}

#[tokio::test]
async fn a_node_that_stops_ends_its_streams_of_appends_without_an_unknown_outcome() {
    let small = Arc::new(Small::default());
    let gate = gate(small.clone(), RemoteWorkers::default());
    let (stop, url) = (gate.stop.clone(), serve_router(crate::server::router(gate)).await);
    let client = Client::connect(&url).unwrap().with_retry_time(Duration::ZERO);
    client.append(&request(0..1)).await.unwrap();
    stop.cancel();
    let error = client.append(&request(1..2)).await.unwrap_err();
    assert!(error.is(&codes::STOPPING) && small.events() == 1, "{error}");
}

/// A log whose first event was written by a newer build.
struct Newer(Small);

impl Service for Newer {
    fn serve<'r>(&'r self, request: &'r AnyRequest) -> Pending<'r, AnyReply> {
        const FLAGS: usize = 45;
        Box::pin(async move {
            let AnyReply::Read(page) = self.0.serve(request).await? else { panic!("this test only reads") };
            let mut bytes = page.events.into_bytes().to_vec();
            if bytes.first() == Some(&0) {
                bytes[FLAGS] = 0xff;
            }
            Ok(AnyReply::Read(Page { events: PackedEvents::from_bytes(bytes.into()).unwrap(), ..page }))
        })
    }
}

#[tokio::test]
async fn no_reader_continues_after_a_page_that_it_cannot_decode() {
    let small = Small::default();
    small.append(&request(0..5).events).unwrap();
    let gate = gate(Arc::new(Newer(small)), RemoteWorkers::default());
    let url = serve_router(crate::server::router(gate)).await;
    let (node, mut lines) = (Node::connect(&url).unwrap(), Client::connect(&url).unwrap().read(Read::default()));
    let (mut reading, mut tail) = (node.read(Criteria::ANY), node.tail(Position(0)));
    for _ in 0..2 {
        for error in [reading.next_page().await.err(), tail.next().await.err(), lines.next().await.err()] {
            assert!(error.unwrap().message.contains("newer build"));
        }
    }
}
