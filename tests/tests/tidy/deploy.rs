//! Checks the files in `deploy/`: they parse, and their settings, flags, metrics and chart values exist.

use std::collections::BTreeSet;

use evener::{
    internal::metrics::{LimitLabels, ProcessorLabels, RequestLabels, RouteLabels, SegmentLabels},
    settings::TABLE,
};
use serde_yaml_ng::Value;

/// Flags of `serve` that are not settings.
const OTHER_FLAGS: &[&str] = &["config", "help"];

/// Returns the variables in `text` that look like settings but are none.
pub(crate) fn unknown_variables(text: &str) -> BTreeSet<String> {
    let words = text.split(|c: char| !c.is_ascii_alphanumeric() && c != '_');
    let ours = words.filter(|word| word.starts_with("EVENER_") && word.contains("__"));
    ours.filter(|word| !TABLE.iter().any(|setting| setting.variable() == *word)).map(String::from).collect()
}

/// Returns the flags after `evener serve` in `text` that `serve` does not have. A command ends with its line, unless
/// the line ends with a backslash.
pub(crate) fn unknown_flags(text: &str) -> BTreeSet<String> {
    let joined = text.replace("\\\n", " ");
    let commands = joined.lines().filter_map(|line| line.split_once("evener serve").map(|(_, flags)| flags));
    let flags = commands.flat_map(str::split_whitespace).filter_map(|word| word.strip_prefix("--"));
    let known = |flag: &str| OTHER_FLAGS.contains(&flag) || TABLE.iter().any(|setting| setting.flag == flag);
    flags.filter(|flag| !known(flag)).map(String::from).collect()
}

/// Returns the text of `/metrics`, with a sample of every metric.
pub(crate) fn exposition() -> String {
    let metrics = evener::internal::metrics::Metrics::default();
    // A family without members is not exported.
    let (route, processor) = ("/".to_string(), "p".to_string());
    drop(metrics.requests.get_or_create(&RequestLabels { route: route.clone(), status: 200 }));
    drop(metrics.request_time.get_or_create(&RouteLabels { route }));
    let of = ProcessorLabels { processor: processor.clone() };
    let families = [&metrics.owned, &metrics.unowned, &metrics.set_aside, &metrics.dead, &metrics.workers_wanted];
    for family in
        families.into_iter().chain([&metrics.skipped, &metrics.letters, &metrics.letters_fullest, &metrics.stalled])
    {
        drop(family.get_or_create(&of));
    }
    drop(metrics.handled.get_or_create(&of));
    drop(metrics.limits.get_or_create(&LimitLabels { limit: "letters_max" }));
    drop(metrics.insecure.get_or_create(&[("reason", "migrating")]));
    drop(metrics.limited_by.get_or_create(&[("processor", processor.clone()), ("kind", "slots".into())]));
    metrics.handler_metrics(&processor).failed("retry");
    let of = SegmentLabels { processor, segment: 0 };
    drop(metrics.lag_events.get_or_create(&of));
    drop(metrics.lag_time.get_or_create(&of));
    let mut overview = evener::engine::Overview::default();
    (overview.nodes, overview.processors) = (vec![Default::default()], vec![Default::default()]);
    let rates = evener::engine::Rates { duration_ms: Some(1.0), ..Default::default() };
    overview.workers.push(evener::engine::Worker { slots: Some(1), rates, ..Default::default() });
    metrics.measure_overview(&overview);
    metrics.text()
}

/// Returns the names of all metrics of a node.
pub(crate) fn metrics() -> BTreeSet<String> {
    let text = exposition();
    let samples = text.lines().filter(|line| !line.starts_with('#'));
    samples.filter_map(|line| line.split(['{', ' ']).next()).map(String::from).collect()
}

/// Returns the words in `text` that look like metrics but are none.
pub(crate) fn unknown_metrics(text: &str) -> BTreeSet<String> {
    let known = metrics();
    let words = text.split(|c: char| !c.is_ascii_alphanumeric() && c != '_');
    words.filter(|word| word.starts_with("evener_") && !known.contains(*word)).map(String::from).collect()
}

/// Returns the documents of a YAML file.
pub(crate) fn documents(text: &str) -> Result<Vec<Value>, String> {
    use serde::Deserialize;
    let documents = serde_yaml_ng::Deserializer::from_str(text);
    documents.map(|document| Value::deserialize(document).map_err(|e| e.to_string())).collect()
}

/// Returns the entries of a systemd unit: `(section, key, value)`.
pub(crate) fn unit(text: &str) -> Result<Vec<(String, String, String)>, String> {
    let mut section = None;
    let mut found = Vec::new();
    for line in text.lines().map(str::trim).filter(|line| !line.is_empty() && !line.starts_with('#')) {
        if let Some(name) = line.strip_prefix('[').and_then(|line| line.strip_suffix(']')) {
            section = Some(name.to_string());
            continue;
        }
        let (key, value) = line.split_once('=').ok_or_else(|| format!("no `key=value`: {line}"))?;
        let section = section.clone().ok_or_else(|| format!("is in no section: {line}"))?;
        found.push((section, key.into(), value.into()));
    }
    Ok(found)
}
