//! `evener cluster …`

mod leave;

use std::time::{Duration, Instant};

use clap::Subcommand;
use evener_core::common::Limits;

use super::{
    Server,
    args::{ChangeArgs, DestructiveArgs, credentials, name},
    block_on, doctor,
    fold::{folded, ranges},
    output::{count, maybe, some, table, wrapped},
};
use evener::{
    client::Client,
    codes,
    engine::{Cluster, DrainNode, GetHealth, Member, UndrainNode, Unowned, What, ask},
    error::ApiError,
    internal::{
        Service,
        backup::{Comparison, Difference, compare},
    },
    settings::Address,
};

/// The time between two lines about the progress of a verification.
const PROGRESS_WAIT: Duration = Duration::from_secs(5);
/// The hint for members that do not answer a verification.
const UNANSWERED_HINT: &str = "start the nodes that are down, and repeat the command; if a member's own address cannot \
                               be reached from here, as behind a proxy, add --member NAME=URL";

/// Manage the members of the cluster
#[derive(Debug, Subcommand)]
pub(super) enum Command {
    /// Show the members, the leader, the connected workers, the bridges and the findings
    Status(Server),
    /// Verify the files of all running nodes, and compare their logs
    ///
    /// Each node reads its whole log, one chunk at a time, and its other files, and verifies their checksums; every
    /// node must have the same log. A node repairs the damage that it finds if it can, and says so. The exit status
    /// is 4 if something was damaged, and 7 if a node did not answer.
    Verify {
        /// Reach this member at a URL that leads only to it, such as that of a proxy (repeatable)
        #[arg(long = "member", value_name = "NAME=URL", value_parser = member_url)]
        members: Vec<(String, String)>,
        #[command(flatten)]
        server: Server,
    },
    /// Admit a node that is waiting to join
    Join {
        /// Peer address of the node, HOST:PORT
        peer: Address,
        #[command(flatten)]
        changing: ChangeArgs,
    },
    Invite(super::token::InviteArgs),
    RotateCa(super::token::RotateArgs),
    /// Remove a member permanently
    ///
    /// The command succeeds once the cluster does not need the member's machine. It waits for that for 60s, or for
    /// --timeout.
    Leave {
        /// Name of the member
        #[arg(value_parser = name())]
        node: String,
        #[command(flatten)]
        giving_up: DestructiveArgs,
    },
    /// Move all segments off a member, which still votes and serves
    ///
    /// The member finishes the events that it is handling, and gets no segments and no retries of set-aside events
    /// until it is undrained, even if it restarts. Pins to it apply again then. The last node that can run a processor
    /// is drained only while that processor is paused.
    Drain {
        /// Name of the member
        #[arg(value_parser = name())]
        node: String,
        #[command(flatten)]
        changing: ChangeArgs,
    },
    /// Let a drained member have segments again
    Undrain {
        /// Name of the member
        #[arg(value_parser = name())]
        node: String,
        #[command(flatten)]
        changing: ChangeArgs,
    },
    /// Transfer leadership to another member
    Transfer {
        /// Name of the member [default: the most up-to-date voter]
        node: Option<String>,
        #[command(flatten)]
        changing: ChangeArgs,
    },
    ResetTime(super::retention::ResetTimeArgs),
    /// List the limits that apply on all nodes
    Limits(Server),
    /// Change a limit on all nodes
    ///
    /// Lowering a limit does not remove stored data.
    SetLimit {
        /// Name of the limit, such as `sequences_max`
        limit: String,
        /// Its new value
        value: u32,
        #[command(flatten)]
        changing: ChangeArgs,
    },
}

impl Command {
    /// Runs the command.
    pub(super) fn run(self) -> Result<(), ApiError> {
        match self {
            Self::Status(server) => status(&server),
            Self::Verify { members, server } => verify(&server, &members),
            Self::Join { peer, changing } => changing.change(&format!("join {peer}"), What::Join(peer.to_string())),
            Self::Invite(args) => args.run(),
            Self::RotateCa(args) => args.run(),
            Self::Leave { node, giving_up } => leave::run(node, giving_up),
            Self::Drain { node, changing } => changing.request(&format!("drain {node}"), |id, reason, dry_run| {
                let mut request = DrainNode::new(node);
                (request.operation, request.reason, request.dry_run) = (Some(id), reason, dry_run);
                request
            }),
            Self::Undrain { node, changing } => changing.request(&format!("undrain {node}"), |id, reason, dry_run| {
                let mut request = UndrainNode::new(node);
                (request.operation, request.reason, request.dry_run) = (Some(id), reason, dry_run);
                request
            }),
            Self::Transfer { node, changing } => changing.change("transfer", What::Transfer(node)),
            Self::ResetTime(args) => args.run(),
            Self::Limits(server) => limits(&server),
            Self::SetLimit { limit, value, changing } => {
                changing.change(&format!("set {limit}"), What::SetLimit(limit, value))
            }
        }
    }
}

fn read_status(server: &Server) -> Result<Cluster, ApiError> {
    Ok(*server.get("failed to read the status of the cluster", ask::ClusterStatus)?)
}

fn status(server: &Server) -> Result<(), ApiError> {
    let cluster = read_status(server)?;
    // A token that is limited to some contexts may not see the verdict.
    let health = server.get("failed to check the cluster", GetHealth::default()).ok();
    let mut answer = serde_json::json!(cluster);
    answer["health"] = serde_json::json!(health);
    let verdict = health.map(|health| format!("\n{}", doctor::text(&health))).unwrap_or_default();
    server.format().show(&answer, || text(&cluster) + &verdict)
}

fn limits(server: &Server) -> Result<(), ApiError> {
    let limits = read_status(server)?.limits;
    server.format().show(&limits, || {
        let rows = limits.rows().zip(Limits::DEFAULT.rows()).map(|((limit, value, least, most), (_, default, ..))| {
            [limit.name().to_owned(), value.to_string(), default.to_string(), format!("{least} to {most}")]
        });
        table(["limit", "value", "default", "allowed"], rows)
    })
}

fn member_url(text: &str) -> Result<(String, String), String> {
    match text.split_once('=') {
        Some((name, url)) if !url.contains(',') => Ok((name.to_owned(), url.to_owned())),
        _ => Err("expected a name and one URL, such as n1=https://example.com/n1".to_owned()),
    }
}

/// Returns a client of each member: at its URL in `urls`, or else at its own address.
fn member_clients(server: &Server, urls: &[(String, String)]) -> Result<Vec<(String, Client)>, ApiError> {
    let members = read_status(server)?.members;
    if let Some((name, _)) = urls.iter().find(|(name, _)| members.iter().all(|member| member.name != *name)) {
        let error = ApiError::new(&codes::UNKNOWN_NODE, format!("--member names {name:?}, which is not a member"));
        return Err(error.hint("`evener cluster status` lists the members"));
    }
    let (client, args) = (server.client()?, &server.server_args);
    let mut clients = Vec::new();
    for member in &members {
        let own = match urls.iter().rfind(|(name, _)| *name == member.name) {
            Some((_, url)) => Client::connect_with(url, credentials(args.ca.as_deref(), args.token_file.as_deref())),
            None => client.of_member(&member.http),
        };
        clients.push((member.name.clone(), own?));
    }
    Ok(clients)
}

fn verify(server: &Server, urls: &[(String, String)]) -> Result<(), ApiError> {
    let clients = member_clients(server, urls)?;
    let nodes: Vec<_> = clients.iter().map(|(name, client)| (name.clone(), client as &dyn Service)).collect();
    let mut shown = Instant::now();
    let mut progress = |done: &Comparison| {
        if shown.elapsed() > PROGRESS_WAIT {
            shown = Instant::now();
            eprintln!("verified {}, {} bytes on each node", some(done.chunks, "chunk"), count(done.bytes));
        }
    };
    let with_hint = |error: ApiError| if error.is(&codes::NO_SERVER) { error.hint(UNANSWERED_HINT) } else { error };
    let found = block_on(compare(&nodes, &mut progress)).map_err(with_hint)?;
    server.format().show(&found, || verified(&found))?;
    if !found.damage.is_empty() {
        let message = format!("the data is damaged in {}", some(found.damage.len() as u64, "place"));
        // Only a node knows whether it repairs a chunk, and says so with the damage.
        let hint = "repeat the command to see what remains, and then see \"Data may be damaged\" in the runbook; \
                    replace the disk of a node on which damage keeps recurring";
        return Err(ApiError::new(&codes::DAMAGED, message).hint(hint));
    }
    if !found.unanswered.is_empty() {
        let message = format!("{} did not answer", some(found.unanswered.len() as u64, "node"));
        return Err(ApiError::new(&codes::NO_SERVER, message).hint(UNANSWERED_HINT));
    }
    Ok(())
}

fn verified(found: &Comparison) -> String {
    let Comparison { cluster, nodes, entry, chunks, bytes, .. } = found;
    let read = format!("{}, {} bytes, up to entry {}", some(*chunks, "chunk"), count(*bytes), count(*entry));
    let mut lines = vec![format!("cluster {cluster}: {read}, on {}", nodes.join(", "))];
    lines.extend(found.unanswered.iter().map(|(node, why)| format!("  {node} did not answer: {why}")));
    if found.being_rewritten > 0 {
        lines.push(format!(
            "  verified but not compared, as an erasure is running: {}",
            some(found.being_rewritten, "chunk")
        ));
    } else if found.damage.is_empty() {
        lines.push("  nothing is damaged, and all of them have the same log".into());
    }
    lines.extend(found.damage.iter().map(|Difference { node, chunk, found }| match chunk {
        Some(chunk) => format!("  {node}, chunk from entry {chunk}: {found}"),
        None => format!("  {node}: {found}"),
    }));
    wrapped(&(lines.join("\n") + "\n"))
}

fn text(cluster: &Cluster) -> String {
    let rows = cluster.members.iter().map(|member| {
        [
            member.name.clone(),
            if member.alive { "alive" } else { "down" }.to_owned()
                + if cluster.drained.contains(&member.name) { ", drained" } else { "" },
            member.role.clone(),
            match member.segments_max {
                Some(max) => format!("{} of {max}", member.segments),
                None => member.segments.to_string(),
            },
            maybe(member.applied),
            // Without the scheme, which `--server` does not need.
            member.http.trim_start_matches("http://").to_owned(),
            member.peer.clone(),
            maybe(cluster.versions.get(&member.name)),
        ]
    });
    let members = table(["name", "state", "role", "segments", "applied", "clients", "peers", "version"], rows);
    let leader = maybe(cluster.leader.as_ref());
    let (id, head, all) = (&cluster.cluster, count(cluster.head), cluster.members.len());
    let (voters, may_lose) = (cluster.voters, cluster.may_lose);
    let mut text = match &cluster.trouble {
        Some(why) => format!("NOTHING CAN BE WRITTEN: {why}\n\n"),
        None => String::new(),
    };
    text += &format!("cluster {id}\nleader {leader}; the next event gets position {head}\n");
    let tolerance = match (may_lose, voters, &cluster.leader) {
        (_, _, None) => {
            let down = cluster.members.iter().filter(|member| !member.alive).map(|member| &*member.name);
            let missing: Vec<&str> = down.collect();
            match &missing[..] {
                [] => "no leader answers, and nothing can be written until one does".to_owned(),
                missing => format!("missing: {}; start or reconnect them", missing.join(", ")),
            }
        }
        (0, 2.., _) => "the cluster stops if another of them fails".to_owned(),
        (0, ..) => "the cluster stops if it fails".to_owned(),
        _ => format!("the cluster tolerates the failure of {may_lose} of them"),
    };
    let votes = match &cluster.leader {
        Some(_) if voters == 1 => format!("1 of {all} members votes"),
        Some(_) => format!("{voters} of {all} members vote"),
        None => {
            let voter = |member: &&Member| member.alive && member.role != "learner";
            format!("{} of {voters} voters answer", cluster.members.iter().filter(voter).count())
        }
    };
    text += &format!("{votes}; {tolerance}\n\n{members}");
    let non_voters = cluster.members.iter().filter_map(|member| Some((&member.name, member.why.as_ref()?)));
    for (nth, (name, why)) in non_voters.enumerate() {
        text += &format!("{}{name} does not vote: {why}\n", if nth == 0 { "\n" } else { "" });
    }
    if !cluster.zones.is_empty() {
        let zones: Vec<String> = cluster.zones.iter().map(|(name, zone)| format!("{name} in {zone}")).collect();
        text += &format!("\nzones: {}\n", zones.join(", "));
    }
    if !cluster.workers.is_empty() {
        let mut workers = std::collections::BTreeMap::<_, Vec<_>>::new();
        cluster.workers.iter().for_each(|it| workers.entry((&it.processor, &it.name)).or_default().push(it));
        let rows = workers.into_iter().map(|((processor, name), all)| {
            let nodes: Vec<_> = all.iter().map(|it| it.node.as_str()).collect();
            let state = match (all.iter().any(|it| it.hung), all.iter().any(|it| it.ejected)) {
                (true, _) => "hung",
                (false, true) => "ejected",
                (false, false) => "ok",
            };
            [
                name.clone(),
                processor.clone(),
                nodes.join(", "),
                count(all.iter().map(|it| it.segments).sum::<u64>()),
                state.into(),
            ]
        });
        text += &format!("\n{}", table(["worker", "processor", "nodes", "segments", "state"], rows));
    }
    if !cluster.bridges.is_empty() {
        text += &format!("\n{}", super::bridge::text(&cluster.bridges));
    }
    if !cluster.unowned.is_empty() {
        let of = |unowned: &Unowned| ((unowned.processor.clone(), unowned.reason.clone()), unowned.segment);
        let rows = folded(cluster.unowned.iter().map(of));
        let rows = rows.into_iter().map(|((processor, reason), ids)| [processor, ranges(&ids), reason]);
        text += &format!("\nsegments without an owner:\n{}", table(["processor", "segments", "why"], rows));
    }
    text
}
