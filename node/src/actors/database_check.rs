//! Compares the checkpoints in a program's database with the log as soon as this node owns segments. Handlers do so
//! with their first event, but after a restore there may be none for long, and a token beyond the head would go
//! unreported.

use std::sync::{Arc, OnceLock};

use evener_core::{
    coordinator::{Input, ProcessorView},
    id::{Epoch, ProcessorId},
    segment::Segment,
};
use ractor::ActorRef;
use tokio_util::task::AbortOnDropHandle;

use super::{NodeServices, coordinator_message::CoordinatorMessage};
use crate::handler::Runner;

/// The check of one processor on this node.
#[derive(Default)]
pub(super) struct DatabaseCheck {
    /// The latest claim of this node when the check began, and its task.
    latest: Option<(Epoch, AbortOnDropHandle<()>)>,
    /// Set once the database is known to match the log, which it then does as long as the log exists.
    matches: Arc<OnceLock<()>>,
}

impl DatabaseCheck {
    /// Starts a check if the view has a new claim. The coordinator is informed of each part that is beyond the head.
    pub(super) fn update(
        &mut self,
        services: &Arc<NodeServices>,
        (id, view): (ProcessorId, &ProcessorView),
        runner: &dyn Runner,
        coordinator: &ActorRef<CoordinatorMessage>,
    ) {
        if self.matches.get().is_some() {
            return;
        }
        let is_new = |epoch: &Epoch| self.latest.as_ref().is_none_or(|(checked, _)| checked < epoch);
        let Some(epoch) = view.segments.values().map(|segment| segment.epoch).max().filter(is_new) else { return };
        let checkpoint = services.checkpoint(view.definition.name.as_str().into(), id, Segment::ROOT, epoch);
        let (tables, matches, coordinator) = (runner.tables(), self.matches.clone(), coordinator.clone());
        let check = async move {
            let found = match tables.await {
                Some(tables) => checkpoint.beyond_head(&*tables).await,
                None => Some(Vec::new()),
            };
            // If the database cannot be used, the next handler reports that.
            let Some(found) = found else { return };
            if found.is_empty() {
                let _ = matches.set(());
            }
            for (part, cause) in found {
                let _ = coordinator.cast(CoordinatorMessage::Input(Input::Unable { part, epoch, cause }));
            }
        };
        self.latest = Some((epoch, AbortOnDropHandle::new(tokio::spawn(check))));
    }
}
