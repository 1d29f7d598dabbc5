//! Checks of reads and tails.

use std::{sync::Arc, time::Duration};

use evener::{
    Criteria, Criterion, Position, RawEvent,
    stores::{EventStore, Read},
};
use tokio::time::timeout;

use super::{event, request};
use super::{head, read_all};

fn of_types(types: &[&str]) -> Criteria {
    let types = types.iter().map(|kind| (*kind).to_owned()).collect();
    Criteria(vec![Criterion { types, tags: Vec::new() }])
}

pub(super) async fn a_read_returns_what_it_selects(store: &dyn EventStore) {
    let of = |nth: usize| {
        let (kind, stream) = (["s.a", "s.b", "s.c"][nth % 3], format!("s{}", nth % 2));
        let tags = vec![format!("half={}", nth / 6), "s".into()];
        RawEvent { stream: Some(stream), tags, ..event(&format!("select-{nth}"), kind) }
    };
    let first = store.append(request((0..12).map(of).collect::<Vec<_>>())).await.unwrap().first.0;
    let end = head(store).await;
    let tagged = |types: &[&str], tags: &[&str]| Criterion {
        types: types.iter().map(|kind| (*kind).into()).collect(),
        tags: tags.iter().map(|tag| (*tag).into()).collect(),
    };
    let here = Read { from: Position(first), ..Read::default() };
    for (read, expect) in [
        (Read { criteria: of_types(&["s.a", "s.c"]), limit: Some(3), ..here.clone() }, vec![0, 2, 3]),
        (Read { criteria: Criteria(vec![tagged(&["s.a"], &["half=1"])]), ..here.clone() }, vec![6, 9]),
        (Read { criteria: Criteria(vec![tagged(&[], &["half=1", "half=0"])]), ..here.clone() }, vec![]),
        (
            Read {
                criteria: Criteria(vec![tagged(&["s.a"], &["half=1"]), tagged(&["s.b"], &["half=0", "s"])]),
                ..Read::default()
            },
            vec![1, 4, 6, 9],
        ),
        (Read { stream: Some("s1".into()), from: Position(first + 6), ..Read::default() }, vec![7, 9, 11]),
        (Read { to: Some(Position(first + 2)), ..here.clone() }, vec![0, 1]),
        (Read { backwards: true, limit: Some(2), stream: Some("s0".into()), ..Read::default() }, vec![10, 8]),
        (
            Read { backwards: true, to: Some(Position(first + 4)), criteria: of_types(&["s.a"]), ..here.clone() },
            vec![3, 0],
        ),
        (Read { from: end, ..Read::default() }, vec![]),
        (Read { limit: Some(0), ..here }, vec![]),
    ] {
        let page = read_all(store, read.clone()).await;
        let found: Vec<u64> = page.events.iter().map(|stored| stored.position.0 - first).collect();
        assert_eq!(found, expect, "{read:?}");
    }
    let beyond = store.read(Read { from: Position(end.0 + 5), ..Read::default() }).await.unwrap();
    assert_eq!((beyond.events.len(), beyond.marker), (0, end));
}

pub(super) async fn the_pages_of_a_read_are_one_view(store: &dyn EventStore) {
    const EVENTS: u64 = 1_100;
    let first = head(store).await;
    for part in 0..11 {
        let events = (0..EVENTS / 11).map(|nth| event(&format!("page-{part}-{nth}"), "p"));
        store.append(request(events.collect::<Vec<_>>())).await.unwrap();
    }
    for backwards in [false, true] {
        let page = store.read(Read { from: first, limit: Some(700), backwards, ..Read::default() }).await.unwrap();
        let to = page.to;
        store.append(request([event(&format!("later {backwards}"), "p")])).await.unwrap();
        let rest = match backwards {
            false => Read { from: page.next, to: Some(to), ..Read::default() },
            true => Read { from: first, to: Some(page.next), backwards, ..Read::default() },
        };
        let rest = read_all(store, rest).await;
        let mut positions: Vec<u64> = page.events.iter().chain(&rest.events).map(|stored| stored.position.0).collect();
        if backwards {
            positions.reverse();
        } else {
            assert_eq!(rest.marker, to);
        }
        assert_eq!(positions, (first.0..to.0).collect::<Vec<_>>());
    }
}

pub(super) async fn a_tail_returns_new_events(store: Arc<dyn EventStore>) {
    // A tail that is not notified is late in every round; a stall of the machine delays only some.
    for round in 0..5 {
        if time_to_follow(store.clone(), round).await < Duration::from_secs(4) {
            return;
        }
    }
    panic!("a tail returns only after its timeout");
}

/// Appends events, and returns how much later a tail has them.
async fn time_to_follow(store: Arc<dyn EventStore>, round: u32) -> Duration {
    let from = head(&*store).await;
    let follower = store.clone();
    let mut following = tokio::spawn(async move {
        let mut read = Read { from, criteria: of_types(&["followed"]), ..Read::default() };
        let mut found = Vec::new();
        while found.len() < 3 {
            let page = follower.tail(read.clone()).await.unwrap();
            found.extend(page.events.into_iter().map(|stored| stored.event.given_id.unwrap()));
            (read.from, read.continues) = (page.next.max(read.from), true);
        }
        found
    });
    assert!(timeout(Duration::from_millis(300), &mut following).await.is_err(), "it waits for events");
    for (id, kind) in [("t0", "followed"), ("t1", "ignored"), ("t2", "followed"), ("t3", "followed")] {
        store.append(request([event(&format!("{id}-{round}"), kind)])).await.unwrap();
        tokio::task::yield_now().await;
    }
    let appended = tokio::time::Instant::now();
    let found = timeout(Duration::from_secs(90), following).await.expect("it gets the events").unwrap();
    assert_eq!(found, ["t0", "t2", "t3"].map(|id| format!("{id}-{round}")));
    appended.elapsed()
}
