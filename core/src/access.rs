//! Who may use a secure cluster: access tokens and what they grant. The log has hashes of secrets, never secrets.

mod grant;
mod rate;

use alloc::string::String;

use serde::{Deserialize, Serialize};

use crate::time::Timestamp;

pub use grant::{Grant, GrantError, Role};
pub use rate::RateLimiter;

/// The SHA-256 of a secret or a public key.
pub type Sha256 = [u8; 32];

/// An access token.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AccessToken {
    /// Its name, which is the principal of its requests.
    pub name: String,
    /// What it allows.
    pub grant: Grant,
    /// The most requests per second on each node.
    pub rate: Option<u32>,
    /// When it was created.
    pub created: Timestamp,
    /// When it expires.
    pub expires: Option<Timestamp>,
}

impl AccessToken {
    /// Returns whether it has expired.
    #[must_use]
    pub fn has_expired(&self, now: Timestamp) -> bool {
        self.expires.is_some_and(|expires| expires <= now)
    }
}
