//! Arguments that several commands share.

use std::{
    borrow::Cow,
    io::IsTerminal,
    path::{Path, PathBuf},
    time::Duration,
};

use clap::Args;
use evener_core::{
    command::Mark,
    common::{ContextId, Position, Timestamp},
    events::{Criteria, Criterion, context},
};
use uuid::Uuid;

use super::{
    block_on, leaderless,
    output::{Format, some},
};
use evener::{
    ResetOptions,
    client::{Client, Credentials},
    codes,
    engine::{Ask, Change, ChangeReport, Consistency, Operation, OperationState, Read, What, ask},
    error::{ApiError, Class},
    internal::printable::printable,
    settings::Value,
};

/// The servers, the timeout and the output format.
#[derive(Clone, Debug, Args)]
pub(crate) struct Server {
    /// The servers and the output format.
    #[command(flatten)]
    pub server_args: ServerArgs,
    /// Give up if there is no answer within this time [default: about 15s, less if no server can be reached]
    #[arg(long, value_name = "TIME", value_parser = duration)]
    pub timeout: Option<Duration>,
}

/// The servers and the output format.
#[derive(Clone, Debug, Args)]
pub(crate) struct ServerArgs {
    /// Servers of the cluster, tried in turn until one answers
    #[arg(long, env = "EVENER_SERVER", value_name = "URL[,URL…]", default_value = DEFAULT_SERVER)]
    #[arg(hide_env_values = true)]
    pub server: String,
    /// Trust the CA in this PEM file for https:// servers [default: EVENER_CA, else the CAs of this machine]
    #[arg(long, value_name = "FILE")]
    pub ca: Option<PathBuf>,
    /// Send the token in this file to https:// servers [default: EVENER_TOKEN, else EVENER_TOKEN_FILE]
    #[arg(long, value_name = "FILE")]
    pub token_file: Option<PathBuf>,
    /// Output format
    #[arg(short, long, value_name = "FORMAT")]
    pub output: Option<Format>,
}

impl Server {
    /// Returns a client of these servers.
    pub(crate) fn client(&self) -> Result<Client, ApiError> {
        let client = self.server_args.client()?;
        Ok(match self.timeout {
            Some(time) => client.within(time),
            None => client,
        })
    }

    /// Returns a client that retries for `patience` unless --timeout is given.
    pub(crate) fn client_with(&self, patience: Duration) -> Result<Client, ApiError> {
        let client = self.client()?;
        Ok(if self.timeout.is_some() { client } else { client.with_retry_time(patience) })
    }

    /// Returns the output format: a table unless one is given.
    pub(crate) fn format(&self) -> Format {
        self.server_args.output.unwrap_or(Format::Table)
    }

    /// Sends a request, and returns the reply.
    pub(crate) fn get<A: Ask>(&self, action: &str, request: A) -> Result<A::Reply, ApiError> {
        block_on(self.client()?.get(request)).map_err(|error| error.doing(action))
    }

    /// Sends a change that has no operation id. If its answer is lost, the repetition fails with an error that
    /// `is_done` recognizes; the reply is then that of the dry run, which has found the change not yet made.
    pub(crate) fn get_once<A: Ask>(
        &self,
        action: &str,
        dry_run: bool,
        request: impl Fn(bool) -> A,
        is_done: impl Fn(&ApiError) -> bool,
    ) -> Result<A::Reply, ApiError> {
        let trial = self.get(action, request(true));
        if dry_run || trial.as_ref().is_err_and(ApiError::may_repeat) {
            return trial;
        }
        self.get(action, request(false)).or_else(|error| trial.ok().filter(|_| is_done(&error)).ok_or(error))
    }

    /// Sends a request that a server answers from its own data, and warns if the reply may be stale.
    pub(crate) fn get_local<A: Ask + Clone>(&self, action: &str, request: A) -> Result<A::Reply, ApiError> {
        block_on(leaderless::request(&self.client()?, request)).map_err(|error| error.doing(action))
    }
}

/// The server if none is given.
const DEFAULT_SERVER: &str = "http://127.0.0.1:4750";

/// Returns the credentials in these files, and otherwise those of the environment.
pub(super) fn credentials(ca: Option<&Path>, token_file: Option<&Path>) -> Credentials {
    let mut credentials = Credentials::from_env();
    if let Some(ca) = ca {
        credentials = credentials.ca_file(ca);
    }
    if let Some(token_file) = token_file {
        credentials = credentials.token_file(token_file);
    }
    credentials
}

impl ServerArgs {
    /// Returns a client of these servers.
    pub(crate) fn client(&self) -> Result<Client, ApiError> {
        Client::connect_with(self.servers(), credentials(self.ca.as_deref(), self.token_file.as_deref()))
    }

    /// Returns the servers. An empty variable counts as unset; an empty flag is an error.
    pub(crate) fn servers(&self) -> &str {
        let unset = std::env::var_os("EVENER_SERVER").is_some_and(|servers| servers.is_empty());
        if self.server.is_empty() && unset { DEFAULT_SERVER } else { &self.server }
    }
}

/// The arguments of every change.
#[derive(Clone, Debug, Args)]
pub(super) struct ChangeArgs {
    /// Reason, stored with the operation and shown by `evener operations`
    #[arg(long)]
    pub reason: Option<String>,
    /// Show what would change, without changing it
    #[arg(long)]
    pub dry_run: bool,
    /// Operation id: a command repeated with the same id takes effect once
    #[arg(long, value_name = "UUID")]
    pub operation: Option<Uuid>,
    #[arg(skip)]
    pub reset: ResetOptions,
    #[arg(skip)]
    pub new_deadline: Option<std::time::Duration>,
    #[arg(skip)]
    pub handles_added: bool,
    #[arg(skip)]
    pub emit_target: Option<String>,
    #[arg(skip)]
    pub confirmed: Option<Mark>,
    #[arg(skip)]
    pub kept: evener_core::processor::Kept,
    #[command(flatten)]
    pub server: Server,
}

impl ChangeArgs {
    /// Makes a change and shows its outcome.
    pub(super) fn change(self, action: &str, what: What) -> Result<(), ApiError> {
        self.change_with(action, what, |operation| outcome_line(action, operation))
    }

    /// Makes a change and shows its outcome, with `words` as the text of a table.
    pub(super) fn change_with(
        self,
        action: &str,
        what: What,
        words: impl Fn(&Operation) -> String,
    ) -> Result<(), ApiError> {
        let operation = self.operation.unwrap_or_else(Uuid::new_v4);
        let change = Change {
            operation,
            principal: None,
            reason: self.reason,
            dry_run: self.dry_run,
            what,
            reset: self.reset,
            deadline: self.new_deadline,
            handle_added: self.handles_added,
            emit_to: self.emit_target,
            as_of: self.confirmed,
            kept: self.kept,
        };
        send(&self.server, action, operation, change, words)
    }

    /// Makes a change that has a request of its own, which is built from the operation id, the reason and `--dry-run`.
    pub(super) fn request<A: Ask<Reply = Operation>>(
        self,
        action: &str,
        build: impl FnOnce(Uuid, Option<String>, bool) -> A,
    ) -> Result<(), ApiError> {
        let id = self.operation.unwrap_or_else(Uuid::new_v4);
        send(&self.server, action, id, build(id, self.reason, self.dry_run), |it| outcome_line(action, it))
    }
}

/// Sends a change with this operation id, and shows its outcome.
fn send(
    server: &Server,
    action: &str,
    id: Uuid,
    change: impl Ask<Reply: Into<ChangeReport>>,
    words: impl Fn(&Operation) -> String,
) -> Result<(), ApiError> {
    let report = server.get(action, change).map_err(|error| with_repeat_hint(error, "--operation", &id))?;
    let ChangeReport { outcome: operation, .. } = report.into();
    if operation.dry_run {
        return server.format().show(&operation, || words(&operation));
    }
    server.format().show_done(&operation, || words(&operation))
}

impl ChangeArgs {
    /// Returns the stored outcome of the operation with the given id, if it exists.
    pub(super) fn previous_outcome(&self, action: &str) -> Result<Option<Operation>, ApiError> {
        let Some(id) = self.operation else { return Ok(None) };
        match self.server.get_local(action, ask::Operation(id)) {
            Ok(known) => Ok(Some(known)),
            Err(error) if error.is(&codes::UNKNOWN_OPERATION) => Ok(None),
            Err(error) => Err(error),
        }
    }
}

/// The arguments of a change that discards data permanently.
#[derive(Clone, Debug, Args)]
pub(super) struct DestructiveArgs {
    /// Do not ask for confirmation: required without a terminal, as in scripts
    #[arg(short, long)]
    pub yes: bool,
    #[command(flatten)]
    pub changing: ChangeArgs,
}

impl DestructiveArgs {
    /// Asks for confirmation, makes a change and shows its outcome.
    pub(super) fn change(self, action: &str, what: What) -> Result<(), ApiError> {
        self.change_with(action, what, |operation| outcome_line(action, operation))
    }

    /// Makes a change like [`change`](Self::change), with `words` as the text of a table.
    pub(super) fn change_with(
        mut self,
        action: &str,
        what: What,
        words: impl Fn(&Operation) -> String,
    ) -> Result<(), ApiError> {
        if !self.yes && !self.changing.dry_run {
            self.changing.confirmed = self.confirm(action, &what)?;
        }
        self.changing.change_with(action, what, words)
    }

    /// Asks at the terminal whether to discard what the server counted. Returns the mark that binds the change to that.
    pub(super) fn confirm(&self, action: &str, what: &What) -> Result<Option<Mark>, ApiError> {
        let server = &self.changing.server;
        // An operation that exists already has no further effect.
        if self.changing.previous_outcome(action)?.is_some() {
            return Ok(None);
        }
        let trial = Change { dry_run: true, reset: self.changing.reset, ..Change::new(what.clone()) };
        let ChangeReport { outcome, as_of } = server.get(action, trial)?;
        if outcome.changed != Some(0) {
            confirm(action, &losses(action, what, &outcome))?;
        }
        Ok(as_of.as_deref().and_then(Mark::parse))
    }
}

/// Checks that a dry run shows the same after its confirmation as before, for a change that cannot carry a mark.
pub(super) fn check_unchanged<T: PartialEq>(action: &str, confirmed: &T, now: &T) -> Result<(), ApiError> {
    let message = format!("{action}: what the dry run showed has changed since, so nothing was changed");
    if confirmed == now { Ok(()) } else { Err(ApiError::new(&codes::OUTDATED, message).hint("repeat the command")) }
}

/// Asks at the terminal whether to continue despite these losses.
pub(super) fn confirm(action: &str, losses: &str) -> Result<(), ApiError> {
    if !(std::io::stdin().is_terminal() && std::io::stderr().is_terminal()) {
        return Err(ApiError::new(&codes::NOT_CONFIRMED, format!("{losses}; there is no terminal to confirm it")));
    }
    eprint!("{losses}. Continue? [y/N] ");
    let mut answer = String::new();
    let read = std::io::stdin().read_line(&mut answer);
    match answer.trim().to_ascii_lowercase().as_str() {
        "y" | "yes" if read.is_ok() => Ok(()),
        _ => Err(ApiError::new(&codes::NOT_CONFIRMED, format!("{action}: not confirmed, so nothing was changed"))),
    }
}

/// Returns what a dry run says after its outcome. Released command lines split the text here too, so these words are
/// part of the protocol.
pub(super) fn warning(trial: &Operation) -> Option<&str> {
    Some(trial.why.as_deref()?.split_once("nothing was changed; ")?.1)
}

/// Describes what a change would discard.
fn losses(action: &str, what: &What, trial: &Operation) -> String {
    let (touched, events) = (trial.changed.unwrap_or(0), trial.events.unwrap_or(0));
    let (sequences, lost) = (some(touched, "sequence"), some(events, "event"));
    match what {
        What::Delete(_) if events == 0 => format!("{action}: this discards its progress"),
        What::Delete(_) => format!("{action}: this discards its progress and {lost} set aside"),
        What::Drop(..) => format!("{action}: this discards {lost} of {sequences}"),
        What::Skip(..) => format!("{action}: this discards {lost}, the first of each of {sequences}"),
        What::Reset(..) => match trial.why.as_deref().and_then(|why| why.split(';').next()) {
            Some(touched) => format!("{action}: {touched}"),
            None => action.to_owned(),
        },
        What::Leave(node) => {
            let warning = warning(trial).map(|warning| format!("; {}", printable(warning))).unwrap_or_default();
            format!("{action} is permanent: {node} cannot rejoin with its current data{warning}")
        }
        _ => action.to_owned(),
    }
}

/// Adds a hint to an error with an unknown outcome: how to repeat the command so that it takes effect once.
pub(super) fn with_repeat_hint(error: ApiError, flag: &str, id: &impl std::fmt::Display) -> ApiError {
    match error.class {
        Class::Unknown => error.hint(format!("repeat it with {flag} {id}: it then takes effect once")),
        _ => error,
    }
}

/// Returns the line that describes the outcome of a change.
pub(super) fn outcome_line(action: &str, operation: &Operation) -> String {
    let state = match (operation.dry_run, operation.state) {
        (true, _) => "would be done",
        (false, OperationState::Done) => "done",
        (false, OperationState::Waiting) => "waiting",
        (false, OperationState::Refused) => "refused",
    };
    let why = operation.why.as_deref().map(as_list).unwrap_or_default();
    format!("{action}: {state}{why}\n")
}

/// Returns what follows the state of an outcome. A long chain of clauses becomes a list, below a dry run's result.
fn as_list(why: &str) -> String {
    const LINE_BYTES_MAX: usize = 120;
    const UNCHANGED: &str = "nothing was changed";
    let list = |items: &[&str]| items.iter().fold(String::new(), |text, item| text + "\n  - " + item);
    match clauses(why).as_slice() {
        all if all.len() == 1 || why.len() <= LINE_BYTES_MAX => format!(": {why}"),
        [result, UNCHANGED, notes @ ..] => format!(": {result}; {UNCHANGED}{}", list(notes)),
        all => list(all),
    }
}

/// Splits a text at its semicolons, except for those in a quoted value such as a command.
fn clauses(text: &str) -> Vec<&str> {
    let (mut clauses, mut start, mut is_quoted, mut is_escaped) = (Vec::new(), 0, false, false);
    for (at, character) in text.char_indices() {
        is_quoted ^= character == '"' && !is_escaped;
        is_escaped = character == '\\' && !is_escaped;
        if !is_quoted && text[at..].starts_with("; ") {
            clauses.push(&text[start..at]);
            start = at + 2;
        }
    }
    clauses.push(&text[start..]);
    clauses
}

/// The events to read.
#[derive(Clone, Debug, Args)]
pub(super) struct ReadArgs {
    /// Start at this position (inclusive)
    #[arg(long, value_name = "POSITION", value_parser = number::<u64>)]
    pub from: Option<u64>,
    /// End before this position (exclusive)
    #[arg(long, value_name = "POSITION", value_parser = number::<u64>)]
    pub to: Option<u64>,
    /// Start at the first event recorded at or after this time, such as 2026-01-31T08:00:00Z
    #[arg(long, value_name = "TIME", value_parser = time)]
    pub since: Option<Timestamp>,
    /// End before the first event recorded at this time or later
    #[arg(long, value_name = "TIME", value_parser = time)]
    pub until: Option<Timestamp>,
    /// Maximum number of events
    #[arg(long, value_name = "N", value_parser = number::<u64>)]
    pub limit: Option<u64>,
    /// Only events of this type (repeatable: any of the types)
    #[arg(long = "type", value_name = "TYPE")]
    pub types: Vec<String>,
    /// Only events with exactly this tag, any text such as account=7 (repeatable: all of the tags)
    #[arg(long = "tag", value_name = "TAG")]
    pub tags: Vec<String>,
    /// Only events of this stream
    #[arg(long)]
    pub stream: Option<String>,
    /// Context (a separate event store): see `evener context list` [default: default]
    #[arg(long, value_name = "NAME")]
    pub context: Option<String>,
    /// Read the server's own data, which may be outdated, without asking the other nodes
    #[arg(long)]
    pub local: bool,
    /// Fail if events were lost since the read that printed this history, as by a restore; 0 on a first read
    #[arg(long, value_parser = |text: &str| text.parse::<evener::History>().map_err(|error| error.message))]
    pub history: Option<evener::History>,
}

impl ReadArgs {
    /// Returns the read that these arguments describe.
    pub(super) fn read(&self) -> Result<Read, ApiError> {
        if let (Some(from), Some(to)) = (self.from, self.to)
            && from >= to
        {
            let message = format!("there are no positions from {from} to {to}");
            let hint = "--to is exclusive, so it must be greater than --from";
            return Err(ApiError::new(&codes::USAGE, message).hint(hint));
        }
        let item = Criterion { types: self.types.clone(), tags: self.tags.clone() };
        Ok(Read {
            context: self.context.as_deref().map_or(ContextId::DEFAULT, context::of),
            from: Position(self.from.unwrap_or(0)),
            to: self.to.map(Position),
            since: self.since,
            until: self.until,
            limit: self.limit,
            criteria: if item.is_any() { Criteria::ANY } else { Criteria(vec![item]) },
            stream: self.stream.clone(),
            snapshot: None,
            backwards: false,
            continues: false,
            consistency: if self.local { Consistency::Local } else { Consistency::Linearizable },
        })
    }

    /// Prints a note on stderr if the read starts beyond the head: otherwise its empty output would have no
    /// explanation. Returns whether it does.
    pub(super) fn note_beyond_head(&self, head: Position) -> bool {
        let beyond = self.from.filter(|from| *from > head.0);
        if let Some(from) = beyond {
            eprintln!("there are no events at or after position {from} yet: the next event gets position {head}");
        }
        beyond.is_some()
    }
}

/// Returns the error for an argument that needs a cargo feature which this build lacks.
pub(super) fn missing_feature(feature: &str) -> ApiError {
    let error = ApiError::new(&codes::USAGE, format!("this program was built without the feature `{feature}`"));
    error.hint(format!("install it with `cargo install --locked --path node/cli --features {feature}`"))
}

/// Returns the name of a file in messages.
pub(super) fn name_of(path: &Path) -> String {
    if path.to_str() == Some("-") { "stdin".into() } else { path.display().to_string() }
}

/// Returns clap's parser of names. An empty name is usually an unset variable of a script.
pub(super) fn name() -> clap::builder::NonEmptyStringValueParser {
    clap::builder::NonEmptyStringValueParser::new()
}

/// Returns a number without the commas with which the output groups its digits: `1,430`.
fn without_separators(text: &str) -> Cow<'_, str> {
    let is_group = |(nth, digits): (usize, &str)| match nth {
        0 => (1..=3).contains(&digits.len()),
        _ => digits.len() == 3,
    };
    if text.contains(',') && text.split(',').enumerate().all(is_group) {
        text.replace(',', "").into()
    } else {
        text.into()
    }
}

/// Parses a non-negative integer, with a clearer error than clap's own.
pub(super) fn number<N: TryFrom<u64>>(text: &str) -> Result<N, String> {
    let number: u64 = without_separators(text).parse().map_err(|_| "it must be a non-negative integer")?;
    number.try_into().map_err(|_| "the number is too large".into())
}

/// Parses a positive integer, like [`number`].
pub(super) fn number_from_1<N: TryFrom<u64> + Default + PartialEq>(text: &str) -> Result<N, String> {
    let wrong = || "it must be a positive integer".to_owned();
    number(text).map_err(|_| wrong()).and_then(|number| if number == N::default() { Err(wrong()) } else { Ok(number) })
}

/// Parses a time in the format of RFC 3339, for clap.
pub(super) fn time(text: &str) -> Result<Timestamp, String> {
    evener::internal::reset::time(text).map_err(|error| error.message.to_string())
}

/// Parses a duration with its unit, for clap.
pub(super) fn duration(text: &str) -> Result<Duration, String> {
    Duration::parse(text)
}

/// Parses the duration of a measurement.
pub(super) fn measured_time(text: &str) -> Result<Duration, String> {
    duration(text).and_then(|time| if time.is_zero() { Err("it must be longer than 0".into()) } else { Ok(time) })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_are_read_as_they_are_printed() {
        let cases = ["1,430", "12,001,430", "0", "1,43", "1430,000", "1,", ",430", "1,4,3"].map(number::<u64>);
        let expected = [Some(1_430), Some(12_001_430), Some(0), None, None, None, None, None];
        assert_eq!(cases.map(Result::ok), expected);
    }

    #[test]
    fn a_long_outcome_is_listed_without_splitting_a_quoted_value() {
        let command = format!(r#"exec changes to "cd /srv; echo \"a; b\" {}\\""#, "x".repeat(100));
        let listed = as_list(&format!("{command}; deadline changes to 5s; nothing was changed"));
        assert_eq!(listed, format!("\n  - {command}\n  - deadline changes to 5s\n  - nothing was changed"));
        let listed = as_list(&format!("{command}; nothing was changed; they are replayed"));
        assert_eq!(listed, format!(": {command}; nothing was changed\n  - they are replayed"));
    }
}
