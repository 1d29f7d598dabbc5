//! The events of the benchmarks of the log, and a node in this process that stores them.

use std::path::Path;

use evener::{
    Criteria, Node, Position, RawEvent,
    error::ApiError,
    settings::{OperatingSettings, Settings},
};
use evener_core::events::DataKind;
use futures::{StreamExt, TryStreamExt, stream};
use rand::{RngExt, SeedableRng, rngs::SmallRng};
use uuid::Builder;

const ANY_PORT: &str = "127.0.0.1:0";
/// Appends in flight.
const APPENDS: usize = 16;
/// One in this many events has the rare tag.
pub(super) const RARE: u64 = 50_000;
/// The events of which the size is measured.
const SIZED: u64 = 1_000;
const TYPES: [&str; 4] = ["bench.opened.v1", "bench.credit.v1", "bench.debits.v1", "bench.closed.v1"];

/// The load of a measurement.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Load {
    /// Events to append.
    pub events: u64,
    /// Streams that they belong to.
    pub streams: u64,
    /// Events per append.
    pub batch: u64,
    /// Bytes of a payload.
    pub bytes: usize,
}

impl Load {
    /// Returns an event with a stream, three tags and a payload that cannot be compressed.
    pub(super) fn event(&self, nth: u64, random: &mut SmallRng) -> RawEvent {
        // `format!` would take a tenth of the processor time of an append.
        let named = |prefix: &str, number: u64| String::with_capacity(16) + prefix + itoa::Buffer::new().format(number);
        let stream = random.random_range(0..self.streams);
        let mut tags = vec![named("tenant=", nth % 10), named("account=", stream), named("day=", nth / 100_000)];
        if nth.is_multiple_of(RARE) {
            tags.push("audited".into());
        }
        let mut data = vec![0; self.bytes];
        random.fill(&mut data[..]);
        RawEvent {
            id: Builder::from_random_bytes(random.random::<u128>().to_le_bytes()).into_uuid(),
            source: "/evener/bench".into(),
            kind: TYPES[nth as usize % TYPES.len()].into(),
            stream: Some(named("account-", stream)),
            tags,
            data_kind: DataKind::Binary,
            data,
            ..RawEvent::default()
        }
    }

    /// Returns the average size of its events: payloads and attributes.
    pub(super) fn event_bytes(&self) -> u64 {
        let mut random = SmallRng::seed_from_u64(0);
        (0..SIZED).map(|nth| self.event(self.events / SIZED * nth + 1, &mut random).size() as u64).sum::<u64>() / SIZED
    }

    /// Appends the events of these numbers.
    pub(super) async fn append(self, node: &Node, from: u64, to: u64) -> Result<(), String> {
        let appends = (from..to).step_by(self.batch as usize).map(|first| {
            let mut random = SmallRng::seed_from_u64(first);
            node.append_raw((first..to.min(first + self.batch)).map(|nth| self.event(nth, &mut random))).into_future()
        });
        stream::iter(appends).buffer_unordered(APPENDS).map_ok(drop).try_collect().await.map_err(failed)
    }
}

/// Starts a node of its own cluster, named and placed in `folder` as the first of [`Nodes`](crate::harness::Nodes) is.
pub(super) async fn start(folder: &Path) -> Result<Node, String> {
    start_with(folder, |_| {}).await
}

/// Does the same with other operating settings.
pub(super) async fn start_with(folder: &Path, change: impl FnOnce(&mut OperatingSettings)) -> Result<Node, String> {
    let start = Node::with(Settings::default()).set(|settings| {
        settings.name = "n1".into();
        settings.data = folder.join("n1");
        settings.listen = ANY_PORT.parse().expect("it is an address");
        settings.peer_listen = ANY_PORT.parse().expect("it is an address");
        settings.bootstrap = true;
    });
    let node = start.operating(change).start().await.map_err(failed)?;
    node.ready().await;
    Ok(node)
}

/// Reads and decodes all events from a position on, and returns their number, which is at least `acknowledged`.
pub(super) async fn read_back(node: &Node, from: u64, acknowledged: u64) -> Result<u64, String> {
    let (mut reading, mut events) = (node.read(Criteria::ANY).from(Position(from)), 0);
    while let Some(page) = reading.next_packed_page().await.map_err(failed)? {
        events += page.events.iter().filter(|stored| std::hint::black_box(stored).is_ok()).count() as u64;
    }
    if events < acknowledged {
        return Err(format!("{acknowledged} events were acknowledged, but only {events} were read"));
    }
    Ok(events)
}

pub(super) fn failed(error: ApiError) -> String {
    error.to_string()
}
