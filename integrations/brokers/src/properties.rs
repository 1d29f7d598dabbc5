//! The properties of librdkafka that a user passes through.

use std::{collections::BTreeMap, path::Path};

use evener::error::ApiError;
use rdkafka::{ClientConfig, error::KafkaError};

use crate::{failure::usage, renewable::Renewable, security::text};

pub(crate) type Properties = BTreeMap<String, String>;

/// The properties on which it depends that no message is lost or repeated.
const RESERVED: [&str; 12] = [
    "acks",
    "auto.commit.enable",
    "auto.offset.reset",
    "check.crcs",
    "delivery.report.only.error",
    "enable.auto.commit",
    "enable.auto.offset.store",
    "enable.partition.eof",
    "isolation.level",
    "log.queue",
    "log_level",
    "transactional.id",
];
/// Other names of properties that the bridge sets. If both were set, either might win.
const ALIASES: [(&str, &str); 5] = [
    ("delivery.timeout.ms", "message.timeout.ms"),
    ("metadata.broker.list", "bootstrap.servers"),
    ("queue.buffering.max.ms", "linger.ms"),
    ("request.required.acks", "acks"),
    ("sasl.mechanisms", "sasl.mechanism"),
];

/// Checks a property, and returns the name under which it is set. An error does not show a secret.
pub(crate) fn checked<'n>(name: &'n str, value: &str) -> Result<&'n str, ApiError> {
    // librdkafka takes the properties of a topic with this prefix too.
    let is_global = |rest: &str| rest.starts_with("metadata.") || rest == "blacklist";
    let name = name.strip_prefix("topic.").filter(|rest| !is_global(rest)).unwrap_or(name);
    let name = ALIASES.iter().find(|(alias, _)| *alias == name).map_or(name, |(_, usual)| usual);
    let hint = "use the names and values of librdkafka's CONFIGURATION.md, which differ from those of Java's client";
    if RESERVED.contains(&name) {
        return Err(usage(format!("the guarantees of the bridge depend on the Kafka property {name}"), "omit it"));
    }
    match ClientConfig::new().set(name, value).create_native_config() {
        Ok(_) => Ok(name),
        Err(KafkaError::ClientConfig(_, why, ..)) if why.contains("libcurl") => Err(usage(
            format!("the Kafka property {name}: {why}"),
            "install libcurl's development files, run `cargo clean`, and build this program again",
        )),
        Err(KafkaError::ClientConfig(_, why, ..)) => Err(usage(format!("the Kafka property {name}: {why}"), hint)),
        Err(_) => Err(usage(format!("the Kafka property {name:?} contains a NUL"), hint)),
    }
}

/// Reads a file. Only its values can be renewed: without its last lines, a half-written file might turn TLS off.
pub(crate) fn of_file(path: &Path) -> Result<Renewable<Properties>, ApiError> {
    let own = path.to_owned();
    Renewable::new([path], move |previous: Option<&Properties>| {
        let mut all = Properties::new();
        for (name, value) in parse(&text(&own)?)? {
            all.insert(checked(name, value)?.into(), value.into());
        }
        if previous.is_some_and(|previous| previous.keys().ne(all.keys())) {
            let why = format!("{} names other properties than before, which takes a restart", own.display());
            return Err(usage(why, "restart the bridge"));
        }
        Ok(all)
    })
}

/// Parses lines of the form `NAME=VALUE`. Empty lines and those that begin with `#` are ignored.
pub(crate) fn parse(text: &str) -> Result<Vec<(&str, &str)>, ApiError> {
    let lines = text.lines().flat_map(|line| line.split('\r')).map(str::trim);
    let lines = (1..).zip(lines).filter(|(_, line)| !line.is_empty() && !line.starts_with('#'));
    let pair = |(number, line): (u32, _)| {
        let wrong = || usage(format!("line {number} of the Kafka properties has no `=`"), "write NAME=VALUE");
        str::split_once(line, '=').map(|(name, value)| (name.trim(), value.trim())).ok_or_else(wrong)
    };
    lines.map(pair).collect()
}

#[cfg(test)]
mod tests {
    use std::fs;

    #[test]
    fn a_missing_or_half_written_file_changes_nothing() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let whole = |password: &str| format!("sasl.password={password}\nsecurity.protocol=sasl_ssl");
        fs::write(&file, whole("old")).unwrap();
        let properties = super::of_file(file.path()).unwrap();
        let (first, renewed) = (properties.current(), whole("new"));
        for length in 0..renewed.len() {
            fs::write(&file, &renewed[..length]).unwrap();
            assert_eq!(properties.current(), first, "{length}");
        }
        fs::write(&file, renewed).unwrap();
        assert_eq!(properties.current()["sasl.password"], "new");
        drop(file);
        assert_eq!(properties.current()["sasl.password"], "new");
    }
}
