//! The offsets in a RabbitMQ stream, which keeps its messages and leaves the position to its consumers.
//!
//! The broker says nothing if it lacks an offset that is asked for. So a consumer starts at a message that it has stored,
//! its *anchor*: if that arrives, nothing after it was deleted. Streams have no id, so the hash of the anchor tells
//! whether the stream is still the same.

use std::time::Duration;

use evener::integration::cloudevent::NAMESPACE;
use lapin::types::{AMQPValue, FieldTable};
use tokio::time::{Instant, sleep, sleep_until};
use uuid::Uuid;

use super::{
    gaps::{Gaps, Phase, place},
    probes::{end, starting_at},
};
use crate::{
    failure::{Result, lost},
    inbox::Received,
    progress::REPORT_INTERVAL,
    source::Source,
};

/// How long a consumer waits for its anchor before it attaches again: beyond the end, it would get only new messages.
const ANCHOR_WAIT: Duration = Duration::from_secs(20);
/// An anchor is recorded as one number that grows: its offset, followed by this many bits of its hash.
const HASH_BITS: u32 = 20;
const ANOTHER_BRIDGE: &str = "start a bridge with another name and --source";

/// The position of a consumer in a stream.
pub(super) struct Stream<'a> {
    source: &'a Source<'a>,
    pub tracked: String,
    /// The offset after the last new message; 0 before the first.
    pub next: u64,
    phase: Phase,
    gaps: Gaps<'a>,
    anchor: Option<u64>,
    /// When this consumer last recorded an anchor.
    anchored: Option<Instant>,
}

impl<'a> Stream<'a> {
    /// Returns the recorded position, and the arguments of a consumer that continues there.
    pub(super) async fn resume(source: &'a Source<'a>) -> Result<(Self, FieldTable)> {
        let (inbox, tracked) = (source.inbox, source.tracked(&format!("{}/offset", source.name)));
        let next = match inbox.position(&tracked).await? {
            None if source.only_new => end(source).await?,
            recorded => recorded.unwrap_or(0),
        };
        inbox.record(&tracked, next).await?;
        let anchor = inbox.position(&anchor_name(source)).await?.filter(|anchor| anchor >> HASH_BITS < next);
        let start = match anchor.map(|anchor| anchor >> HASH_BITS).or(next.checked_sub(1)) {
            Some(offset) => AMQPValue::LongLongInt(offset.cast_signed()),
            None => AMQPValue::LongString("first".into()),
        };
        let (phase, gaps) = (Phase::Attached, Gaps::new(source));
        Ok((Self { source, tracked, next, phase, gaps, anchor, anchored: None }, starting_at(start)))
    }

    /// Reports why nothing is delivered, until a delivery cancels this. Returns if the consumer must attach again.
    pub(super) async fn idle(&mut self, attached: Instant) {
        sleep(REPORT_INTERVAL).await;
        self.source.retry.progress.block(self.silence());
        self.source.retry.progress.estimate(false);
        if self.silence().is_some() {
            sleep_until(attached + ANCHOR_WAIT).await;
        } else {
            self.gaps.watch_end(self.next).await;
        }
    }

    /// Returns what it means that nothing is delivered, unless the consumer is just at the end.
    pub(super) fn silence(&self) -> Option<String> {
        let (place, next) = (place(self.source), self.next);
        let why = format!("{place} seems to end before offset {next}; if it was created again, {ANOTHER_BRIDGE}");
        (self.phase == Phase::Attached && next > 0).then_some(why)
    }

    /// Records a stored message as the anchor, unless the last one is recent.
    pub(super) async fn anchor_at(&mut self, stored: &Received) {
        let is_due = self.anchored.is_none_or(|at| at.elapsed() > REPORT_INTERVAL);
        // An older anchor works too.
        if is_due && self.source.inbox.record(&anchor_name(self.source), as_anchor(stored)).await.is_ok() {
            self.anchored = Some(Instant::now());
        }
    }

    /// Takes a delivery, and returns whether its message is new.
    pub(super) async fn take(&mut self, received: &Received) -> Result<bool> {
        let offset = received.next - 1;
        if self.anchor.is_some_and(|anchor| anchor >> HASH_BITS == offset && anchor != as_anchor(received)) {
            return Err(lost(format!("{} was deleted and created again", place(self.source)), ANOTHER_BRIDGE));
        }
        if offset < self.next {
            self.phase = if received.next == self.next { Phase::Anchored } else { Phase::Attached };
            return Ok(false);
        }
        if offset > self.next {
            self.gaps.account_for(self.next..offset, self.phase).await?;
        }
        (self.next, self.phase) = (offset + 1, Phase::Reading);
        Ok(true)
    }
}

fn anchor_name(source: &Source<'_>) -> String {
    source.tracked(&format!("{}/anchor", source.name))
}

fn as_anchor(Received { message, next }: &Received) -> u64 {
    let content = [message.id.as_bytes(), message.body.as_deref().unwrap_or_default()].concat();
    (next - 1) << HASH_BITS | Uuid::new_v5(&NAMESPACE, &content).as_u64_pair().0 >> (u64::BITS - HASH_BITS)
}
