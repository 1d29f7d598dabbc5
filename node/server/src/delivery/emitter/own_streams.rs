//! A node's part in process managers: it names their streams, and keeps the rule of [`unstored`].

use std::{sync::Arc, time::Duration};

use evener_api::internal::OwnStreams;
use evener_core::{
    common::{Epoch, SegmentId},
    delivery::unstored,
    effects::process,
    processor::{Sequencing, version::split},
    segment_worker::{Input, Ran, Work},
};
use tokio::time::{Instant, sleep_until, timeout_at};

use super::HandlingNode;
use crate::event::LogEvent;

/// How long a run waits before it ends empty, and is begun again. The log may refuse emissions for any time, and the
/// segment worker must still be able to pause or drain.
const RUN_WAIT_MAX: Duration = Duration::from_millis(100);

impl HandlingNode {
    /// Names the streams for the events of a policy, or for the dead letters of a sequence, if the runner needs them.
    /// All versions of a processor share them, because the next one continues where the previous one has ended.
    pub(crate) fn name_own_streams(&mut self, policy: &Sequencing, sequence: Option<&str>) {
        if !self.runner.has_own_streams() {
            return;
        }
        let context = self.services.look(|state, _| state.context_name(state.emits_to(self.processor_id)));
        let prefix = process::prefix(split(&self.processor).0, &self.component);
        let (policy, sequence) = (policy.clone(), sequence.map(String::from));
        self.own_streams = Some(Arc::new(OwnStreams { context, prefix, policy, sequence }));
    }

    /// Shortens a run so that each event finds the state of its sequence in the log. Returns the function that must get
    /// its results before the next run begins.
    pub(crate) fn order_run(
        &mut self,
        (segment, epoch): (SegmentId, Epoch),
        works: &mut Vec<Work<Arc<LogEvent>>>,
    ) -> Option<impl Fn(&Input<Arc<LogEvent>>) + Send + Sync + use<>> {
        self.own_streams.as_ref()?;
        let (services, processor) = (self.services.clone(), self.processor_id);
        let (count, awaited) = services.look(|state, _| services.unstored.lock().run(state, processor, works));
        works.truncate(count);
        self.awaited = awaited;
        let sequences: Vec<_> = works.iter().map(|work| (work.position, work.hash)).collect();
        Some(move |ran: &Input<Arc<LogEvent>>| {
            let Input::Ran(Ran { emitted, .. }) = ran.result() else { return };
            let claim = (services.me(), segment, epoch);
            let has_emitted = |position| emitted.iter().any(|(cause, _)| *cause == position);
            services.look(|state, _| {
                for (position, sequence) in sequences.iter().copied().filter(|(position, _)| has_emitted(*position)) {
                    services.unstored.lock().add(state, sequence, unstored::Cause { processor, claim, position });
                }
            });
        })
    }

    /// Waits a moment for the log to get what was emitted for an event, and returns whether it has.
    pub(super) async fn becomes_settled(&self, cause: &unstored::Cause) -> bool {
        let (mut applied, deadline) = (self.services.applied(), Instant::now() + RUN_WAIT_MAX);
        while let Some(index) = self.services.look(|state, index| (!cause.is_settled(state)).then_some(index)) {
            let has_advanced =
                timeout_at(deadline, applied.wait_for(|it| it.index > index)).await.is_ok_and(|it| it.is_ok());
            if !has_advanced {
                sleep_until(deadline).await;
                return false;
            }
        }
        true
    }
}
