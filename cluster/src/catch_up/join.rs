//! How a node becomes a member: from the identity in its directory, by creating a cluster, or by joining one.

use std::{collections::BTreeMap, io, time::Duration};

use bytes::Bytes;
use evener_core::{
    command::{Admit, Bootstrap, Command, Outcome, RefusalReason},
    common::{ClusterId, Incarnation, NodeId},
    membership::member::Member,
};
use evener_store::{
    Disk, Identity, Journal, OpenError,
    disk::Op,
    encoding::codec::{decode_message, encode_message},
    format::chunk::CHUNK_DIR,
    metadata::rejoin::Rejoin,
    recovery::identity::NODE_NAME_BYTES_MAX,
};
use tokio::time::{sleep, timeout};
use uuid::Uuid;

use crate::{
    cluster::Cluster,
    config::Config,
    error::{StartError, StartRefusal},
    liveness::membership::raft_member,
    net::message::Kind,
    peers::{
        founding::{Founding, QUERY_TIMEOUT, RETRY_DELAY, only_cluster, query_all},
        member_links::Links,
        requests::{Join, Joined},
    },
    unique_id::{IdPurpose, unique_id},
};

/// The time limit for a join request: the member may have to find the leader first.
pub(crate) const JOIN_TIMEOUT: Duration = Duration::from_secs(15);

/// The number of the node that creates a cluster. A node that joins has a higher one.
pub(crate) const FOUNDER: NodeId = NodeId(1);

/// The file that holds the incarnation of a directory before it has an identity.
const INCARNATION_FILE: &str = "incarnation";

/// The file and the number of bytes with which a start tests the disk: enough for a vote, a watermark and the first
/// entries.
const TRIAL_FILE: &str = "trial";
const START_BYTES: usize = 64 << 10;

/// Returns the incarnation of this directory. It is generated once and persisted before it is sent to a member, so that
/// an interrupted join can be resumed.
pub fn incarnation(config: &Config, disk: &dyn Disk) -> Result<Incarnation, StartError> {
    if let Some(identity) = Identity::read(disk)? {
        return Ok(Rejoin::read(disk)?.map_or(identity.incarnation, |rejoin| rejoin.incarnation));
    }
    let failed = || OpenError::io(format!("write the incarnation into {}", disk.name()));
    let mut generated = unique_id(config.random_id, IdPurpose::Incarnation, 0);
    if disk.len(INCARNATION_FILE).map_err(failed())? == Some(16) {
        let bytes = disk.read(INCARNATION_FILE, 0, 16).map_err(failed())?;
        let written = Uuid::from_slice(&bytes).expect("16 bytes were read");
        if !written.is_nil() {
            // It is written again, because its sync may have failed.
            generated = written;
        }
    }
    let file = INCARNATION_FILE.to_owned();
    let bytes = Bytes::copy_from_slice(generated.as_bytes());
    disk.perform(vec![
        Op::Create { file: file.clone(), preallocate: 0 },
        Op::Write { file: file.clone(), offset: 0, bytes },
        Op::SyncData { file },
        Op::SyncDir { dir: String::new() },
    ])
    .map_err(failed())?;
    Ok(Incarnation(generated))
}

/// Writes to the directory of a node and syncs it, before the node is reported as ready: on a full or read-only disk it
/// would stop at its first vote.
pub(crate) fn try_disk(disk: &dyn Disk) -> Result<(), StartError> {
    let file = TRIAL_FILE.to_owned();
    let tried = disk.perform(vec![
        Op::Create { file: file.clone(), preallocate: 0 },
        Op::Write { file: file.clone(), offset: 0, bytes: Bytes::from_static(&[0; START_BYTES]) },
        Op::SyncData { file: file.clone() },
    ]);
    // Even a file that was written in part takes up space.
    let removed = disk.perform(vec![Op::Remove { file }]);
    tried.and(removed).map_err(|source| {
        let doing = format!("write {START_BYTES} bytes into {}, as every start does", disk.name());
        OpenError::Io { action: doing, source }.into()
    })
}

/// Checks that an empty log has space for its first chunk: without it the node would wait, and never be ready.
pub(crate) fn check_first_chunk(journal: &Journal, disk: &dyn Disk) -> Result<(), StartError> {
    let (directory, bytes) = (disk.name(), journal.chunk_bytes());
    let action = format!("allocate {bytes} bytes for the first chunk of the log in {directory}");
    let free = disk.space().map_err(OpenError::io(format!("measure the free space of {directory}")))?.free;
    if journal.chunks().is_empty() && free < bytes {
        let source = io::Error::new(io::ErrorKind::StorageFull, format!("only {free} bytes are free"));
        return Err(OpenError::Io { action, source }.into());
    }
    Ok(())
}

/// The origin of a node's identity.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum IdentityOrigin {
    /// It was a member before.
    Known,
    /// It has founded a cluster or joined one, and is still to be persisted.
    New,
    /// A backup was restored into its directory: it is to be admitted to its own cluster as the first member, and then
    /// to be persisted.
    Restored,
}

/// Returns the identity of this node and its origin.
pub(crate) async fn become_member(
    config: &Config,
    disk: &dyn Disk,
    links: &Links,
    peer: &str,
    incarnation: Incarnation,
    founding: &Founding,
) -> Result<(Identity, IdentityOrigin), StartError> {
    if let Some(identity) = Identity::read(disk)? {
        let origin = if identity.name.is_empty() { IdentityOrigin::Restored } else { IdentityOrigin::Known };
        let identity = check_identity(config, identity)?;
        check_join_addresses(config, &disk.name(), links, peer, &identity).await?;
        return Ok((rejoin_if_marked(config, disk, links, peer, identity).await?, origin));
    }
    check_name(&config.name)?;
    let identity = match (config.bootstrap, config.join.is_empty()) {
        (true, _) => match founding.wait_for_cluster(config, links, peer, incarnation).await? {
            Some(members) => join(config, links, peer, incarnation, members).await?,
            None => {
                check_no_log(disk)?;
                check_no_cluster_wanted(config, disk)?;
                Identity {
                    cluster: ClusterId(unique_id(config.random_id, IdPurpose::Cluster, 0)),
                    node: FOUNDER,
                    name: config.name.clone(),
                    incarnation,
                    chunk_bytes: config.journal.chunk_bytes,
                }
            }
        },
        (false, false) => {
            only_cluster(&query_all(links, &config.join, None).await)?;
            join(config, links, peer, incarnation, config.join.iter().cloned()).await?
        }
        (false, true) => {
            let disk = disk.name();
            let why =
                format!("{disk} holds no node: create a cluster with --bootstrap, or join one with --join ADDRESS");
            return Err(StartError::Refused { reason: StartRefusal::NoCluster, message: why });
        }
    };
    Ok((identity, IdentityOrigin::New))
}

/// Joins as a new member if the directory is marked as having lost entries, and returns the identity to start with. As
/// with an emptied directory, the node is a learner until it has the log, and then takes the place of its former self.
async fn rejoin_if_marked(
    config: &Config,
    disk: &dyn Disk,
    links: &Links,
    peer: &str,
    former: Identity,
) -> Result<Identity, StartError> {
    let Some(Rejoin { incarnation, peers }) = Rejoin::read(disk)? else { return Ok(former) };
    tracing::warn!(former = %former.node, "this node has lost acknowledged entries; joining again as a new member");
    let config = Config { cluster: Some(former.cluster), ..config.clone() };
    // After an interruption, the same incarnation gets the same number again.
    let identity = join(&config, links, peer, incarnation, [peers, config.join.clone()].concat()).await?;
    identity.replace(disk)?;
    Rejoin::remove(disk)?;
    Ok(identity)
}

/// Checks that a directory without an identity has no log either: an interrupted restore or join has left it, and a new
/// cluster would continue it.
fn check_no_log(disk: &dyn Disk) -> Result<(), StartError> {
    let chunks = disk.list(CHUNK_DIR).map_err(OpenError::io(format!("list the chunks in {}", disk.name())))?;
    if chunks.is_empty() {
        return Ok(());
    }
    let why = format!(
        "{} has a part of a log, left by a restore or a join that was interrupted; empty the directory, then repeat \
         what was interrupted, or create a cluster",
        disk.name()
    );
    Err(StartError::Refused { reason: StartRefusal::InvalidConfig, message: why })
}

/// Checks that a node that would create a cluster does not expect an existing one. A second log with the same id would
/// be taken for the first by backups, index files and the other members.
fn check_no_cluster_wanted(config: &Config, disk: &dyn Disk) -> Result<(), StartError> {
    let Some(wanted) = config.cluster else { return Ok(()) };
    let message = format!(
        "{} holds no node of cluster {wanted}, and no member of it answers; give the address of one with --join, or \
         omit --cluster to create a new cluster",
        disk.name()
    );
    Err(StartError::Refused { reason: StartRefusal::InvalidConfig, message })
}

/// Checks that a new node can have this name.
fn check_name(name: &str) -> Result<(), StartError> {
    let why = if name.len() > NODE_NAME_BYTES_MAX {
        format!(
            "a node's name may have at most {NODE_NAME_BYTES_MAX} bytes, but this one has {}; choose another",
            name.len()
        )
    } else if let Err(error) = evener_core::common::name::check(name) {
        format!("the node's name {name:?} {error}; choose another")
    } else {
        return Ok(());
    };
    Err(StartError::Refused { reason: StartRefusal::InvalidConfig, message: why })
}

/// Persists a new identity. It is written after the log is created, so a directory with an identity but without a log
/// has lost entries that it may have acknowledged; such a node must not vote under its number, and is refused.
pub(crate) fn persist_identity(
    identity: &Identity,
    origin: IdentityOrigin,
    fresh: bool,
    disk: &dyn Disk,
) -> Result<(), StartError> {
    if origin == IdentityOrigin::New {
        return Ok(identity.write(disk)?);
    }
    if fresh {
        let (name, disk) = (&identity.name, disk.name());
        let why = format!(
            "{disk} belongs to node {name} and holds no log: what the node may have acknowledged is lost; empty the \
             directory and start the node again with --join: it comes back as a new member"
        );
        return Err(StartError::Refused { reason: StartRefusal::EmptiedDirectory, message: why });
    }
    Ok(())
}

/// Checks that the identity in the directory is the configured one. That of a restored directory gets its name here.
fn check_identity(config: &Config, identity: Identity) -> Result<Identity, StartError> {
    let Identity { cluster, name, .. } = &identity;
    if let Some(wanted) = config.cluster.filter(|wanted| wanted != cluster) {
        let why = format!(
            "the data directory belongs to cluster {cluster}, but cluster {wanted} is configured; give that cluster's \
             directory, or an empty one"
        );
        return Err(StartError::Refused { reason: StartRefusal::OtherCluster, message: why });
    }
    if name.is_empty() {
        check_name(&config.name)?;
        return Ok(Identity { name: config.name.clone(), ..identity });
    }
    if *name != config.name {
        let why = format!(
            "the data directory belongs to the node named {name}, but it was started as {}; start it under its name, \
             or give an empty directory",
            config.name
        );
        return Err(StartError::Refused { reason: StartRefusal::OtherName, message: why });
    }
    Ok(identity)
}

/// Checks that the addresses to join are not those of another cluster than the directory's. Without the check, the node
/// would start as a member of the directory's cluster. If no address answers, the check passes: all members may be
/// starting at once.
async fn check_join_addresses(
    config: &Config,
    directory: &str,
    links: &Links,
    peer: &str,
    identity: &Identity,
) -> Result<(), StartError> {
    let others = config.join.iter().filter(|at| *at != peer);
    let Ok(answers) = timeout(QUERY_TIMEOUT, query_all(links, others, None)).await else { return Ok(()) };
    let clusters: Vec<_> = answers.into_iter().filter_map(|(at, info)| Some((at, info?.cluster?))).collect();
    let Identity { cluster, name, .. } = identity;
    // Another node may have taken over one of the addresses.
    if clusters.iter().any(|(_, theirs)| theirs == cluster) {
        return Ok(());
    }
    let Some((at, theirs)) = clusters.first() else { return Ok(()) };
    let why = format!(
        "{directory} belongs to node {name} of cluster {cluster}, but {at} belongs to cluster {theirs}; to continue as \
         {name} leave out --join {at}; to join cluster {theirs} give an empty directory"
    );
    Err(StartError::Refused { reason: StartRefusal::OtherCluster, message: why })
}

/// Returns this node as the first member of a cluster that it creates.
pub(crate) fn founder(config: &Config, incarnation: Incarnation) -> Member {
    let Admit { name, incarnation, peer, http, level } = admit(config, incarnation, &config.listen);
    Member { node: FOUNDER, name, incarnation, peer, http, level, leaving: false }
}

/// Asks one member after the other until one admits this node, or one refuses it.
async fn join(
    config: &Config,
    links: &Links,
    peer: &str,
    incarnation: Incarnation,
    addresses: impl IntoIterator<Item = String>,
) -> Result<Identity, StartError> {
    let question = question(config, incarnation, peer, config.cluster)?;
    let others: Vec<String> = addresses.into_iter().filter(|at| at != peer).collect();
    if others.is_empty() {
        let why = format!(
            "the only address to join is this node's own, {peer}; use that of a member, or create a cluster with \
             --bootstrap"
        );
        return Err(StartError::Refused { reason: StartRefusal::NoCluster, message: why });
    }
    let mut failures = BTreeMap::new();
    loop {
        for at in &others {
            let why = match links.inquire(at, Kind::JOIN, question.clone(), JOIN_TIMEOUT).await {
                Ok(answer) => match decode_message(&answer) {
                    Ok(Joined::Admitted { cluster, node, chunk_bytes, .. }) => {
                        let name = config.name.clone();
                        return Ok(Identity { cluster, node, name, incarnation, chunk_bytes });
                    }
                    Ok(Joined::Refused { reason, message: why }) => {
                        return Err(StartError::Refused { reason, message: format!("refused to join at {at}: {why}") });
                    }
                    Ok(Joined::Retry(why)) => why,
                    Err(error) => error.to_string(),
                },
                Err(why) => why,
            };
            let why = format!("failed to join at {at}: {why}");
            if failures.get(at) != Some(&why) {
                tracing::warn!(name = config.name, "{why}; trying again");
                failures.insert(at, why);
            }
        }
        sleep(RETRY_DELAY).await;
    }
}

/// Returns the request of this node to be a member, of this cluster only if it is given.
pub(crate) fn question(
    config: &Config,
    incarnation: Incarnation,
    peer: &str,
    cluster: Option<ClusterId>,
) -> Result<Bytes, StartError> {
    let join = Join { admit: admit(config, incarnation, peer), cluster };
    encode_message(&join).map_err(|error| StartError::Failed(error.to_string()))
}

fn admit(config: &Config, incarnation: Incarnation, peer: &str) -> Admit {
    Admit {
        name: config.name.clone(),
        incarnation,
        peer: peer.to_owned(),
        http: config.http.clone(),
        level: config.level,
    }
}

/// Creates the Raft group and the cluster, unless that was done before. Only node 1 may; its log shows whether it has.
pub(crate) async fn bootstrap(node: &Cluster) -> Result<(), StartError> {
    let first = admit(&node.config, node.identity.incarnation, &node.peer);
    let member = Member { peer: node.peer.clone(), ..founder(&node.config, first.incarnation) };
    if let Err(why) = node.consensus.bootstrap(raft_member(&member)).await {
        return Err(StartError::Failed(node.journal.stopped().unwrap_or(why)));
    }
    let limits = node.config.limits.at(first.level);
    let command = Command::Bootstrap(Bootstrap { cluster: node.identity.cluster, limits, first });
    let outcome = tokio::select! {
        outcome = node.propose(command) => outcome,
        // There is no other node that could become the leader.
        why = node.ended() => return Err(StartError::Failed(format!("failed to create the cluster: {why}"))),
    };
    match outcome {
        // `Exists`: the cluster was created before.
        Ok(Outcome::Admitted(_) | Outcome::Refused(RefusalReason::Exists(_))) => Ok(()),
        Ok(other) => Err(StartError::Failed(format!("failed to create the cluster: {other:?}"))),
        Err(error) => Err(StartError::Failed(format!("failed to create the cluster: {error}"))),
    }
}

/// Admits this node as the first member of a restored cluster. If an earlier start was interrupted, it is one already.
pub(crate) async fn admit_restored(node: &Cluster) -> Result<(), StartError> {
    // It is the only voter.
    node.consensus.resume(node.config.raft.heartbeat).await;
    let admit = Command::Admit(admit(&node.config, node.identity.incarnation, &node.peer));
    let admitted = tokio::select! {
        admitted = node.propose(admit) => admitted.map_err(|error| error.to_string()),
        why = node.ended() => Err(why),
    };
    let why = match admitted {
        Ok(Outcome::Admitted(number)) if number == node.me() => return Ok(()),
        Ok(Outcome::Refused(why)) => (node.config.describe)(&why),
        Ok(other) => format!("{other:?}"),
        Err(why) => why,
    };
    Err(StartError::Failed(format!("failed to start the restored cluster: {why}")))
}

/// Announces this member's address to the others if it has changed: at the old address no node can reach it.
pub(crate) async fn announce_address(node: Cluster) {
    let (config, identity) = (&node.config, &node.identity);
    let Ok(question) = question(config, identity.incarnation, &node.peer, Some(identity.cluster)) else { return };
    loop {
        // If no address has changed, the leader connects by itself.
        sleep(RETRY_DELAY).await;
        let known: Vec<(NodeId, String)> = {
            let state = node.state();
            state.members.values().map(|member| (member.node, member.peer.clone())).collect()
        };
        // The address in the log is the current one, and a leader is known.
        if node.leadership.borrow().leader.is_some() && known.contains(&(node.me(), node.peer.clone())) {
            return;
        }
        let others = known.into_iter().filter(|(member, _)| *member != node.me()).map(|(_, at)| at);
        for at in others.chain(config.join.iter().cloned()).filter(|at| *at != node.peer) {
            let answer = node.links.inquire(&at, Kind::JOIN, question.clone(), config.raft.election_max).await;
            match answer.ok().and_then(|answer| decode_message(&answer).ok()) {
                Some(Joined::Admitted { .. }) => break,
                Some(Joined::Refused { reason: StartRefusal::Removed, message: why }) => return node.on_removed(why),
                Some(Joined::Refused { message: why, .. }) => return node.fail(format!("refused at {at}: {why}")),
                // Ask every member: without a leader, none can record the address for the others.
                Some(Joined::Retry(_)) | None => {}
            }
        }
    }
}
