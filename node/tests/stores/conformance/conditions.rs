//! Checks of conditions and expectations.

use std::{collections::BTreeMap, sync::Arc};

use evener::{
    Criteria, Criterion, Position, RawEvent, Revision, codes,
    stores::{
        EventStore, Read,
        append::{Condition, Expect, Expected, Request},
    },
};

use super::{event, request};
use super::{head, read_all};

fn criterion(types: &[&str], tags: &[&str]) -> Criterion {
    let texts = |texts: &[&str]| texts.iter().map(|text| (*text).to_owned()).collect();
    Criterion { types: texts(types), tags: texts(tags) }
}

fn tagged(id: &str, kind: &str, tags: &[&str]) -> RawEvent {
    RawEvent { tags: criterion(&[], tags).tags, ..event(id, kind) }
}

pub(super) async fn each_condition_has_its_own_marker_and_names_the_conflicting_event(store: &dyn EventStore) {
    let events = [
        tagged("c0", "c.opened", &["account=1", "branch=n"]),
        tagged("c1", "c.closed", &["account=1"]),
        tagged("c2", "c.opened", &["account=2", "branch=n"]),
    ];
    let first = store.append(request(events)).await.unwrap().first.0;
    let before = head(store).await;
    let condition = |items: &[&Criterion], marker: u64| {
        let criteria = Criteria(items.iter().map(|item| (*item).clone()).collect());
        Condition { criteria, marker: Position(marker) }
    };
    let attempt = async |id: &str, conditions: Vec<Condition>| {
        store.append(Request { conditions, ..request([event(id, "c.other")]) }).await
    };
    let branch = criterion(&["c.opened"], &["branch=n"]);
    let both = criterion(&[], &["account=1", "branch=n"]);
    for (conditions, expect) in [
        (vec![condition(&[&branch], 0)], (0, first + 2, "c.opened")),
        (vec![condition(&[&both], 0)], (0, first, "c.opened")),
        (vec![condition(&[&both], first + 1), condition(&[&both], first)], (1, first, "c.opened")),
        (vec![condition(&[&both, &criterion(&["c.closed"], &[])], 0)], (0, first + 1, "c.closed")),
        (vec![condition(&[], first + 2)], (0, first + 2, "c.opened")),
    ] {
        let error = attempt("refused", conditions.clone()).await.unwrap_err();
        assert!(error.is(&codes::CONDITION), "{error}");
        let conflict = error.conflict.as_deref().unwrap();
        let found = (conflict.condition.unwrap(), conflict.position.unwrap(), conflict.kind.as_deref().unwrap());
        assert_eq!(found, expect, "{conditions:?}");
        assert!(error.message.contains(&format!("position {}", expect.1)), "{error}");
    }
    assert_eq!(head(store).await, before);
    let held = vec![
        condition(&[&criterion(&["c.closed"], &["account=2"]), &criterion(&["c.unknown"], &[])], 0),
        condition(&[&branch], first + 3),
        condition(&[&both], first + 1),
        condition(&[], before.0),
    ];
    assert_eq!(attempt("accepted", held).await.unwrap().first, before);
}

pub(super) async fn a_stream_is_expected_at_a_revision(store: &dyn EventStore) {
    let attempt = async |id: &str, at: Expected| {
        let expect = vec![Expect { stream: "expected".into(), at }];
        let event = RawEvent { stream: Some("expected".into()), ..event(id, "e") };
        store.append(Request { expect, ..request([event]) }).await
    };
    let refused = async |at: Expected, actual: Option<u64>| {
        let error = attempt("refused", at).await.unwrap_err();
        assert!(error.is(&codes::REVISION), "{error}");
        let conflict = error.conflict.as_deref().unwrap();
        assert_eq!((conflict.stream.as_deref(), conflict.revision), (Some("expected"), actual), "{at:?}");
    };
    refused(Expected::At(Revision(0)), None).await;
    attempt("e0", Expected::NoStream).await.unwrap();
    refused(Expected::NoStream, Some(0)).await;
    refused(Expected::At(Revision(1)), Some(0)).await;
    attempt("e1", Expected::At(Revision(0))).await.unwrap();
    refused(Expected::At(Revision(0)), Some(1)).await;
    attempt("e2", Expected::Any).await.unwrap();
    attempt("e3", Expected::At(Revision(2))).await.unwrap();
}

pub(super) async fn a_marker_beyond_the_head_is_refused(store: &dyn EventStore) {
    let marker = head(store).await.next();
    let conditions = vec![Condition { criteria: Criteria::ANY, marker }];
    let error = store.append(Request { conditions, ..request([event("ahead", "a")]) }).await.unwrap_err();
    assert!(error.is(&codes::MARKER_AHEAD), "{error}");
}

/// Writers compete for names; each may be taken once. They use two handles on one store.
pub(crate) async fn of_concurrent_appends_on_one_condition_one_is_stored(stores: [Arc<dyn EventStore>; 2]) {
    const WRITERS: usize = 12;
    const NAMES: usize = 15;
    let first = head(&*stores[0]).await;
    let writers = (0..WRITERS).map(|writer| {
        let store = stores[writer % 2].clone();
        tokio::spawn(async move {
            let mut taken = Vec::new();
            for name in 0..NAMES {
                let tag = format!("name={name}");
                let id = format!("{tag} by {writer}");
                let mut event = tagged(&id, "name.taken", &[&tag]);
                event.stream = Some(format!("writer-{writer}"));
                let criteria = Criteria(vec![criterion(&["name.taken"], &[&tag])]);
                let conditions = vec![Condition { criteria, marker: Position(0) }];
                let attempt = Request { conditions, ..request([event]) };
                match store.append(attempt.clone()).await {
                    Ok(appended) => taken.push((name, appended.first.0)),
                    Err(error) => assert!(error.is(&codes::CONDITION), "{error}"),
                }
            }
            taken
        })
    });
    let mut taken = BTreeMap::new();
    for writer in futures::future::join_all(writers).await {
        for (name, position) in writer.unwrap() {
            assert_eq!(taken.insert(name, position), None, "the name {name} was taken twice");
        }
    }
    assert_eq!(taken.len(), NAMES);
    let read = read_all(&*stores[1], Read { from: first, ..Read::default() }).await;
    let positions: Vec<u64> = read.events.iter().map(|stored| stored.position.0).collect();
    assert_eq!(positions, (first.0..first.0 + NAMES as u64).collect::<Vec<_>>(), "without gaps");
    let mut revisions = BTreeMap::<_, u64>::new();
    for stored in &read.events {
        let next = revisions.entry(stored.event.stream.clone()).or_default();
        assert_eq!(stored.revision, Some(Revision(*next)));
        *next += 1;
    }
}
