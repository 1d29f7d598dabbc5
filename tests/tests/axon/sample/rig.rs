//! Three nodes, and the sample's database.

use evener_cli::ReservedPort;
use evener_tests::{postgres::Postgres, test_cluster::TestCluster};
use sqlx::{Executor, PgPool};

use super::bank::Bank;
use crate::axon::{EVENER, store::LONG_LEASE};

pub(super) struct Rig {
    pub(super) cluster: TestCluster,
    pub(super) database: Database,
    properties: Vec<String>,
    _ports: [ReservedPort; 3],
}

impl Rig {
    pub(super) async fn plain() -> Self {
        Self::start(false).await
    }

    pub(super) async fn secure() -> Self {
        let mut rig = Self::start(true).await;
        let create = ["token", "create", "bank", "--role", "read", "--role", "append", "--role", "process"];
        let token = rig.cluster.run_ok(&create).await;
        rig.properties.extend([
            "--axon.axonserver.ssl-enabled=true".into(),
            format!("--axon.axonserver.cert-file={}/n1/tls/ca.pem", rig.cluster.folder().display()),
            format!("--axon.axonserver.token={}", token.trim()),
        ]);
        rig
    }

    /// Starts an instance with this client id.
    pub(super) async fn bank(&self, id: &str) -> Bank {
        Bank::start(id, &self.properties).await
    }

    async fn start(is_secure: bool) -> Self {
        let (mut cluster, ports) = (TestCluster::new(EVENER), [(); 3].map(|()| ReservedPort::new().unwrap()));
        let addresses = ports.each_ref().map(ReservedPort::address);
        for (name, address) in ["n1", "n2", "n3"].into_iter().zip(&addresses) {
            let mut args = vec!["--axon-listen", address.as_str()];
            args.extend(LONG_LEASE);
            if is_secure && name == "n1" {
                args.push("--secure");
                cluster.add_node(name, &args).await;
                cluster.log_in_at(name);
            } else {
                cluster.add_node(name, &args).await;
            }
        }
        let database = Database::start().await;
        let properties = vec![
            format!("--axon.axonserver.servers={}", addresses.join(",")),
            format!("--spring.datasource.url=jdbc:{}", database.url),
        ];
        Self { cluster, database, properties, _ports: ports }
    }
}

pub(super) struct Database {
    url: String,
    pool: PgPool,
    _server: Postgres,
}

impl Database {
    /// Returns the owner of each segment of the projection, according to the token store.
    pub(super) async fn owners(&self) -> Vec<Option<String>> {
        let query = "SELECT owner FROM token_entry WHERE processor_name = 'balances'";
        sqlx::query_scalar(query).fetch_all(&self.pool).await.unwrap()
    }

    async fn start() -> Self {
        let server = Postgres::start();
        PgPool::connect(&server.url()).await.unwrap().execute("ALTER ROLE evener PASSWORD 'secret'").await.unwrap();
        // JDBC needs a TCP port.
        let (port, _) = server.require_tls();
        let url = format!("postgresql://127.0.0.1:{port}/postgres?user=evener&password=secret");
        Self { pool: PgPool::connect(&url).await.unwrap(), url, _server: server }
    }
}
