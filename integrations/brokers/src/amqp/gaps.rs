//! Accounts for the offsets of a stream that RabbitMQ does not deliver.
//!
//! They may be deleted, hold the broker's own records, or hold compressed batches, which AMQP leaves out without a
//! word. The stream protocol tells these apart. Without it, only the deletion of the oldest offsets can be shown.

use std::{future::pending, ops::Range, time::Duration};

use evener::{codes, error::ApiError};
use tokio::time::{Instant, sleep};

use super::{
    chunks::{Chunk, Chunks},
    probes::{self, DELIVERY_WAIT},
};
use crate::{
    failure::{Failure, REQUEST_TIMEOUT, Result, within},
    source::Source,
};

/// The most offsets that are downloaded a second time to reach a gap. Beyond them, a new subscription is cheaper.
const DISTANCE_MAX: u64 = 10_000;
/// While the stream protocol is unavailable, how often it is tried, and the offsets of an idle stream are counted.
const RETRY_INTERVAL: Duration = Duration::from_secs(30);
/// How long a silent connection of the stream protocol is trusted to be alive.
const SILENCE_MAX: Duration = Duration::from_secs(300);
/// The longest gap that is skipped as unreadable without a check whether it is a segment that retention has deleted.
const UNCHECKED_MAX: u64 = 100;
const SAVE_THEM: &str = "turn off the producer's compression, save these messages with a stream client, and continue \
                         without them with --skip-unreadable";
const ASK_THE_PLUGIN: &str = "pass the port of the plugin rabbitmq_stream as --stream-port, or use --skip-unreadable";

/// What a consumer has received before a gap.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Phase {
    /// Not the last stored message, so the gap ends at the oldest message that is delivered.
    Attached,
    /// The last stored message, just now, so nothing after it was deleted.
    Anchored,
    Reading,
}

pub(super) struct Gaps<'a> {
    source: &'a Source<'a>,
    chunks: Option<Chunks>,
    /// The last failure to connect.
    failed: Option<(Instant, Failure)>,
}

impl<'a> Gaps<'a> {
    pub(super) const fn new(source: &'a Source<'a>) -> Self {
        Self { source, chunks: None, failed: None }
    }

    /// Returns once the offsets before a delivered message may be passed.
    pub(super) async fn account_for(&mut self, gap: Range<u64>, phase: Phase) -> Result {
        let (source, place) = (self.source, place(self.source));
        loop {
            let why = match self.inspect(gap.clone()).await {
                Err(Failure::Unavailable(why) | Failure::Refused(why)) => why,
                known => return known,
            };
            if phase == Phase::Reading && (!source.skip_unreadable || gap.end - gap.start > UNCHECKED_MAX) {
                return Err(Failure::unavailable("the stream has a gap; checking whether messages were deleted"));
            }
            if phase == Phase::Attached {
                deleted(source, gap.clone())?;
            }
            if source.skip_unreadable {
                return unreadable(source, gap);
            }
            if phase == Phase::Attached && is_deleted(source, &gap).await? {
                return Ok(());
            }
            let what = format!("{place} does not deliver offsets {} to {}", gap.start, gap.end - 1);
            source.retry.pause(format!("{what}, which may be compressed messages; {ASK_THE_PLUGIN} ({why})")).await;
        }
    }

    /// Reports messages from `next` on, until a delivery cancels this. No gap would show those at the end of a stream.
    pub(super) async fn watch_end(&mut self, next: u64) {
        let (source, place) = (self.source, place(self.source));
        if source.skip_unreadable {
            return pending().await;
        }
        loop {
            let finding = match self.chunk(next, SILENCE_MAX).await {
                Ok(Chunk { messages, .. }) => Some(format!(
                    "{place} has compressed messages from offset {}; {SAVE_THEM}",
                    messages.start.max(next)
                )),
                Err(_) if self.failed.is_none() => None,
                Err(why) => has_undelivered(source, next).await.unwrap_or(false).then(|| {
                    format!(
                        "{place} has undelivered offsets, which may be compressed messages; {ASK_THE_PLUGIN} ({why})"
                    )
                }),
            };
            sleep(DELIVERY_WAIT).await;
            source.retry.progress.block(finding);
            sleep(RETRY_INTERVAL).await;
        }
    }

    async fn inspect(&mut self, gap: Range<u64>) -> Result {
        let (mut at, mut hidden) = (gap.start, None::<Range<u64>>);
        while at < gap.end {
            let Chunk { from, messages } = self.chunk(at, REQUEST_TIMEOUT).await?;
            if from > at {
                deleted(self.source, at..from.min(gap.end))?;
            }
            if messages.start < gap.end {
                hidden.get_or_insert(messages.start.max(at)..gap.end).end = messages.end.min(gap.end);
            }
            at = messages.end;
        }
        hidden.map_or(Ok(()), |offsets| unreadable(self.source, offsets))
    }

    /// Waits for the first chunk that has a message at this offset or later.
    async fn chunk(&mut self, offset: u64, wait: Duration) -> Result<Chunk> {
        if let Some((_, failure)) = self.failed.as_ref().filter(|(at, _)| at.elapsed() < RETRY_INTERVAL) {
            return Err(failure.clone());
        }
        let is_near = |chunks: &Chunks| offset.checked_sub(chunks.offset).is_some_and(|ahead| ahead <= DISTANCE_MAX);
        let chunks = match self.chunks.take().filter(is_near) {
            Some(chunks) => Ok(chunks),
            None => Chunks::starting_at(self.source, offset.saturating_sub(1)).await,
        };
        self.failed = chunks.as_ref().err().map(|failure| (Instant::now(), failure.clone()));
        within(wait, self.chunks.insert(chunks?).reaching(offset)).await.inspect_err(|_| self.chunks = None)
    }
}

pub(super) fn place(source: &Source<'_>) -> String {
    format!("stream '{}'", source.name)
}

/// Returns whether the broker's count shows that retention has reached a gap, and fits a stream that begins at its end.
///
/// The count is not taken together with the end, so a busy stream's first offset is known only within two bounds.
async fn is_deleted(source: &Source<'_>, gap: &Range<u64>) -> Result<bool> {
    let (before, count, after) = (probes::end(source).await?, probes::count(source).await?, probes::end(source).await?);
    Ok(count > 0 && gap.start + count < before && gap.end + count <= after)
}

/// Returns whether the broker counts more offsets than lie between its oldest message and `next`.
async fn has_undelivered(source: &Source<'_>, next: u64) -> Result<bool> {
    // Until a delivery has had an offset, this may be another broker's queue, from which a probe would take a message.
    let oldest = if next == 0 { None } else { probes::oldest(source).await? };
    Ok(probes::count(source).await? > oldest.map_or(0, |oldest| next.saturating_sub(oldest)))
}

/// Fails, unless the bridge may pass deleted offsets. A new bridge starts at the oldest message that is left.
fn deleted(source: &Source<'_>, offsets: Range<u64>) -> Result {
    if offsets.start == 0 { Ok(()) } else { source.skip(&place(source), offsets.start, offsets.end) }
}

/// Fails, unless the bridge may pass messages that AMQP leaves out.
fn unreadable(source: &Source<'_>, Range { start: from, end: to }: Range<u64>) -> Result {
    let place = place(source);
    if source.skip_unreadable {
        tracing::warn!(place, from, to, "skipping offsets that the broker does not deliver");
        return Ok(());
    }
    let message = format!("{place} has compressed messages at offsets {from} to {}, which AMQP leaves out", to - 1);
    Err(Failure::Fatal(ApiError::new(&codes::BAD_EVENT, message).hint(SAVE_THEM)))
}
