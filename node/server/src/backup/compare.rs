//! Verifies the logs of all nodes of a running cluster against each other, chunk by chunk: every node has the same
//! bytes. Then each node verifies its other files, which are its own.

use std::{collections::BTreeMap, time::Duration};

use evener_api::internal::Service;
use futures::future::join_all;
use serde::Serialize;
use tokio::time::sleep;

use super::source::rewrites;
use crate::{
    api::{Ask, BackupPart, BackupRequest, VerifiedChunk, VerifiedFiles, ask},
    codes,
    error::ApiError,
};

/// How often a node is asked for a chunk that it has not sealed yet, although others have.
const SEALING_TRIES: usize = 100;
/// The wait between two of these requests.
const SEALING_WAIT: Duration = Duration::from_millis(50);

/// How often a chunk that an erasure has rewritten is compared before a difference counts.
const REWRITTEN_TRIES: usize = 3;
const REWRITTEN_WAIT: Duration = Duration::from_secs(1);

/// The result of comparing the logs of several nodes.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Comparison {
    /// The id of the cluster.
    pub cluster: String,
    /// Whether all nodes answered, and no log is damaged or differs.
    pub ok: bool,
    /// The names of the nodes that answered to the end.
    pub nodes: Vec<String>,
    /// The last entry of the log that was compared.
    pub entry: u64,
    /// The number of chunks of the log.
    pub chunks: u64,
    /// The number of their bytes on each node.
    pub bytes: u64,
    /// The number of chunks that were verified but not compared, because an erasure is rewriting them.
    pub being_rewritten: u64,
    /// The nodes that did not answer, with the reasons.
    pub unanswered: BTreeMap<String, String>,
    /// All damage and differences.
    pub damage: Vec<Difference>,
}

/// A file that is damaged on a node, or a chunk that differs from that of the other nodes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Difference {
    /// The name of the node.
    pub node: String,
    /// The first entry of the chunk; `None` for another file.
    pub chunk: Option<u64>,
    /// What is wrong.
    pub found: String,
}

/// Verifies the logs of these nodes, given by their names, and compares them. A node that fails to answer is left out
/// from then on. `progress` is called after each chunk.
///
/// # Errors
///
/// No node answers.
pub async fn compare(
    nodes: &[(String, &dyn Service)],
    progress: &mut dyn FnMut(&Comparison),
) -> Result<Comparison, ApiError> {
    let mut found = Comparison::default();
    let mut remaining: Vec<_> = nodes.iter().collect();
    let mut request = BackupRequest::default();
    // One node says how far the log is compared.
    while request.last.is_none() {
        let Some((name, service)) = remaining.first() else { return Err(none_answered(&found)) };
        match ask(*service, request).await {
            Ok(BackupPart { cluster, cut: Some(cut), .. }) => {
                (found.cluster, found.entry, request.last) = (cluster.to_string(), cut.entry, Some(cut.entry));
            }
            Ok(_) => {
                return Err(ApiError::new(&codes::NOT_EVENER, format!("the answer of {name} has no cut of the log")));
            }
            Err(error) => {
                found.unanswered.insert(name.clone(), error.message);
                remaining.remove(0);
            }
        }
    }
    request.verify = true;
    loop {
        let (parts, is_being_rewritten) = ask_for_one_version(&remaining, request).await;
        let mut answered = Vec::new();
        for (node, part) in remaining.iter().zip(parts) {
            match part {
                Ok(BackupPart { verified: Some(verified), chunk, end, next, .. }) => {
                    answered.push((*node, Verified { node: &node.0, chunk, end, next, content: verified }));
                }
                Ok(_) => drop(found.unanswered.insert(node.0.clone(), "the node did not verify its log".into())),
                Err(error) => drop(found.unanswered.insert(node.0.clone(), error.message)),
            }
        }
        remaining = answered.iter().map(|(node, _)| *node).collect();
        let mut parts: Vec<_> = answered.into_iter().map(|(_, part)| part).collect();
        if is_being_rewritten {
            parts.iter_mut().for_each(|part| part.content.hash.clear());
            found.being_rewritten += 1;
        }
        let Some(part) = compare_chunk(&parts, &mut found.damage) else { return Err(none_answered(&found)) };
        (found.chunks, found.bytes) = (found.chunks + 1, found.bytes + part.end);
        progress(&found);
        let Some(next) = part.next else { break };
        request.chunk = Some(next);
    }
    for (name, service) in remaining {
        match verify_other_files(name, *service, &mut found).await {
            Ok(()) => found.nodes.push(name.clone()),
            Err(error) => drop(found.unanswered.insert(name.clone(), error.message)),
        }
    }
    found.ok = found.damage.is_empty() && found.unanswered.is_empty();
    Ok(found)
}

/// Makes a node verify and repair its files that are not chunks, and records the damaged ones.
async fn verify_other_files(node: &str, service: &dyn Service, found: &mut Comparison) -> Result<(), ApiError> {
    // Without bytes of a chunk.
    let mut request =
        BackupRequest { last: Some(found.entry), offset: u64::MAX, others: Some(0), ..Default::default() };
    while request.others.is_some() {
        let missing = || ApiError::new(&codes::NOT_EVENER, "the node did not verify its files");
        let VerifiedFiles { repaired, next } = ask(service, request).await?.others.ok_or_else(missing)?;
        found.damage.extend(repaired.into_iter().map(|file| {
            let found = format!("{file} was damaged, and has been written again");
            Difference { node: node.to_owned(), chunk: None, found }
        }));
        request.others = next;
    }
    Ok(())
}

/// A chunk that a node has verified.
struct Verified<'a> {
    node: &'a str,
    chunk: u64,
    end: u64,
    next: Option<u64>,
    content: VerifiedChunk,
}

impl Verified<'_> {
    fn has_content_of(&self, other: &Self) -> bool {
        self.content.damage.is_none() && (self.end, &self.content) == (other.end, &other.content)
    }
}

/// Compares a chunk of several nodes, and returns the one that most of them have.
fn compare_chunk<'a>(parts: &'a [Verified<'a>], damage: &mut Vec<Difference>) -> Option<&'a Verified<'a>> {
    let same = |part: &Verified<'_>| parts.iter().filter(|other| part.has_content_of(other)).count();
    // Of equally many, the first: the others are shown as different from it.
    let best = parts.iter().rev().max_by_key(|part| same(part))?;
    let is_tie = 2 * same(best) <= parts.iter().filter(|part| part.content.damage.is_none()).count();
    for part in parts {
        let found = match &part.content.damage {
            Some(damage) => damage.clone(),
            None if part.has_content_of(best) => continue,
            None if is_tie => format!("its content differs from that on {}, and either may be wrong", best.node),
            None => format!("its content differs from that on {}", best.node),
        };
        damage.push(Difference { node: part.node.to_owned(), chunk: Some(part.chunk), found });
    }
    Some(best)
}

/// Calls [`ask_all`], and also returns whether a running erasure explains that intact copies differ.
async fn ask_for_one_version(
    nodes: &[&(String, &dyn Service)],
    request: BackupRequest,
) -> (Vec<Result<BackupPart, ApiError>>, bool) {
    let mut parts = ask_all(nodes, request).await;
    for _ in 1..REWRITTEN_TRIES {
        let verified = parts.iter().flatten().filter_map(|part| Some((part.chunk, part.verified.as_ref()?)));
        let intact: Vec<_> = verified.filter(|(_, verified)| verified.damage.is_none()).collect();
        let Some(&(chunk, _)) = intact.iter().find(|other| **other != intact[0]) else { break };
        let known = join_all(nodes.iter().map(|(_, service)| async { rewrites(*service, None).await })).await;
        if !known.iter().flatten().any(|(_, known)| known.chunks.contains_key(&chunk)) {
            break;
        } else if known
            .iter()
            .any(|known| known.as_ref().map_or(true, |(_, known)| known.is_pending || known.is_compacting))
        {
            return (parts, true);
        }
        // The erasure may have ended just now.
        sleep(REWRITTEN_WAIT).await;
        parts = ask_all(nodes, request).await;
    }
    (parts, false)
}

/// Asks all nodes to verify a chunk. A full chunk gets its footer on each node by itself, so those that have not
/// written it yet verify the chunk again once they have.
async fn ask_all(nodes: &[&(String, &dyn Service)], request: BackupRequest) -> Vec<Result<BackupPart, ApiError>> {
    let mut parts = join_all(nodes.iter().map(|(_, service)| ask(*service, request))).await;
    let has = |part: &Result<BackupPart, ApiError>, sealed| part.as_ref().is_ok_and(|part| part.sealed == sealed);
    if parts.iter().any(|part| has(part, true)) {
        let open = nodes.iter().zip(&mut parts).filter(|(_, part)| has(part, false));
        join_all(open.map(async |((_, service), part)| {
            until_sealed(*service, request, part.as_ref().map_or(0, |part| part.end)).await;
            *part = ask(*service, request).await.and_then(comparable);
        }))
        .await;
    }
    parts
}

/// Refuses an intact last chunk that still lacks its footer: its hash differs from that of a sealed one, which is no
/// damage.
fn comparable(part: BackupPart) -> Result<BackupPart, ApiError> {
    let is_intact = part.verified.as_ref().is_some_and(|verified| verified.damage.is_none());
    if is_intact && !part.sealed && part.next.is_none() {
        let message = "it has not sealed its last chunk yet; repeat the command after the next append";
        return Err(ApiError::new(&codes::OVERLOADED, message));
    }
    Ok(part)
}

/// Waits until a node has sealed a chunk, whose frames end at `end`, but not for ever. Each request reads at most the
/// footer.
async fn until_sealed(service: &dyn Service, request: BackupRequest, end: u64) {
    let request = BackupRequest { verify: false, offset: end, ..request };
    for _ in 0..SEALING_TRIES {
        sleep(SEALING_WAIT).await;
        if ask(service, request).await.is_ok_and(|part| part.sealed) {
            return;
        }
    }
}

async fn ask(service: &dyn Service, request: BackupRequest) -> Result<BackupPart, ApiError> {
    ask::Backup(request).send(service).await
}

fn none_answered(found: &Comparison) -> ApiError {
    let why: Vec<String> = found.unanswered.iter().map(|(name, why)| format!("{name}: {why}")).collect();
    ApiError::new(&codes::NO_SERVER, format!("no node verified its log: {}", why.join("; ")))
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

    use evener_api::internal::{AnyReply, AnyRequest, Pending};
    use futures::FutureExt;

    use super::*;
    use crate::api::Cut;

    /// A node that has sealed its only chunk once it was asked this often.
    struct Sealing(usize, AtomicUsize);

    impl Service for Sealing {
        fn serve<'r>(&'r self, request: &'r AnyRequest) -> Pending<'r, AnyReply> {
            let AnyRequest::Backup(step) = request else { unreachable!("it only verifies") };
            let BackupRequest { last, verify, .. } = step.0;
            let sealed = self.1.fetch_add(usize::from(last.is_some()), Relaxed) >= self.0;
            let (hash, end) = if sealed { ("sealed", 9) } else { ("open", 8) };
            let part = BackupPart {
                cluster: Default::default(),
                chunk_bytes: 4096,
                cut: last.is_none().then(|| Cut {
                    entry: 1,
                    recorded: String::new(),
                    heads: BTreeMap::new(),
                    level: 1,
                }),
                chunk: 1,
                offset: 0,
                end,
                sealed,
                next: None,
                verified: verify.then(|| VerifiedChunk { hash: hash.into(), damage: None }),
                others: Some(VerifiedFiles::default()),
                bytes: Default::default(),
            };
            async { Ok(AnyReply::Backup(part)) }.boxed()
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_chunk_that_only_some_nodes_have_sealed_yet_is_not_damaged() {
        for (n1, n2, is_equal) in [(0, 0, true), (0, 3, true), (5, 1, true), (0, usize::MAX, false)] {
            let (n1, n2) = (Sealing(n1, AtomicUsize::new(0)), Sealing(n2, AtomicUsize::new(0)));
            let nodes: [(String, &dyn Service); 2] = [("n1".into(), &n1), ("n2".into(), &n2)];
            let found = compare(&nodes, &mut |_| ()).await.unwrap();
            assert_eq!((found.ok, found.damage.len()), (is_equal, 0), "{found:?}");
        }
    }

    fn part<'a>(node: &'a str, hash: &str, damage: Option<&str>) -> Verified<'a> {
        let content = VerifiedChunk { hash: hash.into(), damage: damage.map(str::to_owned) };
        Verified { node, chunk: 1, end: 9, next: None, content }
    }

    fn damaged(parts: &[Verified<'_>]) -> Vec<(String, String)> {
        let mut damage = Vec::new();
        assert!(compare_chunk(parts, &mut damage).is_some());
        damage.into_iter().map(|Difference { node, found, .. }| (node, found)).collect()
    }

    #[test]
    fn p8_the_chunk_that_differs_from_most_is_reported() {
        let reported = |node: &str, found: &str| vec![(node.to_owned(), found.to_owned())];
        let [a, b] = ["a", "b"].map(|hash| move |node| part(node, hash, None));
        assert_eq!(damaged(&[a("n1"), a("n2"), a("n3")]), []);
        assert_eq!(damaged(&[b("n1"), a("n2"), a("n3")]), reported("n1", "its content differs from that on n2"));
        let tie = reported("n2", "its content differs from that on n1, and either may be wrong");
        assert_eq!(damaged(&[a("n1"), b("n2")]), tie);
        let broken = |node| part(node, "b", Some("its checksum differs"));
        assert_eq!(damaged(&[broken("n1"), a("n2")]), reported("n1", "its checksum differs"));
        assert_eq!(damaged(&[broken("n1"), broken("n2"), a("n3")]).len(), 2, "damage is never the majority");
    }
}
