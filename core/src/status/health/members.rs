//! Findings about the members together: the majority, the voters, zones and versions.

use alloc::{
    collections::{BTreeMap, BTreeSet},
    format,
    string::String,
    vec::Vec,
};

use super::{Code, Facts, Finding, NodeFacts, node_program, quoted, some};
use crate::membership::voters::may_lose;

/// What is known of a member.
#[derive(Clone, Debug, Default)]
pub struct MemberFacts {
    /// Its name.
    pub name: String,
    /// Its URL for clients.
    pub http: String,
    /// Its address for peers.
    pub peer: String,
    /// Its zone.
    pub zone: Option<String>,
    /// Whether it is a voter.
    pub votes: bool,
    /// Whether it has a session.
    pub is_alive: bool,
    /// Whether it is a program with handlers of its own.
    pub is_embedded: bool,
    /// What it reports; `None` if it does not answer.
    pub node: Option<NodeFacts>,
}

impl MemberFacts {
    /// Returns whether it answers and has a session.
    #[must_use]
    pub const fn is_up(&self) -> bool {
        self.is_alive && self.node.is_some()
    }
}

pub(super) fn findings(facts: &Facts) -> Vec<Finding> {
    let down = facts.members.iter().filter(|member| !member.is_up()).map(|member| down(facts, member));
    let each = down.chain(facts.members.iter().filter_map(|member| bootstrap(facts, member)));
    each.chain([no_leader(facts), single_voter(facts), zones(facts), versions(facts)].into_iter().flatten()).collect()
}

/// Describes how many more failures the cluster tolerates.
pub(super) fn tolerance(facts: &Facts) -> String {
    let (voters, up) = voters(facts);
    match may_lose(voters, up) {
        _ if facts.trouble.is_some() && up * 2 > voters => {
            "the voters have no working leader, so nothing can be written".into()
        }
        _ if facts.trouble.is_some() => "nothing can be written".into(),
        0 if voters == 1 => "the cluster stops if its only voter fails".into(),
        0 => "the cluster tolerates no more failures".into(),
        more => format!("the cluster tolerates {}", some(more, if up < voters { "more failure" } else { "failure" })),
    }
}

/// Returns the number of voters, and of those that are up.
fn voters(facts: &Facts) -> (u64, u64) {
    let voters = facts.members.iter().filter(|member| member.votes);
    (voters.clone().count() as u64, voters.filter(|member| member.is_up()).count() as u64)
}

fn no_leader(facts: &Facts) -> Option<Finding> {
    let (why, (voters, up)) = (facts.trouble.as_ref()?, voters(facts));
    let survivors = facts.members.iter().filter_map(|member| Some((&member.name, member.node.as_ref()?)));
    let survivors = survivors.filter(|(_, node)| !node.data.is_empty());
    let Some((name, node)) = survivors.max_by_key(|(_, node)| node.applied).filter(|_| up * 2 <= voters) else {
        return Some(Finding::new(
            Code::NoLeader,
            "cluster",
            format!("Nothing can be written: {why}."),
            "evener wait ready",
        ));
    };
    let message = format!(
        "Nothing can be written: {why}. Start or reconnect the missing voters, and ask them for their verdict: this \
         node may be cut off. The cluster recovers by itself once a majority is back. Only if a majority is lost for \
         good, stop the remaining nodes, and restore a new cluster from the directory of {name} or from a backup; that \
         may lose acknowledged events."
    );
    let missing = facts.members.iter().find(|member| member.votes && member.node.is_none());
    let remedy =
        missing.map_or("evener wait ready".into(), |it| format!("evener status --server {}", quoted(&it.http)));
    let restore =
        format!("evener restore {} --data {}", quoted(&node.data), quoted(&format!("{}-restored", node.data)));
    Some(Finding::new(Code::NoLeader, "cluster", message, remedy).or_else(restore))
}

fn down(facts: &Facts, member: &MemberFacts) -> Finding {
    let is_spare = !member.votes && voters(facts).0 >= 3 && facts.trouble.is_none();
    let mut last_resort = None;
    let (state, advice, remedy) = match (member.is_alive, member.node.is_some()) {
        (false, false) if is_spare => {
            last_resort = Some(format!("evener cluster leave {}", quoted(&member.name)));
            let advice = "It has no vote. Restart it on its machine with its other flags and with DATA set to its data \
                          directory. Only if it is gone for good, remove it";
            ("is down", advice, restart(facts, member))
        }
        (false, false) => {
            let advice = "Restart it as it is usually started, or on its machine with its other flags and with DATA \
                          set to its data directory";
            ("is down", advice, restart(facts, member))
        }
        (is_alive, _) => {
            let state = if is_alive { "does not answer this node" } else { "has no session with the leader" };
            (state, "Check its load and its network", format!("evener status --server {}", quoted(&member.http)))
        }
    };
    let message = format!("The member {state}, and {}. {advice}.", tolerance(facts));
    Finding { last_resort, ..Finding::new(Code::MemberDown, &format!("node/{}", member.name), message, remedy) }
}

fn bootstrap(facts: &Facts, member: &MemberFacts) -> Option<Finding> {
    let message = "The node would create a second cluster if it lost its disk. Remove `bootstrap` from its settings, \
                   and list the other members in `join`. Then restart it as it is usually started, or on its machine \
                   with its other flags, such as --allow-exec, and with DATA set to its data directory.";
    (member.node.as_ref()?.would_bootstrap && facts.members.len() > 1)
        .then(|| Finding::new(Code::Bootstrap, &format!("node/{}", member.name), message, restart(facts, member)))
}

fn single_voter(facts: &Facts) -> Option<Finding> {
    let voter = facts.members.iter().find(|member| member.votes);
    let voter = voter.filter(|_| voters(facts).0 == 1 && facts.members.len() > 1)?;
    let (advice, remedy) = match facts.members.iter().find(|member| !member.is_up()) {
        Some(down) => (format!("start {}, which is down, or add a node", down.name), restart(facts, down)),
        None if facts.members.len() > 2 => ("the others are catching up".into(), "evener wait voters 3".into()),
        None => {
            let flags = "Give it its own addresses and the members' other flags, such as --allow-exec";
            (format!("add a node on another machine{}. {flags}", invitation_hint(facts)), add_node(facts))
        }
    };
    let message = format!(
        "{} is the only voter: the cluster stops if it fails, and appends are acknowledged by its disk alone. Three \
         voters need three live members: {advice}.",
        voter.name
    );
    Some(Finding::new(Code::SingleVoter, "cluster", message, remedy))
}

fn zones(facts: &Facts) -> Option<Finding> {
    let zones: BTreeSet<&String> = facts.members.iter().filter_map(|member| member.zone.as_ref()).collect();
    let (voters, _) = voters(facts);
    let voting = |zone| facts.members.iter().filter(|it| it.votes && it.zone.as_ref() == Some(zone)).count() as u64;
    let zone = zones.iter().copied().find(|zone| zones.len() > 1 && voters > 1 && voting(*zone) * 2 > voters)?;
    let message = format!(
        "Zone {zone} has {} of the {voters} voters, so the cluster stops if that zone fails. Add a node in \
         another zone{}.",
        voting(zone),
        invitation_hint(facts)
    );
    let other = unused("zone-", zones.len(), |name| zones.contains(name));
    Some(Finding::new(Code::Zone, "cluster", message, format!("{} --zone {other}", add_node(facts))))
}

fn versions(facts: &Facts) -> Option<Finding> {
    let mut versions = BTreeMap::<&str, Vec<&str>>::new();
    for (name, node) in facts.members.iter().filter_map(|member| Some((&member.name, member.node.as_ref()?))) {
        versions.entry(&node.version).or_default().push(name);
    }
    let each: Vec<String> = versions.iter().map(|(version, on)| format!("{version} on {}", on.join(", "))).collect();
    let message = format!("The members run different versions: {}. Finish the upgrade.", each.join("; "));
    (each.len() > 1).then(|| Finding::new(Code::Versions, "cluster", message, "evener cluster status"))
}

/// Returns the command that starts a member again.
fn restart(facts: &Facts, member: &MemberFacts) -> String {
    let listen = member.http.rsplit('/').next().unwrap_or_default();
    // On another directory the node would replace the member, so the shell refuses to guess.
    let data = r#"--data "${DATA:?}""#;
    format!("{} {data} --listen {} --peer-listen {}", serve(facts, &member.name), quoted(listen), quoted(&member.peer))
}

fn add_node(facts: &Facts) -> String {
    let name = unused("node-", facts.members.len(), |name| facts.members.iter().any(|it| it.name == *name));
    serve(facts, &name) + if facts.needs_invitation { r#" --invite-file "${INVITATION:?}""# } else { "" }
}

const fn invitation_hint(facts: &Facts) -> &'static str {
    if facts.needs_invitation { ", with INVITATION set to a file from `evener cluster invite`" } else { "" }
}

fn serve(facts: &Facts, name: &str) -> String {
    let peers: Vec<&str> = facts.members.iter().filter(|it| it.name != name).map(|it| it.peer.as_str()).collect();
    let secure = if facts.members.iter().any(|member| member.http.starts_with("https:")) { " --secure" } else { "" };
    // A new node is to be like the others.
    let known = facts.members.iter().find(|member| member.name == name);
    let is_embedded = known.map_or_else(|| facts.members.iter().any(|it| it.is_embedded), |it| it.is_embedded);
    format!("{} --name {}{secure} --join {}", node_program(is_embedded), quoted(name), quoted(&peers.join(",")))
}

/// Returns a numbered name that differs from the `count` names that are taken.
fn unused(prefix: &str, count: usize, is_taken: impl Fn(&String) -> bool) -> String {
    (count + 1..=2 * count + 1).map(|nth| format!("{prefix}{nth}")).find(|name| !is_taken(name)).unwrap_or_default()
}
