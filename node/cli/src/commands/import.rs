//! `evener import FILE|-`: events are appended in the order of the file, hundreds per append, one append after the
//! other. Appends are atomic and, by their ids, idempotent, so an interrupted import can simply be run again.

mod axon;
mod conflicts;
mod copy_text;
mod dry_run;
mod entry;
mod foreign;
mod forks;
#[cfg(feature = "testing")]
pub mod fuzz;
mod input;
mod json;
mod lines;
mod mapping;
mod order;
mod reader;
mod record;
mod row;
mod stores;
mod stream_ends;
mod table;
mod tag_lists;
mod values;
mod wait_reporter;

use std::{
    collections::{BTreeSet, VecDeque},
    fs::File,
    io::IsTerminal,
    path::PathBuf,
    time::Duration,
};

use evener_core::{
    effects::process,
    events::{
        Event,
        append::{Appended, Request},
    },
};
use indicatif::{ProgressBar, ProgressStyle};
use serde::Serialize;

use conflicts::LeftOut;
use dry_run::DryRun;
use entry::Entry;
use mapping::Options;
use reader::{Item, Reader};
use record::Problem;
use stream_ends::{Objection, StreamEnds};
use wait_reporter::WaitReporter;

use super::{
    Server,
    args::name_of,
    block_on,
    output::{count, say_json, some},
};
use evener::{
    ContextId, Node, Position,
    client::Client,
    cloudevent, codes,
    engine::ask,
    error::ApiError,
    internal::{AnyReply, AnyRequest, TimerImporter, printable::printable, timers::context_of},
    stores::EventStore,
};

/// The most bytes of events per append: well below the limit of an append.
const APPEND_BYTES: usize = 256 << 10;
/// How long one append is retried: longer than a cluster needs for any recovery without an operator.
const RETRY_TIME: Duration = Duration::from_secs(120);

/// The most names of extension attributes that are remembered.
const EXTENSIONS_MAX: usize = 1_024;

/// The help of --timeout, with [`RETRY_TIME`] as its default.
const TIMEOUT: &str = "Give up if one append has no answer within this time [default: 120s, less if no server can be \
                       reached or none will be ready in time]";

/// The number of events that a dry run shows.
const SHOWN_MAX: u64 = 5;

const EXAMPLE: &str = r#"Examples:
echo '{"id":"1","source":"/bank","type":"credited","subject":"account-7"}' |
  evener import -
evener import bookings.csv --source /bank --map type=Kind --map subject=Account --dry-run

`id` and `source` identify the event permanently, so a repeated import stores nothing twice; `subject` is its stream.
A missing `id` is derived from the content of the file up to the event."#;

/// Import events from JSON, CSV, or an export of Axon Server or KurrentDB
///
/// The format is detected from the content, which may be UTF-16 or compressed with gzip.
///
/// The input may be the output of `evener export` or `evener read`, as in `evener read | evener import - --server URL`,
/// or the answer to GET /events, whose last line, {"next":P,"marker":M}, is skipped. The timers of an export are set or
/// cancelled after its events.
///
/// Events from a pipe, as in `tail -n +1 -f FILE | evener import -`, are sent as soon as the input pauses.
#[derive(Debug, clap::Args)]
#[command(after_help = EXAMPLE, mut_arg("timeout", |arg| arg.help(TIMEOUT)))]
pub(super) struct Args {
    /// The file to import (- for stdin)
    file: PathBuf,
    #[command(flatten)]
    options: Options,
    /// Check the whole file and show its first events; if no server answers, the default limits apply
    #[arg(long)]
    dry_run: bool,
    /// Leave out the timers of an export
    #[arg(long)]
    events_only: bool,
    /// Maximum number of events per append
    #[arg(long, value_name = "N", default_value_t = 500, value_parser = clap::value_parser!(u16).range(1..=5_000))]
    batch: u16,
    /// Context (a separate event store): see `evener context list` [default: default]
    #[arg(long, value_name = "NAME")]
    context: Option<String>,
    /// Print no progress bar and no summary
    #[arg(short, long)]
    quiet: bool,
    #[command(flatten)]
    server: Server,
}

/// The result of an import.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub(super) struct Summary {
    /// Events read from the file and known to be stored.
    pub events: u64,
    /// The number of these stored by this run.
    pub stored: u64,
    /// The number of these stored before.
    pub already: u64,
    /// Further events that are not stored, because they were erased.
    #[serde(skip_serializing_if = "is_zero")]
    pub erased: u64,
    /// The timers that this run has set.
    #[serde(skip_serializing_if = "is_zero")]
    pub timers_set: u64,
    /// The timers that this run has cancelled.
    #[serde(skip_serializing_if = "is_zero")]
    pub timers_cancelled: u64,
    /// The position of the first event that this run stored.
    pub first: Option<u64>,
    /// The position after the last event that this run stored.
    pub next: Option<u64>,
}

const fn is_zero(count: &u64) -> bool {
    *count == 0
}

impl Args {
    /// Imports, and reports what was stored, even if the import ends early.
    pub(super) fn run(self) -> Result<(), ApiError> {
        let context = context_of(self.context.as_ref());
        self.options.check()?;
        let (reader, bytes) = open(&self.file, self.options.clone())?;
        let bar = self.bar(bytes);
        let client = self.server.client_with(RETRY_TIME)?;
        let retry_time = self.server.timeout.unwrap_or(RETRY_TIME);
        let cluster = Node::of_client(client.clone()).cluster(context);
        let mut import = Import {
            timers: cluster.filter(|_| !self.events_only && !self.dry_run).map(TimerImporter::new),
            may_fork: true,
            stream_ends: (!self.options.allow_reorder).then(|| StreamEnds::new(client.clone(), context)),
            has_doubted: false,
            client,
            wait_reporter: WaitReporter { bar: bar.clone(), quiet: self.quiet, retry_time },
            read: 0,
            stubs: 0,
            dry_run: None,
            context,
            name: name_of(&self.file),
            summary: Summary::default(),
            pending: Vec::new(),
            pending_bytes: 0,
            batch: usize::from(self.batch),
            extensions: BTreeSet::new(),
        };
        let result = block_on(async {
            if self.dry_run {
                let started = DryRun::start(&import.client, self.context.as_deref(), self.server.timeout).await;
                import.dry_run = Some(started);
            }
            tokio::select! {
                result = import.run(reader) => result,
                _ = tokio::signal::ctrl_c() => {
                    Err(ApiError::new(&codes::INTERRUPTED, "the import was interrupted"))
                }
            }
        });
        bar.finish_and_clear();
        let (timers_set, timers_cancelled) = import.timers.map_or((0, 0), |timers| (timers.set, timers.cancelled));
        let summary = Summary { timers_set, timers_cancelled, ..import.summary };
        if import.stubs > 0 && !self.quiet {
            eprintln!(
                "{} has only the stubs of {}, without payloads",
                printable(&import.name),
                some(import.stubs, "erased event")
            );
        }
        if let Some(dry_run) = import.dry_run {
            if !self.quiet {
                dry_run.notes().iter().for_each(|note| eprintln!("{}", printable(note)));
            }
            dry_run.finish(result)?;
            if !self.quiet {
                eprintln!("{} found; nothing was stored", some(summary.events, "event"));
            }
            return Ok(());
        }
        result.map_err(|error| with_summary(error, &summary))?;
        if self.quiet {
            if summary.erased > 0 {
                eprintln!("warning: {}", words(&summary));
            }
            return Ok(());
        }
        self.server.format().show_done(&summary, || format!("{}\n", words(&summary)))
    }

    fn bar(&self, bytes: Option<u64>) -> ProgressBar {
        if self.quiet || self.dry_run || !std::io::stderr().is_terminal() {
            return ProgressBar::hidden();
        }
        let (bar, style) = match bytes {
            Some(bytes) => (ProgressBar::new(bytes), "{bar:40} {percent:>3}%  {msg}  {binary_bytes_per_sec}"),
            None => (ProgressBar::no_length(), "{spinner} {msg}  {binary_bytes_per_sec}"),
        };
        bar.with_style(ProgressStyle::with_template(style).expect("the template is well-formed"))
    }
}

fn open(path: &PathBuf, options: Options) -> Result<(Reader, Option<u64>), ApiError> {
    let failed = |error| ApiError::new(&codes::FILE, format!("failed to read {}: {error}", name_of(path)));
    let standard = path.to_str() == Some("-");
    let file = if standard { stdin() } else { File::open(path) }.map_err(failed)?;
    let metadata = file.metadata().map_err(failed)?;
    let reader = Reader::start(file, !metadata.is_file(), options).map_err(failed)?;
    Ok((reader, metadata.is_file().then_some(metadata.len())))
}

/// Returns standard input as a file, so that its type can be determined.
fn stdin() -> std::io::Result<File> {
    use std::os::fd::AsFd;
    std::io::stdin().as_fd().try_clone_to_owned().map(File::from)
}

/// Adds the summary to an error.
fn with_summary(mut error: ApiError, summary: &Summary) -> ApiError {
    error.message = format!("{}\n{}", error.message, words(summary));
    error
}

fn words(summary: &Summary) -> String {
    let Summary { events, stored, already, erased, timers_set, timers_cancelled, first, next } = summary;
    let range = match (first, next.map(|next| next - 1)) {
        (Some(first), Some(last)) if *first < last => format!(" at positions {first} to {last}"),
        (Some(first), _) => format!(" at position {first}"),
        (None, _) => String::new(),
    };
    let (events, are) = (some(*events, "event"), if *events == 1 { "is" } else { "are" });
    let erased = match erased {
        0 => String::new(),
        1 => "; 1 event is not stored, because it was erased".to_owned(),
        _ => format!("; {} events are not stored, because they were erased", count(*erased)),
    };
    let timers = match timers_set + timers_cancelled {
        0 => String::new(),
        _ => format!("; {} set, {} cancelled", some(*timers_set, "timer"), count(*timers_cancelled)),
    };
    format!("{events} {are} stored: {} new{range}, {} already present{erased}{timers}", count(*stored), count(*already))
}

/// A running import.
struct Import {
    client: Client,
    wait_reporter: WaitReporter,
    /// Bytes of the file that were read. After a successful send all their events are stored.
    read: u64,
    /// The number of stubs in the file.
    stubs: u64,
    dry_run: Option<DryRun>,
    context: ContextId,
    name: String,
    summary: Summary,
    /// Events read and not sent yet.
    pending: Vec<Entry>,
    pending_bytes: usize,
    batch: usize,
    /// The names of the extension attributes that were seen.
    extensions: BTreeSet<String>,
    /// `None` if the order is not compared with stored events.
    stream_ends: Option<StreamEnds>,
    /// Whether a doubt about that order was reported.
    has_doubted: bool,
    /// Whether no row with a derived id has been new so far, so that the file may still turn out to be another one.
    may_fork: bool,
    /// `None` if timers are left out.
    timers: Option<TimerImporter>,
}

impl Import {
    async fn run(&mut self, mut reader: Reader) -> Result<(), ApiError> {
        self.show();
        while let Some(mut block) = reader.next().await {
            if self.dry_run.is_none() {
                block = match reader.check_ahead(block).await {
                    Ok(block) => block,
                    Err(problem) => return self.fail(problem).await,
                };
            }
            for item in block.items {
                match item {
                    Item::Event(entry) => self.take(*entry).await?,
                    Item::Refused(problem) => self.fail(problem).await?,
                    Item::Timer(line) => self.take_timer(line).await?,
                    Item::Note(note) => self.warn(&format!("{}: {note}", self.name)),
                    Item::End(Ok(())) => {
                        self.send().await?;
                        return if let Some(timers) = &mut self.timers { timers.finish().await } else { Ok(()) };
                    }
                    Item::End(Err(problem)) => return self.fail(problem).await,
                }
            }
            self.read = block.read;
            if reader.pauses() {
                self.send().await?;
            }
        }
        Err(ApiError::new(&codes::BUG, format!("the thread that reads {} has failed", self.name)))
    }

    /// Reports a problem. If it concerns only one line, the events before it are stored first.
    async fn fail(&mut self, Problem { line, what, hint, is_of_order }: Problem) -> Result<(), ApiError> {
        let error = match line {
            Some(line) => {
                self.send().await?;
                let has_stored = self.summary.events > 0 && self.dry_run.is_none();
                let stored = if has_stored { "\nall events before it are stored, and none after it" } else { "" };
                ApiError::new(&codes::BAD_LINE, format!("line {line} of {} {what}{stored}", self.name))
            }
            None if is_of_order => ApiError::new(&codes::OUT_OF_ORDER, format!("{} {what}", self.name)),
            None => ApiError::new(&codes::FILE, format!("{} {what}", self.name)),
        };
        self.refuse(match hint {
            Some(hint) => error.hint(hint),
            None => error,
        })
    }

    /// Ends an import. A dry run records the error and continues.
    fn refuse(&mut self, error: ApiError) -> Result<(), ApiError> {
        match &mut self.dry_run {
            Some(dry_run) => dry_run.record(error),
            None => Err(error),
        }
    }

    fn warn(&self, warning: &str) {
        self.wait_reporter.bar.suspend(|| eprintln!("{}", printable(warning)));
    }

    async fn take(&mut self, entry: Entry) -> Result<(), ApiError> {
        let event = &entry.event;
        self.warn_of_mistakes(entry.line, event);
        self.stubs += u64::from(event.is_erased());
        if let Some(dry_run) = &mut self.dry_run {
            if let Err(error) = dry_run.check(&entry) {
                return dry_run.record(error.doing(format!("line {} of {} would be refused", entry.line, self.name)));
            }
            self.summary.events += 1;
            return if self.summary.events <= SHOWN_MAX { say_json(&cloudevent::to_json(event)) } else { Ok(()) };
        }
        let bytes = event.size();
        if !self.pending.is_empty() && self.pending_bytes + bytes > APPEND_BYTES {
            self.send().await?;
        }
        self.pending_bytes += bytes;
        self.pending.push(entry);
        if self.pending.len() >= self.batch {
            self.send().await?;
        }
        Ok(())
    }

    /// Queues a timer, whose conditions refer to the events before it.
    async fn take_timer(&mut self, line: String) -> Result<(), ApiError> {
        self.send_pending().await?;
        if let Some(timers) = &mut self.timers { timers.push(line).await } else { Ok(()) }
    }

    /// Warns once of each attribute that suggests a mistake.
    fn warn_of_mistakes(&mut self, number: u64, event: &Event) {
        // No extension is named `id`.
        if event.given_id.as_deref().is_some_and(is_positional) && self.extensions.insert("id".into()) {
            self.warn(&format!("line {number} of {}: {POSITIONAL_ID}", self.name));
        }
        for (name, _) in &event.extensions {
            if self.extensions.contains(name) {
                continue;
            }
            if let Some(warning) = cloudevent::likely_mistake(name) {
                let map = cloudevent::meant(name).map(|meant| format!(" Then use --map {meant}={name}"));
                self.warn(&format!("line {number} of {}: {warning}{}", self.name, map.unwrap_or_default()));
            }
            if self.extensions.len() < EXTENSIONS_MAX {
                self.extensions.insert(name.clone());
            }
        }
    }

    async fn send(&mut self) -> Result<(), ApiError> {
        self.send_pending().await?;
        if let Some(timers) = &mut self.timers {
            timers.flush().await?;
        }
        self.show();
        Ok(())
    }

    /// Updates the bar, which shows what is stored and not what was read ahead.
    fn show(&self) {
        self.wait_reporter.bar.set_position(self.read);
        self.wait_reporter.bar.set_message(some(self.summary.events, "event"));
    }

    /// Sends the pending events as one append; if some are stored already, without those; if that fails, one by one, so
    /// that the failing line is reported.
    async fn send_pending(&mut self) -> Result<(), ApiError> {
        self.pending_bytes = 0;
        let mut batches = VecDeque::from([std::mem::take(&mut self.pending)]);
        while let Some(mut batch) = batches.pop_front() {
            if batch.is_empty() {
                continue;
            }
            let ascending = self.stream_ends.as_ref().map_or(batch.len(), |ends| ends.ascending(&batch));
            batches.push_front(batch.split_off(process::append_len(batch[..ascending].iter().map(|it| &it.event))));
            self.check_fork(&batch).await?;
            let objection = self.check_order(&batch).await.map_err(|error| self.at_line(error, batch[0].line))?;
            let Err(error) = self.append(&batch, objection.as_ref()).await else { continue };
            if let Some(Objection::Misplaced { error: misplaced, .. }) =
                objection.filter(|_| error.is(&codes::REVISION))
            {
                return Err(misplaced);
            }
            let resolved = conflicts::resolve(&self.client, self.context, &mut batch, error).await;
            match resolved {
                Ok(LeftOut { already, erased }) => {
                    self.count_already(already);
                    self.summary.erased += erased;
                    batches.push_front(batch);
                }
                Err(error) if batch.len() == 1 || error.may_repeat() => return Err(self.at_line(error, batch[0].line)),
                Err(_) => batch.into_iter().rev().for_each(|entry| batches.push_front(vec![entry])),
            }
        }
        Ok(())
    }

    /// Refuses a batch that continues the rows of an earlier import in another way than that import.
    async fn check_fork(&mut self, batch: &[Entry]) -> Result<(), ApiError> {
        let Some(entry) = batch.iter().find(|entry| self.may_fork && entry.previous.is_some()) else { return Ok(()) };
        match self.wait_reporter.watch(&self.client, forks::check(&self.client, self.context, entry, &self.name)).await
        {
            Err(error) if error.is(&codes::FORBIDDEN) => {
                self.may_fork = false;
                self.warn(&format!("{}: {UNCHECKED_FORK} ({error})", self.name));
                Ok(())
            }
            checked => checked,
        }
    }

    /// Compares a batch with the stored events of its streams.
    async fn check_order(&mut self, batch: &[Entry]) -> Result<Option<Objection>, ApiError> {
        let Some(ends) = &mut self.stream_ends else { return Ok(None) };
        match self.wait_reporter.watch(&self.client, ends.check(batch, &self.name)).await {
            Err(error) if error.is(&codes::FORBIDDEN) => {
                self.stream_ends = None;
                self.warn(&format!("{}: {UNCHECKED_ORDER}", self.name));
                Ok(None)
            }
            objection => objection,
        }
    }

    async fn append(&mut self, batch: &[Entry], objection: Option<&Objection>) -> Result<(), ApiError> {
        // This expectation fails, but the log evaluates it only if all events are new. Stored ones are in place.
        let expect = match objection {
            Some(Objection::Misplaced { expect, .. }) => vec![expect.clone()],
            _ => Vec::new(),
        };
        let events: Vec<Event> = batch.iter().map(|entry| entry.event.clone()).collect();
        let request = cloudevent::request_id(&events);
        let request = Request { context: self.context, request, expect, events, ..Request::default() };
        let asked = AnyRequest::Append(ask::Append(request));
        let AnyReply::Append(appended) = self.wait_reporter.watch(&self.client, self.client.over_http(&asked)).await?
        else {
            unreachable!("an append is answered with its position");
        };
        self.count(&appended, batch.len());
        self.may_fork &= appended.repeated || batch.iter().all(|entry| entry.previous.is_none());
        let Some(ends) = self.stream_ends.as_mut().filter(|ends| ends.is_new(appended.first)) else { return Ok(()) };
        ends.appended(batch);
        if let Some(Objection::Doubt { line, text }) = objection.filter(|_| !self.has_doubted) {
            self.has_doubted = true;
            self.warn(&format!("{}: line {line} {text} (later lines like it are not reported)", self.name));
        }
        Ok(())
    }

    fn count(&mut self, appended: &Appended, events: usize) {
        if appended.repeated {
            return self.count_already(events as u64);
        }
        let Appended { first: Position(first), next: Position(next), .. } = *appended;
        self.summary.events += events as u64;
        self.summary.stored += events as u64;
        self.summary.first.get_or_insert(first);
        self.summary.next = Some(next);
    }

    fn count_already(&mut self, events: u64) {
        self.summary.events += events;
        self.summary.already += events;
    }

    fn at_line(&self, error: ApiError, number: u64) -> ApiError {
        error.doing(format!("failed to store line {number} of {}", self.name))
    }
}

const UNCHECKED_FORK: &str = "its first rows count as present if another file without ids has begun with them, because \
    the stored events cannot be compared";

const UNCHECKED_ORDER: &str = "its events are appended even if their streams have later ones, because the token \
    lacks the role read; grant that role, or add --allow-reorder";

/// The warning about an id for which [`is_positional`] holds.
const POSITIONAL_ID: &str = "version 0.1.0 emitted this event, and its id contains the position of its cause; if this \
    import changes positions, start the processor after the imported events, and do not reset it with --as-new";

/// Returns whether an id has the form `processor/version/component/position/number`.
fn is_positional(id: &str) -> bool {
    let is_number = id.split('/').map(|part| part.parse::<u64>().is_ok());
    is_number.enumerate().map(|(nth, is_number)| is_number || nth == 2).eq([false, true, true, true, true])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_summary_uses_singular_and_plural() {
        let line = |events, first: u64| {
            words(&Summary {
                events,
                stored: events,
                first: Some(first),
                next: Some(first + events),
                ..Summary::default()
            })
        };
        assert_eq!(line(1, 4), "1 event is stored: 1 new at position 4, 0 already present");
        assert_eq!(line(3, 4), "3 events are stored: 3 new at positions 4 to 6, 0 already present");
    }
}
