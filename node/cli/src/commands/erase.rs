//! `evener erase`

use std::{
    path::{Path, PathBuf},
    time::Duration,
};

use clap::ArgGroup;
use evener::{
    client::Client,
    codes,
    engine::{Erase, Erasure, Erasures},
    error::ApiError,
    printable::printable,
    wire::without_bom,
};
use serde_json::Value;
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

/// Erase the payloads and extensions of events permanently
///
/// When the command returns, no active node shows them, or their snapshots, edited dead letters and causes of failure.
/// Their bytes leave the files in the background. A stub of each event remains, with its id, type, stream and tags.
#[derive(Debug, clap::Args)]
#[command(group(ArgGroup::new("target").required(true)))]
#[command(mut_arg("reason", |reason| {
    reason.required_unless_present_any(["dry_run", "repeat"]).help("Reason, which is kept: leave out personal data")
}))]
pub(super) struct Args {
    /// Erase the events of this stream
    #[arg(long, group = "target", value_parser = name())]
    stream: Option<String>,
    /// Erase the events with exactly this tag, such as customer=7
    #[arg(long, group = "target", value_parser = name())]
    tag: Option<String>,
    /// Erase the event at this position
    #[arg(long, group = "target", value_parser = number::<u64>)]
    position: Option<u64>,
    /// Erase the events recorded before this time, such as 2026-01-31T08:00:00Z
    #[arg(long, group = "target", value_name = "TIME")]
    before: Option<String>,
    /// Erase the snapshots for which a later one has the same stream and name
    #[arg(long, group = "target")]
    superseded_snapshots: bool,
    /// Repeat erasures after a restore, from the output of `evener erasures -o json` or from their audit events
    #[arg(long, group = "target", value_name = "FILE", conflicts_with_all = ["context", "operation", "reason"])]
    repeat: Option<PathBuf>,
    /// Context (a separate event store): see `evener context list` [default: default]
    #[arg(long, value_name = "NAME", value_parser = name())]
    context: Option<String>,
    /// Wait until the bytes have left the files of all members, at most for --timeout if that is given
    #[arg(long, conflicts_with = "dry_run")]
    wait: bool,
    #[command(flatten)]
    destructive: DestructiveArgs,
}

impl Args {
    /// Runs the command.
    pub(super) fn run(self) -> Result<(), ApiError> {
        if let Some(file) = &self.repeat {
            return repeat(&requests_in(file)?, self.wait, &self.destructive);
        }
        let mut request = Erase::default();
        (request.stream, request.tag, request.position) = (self.stream, self.tag, self.position);
        (request.before, request.context) = (self.before, self.context);
        request.superseded_snapshots = self.superseded_snapshots;
        erase(request, self.wait, self.destructive)
    }
}

/// Asks for confirmation, erases events and shows the outcome.
pub(super) fn erase(mut request: Erase, wait: bool, args: DestructiveArgs) -> Result<(), ApiError> {
    let ChangeArgs { reason, dry_run, operation, server } = args.changing;
    let (id, client) = (operation.unwrap_or_else(Uuid::new_v4), server.client_with(PATIENCE)?);
    (request.operation, request.reason, request.dry_run) = (Some(id), reason, dry_run);
    let erasure = block_on(async {
        if !args.yes && !dry_run {
            let trial = send(&client, &request.clone().dry_run()).await?;
            confirm("erase", &printable(&format!("this permanently erases {}", losses(&trial))))?;
        }
        let erasure = send(&client, &request).await.map_err(|error| with_repeat_hint(error, "--operation", &id))?;
        if wait { completed(&client, &request, server.timeout).await } else { Ok(erasure) }
    })?;
    if erasure.events == 0 && (request.stream.is_some() || request.tag.is_some()) {
        eprintln!("warning: no event matches; check the name and --context");
    }
    server.format().show_done(&erasure, || outcome(&erasure))
}

/// Repeats erasures. Those of contexts and events that the cluster does not have are left out.
fn repeat(requests: &[Erase], wait: bool, args: &DestructiveArgs) -> Result<(), ApiError> {
    let ChangeArgs { dry_run, ref server, .. } = args.changing;
    if !args.yes && !dry_run {
        confirm("erase", &format!("this repeats {} permanently", some(requests.len() as u64, "erasure")))?;
    }
    let (client, mut done, mut refused) = (server.client_with(PATIENCE)?, Vec::new(), None);
    block_on(async {
        for mut request in requests.iter().cloned() {
            request.dry_run = dry_run;
            match send(&client, &request).await {
                Err(error) if error.is(&codes::UNKNOWN_CONTEXT) || error.is(&codes::HISTORY_CHANGED) => {
                    eprintln!("left out: {}", printable(&error.message));
                }
                Err(error) if !error.may_repeat() => {
                    eprintln!("refused: {}", printable(&error.message));
                    refused.get_or_insert(error);
                }
                erasure => done.push((erasure?, request)),
            }
        }
        for (erasure, request) in done.iter_mut().filter(|_| wait) {
            *erasure = completed(&client, request, server.timeout).await?;
        }
        Ok(())
    })?;
    let line =
        |it: &Erasure| if dry_run && it.stage != "dry-run" { format!("already {}", outcome(it)) } else { outcome(it) };
    let erasures: Vec<_> = done.into_iter().map(|(erasure, _)| erasure).collect();
    server.format().show_done(&erasures, || erasures.iter().map(line).collect())?;
    refused.map_or(Ok(()), Err)
}

/// Returns the requests of the erasures in a file, except those of retention periods.
fn requests_in(file: &Path) -> Result<Vec<Erase>, ApiError> {
    let wrong = |why: &dyn std::fmt::Display| {
        ApiError::new(&codes::FILE, format!("failed to read erasures from {}: {why}", file.display()))
            .hint("give the output of `evener erasures -o json`")
    };
    let text = std::fs::File::open(file).map(encoding_rs_io::DecodeReaderBytes::new).and_then(std::io::read_to_string);
    let (text, mut erasures) = (text.map_err(|error| wrong(&error))?, Vec::new());
    if without_bom(text.as_bytes()).trim_ascii().is_empty() {
        return Err(wrong(&"it is empty"));
    }
    for value in serde_json::Deserializer::from_slice(without_bom(text.as_bytes())).into_iter::<Value>() {
        if value.as_ref().is_ok_and(|value| value["data_erased"] == true) {
            eprintln!("left out: an erasure whose audit event is erased");
            continue;
        }
        let listed = value.and_then(|mut value| match value.get_mut("data") {
            Some(data) => serde_json::from_value(data.take()).map(|erasure| vec![erasure]),
            None => serde_json::from_value(value).map(|all: Erasures| all.erasures),
        });
        erasures.extend(listed.map_err(|error| wrong(&error))?);
    }
    for expiry in erasures.iter().filter(|erasure| erasure.target == "retention") {
        let context = printable(&expiry.context);
        eprintln!("left out: the expiry of events in {context}; check its period with `evener erasures`");
    }
    let requested = erasures.iter().filter(|erasure| erasure.target != "retention");
    requested.map(|it| it.request().ok_or_else(|| wrong(&format!("the target {:?} is invalid", it.target)))).collect()
}

async fn send(client: &Client, request: &Erase) -> Result<Erasure, ApiError> {
    client.get(request.clone()).await.map_err(|error| match error.doing("failed to erase") {
        error if error.is(&codes::NO_SUCH_ROUTE) => error.hint("the server is too old: upgrade all members first"),
        error => error,
    })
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
        "context" => format!("the context {context} with {events}"),
        _ => format!("{events} of context {context} ({})", selected(erasure)),
    }
}

fn outcome(erasure: &Erasure) -> String {
    match erasure.stage.as_str() {
        "dry-run" => format!("would erase {}; nothing was changed\n", losses(erasure)),
        "complete" => format!("erased {}; no member has the bytes\n", losses(erasure)),
        _ => format!("erased {}; `evener erasures` shows when the bytes are gone\n", losses(erasure)),
    }
}
