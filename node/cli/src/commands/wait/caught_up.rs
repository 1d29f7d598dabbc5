//! `evener wait caught-up`: a token at the head does not mean that every event was handled, so the command waits for
//! retries, fails on dead sequences, and reports a stalled processor at once.

use std::{
    collections::{BTreeMap, btree_map::Entry},
    time::{Duration, Instant},
};

use super::{Condition, WaitArgs, leaderless};
use crate::commands::{args::number, block_on, output::some, processor::aside_text};
use evener::{
    ContextId, Position,
    client::Client,
    codes,
    engine::{Consistency, Processor, Segment, ask},
    error::ApiError,
    internal::retried,
};

/// How long a strict wait gives a worker to connect. Only through a worker can a node check its database.
const WORKER_WAIT: Duration = Duration::from_secs(3);

/// The position up to which all events must be handled, for each context.
type Heads = BTreeMap<ContextId, Position>;

/// Wait until a processor has handled every event stored so far
///
/// It waits for retries, and exits with status 9 if a sequence is dead. Skipped events are only reported.
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Processors to wait for
    #[arg(required = true)]
    names: Vec<String>,
    /// Wait only for the events before this position, such as the `next` of an append
    #[arg(long, value_name = "POSITION", value_parser = number::<u64>)]
    position: Option<u64>,
    /// Also exit with status 9 if events were ever skipped, and give a worker 3 s to connect and check its database
    #[arg(long)]
    strict: bool,
    #[command(flatten)]
    wait_args: WaitArgs,
}

impl Args {
    /// Waits, and reports events that were not handled.
    pub(crate) fn run(self) -> Result<(), ApiError> {
        let Self { names, position, strict, wait_args } = self;
        let (mut now, mut processors) = (None, Vec::new());
        let (begun, mut unserved) = (Instant::now(), Vec::new());
        block_on(async {
            let client = wait_args.client()?;
            let check = async || {
                if now.is_none()
                    && let Some(condition) = leaderless(&client).await?
                {
                    return Ok(condition);
                }
                // The token need not allow this.
                let workers =
                    if strict { client.get(ask::ClusterStatus).await.ok().map(|it| it.workers) } else { None };
                processors = ask(&client, &names).await?;
                let lacks_worker = |it: &&Processor| {
                    it.definition["remote"] == true
                        && workers.as_ref().is_some_and(|all| all.iter().all(|worker| worker.processor != it.name))
                };
                unserved = processors
                    .iter()
                    .filter(lacks_worker)
                    .filter_map(|it| Some(format!("{}: {}", it.name, it.note.as_ref()?)))
                    .collect();
                let heads = match &now {
                    Some(heads) => heads,
                    None => now.insert(match position.map(Position) {
                        Some(position) => processors.iter().map(|processor| (processor.context(), position)).collect(),
                        None => heads(&client, &processors).await?,
                    }),
                };
                Ok(match condition(&processors, heads) {
                    Condition::Met
                        if !unserved.is_empty() && begun.elapsed() < WORKER_WAIT.min(wait_args.timeout / 2) =>
                    {
                        Condition::Unmet(unserved.join("; "))
                    }
                    Condition::Met => retries(&client, &processors, heads).await?,
                    condition => condition,
                })
            };
            wait_args.wait(&client, "caught up", check).await
        })?;
        for note in processors.iter().filter_map(note).chain(unserved) {
            eprintln!("{}", evener::internal::printable::printable(&note));
        }
        processors.iter().filter(|_| strict).find_map(skipped).map_or(Ok(()), Err)
    }
}

/// Returns the current heads of the contexts of these processors, confirmed by a quorum.
async fn heads(client: &Client, processors: &[Processor]) -> Result<Heads, ApiError> {
    let mut heads = Heads::new();
    for processor in processors {
        if let Entry::Vacant(unknown) = heads.entry(processor.context()) {
            let head = client.head(*unknown.key(), Consistency::Linearizable).await?;
            unknown.insert(head);
        }
    }
    Ok(heads)
}

async fn ask(client: &Client, names: &[String]) -> Result<Vec<Processor>, ApiError> {
    let mut processors = Vec::with_capacity(names.len());
    for name in names {
        let processor = client.get(ask::Processor(name.clone())).await?;
        processors.push(*processor);
    }
    Ok(processors)
}

/// Returns the condition of all processors: a stalled one takes precedence over one that only needs time.
fn condition(processors: &[Processor], heads: &Heads) -> Condition {
    let mut all = Condition::Met;
    for processor in processors {
        let head = heads.get(&processor.context()).copied().unwrap_or_default();
        match condition_of(processor, head) {
            Condition::Met => {}
            Condition::Unmet(missing) => all = Condition::Unmet(missing),
            stuck @ Condition::Blocked(_) => return stuck,
        }
    }
    all
}

fn condition_of(processor: &Processor, head: Position) -> Condition {
    if processor.head < head.0 {
        return Condition::Unmet(format!("the server has applied {} of {head} events", processor.head));
    }
    // An application's token may be beyond the head, where it has no lag and handles nothing.
    if processor.segments.iter().any(|segment| segment.token > processor.head && segment.state == "stalled") {
        return Condition::Blocked(format!("{0} has a token beyond the head (see: evener why {0})", processor.name));
    }
    // Events that were appended since are not waited for.
    let behind = || processor.behind(head.0);
    if behind().next().is_none() {
        return Condition::Met;
    }
    let (name, lag) = (&processor.name, behind().map(|segment| segment.lag_events).sum::<u64>());
    // No numbers that change with every check: the reason is printed whenever it changes.
    if let Some(note) = processor.note.as_ref().filter(|_| processor.state == "replaced") {
        return Condition::Blocked(format!("{name} has events left, and {note}"));
    }
    if processor.state == "paused" {
        return paused(name);
    }
    match behind().find(|segment| is_stalled(segment)) {
        None => {
            let why = behind().find_map(|segment| segment.reason.as_ref()).map(|why| format!(": {why}"));
            Condition::Unmet(format!("{name} has a lag of {}{}", some(lag, "event"), why.unwrap_or_default()))
        }
        Some(Segment { id, state, reason, retry_at, .. }) => {
            let why = reason.as_ref().map(|reason| format!(": {reason}")).unwrap_or_default();
            let again = retry_at.as_ref().map(|at| format!("; retry at {at}")).unwrap_or_default();
            Condition::Blocked(format!("{name}/{id} is {state}{why}{again} (see: evener processor show {name})"))
        }
    }
}

/// Returns the condition of the events that the processors have passed, and set aside.
async fn retries(client: &Client, processors: &[Processor], heads: &Heads) -> Result<Condition, ApiError> {
    let mut all = Condition::Met;
    for processor @ Processor { name, state, .. } in processors.iter().filter(|it| it.set_aside.sequences > 0) {
        let sequences = client.get(ask::DeadLetters(name.clone(), None)).await?;
        let head = heads.get(&processor.context()).copied().unwrap_or_default();
        all = match retried(name, state == "replaced", &sequences, head)? {
            0 => all,
            _ if state == "paused" => paused(name),
            _ => Condition::Unmet(format!("{name} retries events (see: evener dead-letter list {name})")),
        };
    }
    Ok(all)
}

fn paused(name: &str) -> Condition {
    Condition::Blocked(format!("{name} is paused (resume with: evener processor resume {name})"))
}

/// Returns whether a lagging segment needs more than time.
fn is_stalled(segment: &Segment) -> bool {
    !matches!(segment.state.as_str(), "running" | "replaying" | "caught-up" | "moving")
}

/// Describes the events that a processor has passed and not handled, if any: `3 sequences, 9 events set aside and 2
/// events skipped`.
fn unhandled(processor: &Processor) -> Option<String> {
    let aside = aside_text(processor.set_aside).map(|aside| format!("{aside} set aside"));
    let skipped = (processor.skipped > 0).then(|| format!("{} skipped", some(processor.skipped, "event")));
    let parts: Vec<String> = aside.into_iter().chain(skipped).collect();
    (!parts.is_empty()).then(|| parts.join(" and "))
}

fn skipped(Processor { name, skipped, .. }: &Processor) -> Option<ApiError> {
    let hint =
        "skipped events are not handled later: see `evener operations`, and the nodes' logs for skips by handlers";
    let message = format!("{name} has {} skipped", some(*skipped, "event"));
    (*skipped > 0).then(|| ApiError::new(&codes::NOT_ALL_HANDLED, message).hint(hint))
}

/// Returns the note to print about a processor that has caught up.
fn note(processor: &Processor) -> Option<String> {
    let name = &processor.name;
    let see = match processor.set_aside.sequences {
        0 => String::new(),
        _ => format!(" (see: evener dead-letter list {name})"),
    };
    let aside = unhandled(processor).map(|unhandled| format!("{name}: caught up; {unhandled}{see}"));
    let paused = (processor.state == "paused").then(|| {
        format!("{name}: caught up; paused, so nothing new is handled (resume with: evener processor resume {name})")
    });
    let notes: Vec<String> = aside.into_iter().chain(paused).collect();
    (!notes.is_empty()).then(|| notes.join("\n"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use evener::engine::SetAside;

    const HEAD: Position = Position(10);

    fn processor(state: &str, segments: &[(&str, u64)]) -> Processor {
        let segment = |(id, (state, lag)): (usize, &(&str, u64))| Segment {
            id: id as u32,
            state: (*state).into(),
            lag_events: *lag,
            ..Segment::default()
        };
        Processor {
            name: "p".into(),
            version: 1,
            state: state.into(),
            display_state: state.into(),
            head: HEAD.0,
            segments: segments.iter().enumerate().map(segment).collect(),
            ..Processor::default()
        }
    }

    #[test]
    fn a_lag_that_only_needs_time_is_unmet() {
        assert_eq!(condition_of(&processor("caught-up", &[("caught-up", 0)]), HEAD), Condition::Met);
        let running = processor("running", &[("running", 1), ("moving", 1), ("unowned", 0)]);
        assert_eq!(condition_of(&running, HEAD), Condition::Unmet("p has a lag of 2 events".into()));
        let Condition::Unmet(behind) = condition_of(&running, Position(11)) else { panic!("the server is behind") };
        assert!(behind.contains("10 of 11"), "{behind}");
    }

    #[test]
    fn a_stalled_processor_is_reported_with_a_hint() {
        let paused = processor("paused", &[("paused", 1)]);
        let expected = "p is paused (resume with: evener processor resume p)";
        assert_eq!(condition_of(&paused, HEAD), Condition::Blocked(expected.into()));
        for state in ["stalled", "flooded", "unowned", "a state of a newer server"] {
            let mut stalled = processor(state, &[("running", 3), (state, 4)]);
            stalled.segments[1].reason = Some("because".into());
            let Condition::Blocked(why) = condition_of(&stalled, HEAD) else { panic!("{state} needs more than time") };
            assert_eq!(why, format!("p/1 is {state}: because (see: evener processor show p)"));
        }
    }

    #[test]
    fn a_stalled_processor_takes_precedence_over_a_lagging_one() {
        let all = [processor("running", &[("running", 5)]), processor("paused", &[("paused", 1)])];
        let heads = Heads::from([(ContextId::DEFAULT, HEAD)]);
        assert!(matches!(condition(&all, &heads), Condition::Blocked(_)));
        assert!(matches!(condition(&all[..1], &heads), Condition::Unmet(_)));
    }

    #[test]
    fn each_processor_is_compared_with_the_head_of_its_own_context() {
        let mut system = processor("caught-up", &[("caught-up", 0)]);
        system.definition = serde_json::json!({"context": "system"});
        let heads = Heads::from([(ContextId::DEFAULT, Position(99)), (system.context(), HEAD)]);
        assert_eq!(condition(&[system], &heads), Condition::Met);
    }

    #[test]
    fn events_set_aside_or_skipped_are_reported() {
        let mut well = processor("caught-up", &[("caught-up", 0)]);
        assert_eq!(note(&well), None);
        well.set_aside = SetAside { sequences: 3, letters: 9, dead: 1 };
        assert_eq!(
            note(&well).unwrap(),
            "p: caught up; 3 sequences, 9 events set aside (see: evener dead-letter list p)"
        );
        assert!(skipped(&well).is_none());
        (well.skipped, well.set_aside) = (20, SetAside::default());
        assert_eq!(skipped(&well).unwrap().message, "p has 20 events skipped");
        assert_eq!(note(&well).unwrap(), "p: caught up; 20 events skipped");
        let paused = note(&processor("paused", &[("paused", 0)])).unwrap();
        assert!(paused.contains("evener processor resume p"), "{paused}");
    }
}
