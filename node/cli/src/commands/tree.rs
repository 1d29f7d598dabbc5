//! `evener tree`

use evener::{
    codes,
    engine::{EventTree, FindEvent, ShowTree, TREE_EFFECTS_MAX, TreeEvent},
    error::ApiError,
    internal::printable::printable,
};

use super::Server;

/// Show why an event exists and what followed from it
///
/// The tree has the event's causes and effects, what each processor did with them, and their timers.
#[derive(Debug, clap::Args)]
pub(super) struct Args {
    /// Position of the event
    #[arg(required_unless_present = "id", conflicts_with_all = ["id", "source"])]
    #[arg(value_parser = |text: &str| text.parse::<u64>().map_err(|_| "it must be a position; for an id, use --id"))]
    position: Option<u64>,
    #[command(flatten)]
    by_id: IdArgs,
    /// Context (a separate event store): see `evener context list` [default: default]
    #[arg(long, value_name = "NAME")]
    context: Option<String>,
    #[command(flatten)]
    server: Server,
}

/// The selection of an event by its id.
#[derive(Debug, clap::Args)]
pub(super) struct IdArgs {
    /// The event with this id
    #[arg(long, value_parser = clap::builder::NonEmptyStringValueParser::new())]
    id: Option<String>,
    /// Source of the event with --id; without it, a rare source means a search of the whole log
    #[arg(long, requires = "id")]
    source: Option<String>,
}

impl IdArgs {
    /// Returns the position of the event, if an id is given.
    pub(super) fn find(self, server: &Server, context: Option<&str>) -> Result<Option<u64>, ApiError> {
        let (Some(id), mut request) = (self.id, FindEvent::default()) else { return Ok(None) };
        (request.id, request.source, request.context) = (id.clone(), self.source, context.map(String::from));
        let (why, hint) = loop {
            let found = server.get("failed to find the event", request.clone())?;
            match found.positions[..] {
                [only] => return Ok(Some(only)),
                [] if found.before.is_none() => {
                    let context = context.unwrap_or("default");
                    let source = if request.source.is_some() { " and this source" } else { "" };
                    break (
                        format!("no event of the context {context} has the id {id:?}{source}"),
                        "check --context and --source",
                    );
                }
                [] if request.before.is_none() => eprintln!("searching the whole log; --source would avoid that"),
                [] => {}
                ref all => break (format!("the events at {all:?} all have the id {id:?}"), "choose one with --source"),
            }
            request.before = found.before;
        };
        Err(ApiError::new(&codes::BAD_QUERY, why).hint(hint))
    }
}

impl Args {
    /// Shows the tree.
    pub(super) fn run(self) -> Result<(), ApiError> {
        let mut request = ShowTree::default();
        let found = self.by_id.find(&self.server, self.context.as_deref())?;
        (request.position, request.context) = (found.or(self.position).unwrap_or_default(), self.context);
        let tree = self.server.get("failed to look up the event", request)?;
        self.server.format().show(&tree, || text(&tree))
    }
}

fn text(tree: &EventTree) -> String {
    let own = tree.events.iter().find(|event| event.selected).map_or("", |event| &event.context);
    let first = tree.missing_cause.iter().map(|why| format!("  … {why}"));
    let last =
        tree.truncated.then(|| format!("  … only {TREE_EFFECTS_MAX} effects and timers are shown (tree_effects_max)"));
    let all = first.chain(tree.events.iter().flat_map(|event| lines(event, own))).chain(last);
    all.fold(String::new(), |text, line| text + &printable(&line.replace('\n', " ")) + "\n")
}

fn lines(event: &TreeEvent, own_context: &str) -> Vec<String> {
    let after =
        |word: &str, text: &Option<String>| text.as_ref().map(|text| format!("{word}{text}")).unwrap_or_default();
    let (mark, indent) = (if event.selected { '>' } else { ' ' }, "  ".repeat(event.depth as usize));
    let context = if event.context == own_context { String::new() } else { format!("{}/", event.context) };
    let head = [
        format!("{mark} {indent}{context}{} {}", event.position, event.kind),
        after(" in ", &event.stream),
        after(", from ", &event.emitted_by),
        after(", by timer ", &event.timer),
        format!(", {}{}", event.recorded, if event.erased { " (erased)" } else { "" }),
    ];
    let handling = event.handling.iter().map(|it| {
        let cause = it.cause.as_ref().and_then(|cause| cause.lines().next()).map(String::from);
        let state = it.outcome.as_ref().unwrap_or(&it.state);
        format!("{}{}: {state}{}", it.processor, after("/", &it.component), after(": ", &cause))
    });
    let timers = event.timers.iter().map(|it| {
        let more = after(", due ", &it.due) + &after(": ", &it.detail);
        format!("timer {}{}: {}{more}", it.key, after(" for ", &it.kind), it.state)
    });
    [head.concat()].into_iter().chain(handling.chain(timers).map(|line| format!("  {indent}  · {line}"))).collect()
}
