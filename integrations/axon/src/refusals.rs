//! The calls that were refused. Most applications only log that and report themselves as healthy, so a refusal becomes
//! a finding.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use evener::integration::gateway::RefusedCall;
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::bounds::shortened;

/// How long a refusal is reported. Clients that keep trying do so at least once a minute.
const REPORT_TIME: Duration = Duration::from_secs(600);
/// The most refusals that are kept.
const REFUSALS_MAX: usize = 64;

/// See the [module](self). Clones share them.
#[derive(Clone, Default)]
pub(crate) struct Refusals(Arc<Mutex<Known>>);

#[derive(Default)]
struct Known {
    /// The application of each connection that has a control stream.
    applications: BTreeMap<u64, String>,
    /// Each with its connection and its time, the oldest first.
    refusals: Vec<(u64, Instant, RefusedCall)>,
}

/// Keeps the application of a connection known.
pub(crate) struct Registration(Refusals, u64);

impl Refusals {
    /// Names the application of a connection, whose first calls may have overtaken its registration.
    pub(crate) fn register(&self, connection: u64, application: &str) -> Registration {
        let (mut known, application) = (self.0.lock(), shortened(application));
        let earlier = known.refusals.iter_mut().filter(|(of, ..)| *of == connection);
        earlier.for_each(|(.., refusal)| refusal.application.clone_from(&application));
        known.applications.insert(connection, application);
        Registration(self.clone(), connection)
    }

    pub(crate) fn record(&self, connection: u64, call: &str, why: &str) {
        let (mut known, mut refusal) = (self.0.lock(), RefusedCall::default());
        refusal.application = known.applications.get(&connection).cloned().unwrap_or_default();
        (refusal.call, refusal.why) = (shortened(call), shortened(why));
        let count = known.refusals.len();
        known.refusals.retain(|(.., it)| (&it.application, &it.call) != (&refusal.application, &refusal.call));
        if known.refusals.len() == REFUSALS_MAX {
            known.refusals.remove(0);
        } else if known.refusals.len() == count {
            let RefusedCall { application, call, why, .. } = &refusal;
            tracing::warn!(application, call, why, "a call of an Axon application was refused");
        }
        known.refusals.push((connection, Instant::now(), refusal));
    }

    /// Forgets the refusals of a call, because it has succeeded for the application of this connection.
    pub(crate) fn clear(&self, connection: u64, call: &str) {
        let Known { applications, refusals } = &mut *self.0.lock();
        let (application, call) = (applications.get(&connection), shortened(call));
        refusals.retain(|(.., it)| it.call != call || application.is_some_and(|own| *own != it.application));
    }

    pub(crate) fn recent(&self) -> Vec<RefusedCall> {
        let mut known = self.0.lock();
        known.refusals.retain(|(_, at, _)| at.elapsed() < REPORT_TIME);
        known.refusals.iter().map(|(.., refusal)| refusal.clone()).collect()
    }
}

impl Drop for Registration {
    fn drop(&mut self) {
        self.0.0.lock().applications.remove(&self.1);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn p10_refusals_are_bounded_in_number_and_time() {
        let refusals = Refusals::default();
        (0..2 * REFUSALS_MAX).for_each(|nth| refusals.record(1, &nth.to_string(), "why"));
        let _registration = refusals.register(1, "bank");
        let named = refusals.recent().into_iter().filter(|it| it.application == "bank");
        assert_eq!(named.count(), REFUSALS_MAX);
        tokio::time::advance(REPORT_TIME).await;
        assert_eq!(refusals.recent(), []);
    }
}
