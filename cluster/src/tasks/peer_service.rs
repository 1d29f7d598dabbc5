//! The service that answers requests of peers.

use std::{
    future::ready,
    io,
    pin::pin,
    sync::{Arc, OnceLock, atomic::Ordering::Relaxed},
    time::Duration,
};

use bytes::Bytes;
use evener_core::command::{Command, Existing, Outcome, RefusalReason};
use evener_store::encoding::codec::{self, decode_message, encode_message};
use futures::{Stream, StreamExt, future::BoxFuture, stream};
use parking_lot::Mutex;
use serde::{Serialize, de::DeserializeOwned};
use tokio::time::timeout;

use crate::{
    applied::admission,
    catch_up::{
        damage_survey::{self, DamagedStart},
        log_copy, rollback,
    },
    cluster::{Cluster, WeakCluster},
    error::{Class, Error, StartRefusal},
    liveness::isolation::Promise,
    net::{
        handshake::{PeerIdentity, Purpose, Reason, Refused},
        link::{Code, Refusal, Service, StreamReceiver, StreamSender},
        message::Kind,
    },
    peers::{
        founding::{Founding, query_node},
        requests::{Join, Joined, NodeInfo, TransferLeadership},
    },
    raft::Call,
    status::{STATUS_BYTES_MAX, too_long},
};

/// The longest delay of an answer that tells the leader nothing new.
const REPEATED_ANSWER_DELAY: Duration = Duration::from_millis(20);

/// Answers peers' requests once the node is set.
#[derive(Default)]
pub(crate) struct PeerService {
    node: OnceLock<WeakCluster>,
    /// What its directory says, before the node is set.
    founding: OnceLock<Arc<Founding>>,
    /// The damage for whose repair the start waits.
    pub damaged_start: Arc<Mutex<Option<DamagedStart>>>,
}

impl PeerService {
    /// Sets what is answered before the node is set: a node that is to create a cluster asks whether there is one.
    pub(crate) fn start(&self, founding: Arc<Founding>) {
        let _ = self.founding.set(founding);
    }

    /// Sets the node that answers from now on.
    pub(crate) fn open(&self, node: WeakCluster) {
        let _ = self.node.set(node);
    }

    fn node(&self) -> Option<Cluster> {
        self.node.get()?.upgrade()
    }
}

fn not_ready() -> Refusal {
    Refusal::new(Code::NotReady, "this node is starting or stopping")
}

fn read<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, Refusal> {
    decode_message(bytes).map_err(|error| Refusal::new(Code::Malformed, error.to_string()))
}

fn encode<T: Serialize>(answer: &T) -> Result<Bytes, Refusal> {
    encode_message(answer).map_err(|error: codec::DecodeError| Refusal::new(Code::Failed, error.to_string()))
}

impl Service for PeerService {
    fn handle(
        &self,
        kind: Kind,
        from: Arc<PeerIdentity>,
        payload: Bytes,
    ) -> BoxFuture<'static, Result<Bytes, Refusal>> {
        let node = self.node();
        let founding = self.founding.get().filter(|_| self.node.get().is_none()).cloned();
        let damaged_start = (kind == Kind::DAMAGE && node.is_none()).then(|| self.damaged_start.clone());
        Box::pin(async move {
            if let Some(start) = damaged_start {
                let question = read(&payload)?;
                return encode(&start.lock().as_mut().and_then(|start| start.answer(question)).ok_or_else(not_ready)?);
            }
            match founding {
                Some(founding) if kind == Kind::NODE_INFO => {
                    let asker = if payload.is_empty() { None } else { Some(read(&payload)?) };
                    return encode(&founding.answer(asker).ok_or_else(not_ready)?);
                }
                Some(founding) if kind == Kind::JOIN && !founding.has_cluster() => {
                    let why = "it belongs to no cluster yet; if none of these nodes does, start one with --bootstrap";
                    return encode(&Joined::Retry(why.into()));
                }
                _ => {}
            }
            let node = node.ok_or_else(not_ready)?;
            match kind {
                Kind::NODE_INFO => encode(&node_info(&node)),
                Kind::JOIN => encode(&join(&node, &from, read(&payload)?).await),
                Kind::READ_LOG => {
                    log_copy::check_reader(&node, &from)?;
                    let part = log_copy::read_part(&node, read(&payload)?).await.map_err(refusal)?;
                    Ok(part.encode())
                }
                Kind::INDEX_FILES => {
                    log_copy::check_reader(&node, &from)?;
                    encode(&log_copy::index_files(&node).await.map_err(refusal)?)
                }
                Kind::READ_DERIVED => {
                    log_copy::check_reader(&node, &from)?;
                    log_copy::read_derived(&node, read(&payload)?).await.map_err(refusal)
                }
                Kind::DAMAGE => {
                    log_copy::check_reader(&node, &from)?;
                    encode(&damage_survey::answer(&node, read(&payload)?).await.map_err(refusal)?)
                }
                Kind::BASELINE => encode(
                    &node.with_state(|state, _| state.safeguards.compaction.baseline().map(|baseline| baseline.end)),
                ),
                Kind::ENTRIES => Ok(rollback::answer(&node, &from, &payload)),
                _ if from.purpose == Purpose::Inquiry => {
                    Err(Refusal::new(Code::Failed, format!("only members may send {kind}; join first")))
                }
                Kind::PROPOSE => node.proposer.serve(payload, node.append_refusal()).await.map_err(refusal),
                Kind::READ_INDEX => encode(&node.serve_read_index().await),
                Kind::RENEW => encode(&node.serve_renew(read(&payload)?)),
                Kind::HEARTBEAT => {
                    rollback::check_asker(&node, &from).await;
                    Ok(node.heartbeat(from.node(), Promise::decode(&payload)).encode())
                }
                Kind::STATUS if payload == Cluster::AWAITED => {
                    node.on_awaited();
                    Ok(Bytes::new())
                }
                Kind::STATUS => status(&node, payload).await,
                Kind::LEAD => {
                    let TransferLeadership { to } = read(&payload)?;
                    node.transfer(to).await.map_err(refusal)?;
                    Ok(Bytes::new())
                }
                _ => {
                    let call = Call::of(kind).ok_or_else(|| Refusal::unknown(kind))?;
                    let answer = node.consensus.serve(call, payload).await;
                    answer.map_err(|error| Refusal::new(Code::Failed, error.to_string()))
                }
            }
        })
    }

    fn stream(
        &self,
        kind: Kind,
        from: Arc<PeerIdentity>,
        _: Bytes,
        mut sender: StreamSender,
        receiver: StreamReceiver,
    ) -> BoxFuture<'static, ()> {
        let node = self.node();
        Box::pin(async move {
            let Some(node) = node else { return sender.refuse(&not_ready()).await };
            if kind != Kind::APPEND || from.purpose == Purpose::Inquiry {
                return sender.refuse(&Refusal::unknown(kind)).await;
            }
            let questions = receiver.take_while(|item| ready(item.is_ok()));
            let questions = questions.filter_map(|item| ready(item.ok())).boxed();
            let answers = node.consensus.serve_appends(questions);
            // Raft answers heartbeats without the disk, so a leader would count this node toward a majority.
            let is_stalled = node.storage.is_stalled.load(Relaxed);
            // The stream must not keep the node alive.
            drop(node);
            let mut answers = pin!(with_repeated_held(answers));
            while let Some(answer) = answers.next().await
                && !is_stalled
                && sender.send(answer).await.is_ok()
            {}
        })
    }
}

/// Returns the answers to a leader's entries, up to the first error. The answer to a request that only reports a commit
/// equals the previous answer. The leader does not wait for it, so it is held until the next one, which saves a packet.
fn with_repeated_held(answers: impl Stream<Item = io::Result<Bytes>> + Unpin) -> impl Stream<Item = Bytes> {
    let answers = answers.take_while(|answer| ready(answer.is_ok())).filter_map(|answer| ready(answer.ok())).fuse();
    let together = stream::unfold((answers, Bytes::new()), |(mut answers, last)| async move {
        let answer = answers.next().await?;
        let next =
            if answer == last { timeout(REPEATED_ANSWER_DELAY, answers.next()).await.ok().flatten() } else { None };
        let last = next.as_ref().unwrap_or(&answer).clone();
        Some((stream::iter([answer].into_iter().chain(next)), (answers, last)))
    });
    together.flatten()
}

fn refusal(error: Error) -> Refusal {
    let code = match error.class {
        Class::Overloaded => Code::Overloaded,
        Class::Invalid => Code::Malformed,
        Class::Refused | Class::Conflict | Class::Unknown => Code::Failed,
    };
    let refusal = Refusal::new(code, error.message);
    match error.retry_after {
        Some(wait) => refusal.retry_after(wait),
        None => refusal,
    }
}

fn node_info(node: &Cluster) -> NodeInfo {
    NodeInfo {
        cluster: Some(node.identity.cluster),
        node: Some(node.me()),
        name: node.identity.name.clone(),
        leader: node.leadership.borrow().leader,
        members: node.state().members.values().cloned().collect(),
    }
}

/// Returns the status of this node, as encoded by its status provider.
async fn status(node: &Cluster, question: Bytes) -> Result<Bytes, Refusal> {
    let provider = node.status_provider.get().ok_or_else(not_ready)?;
    let status = provider(question).await.ok_or_else(not_ready)?;
    if status.len() > STATUS_BYTES_MAX {
        return Err(Refusal::new(Code::Failed, too_long(status.len())));
    }
    Ok(status)
}

/// Returns why a node is no longer admitted.
fn start_refusal(refused: &Refused) -> StartRefusal {
    if refused.reason == Reason::NotAMember { StartRefusal::Removed } else { StartRefusal::OtherCluster }
}

/// Returns whether the member with this name has this address, and another process answers there: then a node that
/// joins from there replaces it, as soon as the cluster knows that its process has ended.
async fn has_exited(node: &Cluster, name: &str, peer: &str) -> bool {
    let member = node.state().member(name).filter(|member| member.peer == peer).map(|member| member.node);
    let Some(member) = member else { return false };
    query_node(&node.links, peer, None).await.is_none_or(|info| info.node != Some(member))
}

/// Answers a join request: admits the node through the log, after which the leader adds it to the Raft group.
///
/// A member whose address has changed sends the same request. It must not get a new number: a removed member stays
/// removed.
async fn join(node: &Cluster, from: &PeerIdentity, join: Join) -> Joined {
    let cluster = node.identity.cluster;
    if let Some(wanted) = join.cluster.filter(|wanted| *wanted != cluster) {
        let why = format!(
            "this is cluster {cluster}, but {wanted} is configured; give the address of a member of that one, \
             or leave out the cluster's id"
        );
        return Joined::Refused { reason: StartRefusal::OtherCluster, message: why };
    }
    if !node.is_bootstrapped() {
        return Joined::Retry("its cluster is being created".into());
    }
    if let Some(member) = from.node() {
        if let Err(refused) = admission::check_member(&node.state(), member, join.admit.incarnation) {
            return Joined::Refused { reason: start_refusal(&refused), message: refused.text };
        }
        // Set before it is in the log: if all members have new addresses, there is no leader that could record them.
        node.links.set_reported_address(member, &join.admit.peer);
        // Its removal may not be applied here yet.
        if let Err(error) = node.barrier().await {
            return Joined::Retry(error.message);
        }
        if let Err(refused) = admission::check_member(&node.state(), member, join.admit.incarnation) {
            return Joined::Refused { reason: start_refusal(&refused), message: refused.text };
        }
    }
    let (name, peer) = (join.admit.name.clone(), join.admit.peer.clone());
    let outcome = node.propose(Command::Admit(join.admit)).await;
    if let Ok(Outcome::Refused(RefusalReason::Exists(Existing::MemberName(_)))) = &outcome
        && has_exited(node, &name, &peer).await
    {
        return Joined::Retry("the session of its former process has not ended yet".into());
    }
    match outcome {
        Ok(Outcome::Admitted(number)) if from.node().is_some_and(|member| member != number) => {
            // The member was removed meanwhile, and this admitted it under a new number, which no node uses.
            let _ = node.propose(Command::Remove(number)).await;
            Joined::Refused { reason: StartRefusal::Removed, message: "it was removed from the cluster".into() }
        }
        Ok(Outcome::Admitted(number)) => Joined::Admitted {
            cluster,
            node: number,
            chunk_bytes: node.identity.chunk_bytes,
            members: node.state().members.values().cloned().collect(),
        },
        Ok(Outcome::Refused(
            why @ (RefusalReason::Exists(_)
            | RefusalReason::Invalid(_)
            | RefusalReason::Limit(_)
            | RefusalReason::Access(_)
            | RefusalReason::NotFound(_)),
        )) => {
            let reason = if matches!(why, RefusalReason::Exists(_)) {
                StartRefusal::EmptiedDirectory
            } else {
                StartRefusal::InvalidConfig
            };
            Joined::Refused { reason, message: (node.config.describe)(&why) }
        }
        Ok(other) => Joined::Retry(format!("{other:?}")),
        Err(error) => Joined::Retry(error.message),
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::{Instant, sleep_until};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn only_a_repeated_answer_is_held_and_none_is_lost() {
        // Each with the milliseconds after which it exists, and after which it is sent; an empty one is an error.
        let answers = [("a", 0, 0), ("a", 1, 5), ("b", 5, 5), ("b", 6, 26), ("c", 50, 50), ("c", 51, 52), ("", 52, 0)];
        let begun = Instant::now();
        let given = stream::iter(answers).chain(stream::iter([("d", 53, 0)])).then(async |(text, at, _)| {
            sleep_until(begun + Duration::from_millis(at)).await;
            if text.is_empty() { Err(io::Error::other("stopped")) } else { Ok(Bytes::from(text)) }
        });
        let sent = with_repeated_held(Box::pin(given)).map(|answer| (answer, begun.elapsed().as_millis()));
        let sent: Vec<_> = sent.collect().await;
        assert_eq!(sent, answers.map(|(text, _, at)| (Bytes::from(text), at))[..6]);
    }
}
