//! Which members are damaged at the same place of the log (P8). A node that fails to repair its log asks all others.
//! As long as one of them may have an intact copy, it keeps trying; if a majority is damaged, they refuse appends
//! meanwhile. They keep voting, since the member with the intact copy may need a leader to catch up. If all are damaged
//! there, it tells them so, because it cannot be asked once it has stopped, and all stop.

use std::{collections::BTreeSet, time::Duration};

use evener_core::common::ClusterId;
use evener_store::{
    Damage, Identity,
    encoding::codec::{decode_message, encode_message},
    format::chunk::chunk_first,
};
use futures::future::join_all;
use serde::{Deserialize, Serialize};

use crate::{blocking, cluster::Cluster, error::Error, net::message::Kind, peers::member_links::Links};

/// The time limit for an answer, for which a member reads a whole chunk.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(10);

/// What a survey has found, with a description for operators.
pub(crate) enum Finding {
    /// Some member may have an intact copy.
    Waiting(String),
    /// Some member may have an intact copy, but at least half of them are damaged at this place.
    Majority(String),
    /// Every member is damaged at this place.
    Lost(String),
}

/// Asks the other members, at these addresses, whether they have the same damage. Adds the addresses that they know.
pub(crate) async fn survey(
    links: &Links,
    me: &Identity,
    peer: &str,
    others: &mut BTreeSet<String>,
    damage: &Damage,
) -> Finding {
    let Damage { file, offset, found, .. } = damage;
    let question = Question { cluster: me.cluster, file: file.clone(), offset: *offset, lost: None };
    let (mut names, mut damaged) = (BTreeSet::from([me.name.clone()]), BTreeSet::new());
    for (at, answer) in ask(links, others, &question).await {
        others.extend(answer.peers.into_iter().filter(|at| at != peer));
        if answer.is_damaged {
            names.insert(answer.name);
            damaged.insert(at);
        }
    }
    let rest: Vec<_> = others.difference(&damaged).cloned().collect();
    let share = if names.len() > rest.len() { "a majority" } else { "a part" };
    // The number of voters is odd, so half of the members may be most of them.
    let finding = if names.len() >= rest.len() { Finding::Majority } else { Finding::Waiting };
    let (place, names) = (format!("{file} is damaged at offset {offset}"), Vec::from_iter(names).join(", "));
    if !rest.is_empty() {
        return finding(format!(
            "{place} on {share} of the cluster ({names}), and the other members ({}) are unreachable or cannot repair \
             it; keep all data directories, and start or reconnect those members; if that does not help, restore the \
             latest backup with `evener restore`",
            rest.join(", ")
        ));
    }
    let why = format!(
        "{place} on every member ({names}): {found}; the cluster stops because no intact copy is left; keep all data \
         directories, and restore the latest backup with `evener restore`"
    );
    ask(links, others, &Question { lost: Some(why.clone()), ..question }).await;
    Finding::Lost(why)
}

/// Returns the answers of the members that answer, with their addresses.
async fn ask(links: &Links, others: &BTreeSet<String>, question: &Question) -> Vec<(String, Answer)> {
    let asked = others.iter().cloned().map(|at| async move {
        let answer = links.inquire(&at, Kind::DAMAGE, encode_message(question).ok()?, ANSWER_TIMEOUT).await.ok()?;
        Some((at, decode_message(&answer).ok()?))
    });
    join_all(asked).await.into_iter().flatten().collect()
}

/// The question whether the first damage in a file is at this offset.
#[derive(Serialize, Deserialize)]
pub(crate) struct Question {
    cluster: ClusterId,
    file: String,
    offset: u64,
    /// The reason to stop, if every member has answered that it is.
    lost: Option<String>,
}

/// The answer to a [`Question`].
#[derive(Serialize, Deserialize)]
pub(crate) struct Answer {
    name: String,
    is_damaged: bool,
    /// The addresses of the other members: a node that cannot open its log may not know all of them.
    peers: BTreeSet<String>,
}

impl Question {
    /// Returns the question whether a chunk is damaged at its beginning.
    #[cfg(test)]
    pub(crate) fn about_chunk(cluster: ClusterId, chunk: evener_core::common::LogIndex) -> Self {
        Self { cluster, file: evener_store::format::chunk::chunk_file(chunk), offset: 0, lost: None }
    }

    fn is_about(&self, damage: &Damage) -> bool {
        (&self.file, self.offset) == (&damage.file, damage.offset)
    }
}

/// Answers as a running node, which may not have noticed its damage yet.
pub(crate) async fn answer(node: &Cluster, question: Question) -> Result<Answer, Error> {
    let (journal, chunk) = (node.journal.clone(), question.file.rsplit('/').next().and_then(chunk_first));
    let check = blocking::run(move || chunk.map_or(Ok(()), |chunk| journal.verify_chunk(chunk)));
    let error = node.file_requests.damage_checks.run(check).await?.err();
    let damage = error.as_ref().and_then(Damage::of).filter(|damage| question.is_about(damage));
    // A frame in memory is an intact copy, which a stop would lose.
    let is_damaged = damage.is_some_and(|damage| damage.frame.and_then(|at| node.journal.get_recent(at)).is_none());
    if is_damaged && let Some(why) = question.lost {
        node.fail(why);
    }
    Ok(Answer { name: node.name().to_owned(), is_damaged, peers: node.other_peers() })
}

/// A node whose start waits for a repair.
pub(crate) struct DamagedStart {
    pub identity: Identity,
    pub damage: Damage,
    /// The addresses of the other members.
    pub peers: BTreeSet<String>,
    /// The reason to give up, once another member has sent it.
    pub lost: Option<String>,
}

impl DamagedStart {
    /// Answers a node of the same cluster.
    pub(crate) fn answer(&mut self, question: Question) -> Option<Answer> {
        if question.cluster != self.identity.cluster {
            return None;
        }
        let is_damaged = question.is_about(&self.damage);
        if is_damaged && question.lost.is_some() {
            self.lost = question.lost;
        }
        Some(Answer { name: self.identity.name.clone(), is_damaged, peers: self.peers.clone() })
    }
}
