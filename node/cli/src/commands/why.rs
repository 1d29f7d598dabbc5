//! `evener why PROCESSOR[/SEGMENT]`

use evener::{
    engine::{Explain, Explanation},
    error::ApiError,
};

use super::{
    Server,
    args::number,
    fold::segments,
    output::{some, wrapped},
};

/// Explain who owns the segments of a processor, what they wait for, and what to do
#[derive(Debug, clap::Args)]
pub(super) struct Args {
    /// Processor, or one of its segments, such as totals/3
    #[arg(value_name = "PROCESSOR[/SEGMENT]", value_parser = target)]
    target: Explain,
    #[command(flatten)]
    server: Server,
}

fn target(text: &str) -> Result<Explain, String> {
    let (name, segment) = text.split_once('/').map_or((text, None), |(name, segment)| (name, Some(segment)));
    let segment = segment.map(number::<u32>).transpose().map_err(|_| "the segment must be a number, as in totals/3")?;
    let mut target = Explain::default();
    (target.name, target.segment) = (name.into(), segment.map(|id| id.to_string()));
    if name.is_empty() { Err("it must begin with the name of a processor".into()) } else { Ok(target) }
}

impl Args {
    /// Shows the explanation.
    pub(super) fn run(self) -> Result<(), ApiError> {
        let name = self.target.name.clone();
        let all = self.server.get(&format!("failed to explain {name}"), self.target)?;
        self.server.format().show(&all, || all.iter().map(|each| text(&name, each)).collect::<Vec<_>>().join("\n"))
    }
}

fn text(name: &str, explanation: &Explanation) -> String {
    let Explanation { owners, lag_events, set_aside, waits_for, detail, remedy, last_resort, .. } = explanation;
    let owners = if owners.is_empty() { "none".into() } else { owners.join(", ") };
    let detail = detail.as_ref().map(|detail| format!("  reported:  {detail}\n")).unwrap_or_default();
    let (ids, lag) = (segments(&explanation.segments), some(lag_events + set_aside.letters, "event"));
    let state = &explanation.display_state;
    let facts = format!(
        "{name}, {ids}\n  owner:     {owners}\n  state:     {state}, {lag} to handle\n  \
         waits for: {waits_for}\n{detail}"
    );
    let last = last_resort.as_ref().map(|command| format!("  only as a last resort: {command}\n")).unwrap_or_default();
    format!("{}  to do:     {}\n{last}", wrapped(&facts), remedy.as_deref().unwrap_or("nothing"))
}
