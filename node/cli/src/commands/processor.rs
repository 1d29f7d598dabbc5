//! `evener processor …`

mod busiest;
mod create;
mod edit;
mod handling;
mod promote;
mod replay;
mod reset;

use std::collections::BTreeMap;

use clap::{Args, Subcommand};
use serde_json::Value;

use super::{
    Server,
    args::{ChangeArgs, DestructiveArgs, name, number, number_from_1},
    block_on,
    fold::{folded, segments},
    leaderless::{self, LeaderlessNode, MarkedReply},
    operations::history,
    output::{count, due, maybe, some, span, table, wrapped},
};
use evener::{
    Position, SegmentId, codes,
    engine::{Operation, Processor, Segment, SetAside, WantedBy, What, ask},
    error::ApiError,
};

use create::Create;

/// Manage processors
#[derive(Debug, Subcommand)]
pub(super) enum Command {
    /// List processors
    List(Server),
    /// Show a processor and its segments
    Show(OfProcessor),
    /// List the sequences with the largest share of a processor's recent events
    ///
    /// The events of a sequence are handled one after the other, so more segments or nodes do not help if one sequence
    /// has most of the events.
    Busiest(OfProcessor),
    Handling(handling::Args),
    /// Create a processor
    Create(Box<Create>),
    /// Change the handler, criteria, retries or --on-error of a processor
    ///
    /// Only what you name changes. Its progress is kept, and no event is handled again: running handlers finish first.
    /// New criteria apply only to later events. Your settings hold until a program declares other ones than before.
    Edit(Box<edit::Edit>),
    /// Delete a processor with its progress and its set-aside events
    Delete {
        /// Name of the processor
        #[arg(value_parser = name())]
        name: String,
        #[command(flatten)]
        giving_up: DestructiveArgs,
    },
    /// Pause a processor
    Pause(Named),
    /// Resume a paused processor
    Resume(Named),
    /// Limit how many events a processor handles per second
    ///
    /// The limit applies to all nodes combined, and to both new and replayed events. Failed events are retried on their
    /// own schedule.
    Throttle {
        /// Name of the processor
        #[arg(value_parser = name())]
        name: String,
        /// Maximum number of events per second, at least 1
        #[arg(long, value_name = "N", value_parser = number::<u32>, required_unless_present = "unlimited")]
        rate: Option<u32>,
        /// Remove the limit
        #[arg(long, conflicts_with = "rate")]
        unlimited: bool,
        #[command(flatten)]
        changing: ChangeArgs,
    },
    /// Choose how the number of segments of a processor changes
    ///
    /// --auto makes the processor automatic, like one that was created without --segments: its segments follow its
    /// nodes and workers, each of which makes 16 calls at a time by default. Events of one sequence stay in order, but
    /// events of different sequences may overlap within a segment. --max, --fixed, `split` and `merge` end that mode.
    ///
    /// With --max, the number of segments is doubled while the oldest waiting event is older than 10 s, and halved once
    /// the processor has kept up for ten minutes, or longer if it had to be doubled again after that. If it is outside
    /// the bounds, segments are split or merged at once. It does not change while the processor is paused or throttled.
    ///
    /// No event is handled again. Events of one sequence are always in one segment, so more segments do not help with
    /// `--sequencing whole`.
    #[command(override_usage = "evener processor scale [OPTIONS] <--auto|--max <N>|--fixed> <NAME>")]
    Scale {
        /// Name of the processor
        #[arg(value_parser = name())]
        name: String,
        /// Let the cluster choose the segments
        #[arg(long, conflicts_with_all = ["min", "max", "fixed"])]
        auto: bool,
        /// Minimum number of segments [default: the present minimum, or 1]
        #[arg(long, value_name = "N", value_parser = number_from_1::<u32>, requires = "max")]
        min: Option<u32>,
        /// Maximum number of segments
        #[arg(long, value_name = "N", value_parser = number_from_1::<u32>)]
        #[arg(required_unless_present_any = ["auto", "fixed"])]
        max: Option<u32>,
        /// Stop scaling, and keep the current number of segments
        #[arg(long, conflicts_with_all = ["min", "max"])]
        fixed: bool,
        #[command(flatten)]
        changing: ChangeArgs,
    },
    /// Move a processor to another position, so that events are handled again or skipped
    ///
    /// Running handlers finish first, so no pause is needed. Every event that the processor had passed then counts as a
    /// replay, even if it was never handled because it was skipped or precedes the processor's start: handlers see
    /// `"replaying": true`, and what they emit is dropped. --as-new delivers the events as new instead.
    ///
    /// Events that were set aside at or after the position are handled as new. --dry-run counts the events. `--to
    /// replay-end` ends a running replay: each segment continues where it was before the reset.
    Reset(reset::Reset),
    /// Split a segment in two
    ///
    /// Its owner first finishes the events that are being handled, so no event is handled again. Both halves stay with
    /// this node until the cluster balances them.
    ///
    /// An automatic processor needs no splits. After one, it keeps its segments until `scale --auto`.
    Split(MaybeSegment),
    /// Merge a segment with its sibling, the other half of an earlier split
    ///
    /// Both owners first finish the events that are being handled, so no event is handled again. The half that has made
    /// less progress catches up first.
    ///
    /// After a merge, an automatic processor keeps its segments until `scale --auto`.
    Merge(MaybeSegment),
    /// Move a segment to a node and pin it there until `unpin` or `release`
    Move {
        #[command(flatten)]
        of: OfSegment,
        /// Name of the node
        #[arg(long)]
        node: String,
    },
    /// Unpin a segment from its node, so that the cluster may move it again
    Unpin(OfSegment),
    /// Skip the event that stalls a segment (see `create --on-error stop`), or whose handler hangs
    ///
    /// The event counts as skipped and is not handled again. A running attempt is cancelled.
    SkipEvent {
        #[command(flatten)]
        of: OfSegment,
        /// Skip only the event at this position [default: the event that stalls the segment now]
        #[arg(long, value_name = "POSITION", value_parser = number::<u64>)]
        position: Option<u64>,
    },
    /// Release a segment from its owner, which cannot own it again for 10 s
    Release(OfSegment),
    /// Move a segment like `move`, by default to the node that receives the request
    Claim {
        #[command(flatten)]
        of: OfSegment,
        /// Name of the node [default: the one that receives the request]
        #[arg(long)]
        node: Option<String>,
    },
    /// Replace a processor with another version
    ///
    /// `evener processor create NAME --version N` creates a version. It handles all events from the start, but never
    /// gets ahead of the current version, and the events that it emits are dropped. The promotion takes effect once it
    /// has caught up; it then continues exactly where the current version ended. The replaced version keeps its
    /// progress: `promote --version N` switches back to it.
    ///
    /// If a version has set aside events that the current one has handled, the promotion waits for their retries, and
    /// is refused if they are dead.
    Promote(promote::Promote),
}

/// The arguments of a request that reads from a processor.
#[derive(Debug, Args)]
pub(super) struct OfProcessor {
    /// Name of the processor
    #[arg(value_parser = name())]
    pub name: String,
    #[command(flatten)]
    pub server: Server,
}

/// The arguments of a change to a processor.
#[derive(Debug, Args)]
pub(super) struct Named {
    /// Name of the processor
    #[arg(value_parser = name())]
    name: String,
    #[command(flatten)]
    changing: ChangeArgs,
}

/// The arguments of a change to a segment.
#[derive(Debug, Args)]
pub(super) struct OfSegment {
    /// Name of the processor
    #[arg(value_parser = name())]
    name: String,
    /// Number of the segment
    #[arg(long, value_name = "N", value_parser = number::<u32>)]
    segment: u32,
    #[command(flatten)]
    changing: ChangeArgs,
}

/// The arguments of a change to a segment that may be chosen by the cluster.
#[derive(Debug, Args)]
pub(super) struct MaybeSegment {
    /// Name of the processor
    #[arg(value_parser = name())]
    name: String,
    /// Number of the segment [default: the largest for `split`, the smallest for `merge`]
    #[arg(long, value_name = "N", value_parser = number::<u32>)]
    segment: Option<u32>,
    #[command(flatten)]
    changing: ChangeArgs,
}

impl Command {
    /// Runs the command.
    pub(super) fn run(self) -> Result<(), ApiError> {
        match self {
            Self::List(server) => list(&server),
            Self::Show(OfProcessor { name, server }) => show(name, &server),
            Self::Busiest(OfProcessor { name, server }) => busiest::busiest(&name, &server),
            Self::Handling(args) => args.run(),
            Self::Create(create) => create.run(),
            Self::Edit(edit) => edit.run(),
            Self::Delete { name, giving_up } => giving_up.change(&format!("delete {name}"), What::Delete(name)),
            Self::Pause(named) => named.change(What::Pause),
            Self::Resume(named) => named.change(What::Resume),
            Self::Throttle { name, rate, changing, .. } => {
                Named { name, changing }.change(|name| What::Throttle(name, rate))
            }
            Self::Scale { name, auto, min, max, changing, .. } => {
                Named { name, changing }.change(|name| What::Scale(name, min, max, auto.then_some(true)))
            }
            Self::Unpin(of) => of.change(What::Unpin),
            Self::Release(of) => of.change(What::Release),
            Self::SkipEvent { of, position } => of.skip_event(position),
            Self::Claim { of, node } => of.change(|name, segment| What::Claim(name, segment, node)),
            Self::Reset(reset) => reset.run(),
            Self::Split(of) => of.change(What::Split),
            Self::Merge(of) => of.change(What::Merge),
            Self::Move { of, node } => of.change(|name, segment| What::Move(name, segment, node)),
            Self::Promote(promote) => promote.run(),
        }
    }
}

impl Named {
    fn change(self, what: impl FnOnce(String) -> What) -> Result<(), ApiError> {
        let what = what(self.name.clone());
        self.changing.change(&format!("{} {}", what.verb().entry().word(), self.name), what)
    }
}

impl MaybeSegment {
    fn change(self, what: impl FnOnce(String, Option<SegmentId>) -> What) -> Result<(), ApiError> {
        let of = self.segment.map(|segment| format!("/{segment}")).unwrap_or_default();
        let what = what(self.name.clone(), self.segment.map(SegmentId));
        self.changing.change(&format!("{} {}{of}", what.verb().entry().word(), self.name), what)
    }
}

impl OfSegment {
    fn change(self, what: impl FnOnce(String, SegmentId) -> What) -> Result<(), ApiError> {
        let what = what(self.name.clone(), SegmentId(self.segment));
        let action = format!("{} {}/{}", what.verb().entry().word(), self.name, self.segment);
        self.changing.change(&action, what)
    }

    fn skip_event(self, position: Option<u64>) -> Result<(), ApiError> {
        let of = format!("{}/{}", self.name, self.segment);
        let position = match position {
            Some(position) => position,
            None => self.position_to_skip().map_err(|error| error.doing(format!("failed to skip an event of {of}")))?,
        };
        let what = What::SkipEvent(self.name, SegmentId(self.segment), Position(position));
        let words = |operation: &Operation| match operation.dry_run {
            true => format!("it would skip the event at position {position} of {of}; nothing was changed\n"),
            false => format!("the event at position {position} of {of} was skipped\n"),
        };
        self.changing.change_with(&format!("skip the event at position {position} of {of}"), what, words)
    }

    /// Returns the position skipped by an earlier run of this operation, else that of the event that stalls the
    /// segment.
    fn position_to_skip(&self) -> Result<u64, ApiError> {
        let first = self.changing.previous_outcome("failed to look up the operation")?.and_then(|first| first.note);
        first.and_then(|note| note.subject.position).map_or_else(|| self.waits_with(), Ok)
    }

    /// Returns the position of the event that stalls the segment.
    fn waits_with(&self) -> Result<u64, ApiError> {
        let client = self.changing.server.client()?;
        let processor = block_on(client.get(ask::Processor(self.name.clone())))?;
        let segment = processor.segments.iter().find(|segment| segment.id == self.segment);
        let is_blocked = processor.definition.get("on_error").is_some_and(|on_error| on_error == "stop");
        let (name, waits_with) = (&self.name, segment.and_then(|segment| segment.waits_with));
        let state = match waits_with {
            Some(position) if is_blocked => return Ok(position),
            Some(position) => format!("waits at position {position}, but the handler has not failed at that event"),
            None => "is not stalled by an event".into(),
        };
        let hint = format!(
            "`evener processor show {name}` shows what each segment waits for. Skip a set-aside event with \
             `evener dead-letter skip`, and one whose call has hung for 30 s with the --position that \
             `evener doctor` shows"
        );
        Err(ApiError::new(&codes::INVALID_CHANGE, format!("the segment {name}/{} {state}", self.segment)).hint(hint))
    }
}

fn list(server: &Server) -> Result<(), ApiError> {
    let client = server.client()?;
    let seen = block_on(leaderless::request_marked(&client, ask::Processors));
    let seen = seen.map_err(|error| error.doing("failed to list processors"))?;
    let MarkedReply { reply: processors, leaderless } = seen;
    // Warn on stderr as well, as for every other reply: JSON has no footer.
    if let Some(leaderless) = &leaderless {
        leaderless.warn();
    }
    server.format().show(&processors, || listed(&processors, leaderless.as_ref()))
}

/// Formats the list of processors. Owners reported by a leaderless node may be outdated, and are marked.
fn listed(processors: &[Processor], leaderless: Option<&LeaderlessNode>) -> String {
    let mark = if leaderless.is_some() { "?" } else { "" };
    let row = |processor: &Processor| {
        let lag: u64 = processor.segments.iter().map(|segment| segment.lag_events).sum();
        let aside = processor.set_aside;
        let oldest = processor.segments.iter().map(|segment| segment.lag_seconds).fold(0.0, f64::max);
        let owned = processor.segments.iter().filter(|segment| segment.owner.is_some()).count();
        let shown_lag = match processor.state {
            // A list does not count the lag of such a version.
            evener::engine::SegmentState::Replaced => "-".to_owned(),
            _ if processor.lag_is_estimated => format!("about {}", lag_text(lag, aside)),
            _ => lag_text(lag, aside),
        };
        [
            processor.name.clone(),
            processor.display_state.clone(),
            format!("{owned}/{}{mark}", processor.segments.len()),
            shown_lag,
            age_text(lag, oldest),
            aside_text(aside).unwrap_or_else(|| "-".to_owned()),
            count(aside.dead),
        ]
    };
    let heads = ["name", "state", "owned", "lag", "oldest", "set aside", "dead"];
    let mut text = table(heads, processors.iter().map(row));
    if let Some(leaderless) = leaderless {
        text += &wrapped(&format!("\n{}", leaderless.owners_note()));
    }
    text
}

fn show(name: String, server: &Server) -> Result<(), ApiError> {
    let processor = server.get_local("failed to show a processor", ask::Processor(name))?;
    server.format().show(&processor, || text(&processor))
}

fn text(processor: &Processor) -> String {
    let rows = processor.segments.iter().map(|segment| {
        [
            segment.component.as_ref().map_or(segment.id.to_string(), |name| format!("{} {name}", segment.id)),
            maybe(segment.owner.as_ref()),
            segment.epoch.to_string(),
            count(segment.token),
            lag_text(segment.lag_events, segment.set_aside),
            age_text(segment.lag_events, segment.lag_seconds),
            segment.display_state.clone(),
            maybe(segment.attempt),
            maybe(segment.retry_at.as_deref().map(due)),
        ]
    });
    let heads = ["segment", "owner", "epoch", "token", "lag", "oldest", "state", "attempt", "retry"];
    let Processor { name, version, head, skipped, .. } = processor;
    let aside = processor.set_aside;
    let eta = processor.eta_seconds.map(|left| format!("; it will catch up in about {}", span(left.ceil() as u64)));
    let mut text = format!(
        "{name} (version {version}): {}; the next event gets position {}{}\n\
         set aside: {}{}\n{}\n{}",
        processor.display_state.clone(),
        count(*head),
        eta.unwrap_or_default(),
        aside_text(aside).map_or_else(|| "nothing".to_owned(), |text| text + &dead_text(aside.dead)),
        if *skipped == 0 { String::new() } else { format!("; {} skipped", some(*skipped, "event")) },
        wrapped(&definition(&processor.definition)),
        table(heads, rows)
    );
    if let Some(limit) = &processor.limit {
        let key = limit.key.as_ref().map(|key| format!(" The key is {key:?}.")).unwrap_or_default();
        text += &wrapped(&format!("\nits events wait for {}.{key}\n", limit.text));
    }
    if processor.automatic {
        text += "\nit is automatic: its segments follow its nodes and workers\n";
    }
    for line in processor.replay.iter().map(replay::replay) {
        text += &wrapped(&format!("\n{line}\n"));
    }
    for line in segments_wanted(&processor.segments_wanted).iter().chain(&processor.note) {
        text += &wrapped(&format!("\n{line}\n"));
    }
    // Below the table there is enough room for the whole reason.
    for (nth, line) in reasons(&processor.segments).into_iter().enumerate() {
        text += &wrapped(&format!("{}{line}\n", if nth == 0 { "\n" } else { "" }));
    }
    text + &history(name, &processor.history)
}

/// Describes a definition on one line, without the name.
fn definition(definition: &Value) -> String {
    let Value::Object(fields) = definition else { return String::new() };
    let shown = fields.iter().filter(|(field, _)| !matches!(field.as_str(), "name" | "segments" | "start"));
    let words: Vec<String> = shown.map(|(field, value)| format!("{field} {}", plain(value))).collect();
    format!("definition: {}\n", words.join("; "))
}

/// Formats a value of a definition without the punctuation of JSON.
fn plain(value: &Value) -> String {
    match value {
        Value::String(text) => text.clone(),
        Value::Array(items) => items.iter().map(plain).collect::<Vec<_>>().join(", "),
        Value::Object(fields) => {
            fields.iter().map(|(field, value)| format!("{field} {}", plain(value))).collect::<Vec<_>>().join(", ")
        }
        other => other.to_string(),
    }
}

/// Describes requests for another number of segments, one line per number.
fn segments_wanted(by: &[WantedBy]) -> Vec<String> {
    let mut nodes = BTreeMap::<(u32, u32), Vec<&str>>::new();
    for WantedBy { node, stored, wanted } in by {
        nodes.entry((*wanted, *stored)).or_default().push(node);
    }
    let line = |((wanted, stored), nodes): ((u32, u32), Vec<&str>)| {
        let nodes = nodes.join(", ");
        format!(
            "the program on {nodes} requests {wanted} segments, but the {stored} that it was created with remain; \
             change the program to `.segments({stored})`"
        )
    };
    nodes.into_iter().map(line).collect()
}

/// Describes why segments do not run, one line per reason.
fn reasons(all: &[Segment]) -> Vec<String> {
    let reason = |segment: &Segment| segment.reason.as_ref().map(|reason| (without_place(segment, reason), segment.id));
    let line = |(reason, ids): (String, Vec<u32>)| match all.iter().find(|segment| ids == [segment.id]) {
        Some(segment) => format!("{}: {}", segments(&ids), segment.reason.as_deref().unwrap_or_default()),
        None => format!("{}: {reason}", segments(&ids)),
    };
    folded(all.iter().filter_map(reason)).into_iter().map(line).collect()
}

/// Returns a reason without the position, which the table shows as the token.
fn without_place(segment: &Segment, reason: &str) -> String {
    match segment.waits_with {
        Some(position) => reason.replacen(&format!("the event at position {position} "), "the event at its token ", 1),
        None => reason.to_owned(),
    }
}

/// Formats the amount set aside, if any.
pub(super) fn aside_text(aside: SetAside) -> Option<String> {
    let SetAside { sequences, letters, .. } = aside;
    (sequences > 0).then(|| format!("{}, {}", some(sequences, "sequence"), some(letters, "event")))
}

fn dead_text(dead: u64) -> String {
    if dead == 0 { String::new() } else { format!(" ({} dead: they need an operator)", count(dead)) }
}

/// Formats a lag, with the events that are set aside.
fn lag_text(events: u64, aside: SetAside) -> String {
    match (events, aside.letters) {
        (0, 0) => "none".to_owned(),
        (0, letters) => format!("{} set aside", count(letters)),
        (_, 0) => some(events, "event"),
        (_, letters) => format!("{} + {} set aside", count(events), count(letters)),
    }
}

/// Formats the age of the oldest waiting event, if any.
fn age_text(events: u64, seconds: f64) -> String {
    match (events, seconds) {
        (0, _) => "-".to_owned(),
        (_, 0.0..100.0) => format!("{seconds:.1} s"),
        _ => span(seconds as u64),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use evener::engine::Room;

    #[test]
    fn owners_reported_by_a_leaderless_node_are_marked() {
        let segment = |id, owner: Option<&str>| Segment { id, owner: owner.map(str::to_owned), ..Segment::default() };
        let processor = Processor {
            name: "p".into(),
            version: 1,
            state: evener::engine::SegmentState::Leaderless,
            display_state: "leaderless".into(),
            head: 0,
            segments: vec![segment(0, Some("n1")), segment(1, Some("n2")), segment(2, None)],
            automatic: false,
            set_aside: SetAside::default(),
            definition: serde_json::Value::Null,
            skipped: 0,
            replay: None,
            room: Room::default(),
            note: None,
            segments_wanted: Vec::new(),
            lag_is_estimated: false,
            eta_seconds: None,
            limit: None,
            workers_wanted: None,
            history: Vec::new(),
        };
        let processors = [processor];
        let leaderless = LeaderlessNode::new("n1", Some("no majority for 7 s: 1 of 3 voters answers"));
        let shown = listed(&processors, Some(&leaderless));
        assert!(
            shown.contains(" 2/3? ") && shown.contains("\nno majority for 7 s: 1 of 3 voters answers\n"),
            "{shown}"
        );
        let led = listed(&processors, None);
        assert!(led.contains(" 2/3 ") && !led.contains("majority"), "{led}");
        let [mut replaced] = processors;
        replaced.state = evener::engine::SegmentState::Replaced;
        let shown = listed(&[replaced], None);
        assert!(led.contains(" none ") && !shown.contains(" none "), "{led}{shown}");
    }

    #[test]
    fn a_definition_is_shown_on_one_line() {
        let retry = serde_json::json!({"attempts": 3, "first": "1s"});
        let stored = serde_json::json!({"name": "p", "exec": "cat", "types": ["a", "b"], "retry": retry});
        assert_eq!(definition(&stored), "definition: exec cat; retry attempts 3, first 1s; types a, b\n");
        assert_eq!(definition(&Value::Null), "");
    }

    #[test]
    fn set_aside_amounts_are_formatted() {
        let aside = SetAside { sequences: 2, letters: 501, dead: 1 };
        let none = SetAside::default();
        assert_eq!((aside_text(aside), aside_text(none)), (Some("2 sequences, 501 events".into()), None));
        let one = SetAside { sequences: 1, letters: 1, dead: 0 };
        assert_eq!(aside_text(one).unwrap() + &dead_text(0), "1 sequence, 1 event");
    }

    #[test]
    fn equal_requests_for_segments_are_one_line() {
        let by = |node: &str, wanted| WantedBy { node: node.into(), stored: 8, wanted };
        let shown = segments_wanted(&[by("a", 16), by("b", 16), by("c", 4)]);
        assert_eq!(shown.len(), 2, "{shown:?}");
        assert!(shown[0].starts_with("the program on c requests 4 segments, but the 8 "), "{shown:?}");
        assert!(shown[1].starts_with("the program on a, b requests 16 segments, "), "{shown:?}");
    }

    #[test]
    fn a_reason_of_many_segments_is_one_line() {
        let segment = |id: u32, reason: &str| Segment {
            id,
            waits_with: Some(u64::from(id) * 7),
            reason: Some(reason.replace('#', &(id * 7).to_string())),
            ..Segment::default()
        };
        let mut all: Vec<Segment> =
            (0..16).map(|id| segment(id, "the event at position # blocks it until that is handled")).collect();
        assert_eq!(reasons(&all), ["16 segments: 0-15: the event at its token blocks it until that is handled"]);
        all[3].reason = Some("another".into());
        all[4].reason = None;
        let shown = reasons(&all);
        assert_eq!(
            shown,
            ["14 segments: 0-2, 5-15: the event at its token blocks it until that is handled", "segment 3: another",]
        );
        let alone = reasons(&all[5..6]);
        assert_eq!(
            alone,
            ["segment 5: the event at position 35 blocks it until that is handled"],
            "a single reason is shown completely"
        );
    }
}
