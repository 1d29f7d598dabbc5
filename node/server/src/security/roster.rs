//! The roster: the part of the replicated state by which peers are authenticated. A node keeps it in a file, because it
//! talks to peers before its log is open, and fetches newer ones, because a leader may have joined while it was down.

use std::path::Path;

use evener_cluster::handshake::{Identity, Refused};
use evener_core::{
    access::{Authority, Sha256},
    common::{Incarnation, LogIndex, NodeId},
    state::State,
};
use serde::{Deserialize, Serialize};

use super::files;

/// The version of the file's format.
const VERSION: u16 = 1;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Roster {
    pub version: u16,
    /// The entry of the log as of which it is valid; 0 before the log has an authority.
    pub index: LogIndex,
    pub authority: Authority,
    /// Whether plaintext is refused.
    pub is_secure: bool,
    /// The number, data directory and peer address of each member.
    pub members: Vec<(NodeId, Incarnation, String)>,
    pub last_node: NodeId,
    pub keys: Vec<(Incarnation, Sha256)>,
    pub removed_keys: Vec<Sha256>,
}

impl Roster {
    /// Returns the roster of a node that is secure from its first start.
    pub(super) fn empty(authority: Authority) -> Self {
        let (index, members, last_node, keys, removed_keys) = Default::default();
        Self { version: VERSION, index, authority, is_secure: true, members, last_node, keys, removed_keys }
    }

    /// Returns the roster of a state that has an authority.
    pub(super) fn of(state: &State) -> Option<Self> {
        Some(Self {
            version: VERSION,
            index: state.changed,
            authority: state.access.authority?,
            is_secure: state.access.is_secure,
            members: state.members.values().map(|it| (it.node, it.incarnation, it.peer.clone())).collect(),
            last_node: state.issued.node,
            keys: state.access.keys.clone().into_iter().collect(),
            removed_keys: state.access.removed_keys.clone().into(),
        })
    }

    pub(super) fn read(data: &Path) -> Result<Option<Self>, String> {
        let path = data.join(files::ROSTER);
        if !path.exists() {
            return Ok(None);
        }
        let roster = serde_json::from_str::<Self>(&files::read(&path)?).ok().filter(|it| it.version == VERSION);
        let unreadable = || format!("{} is damaged or from a newer version: copy it from a member", path.display());
        roster.map(Some).ok_or_else(unreadable)
    }

    pub(super) fn write(&self, data: &Path) -> Result<(), String> {
        files::write(data, files::ROSTER, &serde_json::to_string(self).map_err(|error| error.to_string())?)
    }

    /// Returns whether the log has this key of a member, or of an enrolled node.
    pub(super) fn has_pinned(&self, key: &Sha256) -> bool {
        self.keys.iter().any(|(_, known)| known == key)
    }

    /// Checks the key of a valid certificate.
    pub(super) fn check_key(&self, key: &Sha256) -> Result<(), Refused> {
        if self.removed_keys.contains(key) {
            let text = "the node with this key was removed from the cluster: to join again, it needs an empty data \
                        directory and a new key";
            return Err(Refused::removed(text.into()));
        }
        if self.is_secure && self.authority != Authority::External && !self.has_pinned(key) {
            return Err(Refused::other(
                "the certificate's key is not that of a known member: a new node needs an invitation; a node that has \
                 outlived all members that it knew needs tls/members.json from a current one",
            ));
        }
        Ok(())
    }

    /// Checks that a peer claims no other member's identity. `names` returns whether its certificate names an address.
    pub(super) fn check_identity(
        &self,
        claimed: &Identity,
        key: &Sha256,
        names: impl Fn(&str) -> bool,
    ) -> Result<(), Refused> {
        let is_member = |node| self.members.iter().any(|(member, ..)| *member == node);
        if let Some(node) = claimed.node.filter(|node| *node <= self.last_node && !is_member(*node)) {
            return Err(Refused::other(format!("node {node} is not a member")));
        }
        for (node, incarnation, peer) in &self.members {
            let is_claimed = claimed.node == Some(*node) || claimed.incarnation == *incarnation;
            let is_pinned = self.keys.contains(&(*incarnation, *key));
            if self.is_secure && is_claimed && !is_pinned && !(self.authority == Authority::External && names(peer)) {
                return Err(Refused::other(format!("the certificate is not that of node {node} at {peer}")));
            }
        }
        Ok(())
    }
}
