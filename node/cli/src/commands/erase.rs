//! `evener erase`

mod repeat;
mod saved;

use std::{path::PathBuf, time::Duration};

use clap::ArgGroup;
use evener::{
    client::Client,
    codes,
    engine::{Erase, Erasure},
    error::ApiError,
    internal::printable::printable,
};
use evener_core::erasure::requests::Mark;
use tokio::time::{Instant, sleep};
use uuid::Uuid;

use super::{
    args::{ChangeArgs, DestructiveArgs, confirm, name, number, with_repeat_hint},
    block_on,
    erasures::{progress, selected},
    output::some,
};

/// How long a request is repeated: it is answered only once the copies of the events are found.
const PATIENCE: Duration = Duration::from_secs(60);

/// The polling interval of --wait.
const POLL: Duration = Duration::from_millis(200);

const REASON: &str = "Reason, which is kept: leave out personal data (required without --dry-run or --repeat)";

/// Erase events permanently
///
/// When the command returns, no active node shows their payloads, extensions, tags or keys, or their snapshots, the
/// records of process managers, edited dead letters and causes of failure. A stub of each event remains, with its id,
/// type and stream, and hashes of its tags and key. Payloads and extensions leave the files in the background; the text
/// of tags and keys stays there.
#[derive(Debug, clap::Args)]
#[command(group(ArgGroup::new("target").required(true)))]
#[command(mut_arg("reason", |reason| {
    reason.required_unless_present_any(["dry_run", "repeat"]).help(REASON)
}))]
pub(super) struct Args {
    /// Erase the events of this stream
    #[arg(long, group = "target", value_parser = name())]
    stream: Option<String>,
    /// Close the books of --stream: keep its snapshot of this name, and erase only the events that it includes
    #[arg(long, requires = "stream", value_name = "NAME", value_parser = name())]
    #[arg(conflicts_with_all = ["tag", "position", "before", "superseded_snapshots", "repeat"])]
    keep_snapshot: Option<String>,
    /// Erase the events with exactly this tag, such as customer=7, or with its hash from `evener erasures`
    #[arg(long, group = "target", value_parser = name())]
    tag: Option<String>,
    /// Erase the event at this position
    #[arg(long, group = "target", value_parser = number::<u64>)]
    position: Option<u64>,
    /// Erase the events recorded before this time, such as 2026-01-31T08:00:00Z, unless a processor needs any
    #[arg(long, group = "target", value_name = "TIME")]
    before: Option<String>,
    /// Erase the snapshots of each stream and name, except the one that reads begin with
    #[arg(long, group = "target")]
    superseded_snapshots: bool,
    /// Repeat erasures after a restore, from the output of `evener erasures -o json` or from their audit events
    #[arg(long, group = "target", value_name = "FILE", conflicts_with_all = ["context", "operation", "reason"])]
    repeat: Option<PathBuf>,
    /// Spare the events that came after a dry run, whose `-o json` has this value as `as_of`
    #[arg(long, value_name = "MARK", conflicts_with = "repeat")]
    as_of: Option<String>,
    /// Context (a separate event store): see `evener context list` [default: default]
    #[arg(long, value_name = "NAME", value_parser = name())]
    context: Option<String>,
    /// Wait until the payloads have left the files of all members, at most for --timeout if that is given
    #[arg(long, conflicts_with = "dry_run")]
    wait: bool,
    #[command(flatten)]
    destructive: DestructiveArgs,
}

impl Args {
    /// Runs the command.
    pub(super) fn run(self) -> Result<(), ApiError> {
        if let Some(file) = &self.repeat {
            return repeat::run(file, self.wait, &self.destructive);
        }
        let mut request = Erase::default();
        (request.stream, request.tag, request.position) = (self.stream, self.tag, self.position);
        (request.before, request.context) = (self.before, self.context);
        request.superseded_snapshots = self.superseded_snapshots;
        (request.keep_snapshot, request.as_of) = (self.keep_snapshot, self.as_of);
        erase(request, self.wait, self.destructive)
    }
}

/// Asks for confirmation, erases events and shows the outcome.
pub(super) fn erase(mut request: Erase, wait: bool, args: DestructiveArgs) -> Result<(), ApiError> {
    let ChangeArgs { reason, dry_run, operation, server, .. } = args.changing;
    let (id, client) = (operation.unwrap_or_else(Uuid::new_v4), server.client_with(PATIENCE)?);
    (request.operation, request.reason, request.dry_run) = (Some(id), reason, dry_run);
    let erasure = block_on(async {
        if !args.yes && !dry_run {
            let trial = send(&client, &request.clone().dry_run()).await?;
            let also: String = trial.losses.iter().flat_map(|loss| ["; ", loss]).collect();
            confirm("erase", &printable(&format!("this permanently erases {}{also}", losses(&trial))))?;
            // The operator has not agreed to lose the events that arrive meanwhile.
            request.as_of = trial.as_of;
        }
        let erasure = send(&client, &request).await.map_err(|error| with_repeat_hint(error, "--operation", &id))?;
        request.operation = Some(erasure.operation);
        if wait { completed(&client, &request, server.timeout).await } else { Ok(erasure) }
    })?;
    if erasure.events + erasure.spared == 0 && (request.stream.is_some() || request.tag.is_some()) {
        eprintln!("warning: no event matches; check the name and --context. Timers that match are erased too");
    }
    server.format().show_done(&erasure, || outcome(&erasure))?;
    if erasure.context_kept {
        let error = ApiError::new(&codes::OUTDATED, format!("the context {} is not deleted", erasure.context));
        return Err(error.hint("stop its writers, and delete it with a new operation"));
    }
    Ok(())
}

async fn send(client: &Client, request: &Erase) -> Result<Erasure, ApiError> {
    client.get(request.clone()).await.map_err(|error| error.doing("failed to erase"))
}

/// Repeats a request until its erasure is complete, and reports what it waits for.
async fn completed(client: &Client, request: &Erase, timeout: Option<Duration>) -> Result<Erasure, ApiError> {
    let (begun, mut reported) = (Instant::now(), String::new());
    loop {
        let erasure = send(client, request).await?;
        if erasure.is_complete() {
            return Ok(erasure);
        }
        let progress = progress(&erasure);
        if timeout.is_some_and(|timeout| begun.elapsed() >= timeout) {
            let why = format!("the events are hidden, but their erasure is not complete: {progress}");
            return Err(ApiError::new(&codes::WAITED, why).hint("it continues; see `evener erasures`"));
        }
        if progress != reported {
            eprintln!("{}", printable(&progress));
            reported = progress;
        }
        sleep(POLL).await;
    }
}

fn losses(erasure: &Erasure) -> String {
    let (events, context) = (some(erasure.events, "event"), &erasure.context);
    match erasure.target.as_str() {
        "superseded-snapshots" => format!("the superseded snapshots of context {context}"),
        "context" if erasure.context_kept => format!("{events} of context {context}"),
        "context" => format!("the context {context} with {events}"),
        "before-snapshot" => {
            let [stream, name] = [&erasure.value, &erasure.keep_snapshot].map(|it| it.as_deref().unwrap_or_default());
            format!("{events} of context {context} (stream {stream}, up to its snapshot {name})")
        }
        _ => format!("{events} of context {context} ({})", selected(erasure)),
    }
}

fn outcome(erasure: &Erasure) -> String {
    let first = match erasure.stage.as_str() {
        "dry-run" => format!("would erase {}; nothing was changed\n", losses(erasure)),
        "complete" => format!("erased {}; no member has the payloads\n", losses(erasure)),
        _ => format!("erased {}; `evener erasures` shows when the payloads are gone\n", losses(erasure)),
    };
    let requested = erasure.as_of.as_deref().and_then(Mark::parse).map_or(0, |mark| mark.events);
    let why = match (&erasure.keep_snapshot, requested.saturating_sub(erasure.events)) {
        (Some(_), _) => "that the snapshot does not include".into(),
        (None, 0) => "stored after the erasure was requested".into(),
        (None, missing) => format!(
            "that the erasure does not recognize; {} of its own may be among them: if so, request a new erasure",
            some(missing, "event")
        ),
    };
    let spared = format!("spared: {} {why}", some(erasure.spared, "matching event"));
    let kept = "the context is not deleted: it was created or has got events after the erasure was requested";
    let notes = erasure.losses.iter().map(String::as_str);
    let notes =
        notes.chain((erasure.spared > 0).then_some(spared.as_str())).chain(erasure.context_kept.then_some(kept));
    notes.fold(first, |text, note| text + "  " + note + "\n")
}
