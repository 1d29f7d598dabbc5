//! `evener processor create`

use std::collections::BTreeMap;

use clap::{ArgGroup, Args};
use evener_core::processor::{OnError, version::full_name};

use crate::commands::args::{ChangeArgs, name, number_from_1, outcome_line};
use evener::{
    Start, codes,
    engine::{Operation, OperationState, What},
    error::ApiError,
    internal::{
        definition::{Fields, RetryFields},
        sequencing::Words,
    },
};

const EXAMPLE: &str = r#"Example, with this as totals.py in the directory where each `evener serve` was started:

import json, sys
for line in sys.stdin:
    delivery = json.loads(line)
    print("handled", delivery["event"]["id"], file=sys.stderr)
    print(json.dumps({"delivery": delivery["delivery"], "ok": True}), flush=True)

evener processor create totals --exec 'python3 totals.py'"#;

/// The arguments of `create`.
#[derive(Debug, Args)]
#[command(after_help = EXAMPLE)]
#[command(group(ArgGroup::new("handler").required(true).args(["exec", "webhook", "remote"])))]
pub(in crate::commands) struct Create {
    /// Name of the processor, unique in the cluster
    #[arg(value_parser = name())]
    name: String,
    /// Version of an existing processor, which follows the current one until `evener processor promote` [default: 1]
    #[arg(long, value_name = "N", value_parser = number_from_1::<u32>)]
    version: Option<u32>,
    /// Promote the version once it has caught up
    #[arg(long, requires = "version")]
    promote: bool,
    /// Handler program, run by `sh -c` on each node once per busy segment: it reads one JSON object per line and writes
    /// one in response
    ///
    /// Each node needs the program; a relative path such as ./totals.py refers to the working directory of that node's
    /// `evener serve`. Its stderr goes to the node's log.
    ///
    /// A running program is not replaced when its file changes: the new one is started after `evener processor pause`
    /// and `resume`, or once the old one has been idle for 10 s.
    ///
    /// The program reads {"delivery":1,"processor":"mail","segment":3,"mask":15,"epoch":8,"lent":false,"attempt":1,
    /// "replaying":false,"deadline_ms":30000,"event":{…}} and answers {"delivery":1,"ok":true} or
    /// {"delivery":1,"error":"no such address"}, optionally with "verdict": "retry", "set-aside" or "skip". With "ok",
    /// it may append events: "emit": [{"type":"mail.sent","subject":"mail-7","data":{…}}]. They are stored exactly once
    /// for each event.
    ///
    /// To fence writes to your own database, store the epoch of each processor, segment and mask there, and in the
    /// writing transaction refuse an event if an overlapping row of the processor has a higher epoch; rows overlap if
    /// row.segment and segment agree in the bits of row.mask & mask. Answer a refusal with an error: it does not count
    /// as an attempt.
    #[arg(long, value_name = "CMD")]
    exec: Option<String>,
    /// URL that events are posted to, as CloudEvents in JSON: a status of 2xx means that the event is handled
    ///
    /// Each node must be started with the host in --webhook-hosts. The segment waits if the host cannot be reached, if
    /// the status describes the endpoint (such as 401, 410, 429, 502 or 503), or if every event fails. Otherwise a
    /// failed event is retried, and a repeated 400, 404, 413 or 422 sets its sequence aside until an operator decides.
    /// Retry-After is respected. A response body such as {"error":"no such address","verdict":"set-aside"}, or with
    /// "retry" or "skip", overrides the status.
    ///
    /// The headers webhook-id (the same for all attempts at an event, but not in batches), webhook-timestamp and
    /// webhook-signature follow the Standard Webhooks specification; requests are signed with the setting
    /// processing.webhook_secrets. The headers evener-processor, -segment, -mask, -epoch, -lent, -attempt, -replaying
    /// and -context are the fields that a handler program reads.
    #[arg(long, value_name = "URL")]
    webhook: Option<String>,
    /// Maximum number of events in one request to --webhook, up to 256, as a JSON array [default: 1, without an array]
    ///
    /// The media type is application/cloudevents-batch+json. The response applies to all events. If it is a failure
    /// for which the segment does not wait, the first half is posted again at once, and so on, until the
    /// failing event is isolated. So an event may be posted again after it was handled: recognize it by its `source`
    /// and `id`, since webhook-id differs for each batch.
    #[arg(long, value_name = "N", value_parser = number_from_1::<u32>, requires = "webhook")]
    webhook_batch: Option<u32>,
    /// Header of the requests to --webhook, such as 'Authorization: Bearer {secret:CRM}' (repeatable)
    ///
    /// Each node replaces {secret:CRM} with its environment variable EVENER_SECRET_CRM, so the secret is never stored.
    #[arg(long, value_name = "NAME: VALUE", requires = "webhook")]
    webhook_header: Vec<String>,
    /// Number of events of a segment that --webhook or --exec handles at the same time, up to 1,024
    ///
    /// By default, a program gets one event of a segment at a time. A webhook gets up to 16 requests from each node,
    /// whatever their segments, or one for each segment if --segments is given. Without --segments, each node handles
    /// up to 16 times N events at a time; with 1, the processor has 16 fixed segments and is not automatic.
    ///
    /// Concurrent events belong to different sequences: the events of one sequence are still handled one after the
    /// other. A webhook gets each event in a separate request, and a node has up to 1,024 requests in flight per
    /// processor.
    ///
    /// A program receives up to this many lines before it answers, and must answer each of them within its
    /// deadline, in any order; "delivery" says which one it answers. If it exits, the attempt fails for each event
    /// that it had read and not answered.
    ///
    /// Cannot be combined with --webhook-batch or --on-error stop.
    #[arg(long, value_name = "N", value_parser = number_from_1::<u32>)]
    #[arg(conflicts_with_all = ["remote", "webhook_batch"])]
    concurrency: Option<u32>,
    /// Handle the events in workers, which connect to the nodes with the gRPC method `Work`
    ///
    /// A worker may connect to any node: the segments follow the workers. The client packages in
    /// `clients` do this, and node/proto/evener/v1/evener.proto describes the method.
    #[arg(long)]
    remote: bool,
    /// Deliver the stubs of erased events, marked "erased": true, instead of passing over them
    #[arg(long)]
    stubs: bool,
    /// Fixed number of segments [default: automatic]
    ///
    /// By default, the segments follow the nodes or workers, each of which makes 16 calls at a time, so adding one
    /// makes the processor faster. With a fixed number, each segment handles its events one after the other, unless it
    /// has a concurrency. `evener processor scale --auto` switches later.
    #[arg(long, value_name = "N", value_parser = number_from_1::<u32>)]
    segments: Option<u32>,
    /// Start position: `beginning`, `head`, a position, or a time such as 2026-01-31T08:00:00Z [default: beginning]
    ///
    /// Given a time, the processor starts at the first event recorded at or after it.
    #[arg(long)]
    start: Option<String>,
    /// Only events of this type (repeatable: any of the types)
    #[arg(long = "type", value_name = "TYPE")]
    types: Vec<String>,
    /// Only events with exactly this tag, any text such as account=7 (repeatable: all of the tags)
    #[arg(long = "tag", value_name = "TAG")]
    tags: Vec<String>,
    /// Sequencing policy, which decides which events are handled in order: key-else-stream (events of one `key`, else
    /// of one subject), key, stream (of one subject), tag:NAME, extension:NAME, payload:POINTER (of one value in the
    /// data, as payload:/customer/id), whole (all), none [default: key-else-stream]
    ///
    /// If the flag is repeated, the first policy that applies to an event is used.
    ///
    /// Values of payloads and extensions are compared as text: `1` and `"1"` are one sequence, and `1.0` is another.
    ///
    /// Events to which the policy does not apply, such as those without a subject, form one sequence: if one of them
    /// keeps failing, all later ones are set aside.
    #[arg(long, value_name = "POLICY")]
    sequencing: Vec<String>,
    /// Action for an event that keeps failing: set-aside, stop or skip [default: set-aside]
    #[arg(long, value_name = "WHAT", value_parser = on_error)]
    on_error: Option<OnError>,
    /// Time for one attempt at an event, from 100ms to 24h [default: the nodes' processing.answer_wait, 30s]
    ///
    /// A handler that takes longer has failed: a program is killed, a request is closed, and a worker is told to cancel
    /// it. Programs and workers can extend the deadline of an attempt.
    #[arg(long, value_name = "TIME")]
    deadline: Option<String>,
    /// Delay after the first failure [default: 1s]
    #[arg(long, value_name = "TIME")]
    retry_first: Option<String>,
    /// Maximum delay between attempts [default: 60s]
    #[arg(long, value_name = "TIME")]
    retry_max: Option<String>,
    /// Maximum number of attempts [default: 10]
    #[arg(long, value_name = "N", value_parser = number_from_1::<u32>)]
    retry_attempts: Option<u32>,
    /// Context (a separate event store): see `evener context list` [default: default]
    #[arg(long, value_name = "NAME")]
    context: Option<String>,
    /// Context of the events and timers that it emits [default: its own, or `default` if that is a merged one]
    ///
    /// It needs the role `append` there. Only another version can change it.
    #[arg(long, value_name = "CONTEXT", value_parser = name())]
    emit_to: Option<String>,
    #[command(flatten)]
    changing: ChangeArgs,
}

impl Create {
    pub(super) fn run(mut self) -> Result<(), ApiError> {
        self.changing.new_deadline = self.deadline.as_deref().map(evener::internal::deadline::parse).transpose()?;
        self.changing.emit_target = self.emit_to;
        let retry = RetryFields { first: self.retry_first, max: self.retry_max, attempts: self.retry_attempts };
        let name = full_name(&self.name, self.version.unwrap_or(1));
        let fields = Fields {
            name: self.name,
            version: self.version,
            promote: self.promote,
            context: self.context,
            exec: self.exec,
            webhook: self.webhook,
            webhook_batch: self.webhook_batch,
            webhook_headers: headers(&self.webhook_header)?,
            concurrency: self.concurrency,
            remote: self.remote,
            stubs: self.stubs,
            segments: self.segments,
            start: self.start.as_deref().map(Start::of_word).transpose()?,
            types: self.types,
            tags: self.tags,
            sequencing: (!self.sequencing.is_empty()).then_some(Words::Several(self.sequencing)),
            on_error: self.on_error,
            retry: Some(retry),
            ..Fields::default()
        };
        let what = What::Create(Box::new(fields.request()?));
        let action = format!("create {name}");
        self.changing.change_with(&action, what, |operation| outcome_line(&action, operation) + &see(&name, operation))
    }
}

/// Returns the line that follows a creation: a created processor may still fail to run its program.
fn see(name: &str, operation: &Operation) -> String {
    if operation.dry_run || operation.state != OperationState::Done {
        return String::new();
    }
    format!("progress: evener processor show {name}\n")
}

/// Splits the values of --webhook-header. Unlike an error of clap, its errors do not quote them.
pub(super) fn headers(lines: &[String]) -> Result<BTreeMap<String, String>, ApiError> {
    let wrong = |why| ApiError::new(&codes::USAGE, format!("--webhook-header {why}"));
    let mut headers = BTreeMap::new();
    for line in lines {
        let (name, value) = line.split_once(':').ok_or_else(|| wrong("must have the form 'NAME: VALUE'"))?;
        if headers.insert(name.trim().to_owned(), value.trim().to_owned()).is_some() {
            return Err(wrong("is given twice with the same name"));
        }
    }
    Ok(headers)
}

pub(super) fn on_error(word: &str) -> Result<OnError, String> {
    match word {
        "set-aside" => Ok(OnError::SetAside),
        "stop" => Ok(OnError::Stop),
        "skip" => Ok(OnError::Skip),
        _ => Err("it must be set-aside, stop or skip".to_owned()),
    }
}
