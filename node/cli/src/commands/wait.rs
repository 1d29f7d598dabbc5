//! `evener wait …`: for scripts, instead of sleeping.

mod caught_up;

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use clap::Subcommand;
use evener_core::processor::version::{full_name, split};
use tokio::time::{Instant, timeout};

use super::{
    args::{ServerArgs, duration, number_from_1},
    block_on,
    output::say,
};
use evener::{
    ContextId,
    client::Client,
    codes,
    engine::{AwaitHandled, Cluster, Consistency, Member, Processor, SegmentState, Worker, ask},
    error::ApiError,
    internal::printable::printable,
};

/// How often the condition is checked.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// A longer wait is explained.
const EXPLAIN_AFTER: Duration = Duration::from_secs(3);
/// The time that one check may take, even with a shorter --timeout.
const ATTEMPT_MIN: Duration = Duration::from_secs(1);

/// Wait for a condition
#[derive(Debug, Subcommand)]
pub(super) enum Command {
    /// Wait until every given server is ready
    Ready(WaitArgs),
    /// Wait until every member of the cluster is alive, including those not given as servers
    Alive(WaitArgs),
    /// Wait until at least this many voters answer (three tolerate the loss of one)
    Voters {
        /// Number of voters
        #[arg(value_parser = number_from_1::<u64>, allow_negative_numbers = true)]
        count: u64,
        #[command(flatten)]
        wait_args: WaitArgs,
    },
    /// Wait until a processor has handled every event stored so far
    CaughtUp(caught_up::Args),
    /// Wait until a processor has handled the events of one append; fail if one is set aside or skipped
    Handled {
        /// Name of the processor, or NAME@VERSION for one of its versions
        name: String,
        /// Position of the first event
        first: u64,
        /// Position after the last event [default: only one event]
        next: Option<u64>,
        /// Context of the append [default: default]
        #[arg(long, value_name = "NAME")]
        context: Option<String>,
        #[command(flatten)]
        wait_args: WaitArgs,
    },
    /// Wait until every segment has an owner and the shares of the nodes or workers differ by at most one
    ///
    /// Drained nodes must have no segments.
    Balanced {
        /// Processors to wait for [default: all]
        names: Vec<String>,
        #[command(flatten)]
        wait_args: WaitArgs,
    },
}

/// The arguments of every wait.
#[derive(Debug, clap::Args)]
pub(super) struct WaitArgs {
    /// Maximum time to wait
    #[arg(long, value_name = "TIME", default_value = "60s", value_parser = duration)]
    timeout: Duration,
    #[command(flatten)]
    server_args: ServerArgs,
}

/// The state of a condition.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Condition {
    /// The condition holds.
    Met,
    /// The condition does not hold yet, for this reason.
    Unmet(String),
    /// The condition does not hold, and time alone will not change that: the reason is printed at once.
    Blocked(String),
}

impl From<Option<String>> for Condition {
    fn from(missing: Option<String>) -> Self {
        missing.map_or(Self::Met, Self::Unmet)
    }
}

impl Command {
    /// Waits for the condition.
    pub(super) fn run(self) -> Result<(), ApiError> {
        match self {
            Self::Ready(wait_args) => wait_args.run("ready", async |client| Ok(client.readiness().await?.into())),
            Self::Alive(wait_args) => wait_args.run("all members are alive", members_down),
            Self::Voters { count, wait_args } => {
                wait_args.run("enough members vote", async |client| enough_voters(client, count).await)
            }
            Self::CaughtUp(args) => args.run(),
            Self::Handled { first, next: Some(next), .. } if next <= first => {
                let error = ApiError::new(&codes::USAGE, format!("there are no positions from {first} to {next}"));
                Err(error.hint("NEXT is exclusive; leave it out for one event"))
            }
            Self::Handled { name, first, next, context, wait_args } => {
                let mut request = AwaitHandled::default();
                (request.name, request.context, request.wait_ms) = (name, context, Some(500));
                (request.first, request.next) = (first, next.unwrap_or(first.saturating_add(1)));
                wait_args.run("handled", async |client| Ok(client.get(request.clone()).await?.waits_for.into()))
            }
            Self::Balanced { names, wait_args } => {
                wait_args.run("balanced", async |client| balanced(client, &names).await)
            }
        }
    }
}

impl WaitArgs {
    /// Connects, and blocks until the condition holds; `what` describes it.
    fn run(&self, what: &str, check: impl AsyncFn(&Client) -> Result<Condition, ApiError>) -> Result<(), ApiError> {
        let client = self.client()?;
        block_on(self.wait(&client, what, async || check(&client).await))
    }

    /// Returns a client that does not retry: the wait itself does, and reports the last reason when the time is over.
    fn client(&self) -> Result<Client, ApiError> {
        Ok(self.server_args.client()?.with_retry_time(Duration::ZERO))
    }

    /// Checks until the condition holds; `what` describes it.
    async fn wait(
        &self,
        client: &Client,
        what: &str,
        mut check: impl AsyncFnMut() -> Result<Condition, ApiError>,
    ) -> Result<(), ApiError> {
        let begun = Instant::now();
        let (mut missing, mut is_explained) = (None, false);
        loop {
            let left = self.timeout.saturating_sub(begun.elapsed()).max(ATTEMPT_MIN);
            let failed = match timeout(left, check()).await {
                Ok(Ok(Condition::Met)) => {
                    return say(&format!("{what} after {:.1} s\n", begun.elapsed().as_secs_f64()));
                }
                Ok(Ok(Condition::Unmet(why))) => {
                    missing = Some(why);
                    None
                }
                Ok(Ok(Condition::Blocked(why))) => {
                    if missing.as_ref() != Some(&why) {
                        eprintln!("waiting: {}", printable(&why));
                        is_explained = true;
                    }
                    missing = Some(why);
                    None
                }
                Ok(Err(error)) if error.may_repeat() => Some(error.message),
                Ok(Err(error)) => return Err(error),
                Err(_) => Some(format!("{} has not answered in time", client.server())),
            };
            if begun.elapsed() >= self.timeout {
                let why: Vec<String> = missing.into_iter().chain(failed).collect();
                let message = format!("timed out after {:.1} s: {}", self.timeout.as_secs_f64(), why.join("; "));
                return Err(ApiError::new(&codes::WAITED, message));
            }
            let why = failed.or_else(|| missing.clone());
            if let Some(why) = why.filter(|_| !is_explained && begun.elapsed() >= EXPLAIN_AFTER) {
                eprintln!("waiting: {}", printable(&why));
                is_explained = true;
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }
}

/// Returns a blocked condition if the server knows no leader; the next check goes to another server. Returns `None` if
/// the server has a majority: then its data is current, and not that of a partitioned node.
async fn leaderless(client: &Client) -> Result<Option<Condition>, ApiError> {
    // The token need not allow these checks: a secure node that is cut off soon refuses requests by itself.
    let status = match client.get(ask::Status).await {
        Err(error) if error.is(&codes::FORBIDDEN) => return Ok(None),
        status => status?,
    };
    if status.leader.is_none() {
        client.use_next_server();
        let why = format!("{} knows no leader: a majority of the voters must be alive", status.node);
        return Ok(Some(Condition::Blocked(why + " and reach each other (see: evener cluster status)")));
    }
    match client.head(ContextId::DEFAULT, Consistency::Linearizable).await {
        Err(error) if !error.is(&codes::FORBIDDEN) => Err(error),
        _ => Ok(None),
    }
}

/// Checks that all members are alive.
async fn members_down(client: &Client) -> Result<Condition, ApiError> {
    if let Some(condition) = leaderless(client).await? {
        return Ok(condition);
    }
    Ok(describe_down(&client.get(ask::ClusterStatus).await?.members).into())
}

fn describe_down(members: &[Member]) -> Option<String> {
    let down: Vec<&str> = members.iter().filter(|member| !member.alive).map(|member| member.name.as_str()).collect();
    let are = if down.len() == 1 { "is" } else { "are" };
    (!down.is_empty()).then(|| format!("{} of {} members {are} down: {}", down.len(), members.len(), down.join(", ")))
}

/// Checks the number of voters, and gives the reasons of the non-voters.
async fn enough_voters(client: &Client, wanted: u64) -> Result<Condition, ApiError> {
    if let Some(condition) = leaderless(client).await? {
        return Ok(condition);
    }
    let Cluster { members, versions, .. } = *client.get(ask::ClusterStatus).await?;
    let answers = |member: &Member| member.alive && versions.contains_key(&member.name);
    let voters = members.iter().filter(|member| member.role != "learner" && answers(member)).count() as u64;
    if voters >= wanted {
        return Ok(Condition::Met);
    }
    let why = |member: &Member| {
        Some(format!(
            "; {}: {}",
            member.name,
            if answers(member) { member.why.as_deref()? } else { "it does not answer" }
        ))
    };
    let reasons: String = members.iter().filter_map(why).collect();
    Ok(Condition::Unmet(format!("{voters} of {wanted} voters{reasons}")))
}

async fn balanced(client: &Client, names: &[String]) -> Result<Condition, ApiError> {
    if let Some(condition) = leaderless(client).await? {
        return Ok(condition);
    }
    let processors = client.get(ask::Processors).await?;
    let Cluster { members, workers, disallowed, drained, workers_balanced, .. } =
        *client.get(ask::ClusterStatus).await?;
    if let Some(missing) = names.iter().find(|name| processors.iter().all(|processor| processor.name != **name)) {
        return Err(ApiError::new(&codes::UNKNOWN_PROCESSOR, format!("there is no processor {missing}")));
    }
    let wanted = |processor: &&Processor| match names {
        [] => processor.state != SegmentState::Replaced,
        names => names.contains(&processor.name),
    };
    for processor in processors.iter().filter(wanted) {
        // The owners are instances of an application, whose capacity only their host knows.
        if let Some(is_balanced) = processor.definition.get("balanced") {
            if is_balanced == false
                || processor.segments.iter().any(|it| it.owner.is_none() && it.state != SegmentState::Paused)
            {
                return Ok(Condition::Unmet(format!("{} has segments to claim or to move", processor.name)));
            }
            continue;
        }
        if let Some(missing) = unsettled(processor, &drained) {
            return Ok(Condition::Unmet(missing));
        }
        match workers_balanced.get(&processor.name) {
            Some(true) => continue,
            Some(false) => return Ok(Condition::Unmet(worker_shares(&processor.name, &workers))),
            None => {}
        }
        let embedded = ["exec", "webhook", "remote"].iter().all(|handler| processor.definition.get(handler).is_none());
        let able = members.iter().filter(|member| member.alive && !drained.contains(&member.name));
        let has = |handler: &String| processor.definition.get(handler).is_some();
        let able = able.filter(|member| !disallowed.get(&member.name).is_some_and(|kinds| kinds.iter().any(has)));
        // Nodes announce each version by its own name, whichever is in place.
        let announced = full_name(split(&processor.name).0, processor.version);
        let able = able.filter(|member| !embedded || member.capabilities.contains(&announced));
        // A node that takes no more segments may have fewer than the others.
        let able = able.filter(|member| member.segments_max.is_none_or(|max| member.segments < max.into()));
        let mut nodes: Vec<&str> = able.map(|member| member.name.as_str()).collect();
        let connected = workers.iter().filter(|worker| worker.processor == processor.name);
        if connected.clone().next().is_some() {
            nodes = connected.map(|worker| worker.node.as_str()).filter(|node| nodes.contains(node)).collect();
        }
        if let Some(missing) = imbalance(processor, nodes) {
            return Ok(Condition::Unmet(missing));
        }
    }
    Ok(Condition::Met)
}

/// Describes a segment that is not with an owner that may keep it, if there is one.
fn unsettled(processor: &Processor, drained: &[String]) -> Option<String> {
    processor.segments.iter().find_map(|segment| {
        let why = match (&segment.owner, &segment.reason) {
            (None, Some(reason)) => format!("has no owner: {reason}"),
            (None, None) => "has no owner".to_owned(),
            (Some(owner), _) if drained.contains(owner) => format!("is still on {owner}, which is drained"),
            _ if segment.state == SegmentState::Moving => "is moving".to_owned(),
            _ => return None,
        };
        Some(format!("{}/{} {why}", processor.name, segment.id))
    })
}

/// Describes the shares of a processor's workers, which are not final.
fn worker_shares(processor: &str, workers: &[Worker]) -> String {
    let mut shares = BTreeMap::<&str, u64>::new();
    for worker in workers.iter().filter(|worker| worker.processor == processor) {
        *shares.entry(&worker.name).or_default() += worker.segments;
    }
    format!("the workers have {shares:?} segments of {processor}, and some are still to move")
}

/// Returns why some of `nodes`, which could have more segments, have fewer than other nodes, if they do. A node
/// is listed once for each of its workers.
fn imbalance(processor: &Processor, nodes: Vec<&str>) -> Option<String> {
    let mut shares: BTreeMap<&str, usize> = nodes.iter().map(|node| (*node, 0)).collect();
    // A node may exceed its share if all its segments are pinned to it.
    let mut may_give = BTreeSet::new();
    for segment in &processor.segments {
        let Some(owner) = segment.owner.as_deref() else { continue };
        *shares.entry(owner).or_default() += 1;
        if segment.pinned.as_deref() != Some(owner) {
            may_give.insert(owner);
        }
    }
    let parts = |node: &str| nodes.iter().filter(|other| **other == node).count().max(1);
    let giving = may_give.iter().map(|node| shares[node].div_ceil(parts(node)));
    let (least, most) = (nodes.iter().map(|node| shares[node] / parts(node)).min()?, giving.max()?);
    let why = "a node gets fewer if it was behind (see the leader's log) or if its calls fail (see `evener doctor`)";
    (most > least + 1).then(|| format!("the nodes own {shares:?} segments of {}; {why}", processor.name))
}

#[cfg(test)]
mod tests {
    use super::*;
    use evener::engine::Segment;

    fn processor(owners: &[Option<&str>]) -> Processor {
        let segment = |(id, owner): (usize, &Option<&str>)| Segment {
            id: id as u32,
            owner: owner.map(str::to_owned),
            ..Segment::default()
        };
        Processor {
            name: "p".into(),
            version: 1,
            state: evener::engine::SegmentState::Running,
            display_state: "running".into(),
            head: 0,
            segments: owners.iter().enumerate().map(segment).collect(),
            ..Processor::default()
        }
    }

    #[test]
    fn shares_are_even_when_they_differ_by_one() {
        let missing = |owners: &[Option<&str>], nodes: &[&str]| imbalance(&processor(owners), nodes.to_vec());
        assert_eq!(missing(&[Some("a"), Some("b"), Some("a")], &["a", "b"]), None);
        let one_has_none = missing(&[Some("a"), Some("a")], &["a", "b"]).unwrap();
        assert!(one_has_none.contains(r#"{"a": 2, "b": 0}"#), "{one_has_none}");
        assert_eq!(missing(&[Some("a"), Some("a"), Some("a"), Some("full")], &["a"]), None);
        let mut bound = processor(&[Some("a"), Some("a"), Some("a"), Some("b")]);
        bound.segments[..3].iter_mut().for_each(|segment| segment.pinned = Some("a".into()));
        assert_eq!(imbalance(&bound, vec!["a", "b"]), None, "pinned by an operator");
        bound.segments[2].pinned = None;
        assert!(imbalance(&bound, vec!["a", "b"]).is_some(), "one segment can move");
    }

    #[test]
    fn a_segment_needs_an_owner_that_is_not_drained() {
        let missing = |owners: &[Option<&str>]| unsettled(&processor(owners), &["d".into()]);
        assert_eq!(missing(&[Some("a")]), None);
        assert_eq!(missing(&[Some("a"), None]).unwrap(), "p/1 has no owner");
        assert_eq!(missing(&[Some("d")]).unwrap(), "p/0 is still on d, which is drained");
    }

    #[test]
    fn members_that_are_down_are_listed() {
        let member = |name: &str, alive: bool| Member {
            name: name.into(),
            id: 1,
            role: "follower".into(),
            why: None,
            peer: String::new(),
            http: String::new(),
            alive,
            applied: None,
            capabilities: Vec::new(),
            segments: 0,
            segments_max: None,
        };
        let missing = |alive: &[bool]| {
            let members: Vec<Member> = alive.iter().zip(["a", "b", "c"]).map(|(is, name)| member(name, *is)).collect();
            describe_down(&members)
        };
        assert_eq!((missing(&[true]), missing(&[true, true, true])), (None, None));
        assert_eq!(missing(&[true, false, true]).unwrap(), "1 of 3 members is down: b");
        assert_eq!(missing(&[false, false, true]).unwrap(), "2 of 3 members are down: a, b");
    }

    #[tokio::test(start_paused = true)]
    async fn no_check_outlasts_the_timeout() {
        let frozen = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let server_args =
            ServerArgs { server: frozen.local_addr().unwrap().to_string(), ca: None, token_file: None, output: None };
        for (timeout, took) in [(Duration::ZERO, ATTEMPT_MIN), (ATTEMPT_MIN * 3, ATTEMPT_MIN * 3)] {
            let wait_args = WaitArgs { timeout, server_args: server_args.clone() };
            let (client, begun) = (wait_args.client().unwrap(), Instant::now());
            let error = wait_args.wait(&client, "well", async || enough_voters(&client, 1).await).await.unwrap_err();
            assert!(error.is(&codes::WAITED) && error.message.ends_with("has not answered in time"), "{error}");
            assert!((took..took + ATTEMPT_MIN).contains(&begun.elapsed()), "{:?}", begun.elapsed());
        }
    }
}
