//! `evener copy SOURCE DESTINATION`

#[cfg(feature = "axon")]
mod axon;

use std::{
    convert::Infallible,
    path::PathBuf,
    sync::Arc,
    time::{Duration, Instant},
};

use super::{
    args::{ReadArgs, credentials, duration, missing_feature},
    block_on,
    left_out::{BEFORE_HEAD, note_not_copied, note_only_default, note_timers_left_out},
    output::{count, some},
};
use evener::{
    ContextId, Credentials, Node,
    client::{Client, without_secrets},
    codes,
    error::ApiError,
    internal::{Carried, copy_in_history},
    stores::{Copied, EventStore, EventsOnly, InContext, Source, follow_all, recorded_name},
};

/// The time between two lines about the progress.
const PROGRESS_WAIT: Duration = Duration::from_secs(5);

/// Why --follow leaves timers out.
const FOLLOWED: &str =
    "the source fires them, and their events are copied; to move them, end with a copy without --follow";

const EXAMPLE: &str = "Example:
evener copy http://node-1:4750 http://other-1:4750,http://other-2:4750 --type order.placed.v1";

/// Copy events from one store to another
///
/// A store is a cluster, given by the URLs of its servers, or a database: postgres://USER@HOST/NAME or
/// mongodb://HOST/NAME. For databases, build this program with --features postgres or --features mongodb.
///
/// The events are stored in the context of the same name, which must exist if the destination is a cluster. They get
/// new positions and times there, and keep their ids: a copy that was interrupted can be run again.
///
/// Events that operators have erased in the source are erased in the destination too. A copy that reads up to the head
/// also sets the pending timers, and cancels those that have ended. With --follow, timers stay in the source.
///
/// With --follow and --into, the events of another cluster arrive continuously in a context of this one. `evener
/// context merge` puts several such contexts into one order, for processors that handle all of them.
///
/// With --features axon, the source can be Axon Server: axon://HOST:PORT/CONTEXT, or axons:// for TLS. All its events
/// are copied into an empty context and keep their positions, so that tracking tokens stay valid.
///
/// Each https:// cluster has its own CA and token. The defaults for all of them are EVENER_CA, and EVENER_TOKEN or
/// EVENER_TOKEN_FILE. The source needs the role read, and the destination append. The destination also needs read for
/// --follow, and to detect that it was restored during the copy, and admin to repeat an erasure.
#[derive(Debug, clap::Args)]
#[command(after_help = EXAMPLE)]
pub(super) struct Args {
    /// The store to copy from
    source: String,
    /// The store to copy to
    destination: String,
    /// Copy the events into this context of the destination [default: the same as --context]
    #[arg(long, value_name = "NAME")]
    into: Option<String>,
    /// Copy neither timers nor erasures
    #[arg(long)]
    events_only: bool,
    /// Keep copying new events until interrupted
    ///
    /// The destination records the progress of the copy under this name, so that a restarted copy resumes there. Use a
    /// different name for each source and context. If only some events are selected, a hash of the selection is added
    /// to the name, so that a different selection starts from the beginning. `evener tracking NAME` shows the position;
    /// it takes the context of the destination as --context.
    #[arg(long, value_name = "NAME", value_parser = copy_name, conflicts_with_all = ["to", "limit", "history"])]
    follow: Option<String>,
    /// Also follow another store, under its own name (repeatable)
    ///
    /// The events of all stores are copied in the order of their recorded times. Stores can be added and removed
    /// between runs: each resumes from the position recorded under its name.
    #[arg(long = "and", value_name = "NAME=STORE", requires = "follow", value_parser = named_store)]
    #[arg(conflicts_with_all = ["from", "to", "limit"])]
    others: Vec<(String, String)>,
    /// How long to wait for an earlier event from an idle store; events that arrive later are copied out of order
    #[arg(long, value_name = "TIME", default_value = "1s", requires = "others", value_parser = duration)]
    patience: Duration,
    /// Read an axon:// source as a DCB context, with its tags
    #[arg(long)]
    dcb: bool,
    /// Leave out the snapshots of an axon:// source, which take a call for each aggregate
    #[arg(long)]
    no_snapshots: bool,
    /// Trust the CA in this PEM file for the source
    #[arg(long, value_name = "FILE")]
    source_ca: Option<PathBuf>,
    /// Send the token in this file to the source
    #[arg(long, value_name = "FILE")]
    source_token_file: Option<PathBuf>,
    /// Trust the CA in this PEM file for the destination
    #[arg(long, value_name = "FILE")]
    destination_ca: Option<PathBuf>,
    /// Send the token in this file to the destination
    #[arg(long, value_name = "FILE")]
    destination_token_file: Option<PathBuf>,
    /// Trust the CA in this PEM file for a store of --and (repeatable)
    #[arg(long, value_name = "NAME=FILE", value_parser = named_file)]
    and_ca: Vec<(String, PathBuf)>,
    /// Send the token in this file to a store of --and (repeatable)
    #[arg(long, value_name = "NAME=FILE", value_parser = named_file)]
    and_token_file: Vec<(String, PathBuf)>,
    #[command(flatten)]
    read_args: ReadArgs,
}

impl Args {
    /// Copies the events, and reports how many.
    pub(super) fn run(self) -> Result<(), ApiError> {
        self.check_names()?;
        match feature_for(&self.source) {
            #[cfg(feature = "axon")]
            Some("axon") => return block_on(axon::copy(&self)),
            feature if (self.dcb || self.no_snapshots) && feature != Some("axon") => {
                let flag = if self.dcb { "--dcb" } else { "--no-snapshots" };
                return Err(ApiError::new(
                    &codes::USAGE,
                    format!("{flag} needs a source that begins with axon:// or axons://"),
                ));
            }
            _ => {}
        }
        let read = self.read_args.read()?;
        let mut history = self.read_args.history.unwrap_or_default();
        let copied = block_on(async {
            let source = self.open_source(&self.source, self.source_credentials()).await?;
            let credentials = credentials(self.destination_ca.as_deref(), self.destination_token_file.as_deref());
            let mut destination = open(&self.destination, credentials).await?;
            if let Some(context) = &self.into {
                destination = Arc::new(InContext::new(destination, context));
            }
            match &self.follow {
                Some(name) => {
                    let (context, recorded) = (read.context, recorded_name(name, &read));
                    eprintln!(
                        "copying the events of {}, and each new one, until interrupted; the position is recorded as \
                         {recorded}",
                        without_secrets(&self.source)
                    );
                    self.note_left_out(Some(FOLLOWED)).await;
                    let mut stores = vec![(name, source.clone())];
                    for (name, url) in &self.others {
                        stores.push((name, self.open_source(url, self.credentials_of(name)).await?));
                    }
                    let sources = stores.iter().map(|(name, store)| Source {
                        name: String::clone(name),
                        store: &**store,
                        read: read.clone(),
                    });
                    let sources: Vec<_> = sources.collect();
                    let following =
                        follow_all(&sources, &*destination, self.patience, |a, b| a.recorded.cmp(&b.recorded));
                    tokio::select! {
                        ended = following => ended.map(|never| match never {}),
                        never = report(&*source, &*destination, context, &recorded) => match never {},
                    }
                }
                None => {
                    let (begun, mut shown) = (history, Instant::now());
                    let progress = |Copied { events, next, .. }, seen| {
                        history = seen;
                        if shown.elapsed() > PROGRESS_WAIT {
                            shown = Instant::now();
                            eprintln!("{} copied; --history {seen} --from {next} continues", some(events, "event"));
                        }
                    };
                    let copied = copy_in_history(&*source, read, begun, &*destination, progress).await?;
                    self.note_left_out(copied.1.timers.is_none().then_some(BEFORE_HEAD)).await;
                    Ok(copied)
                }
            }
        });
        let (copied, Carried { left_out: erased, erased: repeated, timers }) = copied.map_err(with_own_flags)?;
        if repeated > 0 {
            eprintln!("{} erased, as in the source", some(repeated, "event"));
        }
        if let Some((set, cancelled)) = timers.filter(|counts| *counts != (0, 0)) {
            eprintln!("{} set, {} cancelled", some(set, "timer"), count(cancelled));
        }
        let (events, next) = (some(copied.events + erased, "event"), copied.next);
        let (new, known) = (count(copied.new), count(copied.events - copied.new));
        let erased = (erased > 0).then(|| format!(", {} not stored (erased in the destination)", count(erased)));
        let erased = erased.unwrap_or_default();
        eprintln!(
            "{events} read: {new} new, {known} already present{erased}; --history {history} --from {next} continues"
        );
        Ok(())
    }

    async fn open_source(&self, url: &str, credentials: Credentials) -> Result<Arc<dyn EventStore>, ApiError> {
        let store = open_source(url, credentials).await?;
        Ok(if self.events_only { Arc::new(EventsOnly::new(store)) } else { store })
    }

    fn source_credentials(&self) -> Credentials {
        credentials(self.source_ca.as_deref(), self.source_token_file.as_deref())
    }

    /// Returns the credentials for a store of --and.
    fn credentials_of(&self, store: &str) -> Credentials {
        let [ca, token_file] = [&self.and_ca, &self.and_token_file]
            .map(|files| files.iter().rfind(|(name, _)| name == store).map(|(_, path)| path.as_path()));
        credentials(ca, token_file)
    }

    /// Refuses a misspelled name, with which a store would get the token of the environment.
    fn check_names(&self) -> Result<(), ApiError> {
        for (name, _) in self.and_ca.iter().chain(&self.and_token_file) {
            if self.others.iter().all(|(other, _)| other != name) {
                let error = ApiError::new(&codes::USAGE, format!("no store of --and has the name '{name}'"));
                return Err(error.hint("use the same name in --and, --and-ca and --and-token-file"));
            }
        }
        Ok(())
    }

    /// Prints what the copy lacks. `no_timers` is the reason, if it lacks the timers.
    async fn note_left_out(&self, no_timers: Option<&str>) {
        let others = self.others.iter().map(|(name, url)| (url, self.credentials_of(name)));
        for (url, credentials) in others.chain([(&self.source, self.source_credentials())]) {
            match feature_for(url).is_none().then(|| Client::connect_with(url, credentials)) {
                Some(Ok(cluster)) => {
                    if let Some(why) = no_timers {
                        note_timers_left_out(&cluster, &self.read_args, why).await;
                    }
                    note_not_copied(&cluster, &self.read_args).await;
                }
                // A database has no list of contexts.
                _ if self.read_args.context.is_none() => note_only_default(),
                _ => {}
            }
        }
    }
}

/// Replaces hints about flags that this command does not have.
fn with_own_flags(error: ApiError) -> ApiError {
    const OF_CREDENTIALS: [&str; 3] = [codes::UNAUTHORIZED.id, codes::UNTRUSTED_SERVER.id, codes::BAD_CREDENTIALS.id];
    match error.code.as_ref() {
        code if code == codes::NO_SERVER.id => {
            error.hint("check that a server of the store answers at the URL in the message")
        }
        code if code == codes::UNKNOWN_CONTEXT.id => error.hint(
            "create it in the destination, `evener context create NAME --server DESTINATION`, or name one with \
             --into",
        ),
        code if OF_CREDENTIALS.contains(&code) => error.hint(
            "give each cluster its CA and token: --source-ca, --source-token-file, --destination-ca and \
             --destination-token-file",
        ),
        _ => error,
    }
}

/// Parses the name of a copy, which the destination stores for all time.
fn copy_name(text: &str) -> Result<String, String> {
    if text.contains("://") && without_secrets(text) != text {
        return Err("the name is stored in the destination, so it cannot be a URL with credentials".to_owned());
    }
    Ok(text.to_owned())
}

fn named_store(text: &str) -> Result<(String, String), String> {
    let parts = text.split_once('=').filter(|(name, _)| !name.is_empty() && !name.contains("://"));
    let (name, url) = parts.ok_or("it must be a name and a store, such as paris=http://paris:4750")?;
    Ok((name.to_owned(), url.to_owned()))
}

fn named_file(text: &str) -> Result<(String, PathBuf), String> {
    let (name, path) = text.split_once('=').ok_or("it must be the name of a store and a file, such as paris=FILE")?;
    Ok((name.to_owned(), path.into()))
}

/// Prints from time to time how far the copy with this name has come, if it has, or why it waits.
async fn report(from: &dyn EventStore, to: &dyn EventStore, context: ContextId, name: &str) -> Infallible {
    let (mut shown, mut waits_for) = (None, None);
    loop {
        tokio::time::sleep(PROGRESS_WAIT).await;
        let recorded = match from.head(context).await {
            Ok(_) => to.tracked(context, name.to_owned()).await,
            Err(error) => Err(error),
        };
        let recorded = match recorded {
            Ok(recorded) => recorded,
            Err(error) => {
                if waits_for.as_ref() != Some(&error.message) {
                    eprintln!("waiting: {}", error.message);
                    waits_for = Some(error.message);
                }
                continue;
            }
        };
        waits_for = None;
        if let Some(position) = recorded.filter(|_| recorded != shown) {
            eprintln!("copied up to position {}", count(position));
            shown = recorded;
        }
    }
}

/// Opens a store to read from. MongoDB would create a database whose name is mistyped.
async fn open_source(url: &str, credentials: Credentials) -> Result<Arc<dyn EventStore>, ApiError> {
    #[cfg(feature = "mongodb")]
    if feature_for(url) == Some("mongodb") {
        return Ok(Arc::new(Node::on(evener_mongodb::MongoStore::connect_existing(url).await?)));
    }
    open(url, credentials).await
}

/// Opens the store at a URL. The handle repeats requests that fail because of the connection.
async fn open(url: &str, credentials: Credentials) -> Result<Arc<dyn EventStore>, ApiError> {
    Ok(Arc::new(match feature_for(url) {
        #[cfg(feature = "postgres")]
        Some("postgres") => Node::on(evener::stores::PostgresStore::connect(url).await?),
        #[cfg(feature = "mongodb")]
        Some("mongodb") => Node::on(evener_mongodb::MongoStore::connect(url).await?),
        #[cfg(feature = "axon")]
        Some("axon") => return Err(ApiError::new(&codes::USAGE, "an axon:// store can only be the first source")),
        Some(feature) => return Err(missing_feature(feature)),
        None => Node::connect_with(url, credentials)?,
    }))
}

/// Returns the feature that opens a URL, unless it is that of a cluster.
fn feature_for(url: &str) -> Option<&'static str> {
    match url.split_once("://")?.0 {
        "postgres" | "postgresql" => Some("postgres"),
        "mongodb" | "mongodb+srv" => Some("mongodb"),
        "axon" | "axons" => Some("axon"),
        _ => None,
    }
}
