//! Stores and their processors behind a pooler, in several schemas, and with pools that the program configures.

use evener::{ContextId, stores::Read};
use sqlx::{AssertSqlSafe, Executor, postgres::PgPoolOptions};

use super::*;
use crate::{conformance, event, request};

/// What sqlx needs of PgBouncer. Sessions are used in turn, so consecutive transactions get different ones.
const POOLER: &str = "ignore_startup_parameters = extra_float_digits, options\nserver_round_robin = 1";

/// Returns a pool whose `after_connect` sets this `search_path`.
fn with_path(url: &str, path: &str) -> PgPool {
    let set = format!("SET search_path = {path}");
    let options = PgPoolOptions::new().after_connect(move |connection, _| {
        let set = AssertSqlSafe(set.clone());
        Box::pin(async move { connection.execute(set).await.map(drop) })
    });
    options.connect_lazy(url).unwrap()
}

async fn head(pool: &PgPool) -> u64 {
    PostgresStore::new(pool).await.unwrap().head(ContextId::DEFAULT).await.unwrap().0
}

impl Database {
    async fn count(&self, rows: &str) -> i64 {
        sqlx::query_scalar(AssertSqlSafe(format!("SELECT count(*) FROM {rows}"))).fetch_one(&self.pool).await.unwrap()
    }

    async fn wait_for_row(&self, rows: &str) {
        let mut looks = tokio::time::interval(Duration::from_millis(20));
        let found = async {
            while self.count(rows).await == 0 {
                looks.tick().await;
            }
        };
        timeout(LONG, found).await.unwrap_or_else(|_| panic!("no row in {rows}"));
    }

    /// Waits until a program has renewed its lease.
    async fn wait_for_renewal(&self, schema: &str) {
        self.pool.execute("CREATE TABLE renewed ()").await.unwrap();
        let trigger = format!(
            "CREATE FUNCTION note() RETURNS trigger LANGUAGE plpgsql AS
                'BEGIN INSERT INTO public.renewed DEFAULT VALUES; RETURN NULL; END';
            CREATE TRIGGER note AFTER UPDATE ON {schema}.evener_programs FOR EACH ROW EXECUTE FUNCTION note()"
        );
        self.pool.execute(AssertSqlSafe(trigger)).await.unwrap();
        self.wait_for_row("renewed").await;
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL and PgBouncer"]
async fn a_store_behind_a_pooler_with_default_settings_conforms() {
    let server = Postgres::start();
    let pooler = server.pooler("");
    conformance::check(Arc::new(PostgresStore::connect(&pooler.url()).await.unwrap())).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL and PgBouncer"]
async fn concurrent_reads_behind_a_pooler_get_their_own_rows() {
    let database = Database::start().await;
    database.append(0..8, 0).await;
    let pooler = database.server.pooler(POOLER);
    for cache in [0, 100] {
        let pool = PgPool::connect_lazy(&format!("{}&statement-cache-capacity={cache}", pooler.url())).unwrap();
        let store = PostgresStore::new(&pool).await.unwrap();
        let reader = async |from| {
            for _ in 0..20 {
                let page = store.read(Read { from, limit: Some(1), ..Read::default() }).await.unwrap();
                assert_eq!(page.events[0].position, from);
            }
        };
        futures::future::join_all((0..8).map(Position).map(reader)).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL and PgBouncer"]
async fn processors_behind_a_pooler_hand_over_and_are_exact() {
    let database = Database::start().await;
    database.pool.execute("CREATE TABLE posted (key BIGINT, nth BIGINT)").await.unwrap();
    let pooler = database.server.pooler(POOLER);
    let run = async || {
        let pool = PgPool::connect_lazy(&format!("{}&statement-cache-capacity=0", pooler.url())).unwrap();
        // With this lease, only the listener tells a program that it has to hand over.
        let store = PostgresStore::new(&pool).await.unwrap().lease(10 * LONG);
        let doubling = store.run(Processor::new("doubling").on(double).segments(4)).await.unwrap();
        [doubling, store.run(Processor::new("posting").on(post).segments(4).with_state(pool)).await.unwrap()]
    };
    let first = run().await;
    database.append(0..20, 0).await;
    caught_up(&first[1]).await;
    let second = run().await;
    database.append(0..20, 1).await;
    database.wait_for_shares("posting", &[2, 2]).await;
    futures::future::join_all(first.map(RunningProcessor::stop)).await;
    database.append(0..20, 2).await;
    for running in second {
        caught_up(&running).await;
        running.stop().await;
    }
    assert_eq!(database.count("posted").await, 60);
    assert_eq!(database.count("(SELECT DISTINCT * FROM posted) AS once").await, 60);
    for key in 0..20 {
        assert_eq!(database.doubled(key).await, [0, 2, 4]);
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL and PgBouncer"]
async fn a_pooler_does_not_mix_up_schemas() {
    let database = Database::start().await;
    database.append(0..3, 0).await;
    database.pool.execute("CREATE SCHEMA b").await.unwrap();
    let pooler = database.server.pooler(POOLER);
    let a = PostgresStore::connect(&pooler.url()).await.unwrap();
    let b = PostgresStore::connect(&format!("{}&options=-csearch_path=b", pooler.url())).await.unwrap();
    assert_eq!(b.append(request([event("1", "t")])).await.unwrap().first, Position(0));
    let running = b.lease(LEASE).run(Processor::new("doubling").on(double)).await.unwrap();
    database.wait_for_renewal("b").await;
    running.stop().await;

    let refused = PostgresStore::new(&with_path(&pooler.url(), "b")).await.unwrap_err();
    assert!(refused.code == "EV0519" && refused.message.contains("ALTER ROLE"), "{refused}");
    for _ in 0..8 {
        assert_eq!(a.head(ContextId::DEFAULT).await.unwrap(), Position(3), "that SET has no effect on an open store");
    }
    let sessions = database.server.pooler(&format!("{POOLER}\npool_mode = session"));
    assert_eq!(head(&with_path(&sessions.url(), "b")).await, 1);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn stores_and_checkpoints_are_in_the_first_schema_of_the_path() {
    let database = Database::start().await;
    let schemas = r#"CREATE SCHEMA b; CREATE SCHEMA "C's, \"; CREATE TABLE posted (key BIGINT, nth BIGINT)"#;
    database.pool.execute(schemas).await.unwrap();
    for schema in ["public", "b", r#""C's, \""#] {
        let pool = with_path(&database.server.url(), &format!("{schema}, public"));
        assert_eq!(head(&pool).await, 0, "{schema}");
        let store = PostgresStore::new(&pool).await.unwrap();
        // This transaction has another path, and keeps it.
        let mut transaction = database.pool.begin().await.unwrap();
        let append = database.events.append("s", [Counted { key: 0, nth: 0 }]).into_request().unwrap();
        assert_eq!(store.append_within(&mut transaction, append).await.unwrap().first, Position(0));
        let path: String = sqlx::query_scalar("SHOW search_path").fetch_one(&mut *transaction).await.unwrap();
        assert_eq!(path, r#""$user", public"#);
        transaction.commit().await.unwrap();
        let running = store.run(Processor::new("posting").on(post).segments(1).with_state(pool)).await.unwrap();
        caught_up(&running).await;
        running.stop().await;
        assert_eq!(database.count(&format!("{schema}.evener_checkpoints")).await, 1);
    }
    assert_eq!(database.count("posted").await, 3);

    database.pool.execute("CREATE SCHEMA evener").await.unwrap();
    for (path, why) in [("misspelt, public", "`misspelt` does not exist"), ("DEFAULT", "not in the role's schema")] {
        let refused = PostgresStore::new(&with_path(&database.server.url(), path)).await.unwrap_err();
        assert!(refused.code == "EV0519" && refused.message.contains(why), "{refused}");
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn a_store_of_an_earlier_release_is_found_in_a_later_schema_of_the_path() {
    let server = Postgres::start();
    let admin = PgPool::connect(&server.url()).await.unwrap();
    admin.execute(include_str!("../../../../tests/data/c54c571/store.sql")).await.unwrap();
    admin.execute("CREATE SCHEMA app; CREATE SCHEMA evener").await.unwrap();
    let read_only = format!("{}&options=-cdefault_transaction_read_only=on", server.url());
    let events = head(&with_path(&read_only, "app, public")).await;
    assert!(events > 0);
    for path in ["missing, public", "public", "app, public", "DEFAULT"].repeat(2) {
        assert_eq!(head(&with_path(&server.url(), path)).await, events, "{path}");
    }
    let comment = sqlx::query_scalar::<_, String>("SELECT obj_description('evener_versions'::regclass, 'pg_class')");
    let format = r#"Evener (v1): also used from the schemas ["app","evener","missing"]"#;
    assert_eq!(comment.fetch_one(&admin).await.unwrap(), format, "later releases must read this");
    admin.execute("CREATE SCHEMA later").await.unwrap();
    for path in ["later, public", "app", "app, public"] {
        assert_eq!(head(&with_path(&server.url(), path)).await, 0, "{path}");
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn all_connections_have_the_hook_and_the_current_options_of_the_pool() {
    let database = Database::start().await;
    database.pool.execute("CREATE ROLE first LOGIN SUPERUSER; CREATE ROLE second LOGIN SUPERUSER").await.unwrap();
    let options = PgPoolOptions::new().after_connect(|connection, _| {
        Box::pin(async move { connection.execute("SET application_name = hooked").await.map(drop) })
    });
    let login = |role| (*database.pool.connect_options()).clone().username(role);
    let pool = options.connect_lazy_with(login("first"));
    let store = PostgresStore::new(&pool).await.unwrap().lease(LEASE);
    let running = store.run(Processor::new("doubling").on(double)).await.unwrap();
    for (nth, role) in (0..).zip(["first", "second"]) {
        for query in ["LISTEN%", "%UPDATE evener_programs SET expires%"] {
            let connection = format!("pg_stat_activity WHERE usename = '{role}' AND query LIKE '{query}'");
            database.wait_for_row(&connection).await;
            assert_eq!(database.count(&format!("{connection} AND application_name <> 'hooked'")).await, 0, "{query}");
        }
        database.append(0..1, nth).await;
        database.wait_for_row(&format!("evener_events WHERE stream = 'doubled-0' AND revision = {nth}")).await;
        pool.set_connect_options(login("second"));
        database.pool.execute("ALTER ROLE first NOLOGIN").await.unwrap();
        let disconnect = "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE usename = 'first'";
        database.pool.execute(disconnect).await.unwrap();
    }
    running.stop().await;
}
