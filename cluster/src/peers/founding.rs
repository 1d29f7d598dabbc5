//! Which of several new nodes creates the cluster: the one with the lowest incarnation of all that know of each other.
//!
//! Each asks the nodes at its addresses to join, and those of which it learns from their answers, and creates the
//! cluster once all have answered in one round that they will not. A node remembers who has asked it, and tells those
//! that ask later. So if two nodes can both reach a third, directly or over others, the one that asks it later learns
//! of the other, and only one creates a cluster, whatever addresses each was given.

use std::{collections::BTreeSet, time::Duration};

use bytes::Bytes;
use evener_core::{
    common::{ClusterId, Incarnation, NodeId},
    membership::member::Member,
};
use evener_store::{
    Identity,
    encoding::codec::{decode_message, encode_message},
};
use futures::future::join_all;
use parking_lot::Mutex;
use tokio::time::sleep;

use super::{member_links::Links, requests::NodeInfo};
use crate::{
    config::Config,
    error::{StartError, StartRefusal},
    net::message::Kind,
};

/// The time limit for asking which node is at an address.
pub(crate) const QUERY_TIMEOUT: Duration = Duration::from_secs(2);
/// The delay before the addresses are tried again.
pub(crate) const RETRY_DELAY: Duration = Duration::from_millis(250);
/// The maximum number of other nodes that a new node remembers. It answers nodes that ask later, but does not remember
/// them.
const CONTACTS_MAX: usize = 256;
/// The maximum length of their addresses: a host name has at most 253 bytes.
pub(crate) const ADDRESS_BYTES_MAX: usize = 300;

/// What a node answers before it is a member.
pub(crate) struct Founding(Mutex<Answer>);

struct Answer {
    info: NodeInfo,
    /// The addresses of the other nodes of which it knows.
    contacts: BTreeSet<String>,
    /// Whether this node creates a cluster now.
    creates: bool,
}

impl Founding {
    /// Returns the answer of a node with this identity in its directory. `founder` is this node as the first member of
    /// the cluster that it will create if there is none.
    pub(crate) fn new(
        config: &Config,
        identity: Option<&Identity>,
        incarnation: Incarnation,
        founder: Option<Member>,
    ) -> Self {
        let contacts = if founder.is_some() { config.join.iter().cloned().collect() } else { BTreeSet::new() };
        let info = NodeInfo {
            cluster: identity.map(|known| known.cluster),
            node: identity.filter(|known| known.incarnation == incarnation).map(|known| known.node),
            name: config.name.clone(),
            leader: None,
            members: founder.into_iter().collect(),
        };
        Self(Mutex::new(Answer { info, contacts, creates: false }))
    }

    /// Answers a node, which will create a cluster if there is none and has this address, or only asks. Returns `None`
    /// while this node creates one: the other has to ask again until it exists.
    pub(crate) fn answer(&self, asker: Option<String>) -> Option<NodeInfo> {
        let mut answer = self.0.lock();
        if answer.creates {
            return None;
        }
        let mut info = answer.info.clone();
        info.members.extend(answer.contacts.iter().cloned().map(contact));
        answer.learn(asker);
        Some(info)
    }

    /// Returns whether this node belongs to a cluster.
    pub(crate) fn has_cluster(&self) -> bool {
        self.0.lock().info.cluster.is_some()
    }

    /// Waits until another node belongs to a cluster, and returns the addresses of its members, to join it; or until
    /// this one is to create a cluster, and returns `None`. A node that does not answer may be restarting, and belong
    /// to a cluster: creating a second one would split the nodes in two. So this waits for its answer.
    ///
    /// # Errors
    ///
    /// A cluster answers, and another one is configured; or two answer.
    pub(crate) async fn wait_for_cluster(
        &self,
        config: &Config,
        links: &Links,
        peer: &str,
        incarnation: Incarnation,
    ) -> Result<Option<Vec<String>>, StartError> {
        let mut warned = BTreeSet::new();
        loop {
            let others = self.others(peer);
            let answers = query_all(links, &others, Some(peer)).await;
            if let Some(member) = only_cluster(&answers)? {
                check_wanted(config, member)?;
                let has_cluster = |info: &NodeInfo| info.cluster.is_some();
                let members = answers.iter().filter(|(_, info)| info.as_ref().is_some_and(has_cluster));
                return Ok(Some(members.map(|(at, _)| (*at).to_owned()).collect()));
            }
            let creates =
                |info: &NodeInfo| info.members.iter().any(|of| !is_contact(of) && of.incarnation < incarnation);
            let awaited = answers.iter().filter(|(_, info)| info.as_ref().is_none_or(creates));
            let awaited: BTreeSet<&str> = awaited.map(|(at, _)| *at).collect();
            let told = answers.iter().filter_map(|(_, info)| Some(&info.as_ref()?.members)).flatten();
            self.0.lock().learn(told.filter(|of| is_contact(of)).map(|of| of.peer.clone()));
            if awaited.is_empty() {
                if self.create(peer, &others) {
                    return Ok(None);
                }
                continue;
            }
            if awaited.iter().any(|at| !warned.contains(*at)) {
                tracing::warn!(
                    ?awaited,
                    "waiting for these nodes, which may belong to a cluster or create one; start them; remove an \
                     address from --join only if that node never had data, or this one may create a second cluster"
                );
                warned.extend(awaited.into_iter().map(str::to_owned));
            }
            sleep(RETRY_DELAY).await;
        }
    }

    /// Returns the addresses of the other nodes of which this one knows. Its own is `peer`.
    fn others(&self, peer: &str) -> BTreeSet<String> {
        self.0.lock().contacts.iter().filter(|at| *at != peer).cloned().collect()
    }

    /// Records that this node creates a cluster, unless it has learned of nodes that were not asked. Returns whether it
    /// does.
    fn create(&self, peer: &str, asked: &BTreeSet<String>) -> bool {
        let mut answer = self.0.lock();
        answer.creates = answer.contacts.iter().all(|at| at == peer || asked.contains(at));
        answer.creates
    }
}

impl Answer {
    fn learn(&mut self, addresses: impl IntoIterator<Item = String>) {
        for at in addresses {
            if self.contacts.len() < CONTACTS_MAX && at.len() <= ADDRESS_BYTES_MAX {
                self.contacts.insert(at);
            }
        }
    }
}

/// Returns a node of which only the address is known. It has no number, unlike one that answers for itself.
fn contact(peer: String) -> Member {
    let (name, http, incarnation, level) = Default::default();
    Member { node: NodeId(0), name, incarnation, peer, http, level, leaving: false }
}

fn is_contact(member: &Member) -> bool {
    member.node == NodeId(0)
}

/// Asks which node is at an address. `asker` is the address of this node if it will create a cluster.
pub(crate) async fn query_node(links: &Links, at: &str, asker: Option<&str>) -> Option<NodeInfo> {
    let question = asker.map_or(Ok(Bytes::new()), |asker| encode_message(&asker)).ok()?;
    decode_message(&links.inquire(at, Kind::NODE_INFO, question, QUERY_TIMEOUT).await.ok()?).ok()
}

/// Checks that the cluster of a node that answered is the configured one, if there is one.
fn check_wanted(config: &Config, (at, info, cluster): (&str, &NodeInfo, ClusterId)) -> Result<(), StartError> {
    let Some(wanted) = config.cluster.filter(|wanted| *wanted != cluster) else { return Ok(()) };
    let why = format!(
        "refused to create cluster {wanted}: node {} of cluster {cluster} answers at {at}; to join that cluster, omit \
         --cluster; otherwise give the address of a member of the other with --join",
        info.name
    );
    Err(StartError::Refused { reason: StartRefusal::ClusterAnswers, message: why })
}

/// Asks which nodes are at these addresses, all at once.
pub(crate) async fn query_all<'a>(
    links: &Links,
    addresses: impl IntoIterator<Item = &'a String>,
    asker: Option<&str>,
) -> Vec<(&'a str, Option<NodeInfo>)> {
    join_all(addresses.into_iter().map(async |at| (at.as_str(), query_node(links, at, asker).await))).await
}

/// Returns a node that belongs to a cluster, with its address and the cluster, if one has answered.
///
/// # Errors
///
/// Two belong to different clusters: a node that joins one of them at random would hide that.
pub(crate) fn only_cluster<'a>(
    answers: &'a [(&str, Option<NodeInfo>)],
) -> Result<Option<(&'a str, &'a NodeInfo, ClusterId)>, StartError> {
    let mut members = answers.iter().filter_map(|(at, info)| {
        let info = info.as_ref()?;
        Some((*at, info, info.cluster?))
    });
    let Some(first) = members.next() else { return Ok(None) };
    let Some((at, _, other)) = members.find(|(.., cluster)| *cluster != first.2) else { return Ok(Some(first)) };
    let (first_at, _, cluster) = first;
    let why = format!(
        "the addresses to join belong to two clusters: {first_at} is in {cluster}, and {at} in {other}; give addresses \
         from one cluster only"
    );
    Err(StartError::Refused { reason: StartRefusal::OtherCluster, message: why })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_new_node_tells_who_has_asked_it_up_to_a_limit() {
        let founding = Founding::new(&Config::new("n1", "n1:1"), None, Incarnation::default(), None);
        let told = |asker: String| founding.answer(Some(asker)).unwrap().members;
        assert_eq!(told("n2:1".into()), []);
        assert_eq!(told("n".repeat(ADDRESS_BYTES_MAX + 1)), [contact("n2:1".into())]);
        for nth in 0..2 * CONTACTS_MAX {
            told(format!("host-{nth}:1"));
        }
        assert_eq!(told("n2:1".into()).len(), CONTACTS_MAX);
        let asked = founding.others("n1:1");
        assert!(!founding.create("n1:1", &BTreeSet::from(["n2:1".into()])), "the others were not asked");
        assert!(founding.create("n1:1", &asked));
        assert_eq!(founding.answer(None), None, "the cluster does not exist yet");
    }
}
