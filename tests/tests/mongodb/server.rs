//! MongoDB servers in a temporary folder, for one test.

use std::{
    fs,
    net::TcpListener,
    os::unix::fs::PermissionsExt,
    process::{Child, Command, Stdio},
    time::Duration,
};

use evener_mongodb::mongodb::{Client, Database, bson::doc};
use tempfile::TempDir;
use tokio::time::{sleep, timeout};

/// Running servers. They end with this value. A test that starts them has `#[ignore = "needs MongoDB"]`.
pub(super) struct Mongo {
    members: Vec<Member>,
    folder: TempDir,
    /// The options of its URLs.
    options: String,
}

struct Member {
    process: Child,
    host: String,
    admin: Database,
}

impl Mongo {
    /// Starts a server that is in no replica set.
    pub(super) async fn standalone() -> Self {
        Self::new().start(1, "").await
    }

    /// Starts a replica set.
    pub(super) async fn replica_set(members: usize) -> Self {
        Self::new().start(members, "--replSet test").await.initiate().await
    }

    /// Starts a replica set that requires TLS. Its user `app`, with the password `secret`, may use the database `shop`.
    pub(super) async fn secure() -> Self {
        let mut servers = Self::new();
        let path = servers.folder.path();
        let request = "req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=test/O=test \
            -addext subjectAltName=IP:127.0.0.1 -addext basicConstraints=critical,CA:FALSE -keyout key.pem -out ca.pem";
        let made = Command::new("openssl").current_dir(path).args(request.split(' ')).output().unwrap();
        assert!(made.status.success(), "{made:?}");
        fs::write(path.join("both.pem"), ["key.pem", "ca.pem"].map(|file| fs::read(path.join(file)).unwrap()).concat())
            .unwrap();
        fs::write(path.join("members.key"), "members").unwrap();
        fs::set_permissions(path.join("members.key"), fs::Permissions::from_mode(0o600)).unwrap();
        servers.options = format!("&tls=true&tlsCAFile={}/ca.pem", path.display());
        let flags = "--replSet test --keyFile members.key --tlsMode requireTLS --tlsCertificateKeyFile both.pem \
            --tlsCAFile ca.pem --tlsAllowConnectionsWithoutCertificates";
        let servers = servers.start(1, flags).await.initiate().await;
        let roles = [doc! { "role": "readWrite", "db": "shop" }];
        let root = doc! { "createUser": "root", "pwd": "root", "roles": ["root"] };
        servers.members[0].admin.run_command(root).await.unwrap();
        let root = Client::with_uri_str(servers.url("admin").replace("://", "://root:root@")).await.unwrap();
        let app = doc! { "createUser": "app", "pwd": "secret", "roles": &roles[..] };
        root.database("admin").run_command(app).await.unwrap();
        servers
    }

    /// Returns the URL of a database. Further options can be appended, each after `&`.
    #[must_use]
    pub(super) fn url(&self, database: &str) -> String {
        let hosts: Vec<_> = self.members.iter().map(|member| member.host.as_str()).collect();
        format!("mongodb://{}/{database}?heartbeatFrequencyMS=500{}", hosts.join(","), self.options)
    }

    /// Connects to a database as another program would.
    pub(super) async fn database(&self, name: &str) -> Database {
        Client::with_uri_str(self.url(name)).await.unwrap().database(name)
    }

    /// Stops or resumes the replication to all secondaries.
    pub(super) async fn set_replication(&self, is_on: bool) {
        let primary = &self.members[self.primary().await].host;
        let command = if is_on {
            doc! { "fsyncUnlock": 1 }
        } else {
            doc! { "fsync": 1, "lock": true }
        };
        for member in self.members.iter().filter(|member| member.host != *primary) {
            member.admin.run_command(command.clone()).await.unwrap();
        }
    }

    /// Makes the primary step down, and waits for the next one.
    pub(super) async fn step_down(&self) {
        let command = doc! { "replSetStepDown": 2, "secondaryCatchUpPeriodSecs": 1 };
        until(async || self.members[self.primary().await].admin.run_command(command.clone()).await.ok()).await;
        self.primary().await;
    }

    /// Kills the primary, and has another member elected.
    pub(super) async fn kill_primary(&mut self) {
        let primary = self.primary().await;
        self.members.remove(primary);
        self.elect().await;
    }

    fn new() -> Self {
        let folder = tempfile::Builder::new().prefix("evener-mongodb-").tempdir().unwrap();
        Self { members: Vec::new(), folder, options: String::new() }
    }

    #[allow(clippy::zombie_processes, reason = "`Member` waits for it")]
    async fn start(mut self, members: usize, flags: &str) -> Self {
        while self.members.len() < members {
            let port = TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap().port();
            fs::create_dir_all(self.folder.path().join(port.to_string())).unwrap();
            let flags = format!(
                "--bind_ip 127.0.0.1 --port {port} --dbpath {port} --logpath {port}.log --nounixsocket \
                 --wiredTigerCacheSizeGB 0.5 --setParameter diagnosticDataCollectionEnabled=false {flags}"
            );
            let mut command = Command::new("mongod");
            let process =
                command.current_dir(&self.folder).args(flags.split_whitespace()).stdout(Stdio::null()).spawn();
            let mut process = process.expect("mongod is not on PATH: install the package `mongodb` of conda-forge");
            let log = || fs::read_to_string(self.folder.path().join(format!("{port}.log"))).unwrap_or_default();
            let has_ended = until(async || match process.try_wait().unwrap() {
                Some(_) => Some(true),
                None => log().contains("Waiting for connections").then_some(false),
            });
            if has_ended.await {
                assert!(log().contains("Address already in use"), "mongod did not start: {}", log());
                continue;
            }
            let host = format!("127.0.0.1:{port}");
            let client = Client::with_uri_str(format!("mongodb://{host}/?directConnection=true{}", self.options)).await;
            self.members.push(Member { process, host, admin: client.unwrap().database("admin") });
        }
        self
    }

    async fn initiate(self) -> Self {
        let members: Vec<_> = (0..).zip(&self.members).map(|(id, one)| doc! { "_id": id, "host": &one.host }).collect();
        let config = doc! { "_id": "test", "members": members, "settings": { "heartbeatIntervalMillis": 200 } };
        self.members[0].admin.run_command(doc! { "replSetInitiate": config }).await.unwrap();
        if self.members.len() > 1 {
            self.elect().await;
        }
        self.primary().await;
        self
    }

    /// Holds an election without waiting for its timeout.
    async fn elect(&self) {
        let mut members = self.members.iter().cycle();
        until(async || members.next()?.admin.run_command(doc! { "replSetStepUp": 1 }).await.ok()).await;
    }

    /// Waits until there is a primary, and returns its index.
    async fn primary(&self) -> usize {
        let mut members = self.members.iter().enumerate().cycle();
        until(async || {
            let (index, member) = members.next()?;
            let hello = member.admin.run_command(doc! { "hello": 1 }).await.ok()?;
            hello.get_bool("isWritablePrimary").unwrap().then_some(index)
        })
        .await
    }
}

impl Drop for Member {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

/// Polls until there is a value.
pub(super) async fn until<T>(mut value: impl AsyncFnMut() -> Option<T>) -> T {
    let polled = async {
        loop {
            match value().await {
                Some(value) => return value,
                None => sleep(Duration::from_millis(30)).await,
            }
        }
    };
    timeout(Duration::from_secs(120), polled).await.expect("the condition becomes true")
}
