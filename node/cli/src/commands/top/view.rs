//! The screen of `evener top`: the verdict and two charts, above a list that scrolls.

use evener::{
    engine::{Finding, NodeSummary, Overview, Sample},
    internal::printable::printable,
};
use ratatui::{
    Frame,
    layout::{
        Constraint::{Fill, Length},
        Layout,
    },
    style::{Style, Stylize},
    text::Line,
    widgets::{Block, Paragraph, RenderDirection, Sparkline, Wrap},
};

use crate::activity::{Activity, style, words::rate};
use crate::commands::output::{count, maybe, span, table_within, wrapped_within};

pub(super) const NODE_HEADS: [&str; 8] = ["node", "state", "zone", "segments", "free", "fsync", "memory", "version"];
pub(super) const PROCESSOR_HEADS: [&str; 10] =
    ["processor", "health", "state", "segments", "workers", "ok/s", "fail/s", "lag", "oldest", "dead"];

/// What the screen shows.
pub(super) struct View {
    pub overview: Overview,
    /// The actors and the timeline.
    pub activity: Activity,
    pub shows_actors: bool,
    /// Why the overview is out of date.
    pub error: Option<String>,
    /// The first line of the list that is shown.
    pub scroll: usize,
}

impl View {
    pub(super) fn draw(&mut self, frame: &mut Frame<'_>) {
        let Overview { health, samples, node, .. } = &self.overview;
        let mut lines = lines(&self.overview, frame.area().width.max(20));
        // On a small screen, the tables come before the charts.
        let is_tight =
            self.shows_actors || (frame.area().height < 30 && lines.len() + 7 > usize::from(frame.area().height));
        let [head, charts, list, foot] =
            Layout::vertical([Length(2), Length(if is_tight { 0 } else { 4 }), Fill(1), Length(1)]).areas(frame.area());
        let (verdict, summary) =
            self.error.as_ref().map_or((&*health.verdict, &health.summary), |error| ("no answer", error));
        let badge =
            ratatui::text::Span::styled(format!(" {} ", verdict.to_uppercase()), style(verdict).reversed().bold());
        frame.render_widget(
            Paragraph::new(Line::from(vec![badge, " ".into(), printable(summary).into()])).wrap(Wrap { trim: false }),
            head,
        );
        if self.shows_actors {
            self.scroll = self.activity.draw(self.scroll, list, frame.buffer_mut());
            let keys = format!("q quit  a overview  ↑↓ scroll the failures  as seen from {}", printable(node));
            return frame.render_widget(Line::from(keys).dim(), foot);
        }
        let chart = |title: &str, value: fn(&Sample) -> u64| {
            let title = format!(" {title}: {} ", maybe(samples.last().map(|last| count(value(last)))));
            let chart = Sparkline::default().direction(RenderDirection::RightToLeft);
            chart
                .data(samples.iter().rev().take(usize::from(charts.width / 2)).map(value))
                .block(Block::bordered().title(title))
        };
        let [left, right] = Layout::horizontal([Fill(1); 2]).areas(charts);
        frame.render_widget(chart("events/s", |sample| sample.append_rate.ceil() as u64), left);
        frame.render_widget(chart("unhandled events", |it| it.lag_events + it.set_aside_events), right);
        let hidden = lines.len().saturating_sub(list.height.into());
        self.scroll = self.scroll.min(hidden);
        let shown = Paragraph::new(lines.split_off(self.scroll));
        frame.render_widget(if self.error.is_some() { shown.dim() } else { shown }, list);
        let more =
            if hidden > 0 { format!("  ↑↓ scroll ({} more lines)", hidden - self.scroll) } else { String::new() };
        frame
            .render_widget(Line::from(format!("q quit  a actors{more}  as seen from {}", printable(node))).dim(), foot);
    }
}

fn lines(overview: &Overview, width: u16) -> Vec<Line<'static>> {
    let mut lines = Vec::new();
    for Finding { severity, code, subject, message, remedy, last_resort, blame, detail, .. } in
        &overview.health.findings
    {
        let blame = blame.as_ref().map(|blame| format!(" (blame: {blame})")).unwrap_or_default();
        lines.push(Line::styled(
            printable(&format!("{severity} {code}: {subject}{blame}")).into_owned(),
            style(severity).bold(),
        ));
        let last = last_resort.as_ref().map(|command| format!("only as a last resort: {command}"));
        let last = last.iter().map(|text| (text, Style::new().dim()));
        let texts =
            [(message, Style::new())].into_iter().chain(detail.iter().map(|text| (text, Style::new().italic())));
        for (text, style) in texts.chain([(remedy, Style::new().cyan())]).chain(last) {
            let text = wrapped_within(usize::from(width) - 2, &printable(text));
            lines.extend(text.lines().map(|line| Line::styled(format!("  {line}"), style)));
        }
    }
    let mut add = |table: String, verdicts: Vec<&str>| {
        let styles = verdicts.into_iter().map(|verdict| if verdict == "ok" { Style::new() } else { style(verdict) });
        let rows = table.lines().zip([Style::new().bold()].into_iter().chain(styles));
        lines.push(Line::default());
        lines.extend(rows.map(|(row, style)| Line::styled(row.to_owned(), style)));
    };
    let nodes = table_within(Some(width), NODE_HEADS, overview.nodes.iter().map(node_row));
    add(nodes, overview.nodes.iter().map(|node| if node.alive { "ok" } else { "critical" }).collect());
    let processors = table_within(Some(width), PROCESSOR_HEADS, processor_rows(overview));
    add(processors, overview.processors.iter().map(|processor| &*processor.verdict).collect());
    lines
}

pub(super) fn node_row(node: &NodeSummary) -> [String; 8] {
    let vitals = node.vitals.as_ref();
    let size = |bytes: u64| {
        if bytes < 10 << 30 { format!("{} MiB", count(bytes >> 20)) } else { format!("{} GiB", count(bytes >> 30)) }
    };
    [
        node.name.clone(),
        if node.alive { node.role.clone() } else { "down".into() } + if node.drained { ", drained" } else { "" },
        maybe(node.zone.as_ref()),
        count(node.segments),
        maybe(vitals.map(|vitals| size(vitals.disk.free_bytes))),
        maybe(vitals.and_then(|vitals| vitals.fsync_ms).map(|ms| format!("{ms:.1} ms"))),
        maybe(vitals.and_then(|vitals| vitals.memory_bytes).map(size)),
        maybe(vitals.map(|vitals| &vitals.version)),
    ]
}

pub(super) fn processor_rows(overview: &Overview) -> impl Iterator<Item = [String; 10]> {
    overview.processors.iter().map(|processor| {
        let workers = evener::internal::count_workers(&overview.workers, &processor.name);
        [
            processor.name.clone(),
            processor.verdict.clone(),
            match &processor.limit {
                Some(limit) => format!("{} (limit: {})", processor.display_state, limit.kind.as_str()),
                None => processor.display_state.clone(),
            },
            count(processor.segments),
            maybe((workers > 0).then_some(workers)),
            rate(processor.rates.handled),
            rate(processor.rates.failed),
            count(processor.lag_events + processor.set_aside.letters),
            span(processor.lag_seconds.max(processor.unhandled_seconds) as u64),
            count(processor.set_aside.dead),
        ]
    })
}
