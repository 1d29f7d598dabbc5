//! `evener dead-letter …`

mod edit;
mod show;
mod why;

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use clap::{ArgGroup, Args, Subcommand};
use evener_core::{command::Selection, common::ComponentId};

use super::{
    Server,
    args::{ChangeArgs, DestructiveArgs, duration, name},
    leaderless,
    output::{count, due, maybe, some, span, table, wrapped},
    processor::OfProcessor,
};
use evener::{
    client::Client,
    codes,
    engine::{DeadLetter, Operation, What, ask},
    error::ApiError,
    node::{failed_before, of_type},
};

/// Manage the events that processors have set aside
#[derive(Debug, Subcommand)]
pub(super) enum Command {
    /// List the sequences that a processor has set aside, with their causes
    List(OfProcessor),
    /// Show a sequence, the cause of its failure, and its events with their data
    Show {
        /// Name of the processor
        #[arg(value_parser = name())]
        name: String,
        /// Name of the sequence as shown by `list`; '' for the sequence of events without a subject
        #[arg(long)]
        sequence: String,
        /// Component that set the sequence aside, if several have
        #[arg(long, value_name = "NAME")]
        component: Option<String>,
        #[command(flatten)]
        server: Server,
    },
    /// Summarize why sequences are set aside: each cause once, the most frequent first
    Why(OfProcessor),
    /// Edit the payload that handlers receive for a set-aside event
    ///
    /// The event in the log does not change; `show` prints both payloads. The failing event of a sequence is retried
    /// now, with a new attempt count. If the processor is reset to an earlier position, its handlers get the payload in
    /// the log again.
    Edit(edit::Edit),
    /// Retry sequences now, with a new attempt count; `list` shows the outcome
    ///
    /// If you changed the handler, start the new one first: restart a Rust program, or run `evener processor pause` and
    /// `resume` to restart an `--exec` command. Each node runs at most 8 copies of such a command for retries.
    Retry {
        #[command(flatten)]
        which: Which,
        #[command(flatten)]
        changing: ChangeArgs,
    },
    /// Skip the failing event of sequences, and continue with the next
    Skip(GivenUp),
    /// Drop all set-aside events of sequences without handling them
    ///
    /// Set-aside events never expire automatically. To expire old sequences, run this regularly with --older-than.
    #[command(visible_alias = "expire")]
    Drop(GivenUp),
}

/// The arguments of `skip` and `drop`.
#[derive(Debug, Args)]
pub(super) struct GivenUp {
    #[command(flatten)]
    which: Which,
    #[command(flatten)]
    giving_up: DestructiveArgs,
}

/// The sequences of a processor that a change applies to.
#[derive(Debug, Args)]
#[command(group(ArgGroup::new("which").required(true).args(["sequence", "cause", "older_than", "kind", "all"])))]
pub(super) struct Which {
    /// Name of the processor
    #[arg(value_parser = name())]
    name: String,
    /// Name of the sequence as shown by `list`; '' for the sequence of events without a subject
    #[arg(long)]
    sequence: Option<String>,
    /// Component that set the sequence aside [default: every component of the processor]
    #[arg(long, value_name = "NAME", requires = "sequence")]
    component: Option<String>,
    /// All sequences whose latest failure has this text in its cause
    #[arg(long, value_name = "TEXT")]
    cause: Option<String>,
    /// All sequences whose latest failure is older than this, such as 30d
    #[arg(long, value_name = "TIME", value_parser = duration)]
    older_than: Option<Duration>,
    /// All sequences whose failing event has this type
    #[arg(long = "type", value_name = "TYPE")]
    kind: Option<String>,
    /// All sequences that are set aside
    #[arg(long)]
    all: bool,
}

impl Command {
    /// Runs the command.
    pub(super) fn run(self) -> Result<(), ApiError> {
        match self {
            Self::List(OfProcessor { name, server }) => list(&name, &server),
            Self::Show { name, sequence, component, server } => {
                show::show(&name, &sequence, component.as_deref(), &server)
            }
            Self::Why(OfProcessor { name, server }) => why::show(&name, &server),
            Self::Edit(edit) => edit.run(),
            Self::Retry { which, changing } => {
                let (name, action, selection) = which.describe("retry", &changing.server)?;
                changing.change_with(&action, What::Retry(name.clone(), selection), |done| {
                    outcome_line("retry", &name, done)
                })
            }
            Self::Skip(given_up) => given_up.change("skip", What::Skip),
            Self::Drop(given_up) => given_up.change("drop", What::Drop),
        }
    }
}

impl GivenUp {
    fn change(self, verb: &str, what: impl FnOnce(String, Selection) -> What) -> Result<(), ApiError> {
        let Self { which, giving_up } = self;
        let one = which.sequence.is_some();
        let (name, action, selection) = which.describe(verb, &giving_up.changing.server)?;
        let (what, words) = (what(name.clone(), selection), |done: &Operation| outcome_line(verb, &name, done));
        // Skipping one event of a named sequence needs no confirmation.
        if one && verb == "skip" {
            return giving_up.changing.change_with(&action, what, words);
        }
        giving_up.change_with(&action, what, words)
    }
}

impl Which {
    /// Returns the processor's name, a description of the action, and the selected sequences.
    fn describe(self, verb: &str, server: &Server) -> Result<(String, String, Selection), ApiError> {
        let (label, selection) = match (self.sequence, self.cause, self.older_than) {
            _ if let Some(kind) = self.kind => (format!("all sequences that failed with a {kind}"), of_type(kind)),
            (Some(sequence), ..) => {
                let component = component_id(server, &self.name, self.component.as_deref())?;
                (format!("sequence '{sequence}'"), Selection::Sequence(component, sequence))
            }
            (None, Some(cause), _) => (format!("all sequences that failed with '{cause}'"), Selection::Caused(cause)),
            (None, None, Some(age)) => {
                let before = SystemTime::now().checked_sub(age).unwrap_or(UNIX_EPOCH);
                (format!("all sequences that failed more than {} ago", span(age.as_secs())), failed_before(before))
            }
            (None, None, None) => ("all sequences".to_owned(), Selection::All),
        };
        let action = format!("{verb} {label} of {}", self.name);
        Ok((self.name, action, selection))
    }
}

/// Returns the number of a component, or 0, which means any, if none is named.
fn component_id(server: &Server, processor: &str, component: Option<&str>) -> Result<ComponentId, ApiError> {
    let Some(component) = component else { return Ok(ComponentId(0)) };
    let action = format!("find the component '{component}' of {processor}");
    let shown = server.get_local(&action, ask::Processor(processor.to_owned()))?;
    shown.component(component).ok_or_else(|| {
        let message = format!("{processor} has no component '{component}'");
        ApiError::new(&codes::USAGE, message).hint(format!("`evener processor show {processor}` lists them"))
    })
}

/// Describes the outcome. A retry is only scheduled: whether it succeeds is shown by `list`.
fn outcome_line(verb: &str, name: &str, operation: &Operation) -> String {
    let touched = operation.changed.unwrap_or(0);
    let sequences = some(touched, "sequence");
    if touched == 0 {
        return format!("no set-aside sequence of {name} matches; nothing was changed\n");
    }
    let lost = operation.events.map(|events| some(events, "event"));
    if operation.dry_run {
        let what = match (verb, lost) {
            ("skip", _) => format!("skip {}, the first of {}", some(touched, "event"), each(&sequences, touched)),
            (_, Some(lost)) => format!("{verb} {lost}, of {sequences}"),
            (_, None) => format!("{verb} {sequences}"),
        };
        let hint = if verb == "retry" { take_up(name) + "\n" } else { String::new() };
        // The server adds a reason if no retry would run.
        let hint = super::args::warning(operation).map_or(hint, |note| format!("{note}\n"));
        return format!("it would {what} of {name}; nothing was changed\n{hint}");
    }
    let lost = lost.map(|lost| format!("{lost} of ")).unwrap_or_default();
    let (is, its) = if touched == 1 { ("is", "its first event") } else { ("are", "their first events") };
    let see = format!("outcome: evener dead-letter list {name} (handled sequences are no longer listed)");
    match verb {
        "retry" if let Some(why) = &operation.why => format!("{sequences} of {name} {is} due for a retry, but {why}\n"),
        "skip" if let Some(why) = &operation.why => format!("{sequences} of {name} skipped {its}, but {why}\n"),
        "retry" => format!("{sequences} of {name} {is} retried now, from {its} on\n{see}\n{}\n", take_up(name)),
        "skip" => format!("{sequences} of {name} skipped {its}, and {is} retried from the next\n{see}\n"),
        _ => {
            let spared = operation.why.as_ref().map(|why| format!("; {why}")).unwrap_or_default();
            let lost = if lost.is_empty() { "the events of " } else { &lost };
            format!("{lost}{sequences} of {name} are dropped: they count as skipped{spared}\n")
        }
    }
}

/// Returns the note on how to restart a changed program before a retry.
fn take_up(name: &str) -> String {
    format!(
        "if you have changed its handler, start the new one before a retry: restart the program or the workers; \
         an `--exec` command restarts after `evener processor pause {name}` and `resume`"
    )
}

fn each(sequences: &str, count: u64) -> String {
    if count == 1 { sequences.to_owned() } else { format!("each of {sequences}") }
}

/// Requests the sequences that a processor has set aside: all, or those of one name.
async fn listed(client: &Client, name: &str, sequence: Option<&str>) -> Result<Vec<DeadLetter>, ApiError> {
    leaderless::request(client, ask::DeadLetters(name.to_owned(), sequence.map(str::to_owned))).await
}

fn all_sequences(name: &str, server: &Server) -> Result<Vec<DeadLetter>, ApiError> {
    server.get_local("failed to list what is set aside", ask::DeadLetters(name.to_owned(), None))
}

fn list(name: &str, server: &Server) -> Result<(), ApiError> {
    let dead_letters = all_sequences(name, server)?;
    server.format().show(&dead_letters, || text(name, &dead_letters))
}

/// Returns the display name of a sequence, with that of its component if there are several.
fn called(aside: &DeadLetter) -> String {
    let name = aside.unnamed.as_ref().unwrap_or(&aside.sequence);
    match &aside.component {
        Some(component) => format!("{name} of {}", component.name),
        None => name.clone(),
    }
}

fn text(name: &str, dead_letters: &[DeadLetter]) -> String {
    if dead_letters.is_empty() {
        return format!("{name} has set nothing aside\n");
    }
    let rows = dead_letters.iter().map(|aside| {
        let first = aside.letters.first();
        [
            called(aside),
            match aside.state.as_str() {
                "dead" => "dead",
                _ if aside.cause.is_empty() && first.is_some_and(|it| it.attempts == 0) => "catching up",
                _ => "retrying",
            }
            .into(),
            count(aside.count),
            maybe(first.map(|dead_letter| dead_letter.position)),
            maybe(first.map(|dead_letter| dead_letter.attempts)),
            maybe(aside.retry_at.as_deref().map(due)),
            aside.cause.lines().next().unwrap_or_default().to_owned(),
        ]
    });
    let mut text = table(["sequence", "state", "events", "position", "attempts", "retry", "cause"], rows);
    if let Some(unnamed) = dead_letters.iter().find_map(|aside| aside.unnamed.as_ref()) {
        text += &format!("\n{unnamed} is the sequence without a name: select it with --sequence ''\n");
    }
    text + &wrapped(&format!("\n{}\n", take_up(name)))
}

#[cfg(test)]
mod tests {
    use evener_core::common::Position;
    use uuid::Uuid;

    use super::*;
    use evener::engine::{Letter, OperationState};

    fn line(verb: &str, changed: u64, dry_run: bool) -> String {
        let (operation, state, note) = (Uuid::nil(), OperationState::Done, None);
        let changed = Some(changed);
        let events = (verb != "retry").then_some(900);
        outcome_line(verb, "totals", &Operation { operation, state, why: None, changed, events, dry_run, note })
    }

    #[test]
    fn a_retry_reports_its_count_and_where_to_see_the_outcome() {
        let retried = line("retry", 2, false);
        assert!(retried.starts_with("2 sequences of totals are retried now, from their first events on\n"));
        assert!(retried.contains("evener dead-letter list totals"), "{retried}");
        assert!(line("drop", 1, false).starts_with("900 events of 1 sequence of totals are dropped"));
        assert_eq!(
            line("skip", 1, true),
            "it would skip 1 event, the first of 1 sequence of totals; nothing was changed\n"
        );
        assert_eq!(
            line("skip", 2, true),
            "it would skip 2 events, the first of each of 2 sequences of totals; nothing was changed\n"
        );
        assert_eq!(line("drop", 3, true), "it would drop 900 events, of 3 sequences of totals; nothing was changed\n");
        assert_eq!(line("retry", 0, false), "no set-aside sequence of totals matches; nothing was changed\n");
    }

    #[test]
    fn the_note_on_changed_programs_is_shown_before_and_with_a_retry() {
        let dead_letter = Letter { position: Position(3).0, kind: "t".into(), attempts: 1, edited: None };
        let aside = DeadLetter {
            sequence: "s".into(),
            unnamed: None,
            state: "dead".into(),
            count: 1,
            letters: vec![dead_letter],
            cause: "boom".into(),
            attempts: Vec::new(),
            retry_at: None,
            lent_to: None,
            segment: None,
            component: None,
        };
        let shown = show::text("totals", &aside, &[None]);
        for text in [text("totals", &[aside]), shown, line("retry", 1, true), line("retry", 1, false)] {
            let text = text.split_whitespace().collect::<Vec<_>>().join(" ");
            assert!(
                text.contains("start the new one before a retry") && text.contains("`evener processor pause totals`"),
                "{text}"
            );
        }
        assert!(!line("skip", 1, true).contains("pause") && !text("totals", &[]).contains("pause"));
    }

    #[test]
    fn a_sequence_without_a_name_is_listed_and_can_be_selected() {
        let dead_letter = Letter { position: Position(3).0, kind: "t".into(), attempts: 1, edited: None };
        let aside = DeadLetter {
            sequence: String::new(),
            unnamed: Some("(no subject)".into()),
            state: "dead".into(),
            count: 1,
            letters: vec![dead_letter],
            cause: "boom".into(),
            attempts: Vec::new(),
            retry_at: None,
            lent_to: None,
            segment: None,
            component: None,
        };
        let shown = text("totals", &[aside]);
        assert!(shown.contains("\n(no subject)  dead ") && shown.contains("--sequence ''"), "{shown}");
    }
}
