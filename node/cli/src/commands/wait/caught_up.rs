//! `evener wait caught-up`

use std::time::{Duration, Instant};

use super::{Condition, WaitArgs, leaderless};
use crate::commands::{args::number, block_on, output::some, processor::aside_text};
use evener::{
    client::Client,
    codes,
    engine::{AwaitCaughtUp, CatchUp, Processor, SegmentState, ask},
    error::ApiError,
};

/// How long a strict wait gives a worker to connect. Only through a worker can a node check its database.
const WORKER_WAIT: Duration = Duration::from_secs(3);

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
        let request = |name| {
            let mut request = AwaitCaughtUp::default();
            (request.name, request.position, request.wait_ms) = (name, position, Some(0));
            request
        };
        let (mut requests, mut processors) = (Vec::from_iter(names.into_iter().map(request)), Vec::new());
        let (begun, mut unserved) = (Instant::now(), Vec::new());
        block_on(async {
            let client = wait_args.client()?;
            let check = async || {
                if processors.is_empty()
                    && let Some(condition) = leaderless(&client).await?
                {
                    return Ok(condition);
                }
                // The token need not allow this.
                let workers =
                    if strict { client.get(ask::ClusterStatus).await.ok().map(|it| it.workers) } else { None };
                let condition;
                (condition, processors) = ask_all(&client, &mut requests).await?;
                let lacks_worker = |it: &&Processor| {
                    it.definition["remote"] == true
                        && workers.as_ref().is_some_and(|all| all.iter().all(|worker| worker.processor != it.name))
                };
                unserved = processors
                    .iter()
                    .filter(lacks_worker)
                    .filter_map(|it| Some(format!("{}: {}", it.name, it.note.as_ref()?)))
                    .collect();
                Ok(match condition {
                    Condition::Met
                        if !unserved.is_empty() && begun.elapsed() < WORKER_WAIT.min(wait_args.timeout / 2) =>
                    {
                        Condition::Unmet(unserved.join("; "))
                    }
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

/// Returns the processors and their condition: a blocked one takes precedence over one that only needs time. Later
/// calls wait for the same positions.
async fn ask_all(client: &Client, requests: &mut [AwaitCaughtUp]) -> Result<(Condition, Vec<Processor>), ApiError> {
    let (mut all, mut processors) = (Condition::Met, Vec::new());
    for request in requests {
        let reply = client.get(request.clone()).await?;
        request.position = Some(reply.position);
        if !reply.is_done()? && !matches!(all, Condition::Blocked(_)) {
            let why = reply.why() + &reply.hint.as_ref().map(|hint| format!(" ({hint})")).unwrap_or_default();
            all = if reply.state == CatchUp::Blocked { Condition::Blocked(why) } else { Condition::Unmet(why) };
        }
        processors.push(*reply.processor);
    }
    Ok((all, processors))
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
    let paused = (processor.state == SegmentState::Paused).then(|| {
        format!("{name}: caught up; paused, so nothing new is handled (resume with: evener processor resume {name})")
    });
    let notes: Vec<String> = aside.into_iter().chain(paused).collect();
    (!notes.is_empty()).then(|| notes.join("\n"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use evener::engine::SetAside;

    fn processor(state: SegmentState) -> Processor {
        Processor { name: "p".into(), state, ..Processor::default() }
    }

    #[test]
    fn events_set_aside_or_skipped_are_reported() {
        let mut well = processor(SegmentState::CaughtUp);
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
        let paused = note(&processor(SegmentState::Paused)).unwrap();
        assert!(paused.contains("evener processor resume p"), "{paused}");
    }
}
