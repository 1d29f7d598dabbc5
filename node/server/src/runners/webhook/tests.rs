//! Tests with a real server: the requests that it receives, and the verdicts of its responses.

use std::net::SocketAddr;

use axum::{
    Router,
    body::Body,
    extract::State,
    http::{HeaderMap, StatusCode},
    response::{IntoResponse, Redirect, Response},
    routing::post,
};
use evener_core::{
    common::{Epoch, Generation, Position, SegmentId, Timestamp},
    events::{DataKind, Event},
};
use tokio::{net::TcpListener, sync::mpsc};

use super::*;
use crate::{
    cloudevent,
    event::{LogEvent, Stored},
    settings::Value as _,
};

type Requests = mpsc::UnboundedSender<(HeaderMap, Bytes)>;

/// Starts a receiver with a path for each kind of response. Its requests come out of the channel.
async fn receiver() -> (SocketAddr, mpsc::UnboundedReceiver<(HeaderMap, Bytes)>) {
    async fn record(State(requests): State<Requests>, headers: HeaderMap, body: Bytes) {
        requests.send((headers, body)).unwrap();
    }
    async fn hangs(requests: State<Requests>, headers: HeaderMap, body: Bytes) {
        record(requests, headers, body).await;
        std::future::pending::<()>().await;
    }
    async fn endless() -> Response {
        let parts = futures::stream::repeat_with(|| Ok::<_, std::io::Error>(Bytes::from_static(&[b' '; 1_024])));
        (StatusCode::INTERNAL_SERVER_ERROR, Body::from_stream(parts)).into_response()
    }
    async fn broken() -> Response {
        // The pause lets the server send the status before the body fails.
        let fails = futures::stream::once(async {
            tokio::task::yield_now().await;
            Err::<Bytes, _>(std::io::Error::other("broken"))
        });
        Body::from_stream(fails).into_response()
    }
    let (requests, received) = mpsc::unbounded_channel();
    let router = Router::new()
        .route("/", post(record))
        .route("/moved", post(async || Redirect::temporary("/")))
        .route("/skip", post(async || r#"{"error":"no","verdict":"skip"}"#))
        .route(
            "/busy",
            post(async |requests, headers, body| {
                record(requests, headers, body).await;
                (StatusCode::TOO_MANY_REQUESTS, [("retry-after", "600")])
            }),
        )
        .route("/endless", post(endless))
        .route("/broken", post(broken))
        .route("/hangs", post(hangs))
        .with_state(requests);
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    tokio::spawn(async move { axum::serve(listener, router).await });
    (address, received)
}

fn delivery() -> Delivery {
    let event = Event {
        source: "/test".into(),
        kind: "order.paid.v1".into(),
        data_kind: DataKind::Json,
        data: br#"{"n":1}"#.to_vec(),
        ..Event::default()
    };
    Delivery {
        processor: "größe".into(),
        segment: SegmentId(3),
        mask: 15,
        epoch: Epoch(8),
        lent: false,
        attempt: 2,
        is_set_aside: false,
        is_parked: false,
        replaying: true,
        generation: Generation(1),
        replay_context: Some(r#"{"why":"größer"}"#.into()),
        emitted: Default::default(),
        checkpoint: Default::default(),
        transaction: Default::default(),
        guard: Default::default(),
        timing: Default::default(),
        stored: Arc::new(LogEvent::from(Stored {
            position: Position(12),
            revision: None,
            recorded: Timestamp(0),
            event,
        })),
    }
}

fn runner(url: &str, answer_wait: Duration) -> WebhookRunner {
    let secrets = vec![Secret::parse("whsec_MfKQ9r8GKYqrTwjUPD8ILPZIo2LaLaSw").unwrap()];
    let settings = Settings { hosts: vec!["127.0.0.1".into()], secrets, answer_wait };
    WebhookRunner::new((ClusterId::default(), ProcessorId(1)), (url, 1), 1, Arc::new(settings), original())
}

fn original() -> ReadOriginal {
    Box::new(|_| Box::pin(async { Ok(delivery().stored) }))
}

async fn verdict(url: &str) -> Verdict {
    runner(url, Duration::from_secs(30)).run(delivery()).await
}

#[tokio::test]
async fn an_event_is_posted_signed_with_its_delivery() {
    let (address, mut received) = receiver().await;
    let runner = runner(&format!("http://{address}/"), Duration::from_secs(30));
    assert_eq!(runner.run(delivery()).await, Verdict::Handled);
    let (headers, body) = received.recv().await.unwrap();
    let header = |name: &str| headers[name].to_str().unwrap();
    let [processor, segment, mask, epoch, lent, attempt, replaying] =
        ["processor", "segment", "mask", "epoch", "lent", "attempt", "replaying"]
            .map(|name| header(&format!("evener-{name}")));
    assert_eq!((processor, segment, mask, epoch), ("gr%C3%B6%C3%9Fe", "3", "15", "8"));
    assert_eq!((lent, attempt, replaying), ("false", "2", "true"));
    assert_eq!(
        (header("evener-context"), header("content-type")),
        (r#"{"why":"gr\u00f6\u00dfer"}"#, cloudevent::MEDIA_TYPE)
    );
    assert_eq!(body, cloudevent::stored_to_json(&delivery().stored));
    let (id, timestamp) = (header("webhook-id"), header("webhook-timestamp"));
    let signature = runner.0.settings.secrets[0].sign(&[format!("{id}.{timestamp}.").as_bytes(), &body]);
    assert_eq!(header("webhook-signature"), format!("v1,{signature}"));

    let mut id_of = async |delivery: Delivery| {
        assert_eq!(runner.run(delivery).await, Verdict::Handled);
        received.recv().await.unwrap().0["webhook-id"].to_str().unwrap().to_owned()
    };
    assert_eq!(id_of(Delivery { attempt: 3, epoch: Epoch(9), ..delivery() }).await, id, "another attempt");
    assert_ne!(id_of(Delivery { generation: Generation(2), ..delivery() }).await, id, "after another reset");
    assert_eq!(id_of(Delivery { is_set_aside: true, ..delivery() }).await, id, "as a dead letter");
    assert_eq!(id, "ba8be17a-472a-51d4-9998-b79c26a297e4", "as in earlier releases");
}

#[tokio::test]
async fn retry_after_holds_back_all_requests_of_the_segment() {
    let (address, received) = receiver().await;
    let runner = runner(&format!("http://{address}/busy"), Duration::from_secs(30));
    for is_set_aside in [false, false, true] {
        let verdict = runner.run(Delivery { is_set_aside, ..delivery() }).await;
        assert!(matches!(verdict, Verdict::Unable { after: Some(_), .. }), "{verdict:?}");
    }
    assert_eq!(received.len(), 1);
}

#[tokio::test]
async fn a_batch_is_posted_as_an_array() {
    let (address, mut received) = receiver().await;
    let settings = Settings { hosts: vec!["127.0.0.1".into()], secrets: vec![], answer_wait: Duration::from_secs(30) };
    let runner =
        WebhookRunner::new(Default::default(), (&format!("http://{address}/"), 2), 1, Arc::new(settings), original());
    assert_eq!(runner.grouping(), Grouping::Batch(2));
    let mut post = async |deliveries: Vec<Delivery>| {
        assert_eq!(runner.run_batch(deliveries).await, Verdict::Handled);
        let (headers, body) = received.recv().await.unwrap();
        assert_eq!(headers["content-type"], cloudevent::BATCH_MEDIA_TYPE);
        let events: Vec<serde_json::Value> = serde_json::from_slice(&body).unwrap();
        (events.len(), headers["webhook-id"].clone())
    };
    let (events, id) = post(vec![delivery(), delivery()]).await;
    assert_eq!(events, 2);
    assert_eq!(post(vec![delivery(), delivery()]).await, (2, id.clone()), "another attempt");
    let (events, half) = post(vec![delivery()]).await;
    assert_eq!(events, 1, "a dead letter is an array, too");
    assert_ne!(half, id);
}

#[tokio::test]
async fn a_response_is_read_within_bounds_and_not_followed() {
    let (address, mut received) = receiver().await;
    let cause = async |path: &str| match verdict(&format!("http://{address}{path}?key=secret")).await {
        Verdict::Retry { cause, after: None } | Verdict::Unable { cause, after: None } => {
            cause.replace(&format!("http://{address}{path}"), "it")
        }
        other => panic!("{path}: {other:?}"),
    };
    assert_eq!(cause("/moved").await, "it answered 307 Temporary Redirect; redirects are not followed");
    assert!(received.try_recv().is_err(), "the redirect leads here");
    assert_eq!(cause("/endless").await, "it answered 500 Internal Server Error");
    assert_eq!(verdict(&format!("http://{address}/broken")).await, Verdict::Handled);
    assert_eq!(verdict(&format!("http://{address}/skip")).await, Verdict::Skip { cause: "no".into() });
    let hangs = tokio::spawn(runner(&format!("http://{address}/hangs"), Duration::from_secs(30)).run(delivery()));
    received.recv().await.unwrap();
    // The receiver has the request. From here on the paused clock advances whenever all tasks are idle.
    tokio::time::pause();
    let hangs = hangs.await.unwrap();
    assert!(matches!(&hangs, Verdict::Retry { cause, .. } if cause.contains("within 30s, its deadline")), "{hangs:?}");
}

#[tokio::test]
async fn a_receiver_that_cannot_be_reached_is_not_the_fault_of_an_event() {
    let free = std::net::TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap();
    let why = async |url: &str| match verdict(url).await {
        Verdict::Unable { cause, .. } => cause,
        other => panic!("{url}: {other:?}"),
    };
    let refused = why(&format!("http://{free}/")).await;
    assert!(refused.starts_with(&format!("http://{free}/ cannot be reached: ")), "{refused}");
    let (address, _received) = receiver().await;
    assert!(why(&format!("https://{address}/")).await.contains("cannot be reached: "), "it does not speak TLS");
    let silent = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("https://{}/", silent.local_addr().unwrap());
    let answer = runner(&url, Duration::from_millis(50)).run(delivery()).await;
    assert!(matches!(answer, Verdict::Unable { .. }), "its TLS does not answer: {answer:?}");
    let unlisted = format!("localhost:{}", address.port());
    assert!(why(&format!("http://{unlisted}/")).await.contains(&format!("without {unlisted} in --webhook-hosts")));
    assert!(why("nowhere").await.contains("it must be a URL like"));
}
