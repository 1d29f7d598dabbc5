//! `evener read`

use std::io::IsTerminal;

use serde::Deserialize;
use serde_json::value::RawValue;

use super::{
    Format, Server,
    args::{ReadArgs, name},
    block_on,
    left_out::note_left_out,
    output::{columns, maybe, say, say_json},
};
use crate::text::truncate;
use evener::{
    Erased, History, Position,
    client::Line,
    codes,
    engine::FindDecision,
    error::ApiError,
    internal::{TimeRange, printable::printable},
};

/// Read events
///
/// Without a terminal, each event is one line of JSON, suitable for `evener import` and `jq`.
#[derive(Debug, clap::Args)]
#[command(group = clap::ArgGroup::new("lookup").args(["id", "idempotency_key"]).conflicts_with_all(["from", "to"]))]
pub(super) struct Args {
    #[command(flatten)]
    by_id: super::tree::IdArgs,
    /// The events of the decision with this idempotency key
    #[arg(long, value_name = "KEY")]
    idempotency_key: Option<String>,
    #[command(flatten)]
    read_args: ReadArgs,
    #[command(flatten)]
    times: TimeArgs,
    #[command(flatten)]
    stubs: StubArgs,
    /// Begin with the stream's newest snapshot of this name, and read only the events after it
    #[arg(long, value_name = "NAME", value_parser = name(), requires = "stream", conflicts_with = "backwards")]
    snapshot: Option<String>,
    /// Read backwards, the last event first
    #[arg(long)]
    backwards: bool,
    /// Print a trailer {"next":P,"marker":M}: the next position, and the marker for `evener append --marker`
    ///
    /// With --history, it also has the history for the next read.
    #[arg(long)]
    trailer: bool,
    #[command(flatten)]
    server: Server,
}

/// The treatment of erased events.
#[derive(Debug, clap::Args)]
pub(super) struct StubArgs {
    /// Action at an erased event: stubs (show what remains, marked "erased": true), skip or fail
    #[arg(long, value_name = "WHAT", default_value = "stubs")]
    #[arg(value_parser = |word: &str| word.parse::<Erased>().map_err(|error| error.message))]
    pub erased: Erased,
}

/// The selection of events by their producers' times.
#[derive(Debug, clap::Args)]
pub(super) struct TimeArgs {
    /// Only events whose own `time` is this one or later, as for imported history
    #[arg(long, value_name = "TIME")]
    time_since: Option<String>,
    /// Only events whose own `time` is before this one
    #[arg(long, value_name = "TIME")]
    time_until: Option<String>,
}

impl TimeArgs {
    pub(super) fn range(&self) -> Result<TimeRange, ApiError> {
        let range = TimeRange::parse(self.time_since.as_deref(), self.time_until.as_deref());
        range.map_err(|error| ApiError::new(&codes::USAGE, error.message))
    }
}

impl Args {
    /// Reads the events, and shows each as it arrives.
    pub(super) fn run(self) -> Result<(), ApiError> {
        let mut read = self.read_args.read()?;
        (read.backwards, read.snapshot) = (self.backwards, self.snapshot);
        let context = self.read_args.context.clone();
        let mut found = self.by_id.find(&self.server, context.as_deref())?.map(|position| position..position + 1);
        if let Some(key) = self.idempotency_key {
            let mut request = FindDecision::default();
            (request.key, request.context) = (key, context);
            found = Some(match self.server.get("failed to look up the key", request) {
                // No decision has the key.
                Err(error) if error.is(&evener::codes::NO_FINGERPRINT) => 0..0,
                decision => decision.map(|it| it.first..it.next)?,
            });
        }
        if let Some(found) = &found {
            (read.from, read.to) = (Position(found.start), Some(Position(found.end)));
        }
        let client = self.server.client()?;
        let mut reading = client
            .read(read)
            .erased(self.stubs.erased)
            .within(self.times.range()?)
            .in_history(self.read_args.history.unwrap_or_default());
        let (mut show, mut is_explained) = (Show::new(&self.server), false);
        block_on(async {
            while let Some(line) = reading.next().await.map_err(|error| error.doing("failed to read events"))? {
                is_explained |= !matches!(line, Line::Progress { .. });
                match line {
                    Line::Snapshot(_, json) => show.snapshot(&json)?,
                    Line::Event(_, json) => show.event(&json)?,
                    Line::Progress { next, marker } => {
                        if self.trailer {
                            show.trailer(next, marker, self.read_args.history.map(|_| reading.history()))?;
                        }
                        is_explained |= self.read_args.note_beyond_head(marker);
                    }
                }
            }
            if !is_explained {
                // On stderr: a name may be misspelt.
                eprintln!("no event matches");
            }
            // A stream belongs to one context.
            if !is_explained || (self.read_args.stream.is_none() && found.is_none()) {
                note_left_out(&client, &self.read_args).await;
            }
            show.end()
        })
    }
}

/// Shows events one by one: as lines of a table on a terminal, as NDJSON otherwise, or in the requested format.
pub(super) struct Show {
    format: Format,
    columns: Option<u16>,
    /// The events of one document, as JSON: numbers keep all their digits.
    all: Vec<String>,
}

impl Show {
    /// Creates it with the format of the command line.
    pub(super) fn new(server: &Server) -> Self {
        let usual = if std::io::stdout().is_terminal() { Format::Table } else { Format::Ndjson };
        Self { format: server.server_args.output.unwrap_or(usual), columns: columns(), all: Vec::new() }
    }

    /// Shows an event.
    pub(super) fn event(&mut self, json: &str) -> Result<(), ApiError> {
        match self.format {
            Format::Table => say(&printable(&row(json, self.columns))),
            _ => self.line(json),
        }
    }

    /// Shows the snapshot with which the read begins.
    fn snapshot(&mut self, json: &str) -> Result<(), ApiError> {
        match self.format {
            Format::Table => say(&printable(&truncate(json, self.columns.map_or(usize::MAX, usize::from)))),
            _ => self.line(json),
        }
    }

    /// Shows the trailer of the read.
    fn trailer(&mut self, next: Position, marker: Position, history: Option<History>) -> Result<(), ApiError> {
        match (self.format, history) {
            (Format::Table, None) => say(&format!("next {next}, marker {marker}\n")),
            (Format::Table, Some(history)) => say(&format!("next {next}, marker {marker}, history {history}\n")),
            (_, None) => self.line(&format!(r#"{{"next":{next},"marker":{marker}}}"#)),
            (_, Some(history)) => self.line(&format!(r#"{{"next":{next},"marker":{marker},"history":"{history}"}}"#)),
        }
    }

    fn line(&mut self, json: &str) -> Result<(), ApiError> {
        match self.format {
            Format::Table | Format::Ndjson => say_json(json),
            Format::Json | Format::Yaml => {
                let _: &RawValue = serde_json::from_str(json).map_err(|error| unparsable(json, &error))?;
                self.all.push(json.to_owned());
                Ok(())
            }
        }
    }

    /// Shows the events that were collected for one document.
    pub(super) fn end(self) -> Result<(), ApiError> {
        match self.format {
            Format::Json if self.all.is_empty() => say_json("[]"),
            Format::Json => say_json(&format!("[\n  {}\n]", self.all.join(",\n  "))),
            Format::Yaml => {
                let parsed = |json: &String| serde_json::from_str(json).map_err(|error| unparsable(json, &error));
                let all: Vec<serde_json::Value> = self.all.iter().map(parsed).collect::<Result<_, _>>()?;
                self.format.show(&all, String::new)
            }
            Format::Table | Format::Ndjson => Ok(()),
        }
    }
}

/// Returns the error for an event that cannot be converted: it must not be omitted silently.
fn unparsable(json: &str, error: &serde_json::Error) -> ApiError {
    let start: String = json.chars().take(80).collect();
    ApiError::new(&codes::NOT_EVENER, format!("failed to parse {start}…: {error}"))
        .hint("-o ndjson shows every line unchanged")
}

#[derive(Deserialize)]
struct Row<'a> {
    position: u64,
    #[serde(rename = "type")]
    kind: String,
    stream: Option<String>,
    revision: Option<u64>,
    #[serde(borrow)]
    data: Option<&'a RawValue>,
    #[serde(default)]
    data_erased: bool,
}

/// Formats an event as one line, truncated to the terminal if there is one.
fn row(json: &str, columns: Option<u16>) -> String {
    let Ok(row) = serde_json::from_str::<Row<'_>>(json) else { return format!("{json}\n") };
    let revision = row.revision.map(|revision| format!("@{revision}")).unwrap_or_default();
    let (stream, data) =
        (maybe(row.stream) + &revision, row.data.map_or(if row.data_erased { "(erased)" } else { "" }, RawValue::get));
    let (stream_width, kind_width, data_width) = match columns {
        Some(columns) => (20, 24, usize::from(columns).saturating_sub(8 + 20 + 24 + 6)),
        None => (usize::MAX, usize::MAX, 80),
    };
    let (stream, kind, data) =
        (truncate(&stream, stream_width), truncate(&row.kind, kind_width), truncate(data, data_width));
    format!("{:>8}  {stream:<20}  {kind:<24}  {data}", row.position).trim_end().to_owned() + "\n"
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_event_is_one_line_of_the_terminal() {
        let json = format!(
            r#"{{"position":7,"type":"t.v1","stream":"{}","revision":0,"data":"é{}"}}"#,
            "s".repeat(60),
            "x".repeat(200)
        );
        let line = row(&json, Some(80));
        assert_eq!(line.trim_end().chars().count(), 80, "{line}");
        assert!(line.starts_with("       7  sssssssssssssssssss…  t.v1 "), "{line}");
        assert!(row(&json, None).contains(&format!("{}@0", "s".repeat(60))), "a pipe gets the whole stream name");
    }

    #[test]
    fn an_event_that_cannot_be_converted_is_an_error() {
        let mut show = Show { format: Format::Yaml, columns: None, all: Vec::new() };
        show.event(r#"{"position":7}"#).unwrap();
        assert!(show.event(r#"{"position":7"#).is_err());
        let deep = format!(r#"{{"data":{}{}}}"#, "[".repeat(200), "]".repeat(200));
        show.event(&deep).unwrap();
        let error = show.end().unwrap_err();
        assert!(error.message.contains("recursion limit") && error.hint.contains("-o ndjson"), "{error:?}");
    }
}
