//! Compares the checkpoints in a program's database with the log as soon as this node owns segments. Handlers do so
//! with their first event, but after a restore there may be none for long, and a token beyond the head would go
//! unreported.
//!
//! The result is only shown. It is not recorded in the log, since no event is blocked yet, and no other node could do
//! better.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use evener_core::{
    coordinator::{Input, ProcessorView},
    id::{Epoch, ProcessorId},
    segment::Segment,
};
use parking_lot::Mutex;
use ractor::ActorRef;
use tokio::time::sleep;
use tokio_util::task::AbortOnDropHandle;

use super::{NodeServices, coordinator_message::CoordinatorMessage};
use crate::handler::Runner;

/// The time between two checks of a database that is ahead: an operator may replace it.
const CHECK_AGAIN: Duration = Duration::from_secs(10);

/// The check of one processor on this node.
#[derive(Default)]
pub(super) struct DatabaseCheck {
    /// The latest claim of this node when the check began, and its task.
    latest: Option<(Epoch, AbortOnDropHandle<()>)>,
    found: Arc<Mutex<Found>>,
}

/// The result of a check.
#[derive(Default)]
enum Found {
    /// There is none yet.
    #[default]
    Nothing,
    /// The database matches the log, which it then does as long as the log exists.
    Matches,
    /// Some tokens are beyond the head. These are the affected claims of this node, each with the reason to show.
    BeyondHead(BTreeMap<Epoch, String>),
}

impl DatabaseCheck {
    /// Starts a check if the view has a new claim, as after a reset. The coordinator is woken when it has ended.
    pub(super) fn update(
        &mut self,
        services: &Arc<NodeServices>,
        (id, view): (ProcessorId, &ProcessorView),
        runner: &dyn Runner,
        coordinator: &ActorRef<CoordinatorMessage>,
    ) {
        if matches!(*self.found.lock(), Found::Matches) {
            return;
        }
        let is_new = |epoch: &Epoch| self.latest.as_ref().is_none_or(|(checked, _)| checked < epoch);
        let Some(epoch) = view.segments.values().map(|claim| claim.epoch).max().filter(is_new) else { return };
        let claims: Vec<_> = view.segments.values().map(|claim| (claim.segment, claim.epoch)).collect();
        let checkpoint = services.checkpoint(view.definition.name.as_str().into(), id, Segment::ROOT, epoch);
        let (tables, found, coordinator) = (runner.tables(), self.found.clone(), coordinator.clone());
        let check = async move {
            let Some(tables) = tables.await else { return *found.lock() = Found::Matches };
            // If the database cannot be used, the next handler reports that.
            while let Some(parts) = checkpoint.beyond_head(&*tables).await {
                *found.lock() = Found::of(&claims, &parts);
                let _ = coordinator.cast(CoordinatorMessage::Input(Input::Woken));
                if parts.is_empty() {
                    return;
                }
                sleep(CHECK_AGAIN).await;
            }
        };
        self.latest = Some((epoch, AbortOnDropHandle::new(tokio::spawn(check))));
    }

    /// Returns why nothing can be handled under the claim with this epoch, if its token is beyond the head.
    pub(super) fn reason(&self, epoch: Epoch) -> Option<String> {
        match &*self.found.lock() {
            Found::Nothing | Found::Matches => None,
            Found::BeyondHead(claims) => claims.get(&epoch).cloned(),
        }
    }
}

impl Found {
    fn of(claims: &[(Segment, Epoch)], parts: &[(Segment, String)]) -> Self {
        if parts.is_empty() {
            return Self::Matches;
        }
        let affected = claims.iter().filter_map(|(segment, epoch)| {
            let (_, reason) = parts.iter().find(|(part, _)| part.overlaps(*segment))?;
            Some((*epoch, reason.clone()))
        });
        Self::BeyondHead(affected.collect())
    }
}
