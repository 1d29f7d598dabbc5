//! The HTTP client of tests.

use reqwest::{Client, ClientBuilder, IntoUrl, Response};

/// Returns the builder of a client that trusts no CA yet. Loading those of the system takes longer than a request.
pub fn builder() -> ClientBuilder {
    #[allow(deprecated, reason = "ring is the only back end")]
    let _ = rustls::crypto::ring::default_provider().install_default();
    Client::builder().tls_certs_only([])
}

/// Returns a client with connections of its own.
#[must_use]
pub fn client() -> Client {
    builder().build().unwrap()
}

/// Sends a GET request on a new connection.
///
/// # Errors
/// If there is no response.
pub async fn get(url: impl IntoUrl) -> reqwest::Result<Response> {
    client().get(url).send().await
}
