//! Instances of an application that share a token store, and claim its segments at once.

use std::{collections::BTreeMap, sync::Arc};

use evener_axon::{
    Channel,
    proto::{
        InstructionResult,
        control::{EventProcessorInfo, event_processor_info::SegmentStatus},
    },
};
use evener_tests::test_cluster::pause;
use parking_lot::Mutex;

use crate::axon::bus::clients::{Control, FromClient, ToClient};

/// The segments by id, each with its size and its owner.
#[derive(Clone)]
pub(super) struct TokenStore(Arc<Mutex<BTreeMap<i32, Row>>>);

type Row = (i32, Option<&'static str>);

struct Instance {
    store: TokenStore,
    name: &'static str,
    threads: usize,
    is_running: bool,
    avoided: Vec<i32>,
}

/// Returns a report on the processor `orders`, with the id, size and last position of each segment.
pub(super) fn report(segments: impl IntoIterator<Item = (i32, i32, i64)>) -> EventProcessorInfo {
    let status = |(segment_id, one_part_of, token_position)| SegmentStatus {
        segment_id,
        one_part_of,
        token_position,
        ..Default::default()
    };
    EventProcessorInfo {
        processor_name: "orders".into(),
        token_store_identifier: "db".into(),
        running: true,
        segment_status: segments.into_iter().map(status).collect(),
        ..Default::default()
    }
}

impl TokenStore {
    pub(super) fn new(segments: i32) -> Self {
        Self(Arc::new(Mutex::new((0..segments).map(|id| (id, (segments, None))).collect())))
    }

    pub(super) async fn start_instance(&self, channel: &Channel, name: &'static str, threads: usize) {
        let mut control = Control::open(channel, name).await;
        let mut instance = Instance { store: self.clone(), name, threads, is_running: true, avoided: Vec::new() };
        control.send(instance.claim());
        control.sync().await;
        tokio::spawn(async move {
            loop {
                tokio::select! {
                    () = pause() => control.send(instance.claim()),
                    Ok(Some(it)) = control.inbound.message() => {
                        let (instruction_id, success) = (it.instruction_id, instance.obey(it.request.unwrap()));
                        control.send(FromClient::Result(InstructionResult { instruction_id, success, error: None }));
                    }
                }
            }
        });
    }
}

impl Instance {
    fn claim(&self) -> FromClient {
        let (mut rows, me) = (self.store.0.lock(), Some(self.name));
        let wants = |id| self.is_running && !self.avoided.contains(&id);
        rows.iter_mut().filter(|(id, row)| row.1 == me && !wants(**id)).for_each(|(_, row)| row.1 = None);
        let spare = self.threads - rows.values().filter(|row| row.1 == me).count();
        rows.iter_mut().filter(|(id, row)| row.1.is_none() && wants(**id)).take(spare).for_each(|(_, row)| row.1 = me);
        let info = report(rows.iter().filter(|(_, row)| row.1 == me).map(|(id, row)| (*id, row.0, 0)));
        let available_threads = (self.threads - info.segment_status.len()) as i32;
        // After a reconnect, a pooled processor reports an error for as long as it has no segment.
        let (mode, error) = ("Pooled Streaming".into(), info.segment_status.is_empty());
        FromClient::EventProcessorInfo(EventProcessorInfo {
            mode,
            error,
            running: self.is_running,
            available_threads,
            ..info
        })
    }

    fn obey(&mut self, request: ToClient) -> bool {
        let mut rows = self.store.0.lock();
        match request {
            ToClient::PauseEventProcessor(_) => self.is_running = false,
            ToClient::StartEventProcessor(_) => (self.is_running, self.avoided) = (true, Vec::new()),
            ToClient::ReleaseSegment(it) => self.avoided.push(it.segment_identifier),
            ToClient::SplitEventProcessorSegment(it) => {
                let (id, (size, owner)) = (it.segment_identifier, rows[&it.segment_identifier]);
                rows.extend([(id, (2 * size, owner)), (id + size, (2 * size, None))]);
            }
            ToClient::MergeEventProcessorSegment(it) => {
                let (id, half) = (it.segment_identifier, rows[&it.segment_identifier].0 / 2);
                if [id, id ^ half].iter().any(|id| rows[id].1.is_some_and(|owner| owner != self.name)) {
                    return false;
                }
                rows.remove(&(id | half));
                rows.insert(id & !half, (half, Some(self.name)));
            }
            _ => return false,
        }
        true
    }
}
