//! The secure mode of a test cluster: its clients and commands use TLS and a token, and new nodes are invited.

use std::{fs, path::Path};

use evener::client::{Client, Credentials};

use super::TestCluster;

impl TestCluster {
    /// Starts three secure nodes, `n1` to `n3`.
    pub async fn three_secure_nodes(program: &str, args: &[&str]) -> Self {
        let mut cluster = Self::new(program);
        cluster.add_node("n1", &[args, &["--secure"]].concat()).await;
        cluster.log_in_at("n1");
        for name in ["n2", "n3"] {
            cluster.add_node(name, args).await;
        }
        cluster
    }

    /// Uses the CA and the admin token in a node's directory from now on.
    pub fn log_in_at(&mut self, name: &str) {
        let data = self.folder().join(name);
        self.log_in(&data.join("tls/ca.pem"), &data.join("admin.token"));
    }

    /// Uses the CA and the token in these files from now on.
    pub fn log_in(&mut self, ca: &Path, token: &Path) {
        let copy = self.folder().join("clients-ca.pem");
        fs::copy(ca, &copy).expect("there is a CA");
        self.login = Some((copy, fs::read_to_string(token).expect("there is a token").trim().into()));
    }

    /// Writes an invitation for a node, and returns the file's path.
    pub async fn invite(&self, name: &str, args: &[&str]) -> String {
        let file = self.folder().join(format!("{name}.invite"));
        fs::write(&file, self.run_ok(&[&["cluster", "invite"], args].concat()).await).expect("a file can be written");
        file.display().to_string()
    }

    /// Returns a client of these URLs.
    #[must_use]
    pub fn client_of(&self, urls: &str) -> Client {
        let client = match &self.login {
            Some((ca, token)) => Client::connect_with(urls, Credentials::new().ca_file(ca).token(token)),
            None => Client::connect(urls),
        };
        client.expect("the addresses are good")
    }

    /// Returns a GET request with the credentials.
    pub(super) fn request(&self, url: &str) -> reqwest::RequestBuilder {
        let ca = |(ca, _): &(_, _)| reqwest::Certificate::from_pem(&fs::read(ca).ok()?).ok();
        let client = crate::http::builder().tls_certs_only(self.login.as_ref().and_then(ca)).build();
        self.login
            .iter()
            .fold(client.expect("the CA is valid").get(url), |request, (_, token)| request.bearer_auth(token))
    }

    pub(super) fn url_of(&self, address: &str) -> String {
        format!("{}://{address}", if self.login.is_some() { "https" } else { "http" })
    }
}
