//! `evener copy axon://HOST:PORT DESTINATION`

use std::cell::Cell;

use evener::{Credentials, codes, engine::Read, error::ApiError};
use evener_axon::{Channel, Migration, Progress};

use super::{Args, PROGRESS_WAIT, count, credentials, open, some, with_own_flags};

/// Copies a context of Axon Server, and reports the progress.
pub(super) async fn copy(args: &Args) -> Result<(), ApiError> {
    if args.read_args.read()? != Read::default() || args.read_args.history.is_some() || !args.others.is_empty() {
        return Err(ApiError::new(&codes::USAGE, "an axon:// source is copied whole and alone, to keep its positions")
            .hint("omit --and and the flags that select events; name a context as in axon://HOST:PORT/CONTEXT"));
    }
    // The token in the environment is Evener's, and must not reach another product.
    let given = args.source_ca.iter().fold(Credentials::new(), Credentials::ca_file);
    let given = args.source_token_file.iter().fold(given, Credentials::token_file);
    let source = Channel::new(&args.source, given).map_err(with_own_flags)?;
    if args.source_token_file.is_some() && args.source.starts_with("axon://") {
        eprintln!("warning: the token is sent to the source without TLS; use axons:// if it has TLS");
    }
    let credentials = credentials(args.destination_ca.as_deref(), args.destination_token_file.as_deref());
    let destination = open(&args.destination, credentials).await.map_err(with_own_flags)?;
    let mut migration = Migration::new(source, destination);
    (migration.into, migration.is_dcb, migration.follow) = (args.into.clone(), args.dcb, args.follow.clone());
    migration.has_snapshots = !args.no_snapshots;
    eprintln!("copying {}; scheduled events and the progress of persistent streams are left out", args.source);
    let snapshots = Cell::new(None);
    let line = Cell::new(None);
    let running = migration.run(|progress| match progress {
        Progress::Reached(head) => line.set(Some(format!("the destination has {}", some(head.0, "event")))),
        Progress::Waiting(error) => line.set(Some(format!("waiting: {}", error.message))),
        Progress::Snapshots(count) => {
            snapshots.set(Some(count));
            line.set(Some(format!("{} copied", some(count, "snapshot"))));
        }
        Progress::SnapshotLeftOut(error) => eprintln!("warning: {}", error.message),
        _ => {}
    });
    tokio::pin!(running);
    loop {
        let Ok(copied) = tokio::time::timeout(PROGRESS_WAIT, &mut running).await else {
            line.take().iter().for_each(|line| eprintln!("{line}"));
            continue;
        };
        let copied = copied.map_err(with_own_flags)?;
        snapshots.get().iter().for_each(|count| eprintln!("{} copied", some(*count, "snapshot")));
        eprintln!("{} copied; the destination has {}", some(copied.new, "event"), count(copied.next.0));
        return Ok(());
    }
}
