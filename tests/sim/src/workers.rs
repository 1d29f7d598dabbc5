//! Two workers of a remote processor. Each is connected to one node at a time, as behind a load balancer. It is slow,
//! hangs beyond its deadline, or leaves with unanswered events, and then connects to another node. The segments must
//! follow the workers, and every event must be handled in order. If the processor is automatic, they have instance
//! numbers and take runs, like the clients.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use evener::handler::Delivery;
use evener_core::{
    command::{Change, DeadLetterChange, Selection},
    processor::{Definition, Handler},
};
use parking_lot::Mutex;
use tokio::time::sleep;

use super::{
    behaviour,
    client::RunContext,
    counts::Counts,
    fault_kind::FaultKind,
    handlers::{self, HandlerContext},
    machine::Process,
    operators,
    sim_rng::SimRng,
};

/// The time for which a node waits for a worker's answer.
pub(super) const ANSWER_WAIT: Duration = Duration::from_secs(2);
pub(super) const PROCESSOR: &str = "remote";

pub(super) fn definition() -> Definition {
    Definition { handler: Handler::Remote, ..handlers::definition(PROCESSOR) }
}

/// The workers of a run. Clones refer to the same ones.
#[derive(Clone)]
pub(super) struct Workers {
    pub run: RunContext,
    pub handlers: HandlerContext,
    /// The faults that hit a delivery, counted once per connection.
    pub effective_faults: Arc<Mutex<Counts<FaultKind>>>,
}

impl Workers {
    /// Creates the processor and starts its workers. Returns when their faults have ended.
    pub(super) async fn start(self, seed: u64) {
        let mut rng = SimRng::new(seed).derive("workers");
        operators::propose(&self.run, &mut rng, Change::Create(Box::new(definition())), u64::MAX).await;
        for (name, instance) in [("first", 1), ("second", 2)] {
            tokio::spawn(self.clone().work(self.run.is_automatic.then_some(instance), rng.derive(name)));
        }
        self.run.stop.cancelled().await;
        sleep(ANSWER_WAIT).await;
        // The faults may have used up the attempts of an event.
        let retry = Change::DeadLetters(PROCESSOR.into(), Selection::All, DeadLetterChange::Retry);
        operators::propose(&self.run, &mut rng, retry, u64::MAX).await;
    }

    async fn work(self, instance: Option<u32>, mut rng: SimRng) {
        loop {
            sleep(Duration::from_millis(100)).await;
            if let Some(process) = rng.pick(&self.run.machines).process() {
                self.connect(&process, instance, &mut rng).await;
            }
        }
    }

    /// Works for one node, until either of them ends the connection.
    async fn connect(&self, process: &Process, instance: Option<u32>, rng: &mut SimRng) {
        let (stay, mut stopped) = (rng.time(Duration::ZERO, ANSWER_WAIT * 4), process.cluster.stopped());
        let mut uncounted = rng.pick(&[None, Some(FaultKind::SlowWorker), Some(FaultKind::HungWorker)]);
        let (fault, running) = (uncounted, &Mutex::new(BTreeSet::new()));
        let handle = |delivery: Delivery| {
            let duration = match fault.filter(|_| !self.run.stop.is_cancelled() && rng.once_in(3)) {
                Some(FaultKind::SlowWorker) => rng.time(ANSWER_WAIT / 20, ANSWER_WAIT / 2),
                Some(_) => rng.time(ANSWER_WAIT, ANSWER_WAIT * 2),
                None => Duration::ZERO,
            };
            uncounted.take_if(|_| !duration.is_zero()).into_iter().for_each(|kind| self.count(kind));
            let duration = duration.max(behaviour::of_stream(&delivery));
            let mut history = self.handlers.history.lock();
            history.abandoned_epochs.extend((duration >= ANSWER_WAIT).then_some(delivery.epoch));
            async move {
                let (began, key) = (self.run.trace.now(), (delivery.stored.position, delivery.attempt, delivery.epoch));
                running.lock().insert(key);
                sleep(duration).await;
                running.lock().remove(&key);
                self.handlers.record(process.cluster.me(), &delivery, began, None, duration >= ANSWER_WAIT);
                evener::handler::Verdict::Handled
            }
        };
        tokio::select! {
            biased;
            () = process.killed.cancelled() => {}
            _ = stopped.wait_for(Option::is_some) => {}
            () = process.settings.remote.work(PROCESSOR, instance, handle) => {}
            // After the faults it stays.
            Some(()) = self.run.stop.run_until_cancelled(sleep(stay)) => if !running.lock().is_empty() {
                self.count(FaultKind::LeavingWorker);
                self.handlers.history.lock().abandoned_epochs.extend(running.lock().iter().map(|(.., epoch)| *epoch));
            }
        }
    }

    fn count(&self, kind: FaultKind) {
        self.run.trace.record(format_args!("{kind:?}"));
        self.effective_faults.lock().add(kind, 1);
    }
}
