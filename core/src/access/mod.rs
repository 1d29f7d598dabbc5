//! Who may use a secure cluster: access tokens and what they grant. The log has hashes of secrets, never secrets.

mod change;
mod grant;
pub mod principal;
mod rate;

use alloc::{
    collections::{BTreeMap, VecDeque},
    string::String,
};

use serde::{Deserialize, Serialize};

use crate::common::{Incarnation, Timestamp};

pub use change::{AccessChange, AccessRefusal};
pub use grant::{Grant, GrantError, Role};
pub use rate::RateLimiter;

/// The SHA-256 of a secret or a public key.
pub type Sha256 = [u8; 32];

/// The name of the token that a cluster starts with, and that recovery replaces.
pub const ADMIN: &str = "admin";
/// The most tokens of a cluster, including expired ones.
pub const TOKENS_MAX: usize = 1_024;
/// The longest name of a token.
pub const TOKEN_NAME_BYTES_MAX: usize = 64;
/// The most invitations that have not expired.
pub const INVITATIONS_MAX: usize = 128;
/// The most revoked tokens, and keys of removed members, that are remembered.
pub const REVOCATIONS_MAX: usize = 1_024;

/// The replicated credentials of a cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Access {
    /// The tokens, by the hashes of their secrets.
    pub tokens: BTreeMap<Sha256, AccessToken>,
    /// The latest revoked tokens, which a delayed repeat of their creation must not bring back.
    pub revoked_tokens: VecDeque<Sha256>,
    /// The issuer of the members' certificates.
    pub authority: Option<Authority>,
    /// The invitations, by the hashes of their public keys.
    pub invitations: BTreeMap<Sha256, Invitation>,
    /// The hashes of the public keys of members, and of enrolled nodes that have not joined yet.
    pub keys: BTreeMap<Incarnation, Sha256>,
    /// The keys of the latest removed members.
    pub removed_keys: VecDeque<Sha256>,
    /// Whether all members have had certificates. It is never reset, not even by a restore.
    pub is_secure: bool,
}

impl Access {
    /// Returns whether a cluster that is restored from this one runs only with TLS.
    #[must_use]
    pub const fn is_secure_after_restore(&self) -> bool {
        self.is_secure || self.authority.is_some()
    }

    /// Returns the token of this name, with the hash of its secret.
    #[must_use]
    pub fn token_named(&self, name: &str) -> Option<(Sha256, &AccessToken)> {
        self.tokens.iter().find(|(_, token)| token.name == name).map(|(hash, token)| (*hash, token))
    }
}

/// The issuer of the members' certificates.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Authority {
    /// The cluster's own CA, whose certificate has this hash. Nodes need an invitation.
    Own(Sha256),
    /// A CA of the operator. Its certificates admit nodes.
    External,
    /// The cluster's own CA, and the one that is to replace it.
    Rotating(Sha256, Sha256),
}

impl Authority {
    /// Returns the cluster's own CA that issues certificates now.
    #[must_use]
    pub const fn own(self) -> Option<Sha256> {
        match self {
            Self::Own(ca) | Self::Rotating(ca, _) => Some(ca),
            Self::External => None,
        }
    }

    /// Returns the CA that is to replace it.
    #[must_use]
    pub const fn next(self) -> Option<Sha256> {
        if let Self::Rotating(_, next) = self { Some(next) } else { None }
    }
}

/// The permission for one node to enrol.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Invitation {
    /// When it expires.
    pub expires: Timestamp,
    /// The node that has used it.
    pub used_by: Option<Incarnation>,
}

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
