//! Appends that are as large as a chunk, so that the entry of each one ends its chunk.

use std::{sync::Arc, time::Duration};

use evener_core::events::{
    DataKind, Event,
    append::{Appended, Request},
};
use tokio::{task::JoinHandle, time::sleep};

use super::FaultInjector;
use crate::{machine::Machine, oracle::Answer};

/// The delay before an append is repeated.
const RETRY_DELAY: Duration = Duration::from_millis(20);

impl FaultInjector {
    /// Appends a chunk's worth through a machine, until that is stored or the machine has no process.
    pub(super) fn fill_chunk(&mut self, machine: &Arc<Machine>) -> JoinHandle<()> {
        let data = format!("\"{}\"", "x".repeat(self.cluster.config.journal.chunk_bytes as usize)).into_bytes();
        let (id, source, kind) = (self.rng.uuid(), "filler".into(), "filled".into());
        let event = Event { id, source, kind, data_kind: DataKind::Json, data, ..Event::default() };
        let request = Request { request: self.rng.uuid(), events: vec![event], ..Request::default() };
        let (machine, history) = (machine.clone(), self.cluster.handler_context.history.clone());
        let call = history.lock().invoked(request.clone());
        tokio::spawn(async move {
            while let Some(process) = machine.process() {
                if let Some(Ok(stored)) = process.killed.run_until_cancelled(process.cluster.append(&request)).await {
                    return history.lock().returned(call, Answer::Stored(Appended { repeated: false, ..stored }));
                }
                sleep(RETRY_DELAY).await;
            }
        })
    }

    /// Fills chunks one after the other, through any of these machines.
    pub(super) async fn fill_chunks(&mut self, machines: &[Arc<Machine>], count: u64) {
        for _ in 0..count {
            let machine = self.rng.pick(machines);
            self.fill_chunk(&machine).await.expect("a panic ends the run");
        }
    }
}
