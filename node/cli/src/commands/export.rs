//! `evener export`

use std::{
    io::{BufWriter, ErrorKind, Write},
    path::{Path, PathBuf},
};

use tempfile::NamedTempFile;

use super::{
    Server,
    args::ReadArgs,
    block_on,
    left_out::note_not_copied,
    output::{count, say_json},
    read::{StubArgs, TimeArgs},
};
use evener::{client::Line, codes, error::ApiError};

/// Export events as CloudEvents, one JSON object per line, for `evener import`
#[derive(Debug, clap::Args)]
pub(super) struct Args {
    /// Write to this new file instead of stdout
    #[arg(long, value_name = "FILE")]
    file: Option<PathBuf>,
    #[command(flatten)]
    read_args: ReadArgs,
    #[command(flatten)]
    times: TimeArgs,
    #[command(flatten)]
    stubs: StubArgs,
    #[command(flatten)]
    server: Server,
}

impl Args {
    /// Exports the events.
    pub(super) fn run(self) -> Result<(), ApiError> {
        let client = self.server.client()?;
        let reading = client.read(self.read_args.read()?).within(self.times.range()?).erased(self.stubs.erased);
        let mut reading = reading.in_history(self.read_args.history.unwrap_or_default());
        let mut continues = None;
        let mut out = self.file.as_deref().map(create).transpose()?;
        let events = block_on(async {
            let mut events = 0;
            while let Some(line) = reading.next().await.map_err(|error| error.doing("failed to export"))? {
                let json = match line {
                    Line::Event(_, json) => json,
                    Line::Snapshot(..) => continue,
                    Line::Progress { next, marker } => {
                        continues = self.read_args.history.map(|_| (next, reading.history()));
                        self.read_args.note_beyond_head(marker);
                        continue;
                    }
                };
                events += 1;
                match &mut out {
                    Some(file) => writeln!(file, "{json}").map_err(|error| unwritten(&error))?,
                    None => say_json(&json)?,
                }
            }
            note_not_copied(&client, &self.read_args).await;
            Ok::<u64, ApiError>(events)
        })?;
        if let (Some(file), Some(path)) = (out, &self.file) {
            let file = file.into_inner().map_err(|error| unwritten(error.error()))?;
            file.as_file().sync_all().map_err(|error| unwritten(&error))?;
            file.persist_noclobber(path).map_err(|error| not_created(path, &error.error))?;
        }
        eprintln!("{} events exported", count(events));
        if let Some((next, history)) = continues {
            eprintln!("--history {history} --from {next} continues");
        }
        Ok(())
    }
}

/// Creates a file beside `path`, which gets that name once the export is complete: one that was interrupted leaves
/// nothing, and can be repeated.
fn create(path: &Path) -> Result<BufWriter<NamedTempFile>, ApiError> {
    if path.exists() {
        return Err(not_created(path, &ErrorKind::AlreadyExists.into()));
    }
    let directory = path.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new("."));
    let file = NamedTempFile::new_in(directory).map_err(|error| not_created(path, &error))?;
    Ok(BufWriter::new(file))
}

fn not_created(path: &Path, error: &std::io::Error) -> ApiError {
    let failed = ApiError::new(&codes::FILE, format!("failed to create {}: {error}", path.display()));
    match error.kind() {
        ErrorKind::AlreadyExists => failed.hint("choose another name: an export does not replace files"),
        ErrorKind::NotFound => failed.hint("create the directory first, or choose another"),
        _ => failed,
    }
}

fn unwritten(error: &std::io::Error) -> ApiError {
    ApiError::new(&codes::FILE, format!("failed to write the export: {error}"))
}
