//! Concurrent appends to a database, which are stored in groups.

use std::time::Duration;

use evener::{
    Criteria, Criterion, Position, RawEvent, Revision, codes,
    error::ApiError,
    stores::{
        EventStore, PostgresStore, Read,
        append::{Appended, Condition, Expect, Expected, Request},
    },
};
use evener_core::events::tracking::Tracking;
use sqlx::{PgPool, Postgres as Database, Transaction};
use tokio::{task::JoinHandle, time::interval};

use crate::{event, postgres::Postgres, request};

struct Setup {
    _server: Postgres,
    pool: PgPool,
    store: PostgresStore,
}

impl Setup {
    async fn start() -> Self {
        let server = Postgres::start();
        let pool = PgPool::connect(&server.url()).await.unwrap();
        let store = PostgresStore::new(&pool).await.unwrap();
        Self { _server: server, pool, store }
    }

    /// Appends events in a transaction that stays open, so that all other appends wait.
    async fn hold(&self, events: Vec<RawEvent>) -> Transaction<'static, Database> {
        let mut transaction = self.pool.begin().await.unwrap();
        self.store.append_within(&mut transaction, request(events)).await.unwrap();
        transaction
    }

    /// Begins appends, and waits until all of them wait for the transaction that is open.
    async fn begin(&self, requests: Vec<Request>) -> Vec<JoinHandle<Result<Appended, ApiError>>> {
        let append = |request| {
            let store = self.store.clone();
            tokio::spawn(async move { store.append(request).await })
        };
        let appends = requests.into_iter().map(append).collect();
        let queries = "SELECT count(*) FILTER (WHERE wait_event_type = 'Lock'), count(*) FROM pg_stat_activity
            WHERE state = 'active' AND pid <> pg_backend_pid() AND backend_type = 'client backend'";
        let mut looks = interval(Duration::from_millis(5));
        while sqlx::query_as::<_, (i64, i64)>(queries).fetch_one(&self.pool).await.unwrap() != (1, 1) {
            looks.tick().await;
        }
        appends
    }

    /// Returns how many transactions have stored the events from a position on.
    async fn transactions(&self, from: i64) -> i64 {
        let count = "SELECT count(DISTINCT xmin::text) FROM evener_events WHERE position >= $1";
        sqlx::query_scalar(count).bind(from).fetch_one(&self.pool).await.unwrap()
    }
}

fn taken(id: &str, name: &str) -> Request {
    let tags = vec![format!("name={name}")];
    let criteria = Criteria(vec![Criterion { types: Vec::new(), tags: tags.clone() }]);
    let conditions = vec![Condition { criteria, marker: Position(0) }];
    Request { conditions, ..request([RawEvent { tags, ..event(id, "taken") }]) }
}

fn at_revision(id: &str, at: Expected) -> Request {
    let expect = vec![Expect { stream: "s".into(), at }];
    Request { expect, ..request([RawEvent { stream: Some("s".into()), ..event(id, "t") }]) }
}

fn tracked(id: &str, position: u64) -> Request {
    Request { tracking: Some(Tracking { source: "queue".into(), position }), ..request([event(id, "t")]) }
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn each_append_of_a_group_has_its_own_answer_and_sees_the_earlier_ones() {
    let setup = Setup::start().await;
    let held = setup.hold(vec![event("held", "t")]).await;
    let appends = vec![
        request([event("a", "t")]),
        request([event("a", "t")]),
        at_revision("s0", Expected::NoStream),
        at_revision("s1", Expected::At(Revision(0))),
        at_revision("s2", Expected::At(Revision(0))),
        tracked("q1", 7),
        tracked("q2", 7),
        request([event("a", "other")]),
        request([event("last", "t"), event("last 2", "t")]),
    ];
    let appends = setup.begin(appends).await;
    held.commit().await.unwrap();
    let mut answers = Vec::new();
    for append in appends {
        let answer = append.await.unwrap();
        answers.push(answer.map(|appended| (appended.first.0, appended.repeated)).map_err(|error| error.code));
    }
    let refused = |code: &codes::Code| Err(code.id.into());
    let expect = [
        Ok((1, false)),
        Ok((1, true)),
        Ok((2, false)),
        Ok((3, false)),
        refused(&codes::REVISION),
        Ok((4, false)),
        refused(&codes::TRACKED),
        refused(&codes::OTHER_CONTENT),
        Ok((5, false)),
    ];
    assert_eq!(answers, expect);
    assert_eq!(setup.transactions(1).await, 1);
    let stored = setup.store.read(Read::default()).await.unwrap().events;
    let ids: Vec<_> = stored.iter().map(|stored| stored.event.given_id.as_deref().unwrap()).collect();
    assert_eq!(ids, ["held", "a", "s0", "s1", "q1", "last", "last 2"]);
    assert_eq!((stored[2].revision, stored[3].revision), (Some(Revision(0)), Some(Revision(1))));
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn conditions_see_the_earlier_appends_of_their_group() {
    let setup = Setup::start().await;
    let held = setup.hold(vec![event("held", "t")]).await;
    let appends = setup.begin((0..6).map(|nth| taken(&nth.to_string(), "x")).collect()).await;
    held.commit().await.unwrap();
    let answers = futures::future::join_all(appends).await.into_iter().map(Result::unwrap);
    let refused: Vec<_> = answers.filter_map(Result::err).collect();
    assert_eq!(refused.iter().filter(|error| error.is(&codes::CONDITION)).count(), 5, "{refused:?}");
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn conditions_see_what_others_have_stored_while_the_append_waited() {
    let setup = Setup::start().await;
    // Few events are compared in memory, and more are searched.
    for (name, others) in [("few", 10), ("many", 5_000)] {
        let first = RawEvent { tags: vec![format!("name={name}")], ..event(&format!("first {name}"), "taken") };
        let others = (0..others).map(|nth| event(&format!("{name} {nth}"), "t"));
        let held = setup.hold([first].into_iter().chain(others).collect()).await;
        let appends = setup.begin(vec![taken(name, name), taken(&format!("free {name}"), &format!("no {name}"))]).await;
        held.commit().await.unwrap();
        let [refused, stored] = futures::future::join_all(appends).await.try_into().unwrap();
        assert!(refused.unwrap().unwrap_err().is(&codes::CONDITION), "{name}");
        stored.unwrap().unwrap();
    }
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn the_positions_of_many_sources_only_grow() {
    const SOURCES: usize = 1_100;
    let setup = Setup::start().await;
    for is_first in [true, false] {
        let tracked = |nth: usize| {
            let tracking = Some(Tracking { source: format!("queue {nth}"), position: 5 });
            Request { tracking, ..request([event(&format!("{nth} {is_first}"), "t")]) }
        };
        let appends = (0..SOURCES).map(|nth| setup.store.append(tracked(nth)));
        let answers = futures::future::join_all(appends).await;
        assert!(answers.iter().all(|answer| answer.is_ok() == is_first), "{answers:?}");
    }
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn an_event_that_the_database_refuses_concerns_only_its_own_append() {
    let setup = Setup::start().await;
    let check = "ALTER TABLE evener_events ADD CHECK (type <> 'forbidden')";
    sqlx::query(check).execute(&setup.pool).await.unwrap();
    let held = setup.hold(vec![event("held", "t")]).await;
    let events = [("1", "t"), ("2", "t"), ("3", "forbidden"), ("4", "t")];
    let appends = setup.begin(events.map(|(id, kind)| request([event(id, kind)])).into()).await;
    held.rollback().await.unwrap();
    let answers = futures::future::join_all(appends).await.into_iter().map(Result::unwrap);
    let answers: Vec<_> = answers.map(|answer| answer.map(|appended| appended.first.0)).collect();
    assert!(answers[2].as_ref().unwrap_err().is(&codes::BAD_EVENT), "{answers:?}");
    assert_eq!([&answers[0], &answers[1], &answers[3]].map(|answer| *answer.as_ref().unwrap()), [0, 1, 2]);
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn a_cancelled_append_disturbs_no_other() {
    let setup = Setup::start().await;
    let held = setup.hold(vec![event("held", "t")]).await;
    let request = |nth: u32| request([event(&nth.to_string(), "t")]);
    let in_transaction = setup.begin(vec![request(0)]).await;
    let mut in_queue = setup.begin((1..5).map(request).collect()).await;
    for cancelled in in_transaction.into_iter().chain([in_queue.remove(1)]) {
        cancelled.abort();
        assert!(cancelled.await.unwrap_err().is_cancelled());
    }
    held.rollback().await.unwrap();
    for (append, position) in in_queue.into_iter().zip(1..) {
        assert_eq!(append.await.unwrap().unwrap().first, Position(position));
    }
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn every_caller_learns_that_the_outcome_is_unknown() {
    let setup = Setup::start().await;
    // The connection is lost when the transaction commits.
    let trigger = "
        CREATE FUNCTION lose() RETURNS trigger LANGUAGE plpgsql AS
            $$ BEGIN PERFORM pg_terminate_backend(pg_backend_pid()); RETURN NULL; END $$;
        CREATE CONSTRAINT TRIGGER lose AFTER INSERT ON evener_events DEFERRABLE INITIALLY DEFERRED
            FOR EACH ROW EXECUTE FUNCTION lose()";
    sqlx::raw_sql(trigger).execute(&setup.pool).await.unwrap();
    let requests = || (0..4).map(|nth| request([event(&nth.to_string(), "t")]));
    let appends = futures::future::join_all(requests().map(|request| setup.store.append(request)));
    for answer in appends.await {
        let error = answer.unwrap_err();
        assert!(error.is(&codes::OUTCOME_UNKNOWN), "{error}");
    }
    sqlx::query("DROP TRIGGER lose ON evener_events").execute(&setup.pool).await.unwrap();
    let again = futures::future::join_all(requests().map(|request| setup.store.append(request))).await;
    let positions: Vec<_> = again.into_iter().map(|answer| answer.unwrap().first.0).collect();
    assert_eq!((positions, setup.transactions(0).await), (vec![0, 1, 2, 3], 1));
}
