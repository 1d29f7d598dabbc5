//! The pane of the actors and the timeline, for `evener top` and the demo: the nodes side by side, what needs
//! attention, and what has happened.

pub(crate) mod words;

use evener::{
    client::Client,
    engine::{CoordinatorStatus, ListActors, NodeActors, SegmentWorker, ShowTimeline, TimelineEntry, WorkerState},
    error::ApiError,
    internal::printable::printable,
};
use ratatui::{
    buffer::Buffer,
    layout::{
        Constraint::{Fill, Length},
        Layout, Rect,
    },
    style::{Color, Style, Stylize},
    text::{Line, Span},
    widgets::{Block, BorderType, Paragraph, Widget},
};

use words::{Trouble, happened, rate, troubles};

/// The least width of a node's box.
const NODE_WIDTH: u16 = 20;
/// The least and the greatest number of lines in it.
const NODE_LINES: (usize, usize) = (5, 12);
/// Red and yellow are left for failures.
const NODE_COLORS: [Color; 4] = [Color::Cyan, Color::Magenta, Color::LightBlue, Color::Green];

/// The actors and the timeline of a cluster.
#[derive(Clone, Debug, Default)]
pub(crate) struct Activity {
    pub nodes: Vec<NodeActors>,
    pub timeline: Vec<TimelineEntry>,
}

impl Activity {
    pub(crate) async fn of(client: &Client) -> Result<Self, ApiError> {
        let (nodes, timeline) = tokio::join!(client.get(ListActors::default()), client.get(ShowTimeline::default()));
        Ok(Self { nodes: nodes?, timeline: timeline? })
    }

    fn color(&self, node: &str) -> Style {
        let nth = self.nodes.iter().position(|it| it.node == node);
        nth.map_or_else(Style::new, |nth| Style::new().fg(NODE_COLORS[nth % NODE_COLORS.len()]))
    }

    /// Draws the nodes in rows, and returns the area that is left. If they do not fit, those in trouble come first.
    fn draw_nodes(&self, area: Rect, buffer: &mut Buffer) -> Rect {
        let across = usize::from(area.width / NODE_WIDTH).clamp(1, self.nodes.len().max(1));
        let width = usize::from(area.width) / across;
        let mut boxes: Vec<_> =
            self.nodes.iter().map(|node| (node, node_lines(node, width.saturating_sub(2)))).collect();
        let lines = boxes.iter().map(|(_, lines)| lines.len()).max().unwrap_or(0).clamp(NODE_LINES.0, NODE_LINES.1);
        let height = (lines as u16 + 2).min(area.height / 2).max(3);
        let rows = usize::from(area.height * 2 / 3 / height).max(1);
        if boxes.len() > rows * across {
            boxes.sort_by_key(|(node, _)| node.state == "up" && node.coordinators.iter().all(|it| it.severity == "ok"));
        }
        let mut rest = area;
        for row in boxes.chunks(across).take(rows) {
            let [upper, lower] = Layout::vertical([Length(height), Fill(1)]).areas(rest);
            for ((node, lines), area) in row.iter().zip(&*Layout::horizontal(vec![Fill(1); across]).split(upper)) {
                let (mut lines, room) = (lines.clone(), usize::from(area.height.saturating_sub(2)));
                if room > 0 && lines.len() > room {
                    lines[room - 1] = Line::from("…").dim();
                }
                Paragraph::new(lines).block(self.frame(node)).render(*area, buffer);
            }
            rest = lower;
        }
        if let hidden @ 1.. = boxes.len().saturating_sub(rows * across) {
            let [note, lower] = Layout::vertical([Length(1), Fill(1)]).areas(rest);
            Line::from(format!("and {hidden} more nodes: see `evener actors`")).dim().render(note, buffer);
            rest = lower;
        }
        rest
    }

    fn frame(&self, node: &NodeActors) -> Block<'static> {
        let is_gone = matches!(node.state.as_str(), "down" | "unreachable" | "leaderless");
        let look = if is_gone { Style::new().red() } else { self.color(&node.node) };
        let role = match node.state.as_str() {
            "up" if node.leader => " leader".into(),
            "up" => String::new(),
            other => format!(" {other}"),
        };
        let border = if node.leader && !is_gone { BorderType::Double } else { BorderType::Rounded };
        let title = Line::from(format!(" {}{role} ", printable(&node.node))).bold();
        Block::bordered().border_type(border).border_style(look).title(title)
    }

    fn entry(&self, entry: &TimelineEntry, names_processor: bool) -> Line<'static> {
        let time = entry.time.parse::<jiff::Timestamp>().map(|at| at.to_zoned_datetime(jiff::tz::TimeZone::system()));
        let time = time.map(|at| at.strftime("%H:%M:%S ").to_string()).unwrap_or_default();
        let processor = entry.processor.as_ref().filter(|_| names_processor).map(|name| format!("{name}: "));
        let look = if entry.severity == "ok" { Style::new() } else { style(&entry.severity) };
        let mut spans = vec![time.dim(), processor.unwrap_or_default().bold()];
        for word in happened(entry).split_inclusive([' ', ':']) {
            let color = self.color(word.trim_end_matches([' ', ':']));
            spans.push(Span::styled(word.to_owned(), look.patch(color)));
        }
        Line::from(spans)
    }
}

impl Activity {
    /// Draws the pane, with the failures from this one on. Returns the first one that it has drawn.
    pub(crate) fn draw(&self, first: usize, area: Rect, buffer: &mut Buffer) -> usize {
        let (rest, all) = (self.draw_nodes(area, buffer), troubles(&self.nodes));
        let first = first.min(all.len().saturating_sub(1));
        let mut lines = Vec::from_iter(all[first..].iter().flat_map(trouble_lines));
        // The timeline stays where it is while one or two failures come and go.
        let room = usize::from(rest.height * 2 / 3).min(lines.len().max(usize::from(rest.height / 6 * 2))).max(2);
        if all.is_empty() {
            lines.push(Line::from("Nothing needs attention.").dim());
        } else if lines.len() > room {
            lines[room - 1] = Line::from(format!("… {} in all", all.len())).dim();
        }
        let [upper, lower] = Layout::vertical([Length(room as u16), Fill(1)]).areas(rest);
        Paragraph::new(lines).render(upper, buffer);
        let mut processors = self.timeline.iter().filter_map(|entry| entry.processor.as_ref());
        let one = processors.next();
        let has_several = processors.any(|name| Some(name) != one);
        let entries = self.timeline.iter().take(lower.height.into()).map(|entry| self.entry(entry, has_several));
        let frame = Block::bordered().border_type(BorderType::Rounded).border_style(Style::new().dark_gray());
        Paragraph::new(Vec::from_iter(entries)).block(frame.title(" timeline ".reset())).render(lower, buffer);
        first
    }
}

/// Returns the colour of a verdict or a severity.
pub(crate) fn style(severity: &str) -> Style {
    match severity {
        "ok" => Style::new().green(),
        "warning" => Style::new().yellow(),
        _ => Style::new().red(),
    }
}

fn trouble_lines(Trouble { is_critical, what, error }: &Trouble) -> Vec<Line<'static>> {
    let head = Line::styled(what.clone(), style(if *is_critical { "critical" } else { "warning" }));
    [head].into_iter().chain(error.iter().map(|text| Line::from(format!("  {text}")).italic())).collect()
}

/// Returns the rates of a node, and each coordinator with a cell for each of its segments.
fn node_lines(node: &NodeActors, width: usize) -> Vec<Line<'static>> {
    if node.state == "down" {
        return Vec::new();
    }
    let failed = Line::from(format!("{}/s failed", rate(node.rates.failed)));
    let failed = if node.rates.failed > 0.0 { failed.yellow() } else { failed.dim() };
    let mut lines = vec![Line::from(format!("{}/s handled", rate(node.rates.handled))), failed];
    for CoordinatorStatus { processor, state, severity, .. } in &node.coordinators {
        let look = if severity == "ok" { Style::new().dim() } else { style(severity).bold() };
        let name = crate::text::truncate(processor, width.saturating_sub(state.len() + 1).max(4));
        lines.push(Line::from(vec![name.bold(), Span::styled(format!(" {state}"), look)]));
        let mut own: Vec<_> = node.workers.iter().filter(|it| it.processor == *processor).collect();
        let digits = own.iter().map(|it| it.segment.to_string().len()).max().unwrap_or(0).max(2);
        let across = (width / (digits + 1)).max(1);
        // Those that need attention are the first ones. With many processors, only the states have room.
        own.truncate([3, 3, 1].get(node.coordinators.len()).map_or(0, |rows| rows * across));
        own.sort_by_key(|it| it.segment);
        let cells = |row: &[&SegmentWorker]| Line::from_iter(row.iter().flat_map(|it| [cell(it, digits), " ".into()]));
        lines.extend(own.chunks(across).map(cells));
    }
    lines
}

fn cell(worker: &SegmentWorker, digits: usize) -> Span<'static> {
    let look = match worker.state {
        _ if worker.severity != "ok" => style(&worker.severity).reversed().bold(),
        WorkerState::Handling | WorkerState::CatchingUp => Style::new().green().reversed(),
        WorkerState::Moving => Style::new().blue().reversed(),
        _ => Style::new().dark_gray().reversed(),
    };
    Span::styled(format!("{:>digits$}", worker.segment), look)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn screen(nodes: usize, (width, height): (u16, u16)) -> String {
        let rates = json!({"handled": 330.0, "failed": 0.0});
        let aside = json!({"sequences": 0, "letters": 0, "dead": 0});
        let node = |nth: usize| {
            let (state, severity) = if nth == nodes { ("retrying", "warning") } else { ("handling", "ok") };
            let common = json!({"processor": "p", "state": state, "severity": severity, "rates": rates, "queue": 0,
                "segments": {}, "failing_workers": [], "segment": nth, "last_error": {"text": "no \u{1b}[2J"},
                "failing": {"position": 7, "key": "ada", "attempts": 2, "retry_in_ms": 1_900}, "set_aside": aside,
                "slow": false});
            json!({"node": format!("n{nth}"), "omitted": 0, "state": "up", "rates": rates, "coordinators": [common],
                "workers": [common]})
        };
        let entry =
            json!({"number": 1, "time": "", "kind": "join", "severity": "ok", "text": "n4 joined", "segments": []});
        let nodes = serde_json::from_value((1..=nodes).map(node).collect()).unwrap();
        let mut buffer = Buffer::empty(Rect::new(0, 0, width, height));
        Activity { nodes, timeline: vec![serde_json::from_value(entry).unwrap()] }.draw(0, buffer.area, &mut buffer);
        buffer.content.iter().map(ratatui::buffer::Cell::symbol).collect()
    }

    #[test]
    fn the_failing_node_and_the_timeline_are_shown_however_many_nodes_there_are() {
        for nodes in [1, 4, 30] {
            let screen = screen(nodes, (80, 20));
            let failing = format!("p/{nodes} on n{nodes}: retrying 'ada' at 7, 2 failures, next in 1.9 s");
            for part in [&failing, &format!("╭ n{nodes} "), "n4 joined", "330/s handled"] {
                assert!(screen.contains(part) && !screen.contains('\u{1b}'), "{part}: {screen}");
            }
        }
        assert!(screen(30, (80, 20)).contains("and 26 more nodes"));
        assert_eq!([(0, 0), (1, 1), (19, 3)].map(|size| screen(4, size).chars().count()), [0, 1, 57]);
    }
}
