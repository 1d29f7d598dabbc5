//! The limits of groups and of the queue. What a group stores is tested with a server, in `node/tests/stores/`.

use std::future::pending;

use sqlx::postgres::PgPoolOptions;
use tokio::{net::TcpListener, task::yield_now};

use super::*;
use crate::stores::postgres::database_of;

/// Returns an append of events with this many bytes each.
fn candidate(events: usize, bytes: usize) -> Candidate {
    let event = || Event { id: uuid::Uuid::new_v4(), kind: "t".into(), data: vec![0; bytes], ..Event::default() };
    let request = Request { events: (0..events).map(|_| event()).collect(), ..Request::default() };
    Candidate { request, compared: None }
}

/// Returns the queue of a server that accepts connections and never answers.
async fn queue() -> Arc<Queue> {
    let server = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("postgres://evener@{}/evener", server.local_addr().unwrap());
    tokio::spawn(async move {
        let _server = server;
        pending::<()>().await;
    });
    let pool = PgPoolOptions::new().acquire_timeout(2 * GROUP_TIME_MAX).connect_lazy(&url).unwrap();
    Arc::new(Queue::new(database_of(pool)))
}

/// Returns the sizes of the groups into which appends with these numbers of events, of so many bytes, are divided.
async fn groups(appends: &[usize], bytes: usize) -> Vec<usize> {
    let (queue, context) = (queue().await, ContextId::DEFAULT);
    let mut answers = Vec::new();
    for events in appends {
        let candidate = candidate(*events, bytes);
        let room = queue.room.clone().acquire_many_owned(1).await.unwrap();
        let (caller, answer) = oneshot::channel();
        let bytes = super::bytes(&candidate.request);
        queue.add(context, Waiting { candidate, caller, bytes, _room: room });
        answers.push(answer);
    }
    let mut service = Service { queue, context, has_ended: false };
    std::iter::from_fn(|| service.next_group()).map(|group| group.len()).collect()
}

#[tokio::test]
async fn groups_are_limited_in_events_and_bytes() {
    assert_eq!(groups(&[1; 100], 0).await, [100]);
    assert_eq!(groups(&[1_000, 1_000, 1_000, 1], 0).await, [2, 2]);
    assert_eq!(groups(&[1, GROUP_EVENTS_MAX + 1, 1], 0).await, [1, 1, 1]);
    assert_eq!(groups(&[1; 5], GROUP_BYTES_MAX / 2 - 4 * EVENT_BYTES).await, [2, 2, 1]);
    assert_eq!(groups(&[1; 2], 2 * GROUP_BYTES_MAX).await, [1, 1]);
}

#[tokio::test(start_paused = true)]
async fn a_server_that_does_not_answer_leaves_the_outcome_unknown_and_callers_waiting_in_turn() {
    const BYTES: usize = WAITING_BYTES_MAX / 4;
    let queue = queue().await;
    let appends: Vec<_> = (0..5)
        .map(|_| {
            let queue = queue.clone();
            tokio::spawn(async move { queue.append(candidate(1, BYTES - 4 * EVENT_BYTES)).await })
        })
        .collect();
    yield_now().await;
    assert!(queue.room.available_permits() < BYTES / 2, "the fifth waits for room");
    for append in appends {
        let error = append.await.unwrap().unwrap_err();
        assert!(error.is(&codes::OUTCOME_UNKNOWN), "{error}");
    }
    assert_eq!(queue.room.available_permits(), WAITING_BYTES_MAX);
}
