//! Copies the latest snapshot of each aggregate. The source cannot list them, so each aggregate takes a call.

use evener::{ContextId, Position, Revision, codes, engine::Read, error::ApiError, event::Stored, stores::EventStore};
use futures::{StreamExt, TryStreamExt, stream};

use super::{Progress, source};
use crate::{
    channel::Channel,
    mapping::{snapshot, text},
};

/// The aggregates that are copied at the same time.
const CALLS: usize = 32;

/// Copies the snapshots of the aggregates that the destination has.
pub(super) async fn copy(
    source: &Channel,
    destination: &dyn EventStore,
    context: ContextId,
    report: impl Fn(Progress),
) -> Result<(), ApiError> {
    let (mut read, mut count) = (Read { context, ..Read::default() }, 0);
    loop {
        let page = destination.read_with_stubs(read.clone()).await?;
        let first = |stored: Stored| stored.event.stream.filter(|_| stored.revision == Some(Revision(0)));
        let copies = stream::iter(page.events.into_iter().filter_map(first))
            .map(|stream| copy_one(source, destination, context, stream, &report));
        count += copies.buffer_unordered(CALLS).try_fold(0, async |sum, one| Ok(sum + u64::from(one))).await?;
        report(Progress::Snapshots(count));
        if page.end {
            return Ok(());
        }
        read.from = page.next;
    }
}

/// Returns whether it has stored a snapshot.
async fn copy_one(
    source: &Channel,
    destination: &dyn EventStore,
    context: ContextId,
    stream: String,
    report: impl Fn(Progress),
) -> Result<bool, ApiError> {
    let Some(sent) = source::snapshot(source, text::original(stream.clone())).await? else { return Ok(false) };
    let read = Read { context, stream: Some(stream.clone()), ..Read::default() };
    let Some(position) = position_of(destination, read.clone(), sent.aggregate_sequence_number).await? else {
        return Ok(false);
    };
    let known = destination.read_with_stubs(Read { snapshot: Some(snapshot::NAME.into()), limit: Some(0), ..read });
    if known.await?.snapshot.is_some_and(|known| known.position >= position) {
        return Ok(false);
    }
    match destination.save_snapshot(snapshot::to_stored(context, stream.clone(), position, &sent)).await {
        Err(error) if [codes::LIMIT, codes::BODY_TOO_LARGE, codes::ERASED].iter().any(|it| error.is(it)) => {
            report(Progress::SnapshotLeftOut(error.doing(format_args!("the snapshot of {stream:?} is left out"))));
            Ok(false)
        }
        saved => saved.map(|_| true),
    }
}

/// Returns the position of a sequence number, unless the destination does not have that event yet.
async fn position_of(destination: &dyn EventStore, read: Read, sequence: i64) -> Result<Option<Position>, ApiError> {
    let (mut read, wanted) = (Read { backwards: true, ..read }, u64::try_from(sequence).ok().map(Revision));
    loop {
        let page = destination.read_with_stubs(read.clone()).await?;
        let found = page.events.iter().find(|stored| stored.revision <= wanted);
        if found.is_some() || page.end {
            return Ok(found.filter(|stored| stored.revision == wanted).map(|stored| stored.position));
        }
        read.to = Some(page.next);
    }
}
