//! `evener bundle`

use std::{
    io,
    path::{Path, PathBuf},
};

use evener::{
    client::Client,
    codes,
    engine::{GetHealth, GetOverview, ListActors, ListSettings, OperationFilter, ShowTimeline, ask},
    error::ApiError,
    internal::printable::printable,
    masking::MASK,
};
use flate2::{Compression, write::GzEncoder};
use serde::Serialize;
use serde_json::{Value, json};
use tempfile::NamedTempFile;

use super::{Server, block_on};

/// The fields whose text may come from an event, a handler, a command line or an operator.
const PRIVATE: &[&str] =
    &["exec", "webhook", "webhook_headers", "tags", "sequence", "reason", "last_error", "detail", "key"];

/// Write one archive for a bug report, without payloads or secrets
///
/// It has the verdict, the status, settings and actors of all nodes, the processors and the recent operations. Handler
/// commands, webhook URLs, tags, names of sequences and the texts of errors are masked, because they may contain
/// secrets or quote events. Logs are not included.
#[derive(Debug, clap::Args)]
pub(super) struct Args {
    /// New file [default: evener-bundle-TIME.tar.gz]
    file: Option<PathBuf>,
    #[command(flatten)]
    server: Server,
}

type Part = (&'static str, Result<Value, ApiError>);

impl Args {
    /// Collects the parts and writes the archive.
    pub(super) fn run(self) -> Result<(), ApiError> {
        let now = jiff::Timestamp::now();
        let file =
            self.file.unwrap_or_else(|| format!("evener-bundle-{}.tar.gz", now.strftime("%Y%m%dT%H%M%SZ")).into());
        let parts =
            block_on(collect(&self.server.client()?)).map_err(|error| error.doing("failed to make a bundle"))?;
        write(&file, &parts, now.as_second().unsigned_abs()).map_err(|error| {
            let message = format!("failed to write {}: {error}", file.display());
            ApiError::new(&codes::FILE, message).hint("name a new file in a directory that you can write to")
        })?;
        for (name, error) in parts.iter().filter_map(|(name, part)| Some((name, part.as_ref().err()?))) {
            eprintln!("warning: the bundle lacks the {name}: {}", printable(&error.message));
        }
        let file = file.display().to_string();
        self.server.format().show_done(&json!({"file": file}), || format!("wrote {file}\n"))
    }
}

/// Returns all parts. Only the first must succeed: a bundle is most useful when much else fails.
async fn collect(client: &Client) -> Result<Vec<Part>, ApiError> {
    fn part(name: &'static str, answer: Result<impl Serialize, ApiError>) -> Part {
        (name, answer.map(|answer| json!(answer)))
    }
    Ok(vec![
        part("status", Ok(client.get(ask::Status).await?)),
        part("client", Ok(json!({"version": evener::VERSION, "os": std::env::consts::OS}))),
        part("health", client.get(GetHealth::default()).await),
        part("overview", client.get(GetOverview::default()).await),
        part("cluster", client.get(ask::ClusterStatus).await),
        part("settings", client.get(ListSettings::default()).await),
        part("actors", client.get(ListActors::default()).await),
        part("timeline", client.get(ShowTimeline::default()).await),
        part("contexts", client.get(ask::Contexts).await),
        part("processors", client.get(ask::Processors).await),
        part("operations", client.get(ask::Operations(OperationFilter::default())).await),
    ])
}

/// Masks the private fields of a value, which is in the field or part `parent`.
fn mask(parent: &str, value: &mut Value) {
    match value {
        Value::Array(items) => items.iter_mut().for_each(|item| mask(parent, item)),
        Value::Object(fields) => {
            for (name, field) in fields.iter_mut().filter(|(_, field)| !field.is_null()) {
                if PRIVATE.contains(&name.as_str())
                    || matches!((parent, name.as_str()), ("replay", "context") | ("operations", "why"))
                {
                    *field = MASK.into();
                }
                mask(name, field);
            }
        }
        _ => {}
    }
}

/// Writes the archive. It appears when it is complete, and replaces no file.
fn write(file: &Path, parts: &[Part], time: u64) -> io::Result<()> {
    let draft = NamedTempFile::new_in(file.parent().unwrap_or(Path::new(".")))?;
    let mut archive = tar::Builder::new(GzEncoder::new(draft, Compression::default()));
    for (name, part) in parts {
        let mut value = part.clone().unwrap_or_else(|error| json!({"error": error.code}));
        mask(name, &mut value);
        let (text, mut header) = (format!("{value:#}\n"), tar::Header::new_ustar());
        header.set_size(text.len() as u64);
        header.set_mode(0o644);
        header.set_mtime(time);
        archive.append_data(&mut header, format!("evener-bundle/{name}.json"), text.as_bytes())?;
    }
    archive.into_inner()?.finish()?.persist_noclobber(file).map(drop).map_err(|error| error.error)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn the_detail_of_a_finding_is_masked() {
        let mut health = json!({"findings": [{"code": "outage", "detail": "no account 4711"}]});
        mask("health", &mut health);
        assert_eq!(health, json!({"findings": [{"code": "outage", "detail": MASK}]}));
    }
}
