//! Changes of who may use a cluster. Each can be repeated after an unknown outcome.

use serde::{Deserialize, Serialize};

use super::{AccessToken, Authority, Sha256};
use crate::common::{Incarnation, Timestamp};

/// A change of tokens, invitations or keys. The order of the variants is part of the log's format.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum AccessChange {
    /// The token whose secret has this hash is created.
    CreateToken(Sha256, AccessToken),
    /// The token whose secret has this hash is revoked.
    RevokeToken(Sha256),
    /// The cluster gets its authority and its first admin token, unless it has that authority already.
    Establish(Authority, Sha256),
    /// The admin token is replaced by the one whose secret has this hash.
    RecoverAdmin(Sha256),
    /// The holder of this key may enrol one node until this time.
    Invite(Sha256, Timestamp),
    /// An invitation is used to pin the key of a node.
    Enrol {
        /// The invitation's key.
        invitation: Sha256,
        /// The node's data directory.
        incarnation: Incarnation,
        /// The node's key.
        key: Sha256,
    },
    /// A member reports its own key.
    Pin(Incarnation, Sha256),
    /// The cluster's own CA, which is the first, is to be replaced by the second.
    PrepareCa(Sha256, Sha256),
    /// The CA that was prepared replaces the cluster's own.
    ActivateCa(Sha256),
}

/// Why a change of access is refused. The numbers are part of the state's digest.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum AccessRefusal {
    /// Another token has the name.
    NameInUse = 1,
    /// The token's name or grant is invalid.
    InvalidToken = 2,
    /// There are [`TOKENS_MAX`](super::TOKENS_MAX) tokens.
    TooManyTokens = 3,
    /// The token was revoked.
    Revoked = 4,
    /// The cluster has another authority.
    OtherAuthority = 5,
    /// The cluster has no CA of its own, which invitations need.
    NoOwnAuthority = 6,
    /// There are [`INVITATIONS_MAX`](super::INVITATIONS_MAX) invitations.
    TooManyInvitations = 7,
    /// The invitation has expired, or never existed.
    UnknownInvitation = 8,
    /// Another node has used the invitation.
    UsedInvitation = 9,
    /// The key is that of a removed member.
    RemovedKey = 10,
    /// The node is neither a member nor enrolled.
    NotEnrolled = 11,
}
