//! `evener timer`

use std::{path::PathBuf, time::Duration};

use clap::builder::NonEmptyStringValueParser;
use evener::{
    Criteria, Criterion, Position, cloudevent, codes,
    engine::{
        CancelTimer, ListDroppedTimers, ListTimers, PauseTimers, PendingTimer, ResumeTimers, TIMERS_PAGE_MAX,
        TimedAppend, TimerPage, TimerSummary,
    },
    error::ApiError,
    internal::timers::context_of,
};
use evener_core::{
    common::Timestamp,
    events::{
        DataKind, Event,
        append::{Condition, Request},
        timer::{Due, NewTimer, Recurrence, TimerChange},
    },
};
use uuid::Uuid;

use super::{
    Server,
    append::{expectation, json_data},
    args::{self, number, with_repeat_hint},
    output::{after_hint, from_skipped, some, span, table},
};

/// Manage timers, which append an event later
#[derive(Debug, clap::Subcommand)]
pub(super) enum Command {
    /// Set a timer, and replace any with the same key
    #[command(after_help = "Examples:\n\
        evener timer set expire-7 --in 30m --stream order-7 --type expired --data '{}'\n\
        evener timer set tick --every 10m\n\
        evener timer set report --cron '0 9 * * MON' --time-zone Europe/Berlin --type report-due")]
    Set(Box<SetArgs>),
    /// List pending timers, in the order of their keys
    List(ListArgs),
    /// List the timers that have ended without their events, with the reasons
    Dropped(DroppedArgs),
    /// Cancel a timer
    Cancel {
        /// The key of the timer
        #[arg(value_parser = NonEmptyStringValueParser::new())]
        key: String,
        #[command(flatten)]
        scope: TimerScope,
    },
    /// Keep all timers of the cluster from firing
    Pause(SwitchArgs),
    /// Let timers fire again, also after `evener restore` or a large step of the clocks
    Resume(SwitchArgs),
    /// Skip time on a node that was started with --test-node, and wait until its processors are idle
    Advance {
        /// The time to skip, such as 30d
        #[arg(value_parser = args::duration)]
        time: Duration,
        #[command(flatten)]
        server: Server,
    },
}

#[derive(Debug, clap::Args)]
pub(super) struct TimerScope {
    /// Context (a separate event store): see `evener context list` [default: default]
    #[arg(long, value_name = "NAME")]
    context: Option<String>,
    #[command(flatten)]
    server: Server,
}

#[derive(Debug, clap::Args)]
#[command(group = clap::ArgGroup::new("due").required(true).multiple(true))]
pub(super) struct SetArgs {
    /// The key, which identifies the timer within its context
    key: String,
    /// Fire after this time, such as 30m or 90d
    #[arg(long = "in", value_name = "TIME", value_parser = args::duration, group = "due")]
    after: Option<Duration>,
    /// Fire at this time, in RFC 3339
    #[arg(long, value_name = "TIME", value_parser = args::time, group = "due", conflicts_with = "after")]
    at: Option<Timestamp>,
    /// Fire repeatedly at this interval, such as 10m; --in or --at sets the first time
    #[arg(long, value_name = "TIME", value_parser = args::duration, group = "due")]
    #[arg(conflicts_with_all = ["cron", "time_zone"])]
    every: Option<Duration>,
    /// Keep the due time of a pending timer with the same interval; false restarts the interval [default: true]
    #[arg(long, requires = "every", value_name = "BOOL", num_args = 0..=1, require_equals = true)]
    #[arg(default_missing_value = "true")]
    keep_schedule: Option<bool>,
    /// Fire repeatedly by a cron expression: minute, hour, day, month and weekday
    #[arg(long, value_name = "EXPRESSION", group = "due")]
    cron: Option<String>,
    /// The time zone of --cron, such as Europe/Berlin [default: UTC]
    #[arg(long, value_name = "ZONE", requires = "cron", value_parser = NonEmptyStringValueParser::new())]
    time_zone: Option<String>,
    /// The stream of the event
    #[arg(long)]
    stream: Option<String>,
    /// The type of the event [default for a recurring timer: its key]
    #[arg(required_unless_present_any = ["every", "cron"])]
    #[arg(long = "type", value_name = "TYPE", value_parser = NonEmptyStringValueParser::new())]
    kind: Option<String>,
    /// A label of the event, any text such as order=7 (repeatable)
    #[arg(long = "tag", value_name = "TAG")]
    tags: Vec<String>,
    /// The data of the event, as JSON
    #[arg(long, value_name = "JSON", conflicts_with = "data_file")]
    data: Option<String>,
    /// A file that holds the data, as JSON (- for stdin)
    #[arg(long, value_name = "FILE")]
    data_file: Option<PathBuf>,
    /// Fire only if the stream is at this revision then: a number, or `none`
    #[arg(long, value_name = "REVISION", requires = "stream")]
    expect: Option<String>,
    /// Do not fire if the context has an event of this type then (repeatable: any of the types)
    #[arg(long, value_name = "TYPE")]
    unless_type: Vec<String>,
    /// Do not fire if the context has an event with this tag then (repeatable: all tags, and one of the types)
    #[arg(long, value_name = "TAG")]
    unless_tag: Vec<String>,
    /// Consider only events from this position on for --unless-type and --unless-tag [default: 0]
    #[arg(long, value_name = "POSITION", value_parser = number::<u64>)]
    marker: Option<u64>,
    /// The id of this request: a repetition with the same id has no effect [default: a new id]
    #[arg(long, value_name = "UUID")]
    request_id: Option<Uuid>,
    #[command(flatten)]
    scope: TimerScope,
}

#[derive(Debug, clap::Args)]
pub(super) struct ListArgs {
    /// List only keys that begin with this
    #[arg(long, value_name = "TEXT")]
    prefix: Option<String>,
    /// Begin after this key
    #[arg(long, value_name = "KEY")]
    after: Option<String>,
    /// List at most this many timers
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..), default_value_t = 100)]
    limit: u64,
    #[command(flatten)]
    scope: TimerScope,
}

#[derive(Debug, clap::Args)]
pub(super) struct DroppedArgs {
    /// List only the timers with this key
    key: Option<String>,
    /// Continue where an earlier list has ended
    #[arg(long, value_name = "CURSOR")]
    before: Option<String>,
    /// List at most this many timers, the latest first
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..=TIMERS_PAGE_MAX))]
    #[arg(default_value_t = 100)]
    limit: u64,
    #[command(flatten)]
    scope: TimerScope,
}

#[derive(Debug, clap::Args)]
pub(super) struct SwitchArgs {
    /// The reason, for the audit trail
    #[arg(long, value_name = "TEXT")]
    reason: Option<String>,
    /// Show the timers that this concerns, and change nothing
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    server: Server,
}

impl Command {
    pub(super) fn run(self) -> Result<(), ApiError> {
        match self {
            Self::Set(args) => args.run(),
            Self::List(args) => args.run(),
            Self::Dropped(args) => args.run(),
            Self::Cancel { key, scope: TimerScope { context, server } } => {
                let mut request = CancelTimer::new(key);
                request.context = context;
                let done = server.get("failed to cancel the timer", request)?;
                server.format().show_done(&done, || match done.was_pending {
                    true => format!("cancelled timer {}\n", done.key),
                    false => {
                        format!("no change: no timer {} is pending in this context; it may have fired\n", done.key)
                    }
                })
            }
            Self::Advance { time, server } => {
                let node = evener::Node::of_client(server.client()?);
                let limit = server.timeout.unwrap_or(Duration::MAX);
                let late =
                    |_| ApiError::new(&codes::WAITED, "the node has not settled in time, and may have skipped less");
                super::block_on(async { tokio::time::timeout(limit, node.advance(time)).await.map_err(late)? })?;
                let advanced = server.get("failed to read the node's time", evener::engine::AdvanceTime::default())?;
                server.format().show(&advanced, || format!("the node's time is {}\n", advanced.now))
            }
            Self::Pause(SwitchArgs { reason, dry_run, server }) => {
                let mut request = PauseTimers::default();
                (request.reason, request.dry_run) = (reason, dry_run);
                show_summary(&server, dry_run, &server.get("failed to pause the timers", request)?)
            }
            Self::Resume(SwitchArgs { reason, dry_run, server }) => {
                let mut request = ResumeTimers::default();
                (request.reason, request.dry_run) = (reason, dry_run);
                show_summary(&server, dry_run, &server.get("failed to resume the timers", request)?)
            }
        }
    }
}

fn show_summary(server: &Server, dry_run: bool, summary: &TimerSummary) -> Result<(), ApiError> {
    server.format().show_done(summary, || {
        let state = match summary {
            TimerSummary { held: true, .. } => "held after a large step of the clocks",
            TimerSummary { paused: true, .. } => "paused",
            _ => "running",
        };
        let mut text = format!("timers are {state}; {} pending", summary.pending);
        if summary.overdue_seconds >= 1.0 {
            text += &format!(", and the first has been due for {}", span(summary.overdue_seconds as u64));
        }
        text + if dry_run { "; nothing was changed\n" } else { "\n" }
    })
}

impl SetArgs {
    fn run(self) -> Result<(), ApiError> {
        let data = json_data(self.data.as_ref(), self.data_file.as_ref())?;
        let expect = self.expect.as_deref().map(|word| expectation(self.stream.as_ref(), word)).transpose()?;
        let item = Criterion { types: self.unless_type, tags: self.unless_tag };
        if item.is_any() && self.marker.is_some() {
            return Err(ApiError::new(&codes::USAGE, "--marker needs --unless-type or --unless-tag"));
        }
        let marker = Position(self.marker.unwrap_or(0));
        let condition = (!item.is_any()).then(|| Condition { criteria: Criteria(vec![item]), marker });
        let event = Event {
            source: "/evener/cli".into(),
            kind: self.kind.unwrap_or_else(|| self.key.clone()),
            stream: self.stream,
            tags: self.tags,
            data_kind: if data.is_some() { DataKind::Json } else { DataKind::None },
            data: data.unwrap_or_default(),
            ..Event::default()
        };
        let start = self.at.map(Due::At).or(self.after.map(Due::After));
        let cron = self.cron.map(|expression| Recurrence::cron(expression, self.time_zone.unwrap_or_default()));
        let due = match cron.or(self.every.map(Recurrence::Every)) {
            Some(recurrence) => {
                Due::Recurring(recurrence.keeping_schedule(self.keep_schedule.unwrap_or(true)), start.map(Box::new))
            }
            None => start.expect("one flag of the group is required"),
        };
        let timer = NewTimer { due, event, conditions: Vec::from_iter(condition), expect: Vec::from_iter(expect) };
        let (TimerScope { context, server }, id) = (self.scope, self.request_id.unwrap_or_else(Uuid::new_v4));
        let append = Request { context: context_of(context.as_ref()), request: id, ..Request::default() };
        let request = TimedAppend { append, timers: vec![TimerChange::new(self.key.clone(), Some(timer))] };
        let done = server.get("failed to set the timer", request.prepared()?);
        let done = done.map_err(|error| with_repeat_hint(error, "--request-id", &id))?;
        server.format().show_done(&done, || match done.repeated {
            true => format!("no change: this request has set timer {} before\n", self.key),
            false => format!("set timer {}\n", self.key),
        })
    }
}

impl ListArgs {
    fn run(self) -> Result<(), ApiError> {
        let (mut request, mut all) = (ListTimers::default(), TimerPage::default());
        (request.context, request.prefix, all.next) = (self.scope.context, self.prefix, self.after);
        loop {
            let left = self.limit.saturating_sub(all.timers.len() as u64);
            (request.after, request.limit) = (all.next.take(), Some(left.min(TIMERS_PAGE_MAX)));
            let mut page = self.scope.server.get("failed to list the timers", request.clone())?;
            all.timers.append(&mut page.timers);
            (all.next, all.pending, all.paused, all.held) = (page.next, page.pending, page.paused, page.held);
            all.skipped_ms = page.skipped_ms;
            if all.next.is_none() || all.timers.len() as u64 >= self.limit {
                return self.scope.server.format().show(&all, || described(&all));
            }
        }
    }
}

impl DroppedArgs {
    fn run(self) -> Result<(), ApiError> {
        let (mut request, TimerScope { context, server }) = (ListDroppedTimers::default(), self.scope);
        (request.context, request.key, request.before, request.limit) =
            (context, self.key, self.before, Some(self.limit));
        let page = server.get("failed to list the dropped timers", request)?;
        server.format().show(&page, || {
            if page.timers.is_empty() {
                return "no dropped timer found in this context\n".to_owned();
            }
            let rows = page.timers.iter().cloned().map(|it| [it.key, it.due, it.reason, it.detail]);
            let more = page.next.as_ref().map(|next| format!("continue with --before {next}\n"));
            table(["key", "due", "reason", ""], rows) + &more.unwrap_or_default()
        })
    }
}

fn described(page: &TimerPage) -> String {
    let rows = page.timers.iter().map(|timer| row(timer, page.skipped_ms.unwrap_or(0)));
    let mut text = match page.timers.is_empty() {
        true if page.pending > 0 => {
            format!("no timer found; {} pending in this context, counting erased ones\n", page.pending)
        }
        true => "no timer is pending in this context\n".to_owned(),
        false => table(["key", "due", "", "stream", "type", "conditions", "recurs"], rows),
    };
    if let Some(next) = &page.next {
        text += &format!("{} are pending; {}", some(page.pending, "timer"), after_hint(next));
    }
    if page.held {
        text += "timers are held after a large step of the clocks; see `evener doctor`\n";
    }
    if page.paused {
        text += "timers are paused; `evener timer resume` lets them fire\n";
    }
    text
}

fn row(timer: &PendingTimer, skipped_ms: u64) -> [String; 7] {
    let event = timer.event.as_ref().and_then(|event| cloudevent::from_json(event.get()).ok());
    let (stream, kind) = event.map_or((None, "(erased: will not fire)".to_owned()), |it| (it.stream, it.kind));
    let conditions = (timer.conditions.len() + timer.expect.len()).to_string();
    let every = timer
        .every_ms
        .map(|ms| format!("every {:#}", jiff::SignedDuration::from_millis(ms.try_into().unwrap_or(i64::MAX))));
    let cron = timer.cron.as_ref().zip(timer.time_zone.as_ref()).map(|(cron, zone)| format!("{cron} ({zone})"));
    let [stream, recurs] = [stream, every.or(cron)].map(|text| text.unwrap_or_else(|| "-".into()));
    [timer.key.clone(), timer.due.clone(), from_skipped(&timer.due, skipped_ms), stream, kind, conditions, recurs]
}
