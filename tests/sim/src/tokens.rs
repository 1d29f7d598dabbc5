//! An administrator who creates and revokes tokens during the faults. A revoked token must never be valid again.

use std::time::Duration;

use evener_core::{
    access::{AccessChange, AccessRefusal, AccessToken, Grant},
    command::{Command, Outcome, RefusalReason},
    common::Timestamp,
};
use tokio::time::sleep;

use super::{client::RunContext, sim_rng::SimRng};

/// Creates a token, revokes it and repeats its creation, until the run stops. All tokens have the same name, so one
/// that came back would also block the next.
pub(super) async fn run(context: RunContext, mut rng: SimRng) {
    let (name, grant) = ("shop".into(), Grant::admin());
    let token = AccessToken { name, grant, rate: None, created: Timestamp(0), expires: None };
    for hash in (0..=u8::MAX).map(|nth| [nth; 32]) {
        let create = AccessChange::CreateToken(hash, token.clone());
        for (change, is_late) in [(&create, false), (&AccessChange::RevokeToken(hash), false), (&create, true)] {
            let Some(outcome) = propose(&context, &mut rng, change).await else { return };
            match outcome {
                Outcome::Changed(_) if !is_late => {}
                Outcome::Refused(RefusalReason::Access(AccessRefusal::Revoked)) if is_late => {}
                outcome => panic!("{change:?} had the outcome {outcome:?}"),
            }
        }
    }
}

/// Proposes a change at random nodes until it has an outcome, or the run stops.
async fn propose(context: &RunContext, rng: &mut SimRng, change: &AccessChange) -> Option<Outcome> {
    while !context.stop.is_cancelled() {
        sleep(rng.time(Duration::from_millis(200), Duration::from_secs(1))).await;
        let Some(process) = rng.pick(&context.machines).process() else { continue };
        let proposed = process.cluster.propose(Command::Access(change.clone()));
        if let Some(Ok(outcome)) = process.killed.run_until_cancelled(proposed).await {
            return Some(outcome);
        }
    }
    None
}
