//! The handle on a processor that runs in this program.

use std::{fmt, sync::Arc, time::Duration};

use evener_api::internal::{RETRIES_POLL, TimeRange, check_promotion, reset_change, reset_needs_hook, reset_target};
use evener_core::{
    command::{Change, DeadLetterChange, Selection},
    common::SegmentId,
    processor::{Processor, dead_letter::Unfinished, replay::ResetTo},
    state::State,
};
use evener_server::internal::dead_letters_of;
use tokio::time::sleep;
use tokio_util::{sync::CancellationToken, task::AbortOnDropHandle};

use super::{
    session::Sessions,
    table::{BEYOND, Table},
};
use crate::{
    api::DeadLetter,
    cloudevent::rfc3339,
    codes,
    error::ApiError,
    model::{
        promotion::Promotion,
        reset::{ResetOptions, ResetRequest, ResetTarget, not_cleared},
    },
    stores::database::page,
};

/// How often [`RunningProcessor::caught_up`] looks at the progress, which has no notifications.
const POLL_DELAY: Duration = Duration::from_millis(20);

/// A processor that runs on the store in a database. If it is dropped, its handlers are cancelled, and other
/// programs take over after the lease.
#[must_use = "dropping this ends the processor"]
pub struct RunningProcessor {
    table: Arc<Table>,
    /// Whether it has a `Checkpoint`, and no hook that clears its tables.
    lacks_hook: bool,
    stop: CancellationToken,
    task: AbortOnDropHandle<()>,
}

impl RunningProcessor {
    pub(super) fn start(sessions: Sessions) -> Self {
        let (table, stop) = (sessions.table.clone(), CancellationToken::new());
        let lacks_hook = sessions.runner.clears_tables() == Some(false);
        let task = AbortOnDropHandle::new(tokio::spawn(sessions.run(stop.clone())));
        Self { table, lacks_hook, stop, task }
    }

    /// Stops the processor in this program: running handlers have 5 s to finish, and other programs take over at once.
    pub async fn stop(self) {
        self.stop.cancel();
        let _ = self.task.await;
    }

    /// Waits until the processor has handled or skipped every event that is stored now, in whichever program, which
    /// includes retries. It waits indefinitely if the processor is paused, stalled, or replaced by another version:
    /// wrap it in `tokio::time::timeout` if that can happen.
    ///
    /// # Errors
    /// `EV0608` if one of the events is in a dead sequence. Also if the database cannot be used.
    pub async fn caught_up(&self) -> Result<(), ApiError> {
        let (database, definition) = (&*self.table.database, &self.table.definition);
        let head = page::head(database, definition.context).await?;
        loop {
            while database.passed(&definition.name, true).await?.ok_or_else(deleted)? < head {
                sleep(POLL_DELAY).await;
            }
            let is_done = |processor: &Processor| match processor.unfinished_before(head) {
                Some(Unfinished::Dead(count, cause)) => {
                    crate::api::CaughtUpState::dead(&definition.name, count, cause).is_done()
                }
                unfinished => Ok(unfinished.is_none()),
            };
            if self.look(is_done).await?? {
                return Ok(());
            }
            sleep(RETRIES_POLL).await;
        }
    }

    /// Makes the processor handle events again, or skip some: see [`ResetRequest`]. Returns by how many positions it
    /// moves. The reset takes effect once running handlers have ended, which [`caught_up`](Self::caught_up) waits for
    /// too. Its hooks run as on a node.
    ///
    /// # Errors
    /// If there is no such position, or the database cannot be used. `EV0314` if the processor has a `Checkpoint` and
    /// no `before_replay` hook, without [`ResetOptions::tables_cleared`].
    pub async fn reset(&self, request: ResetRequest) -> Result<u64, ApiError> {
        self.reset_with(request, ResetOptions::default()).await
    }

    /// Does what [`reset`](Self::reset) does, with options.
    ///
    /// # Errors
    /// The same as [`reset`](Self::reset).
    pub async fn reset_with(&self, request: ResetRequest, options: ResetOptions) -> Result<u64, ApiError> {
        let definition = &self.table.definition;
        let to = match reset_target(&request.to, options)? {
            ResetTarget::Known(to) => to,
            ResetTarget::At(time) => {
                ResetTo::At(page::position_at(&*self.table.database, definition.context, time).await?)
            }
            ResetTarget::ProducedAt(time) => {
                let database = &*self.table.database;
                let fetch = |rest| async move { page::read(database, &rest).await };
                ResetTo::At(TimeRange::first_since(&time, definition, fetch).await?)
            }
        };
        let reset = |name: String, state: &State| {
            if self.lacks_hook && reset_needs_hook(options, state, self.table.id, to) {
                return Err(not_cleared(&name, "its program has no hook that clears them before the replay"));
            }
            let role = state.processors.get(&self.table.id).map(|processor| processor.role).unwrap_or_default();
            reset_change(request, options, name, role, to)
        };
        self.change_by(reset).await
    }

    /// Returns how many events its handlers in this program have emitted in a replay, and that were dropped.
    #[must_use]
    pub fn emits_dropped(&self) -> u64 {
        self.table.emits_dropped.get()
    }

    /// Pauses the processor in all programs, or resumes it. Other programs learn of that a moment later.
    ///
    /// # Errors
    /// If the database cannot be used.
    pub async fn set_paused(&self, paused: bool) -> Result<(), ApiError> {
        self.change(|name| Change::Pause(name, paused)).await.map(drop)
    }

    /// Splits a segment in two. If none is given, it is the one that covers the most keys, and of these the one that is
    /// furthest behind. Returns how many segments will be split: the program that owns it first lets its running
    /// handlers finish.
    ///
    /// # Errors
    /// If the segment cannot be split, or the database cannot be used.
    pub async fn split(&self, segment: Option<SegmentId>) -> Result<u64, ApiError> {
        self.change(|name| Change::Split(name, segment)).await
    }

    /// Merges a segment with its sibling, the other half of the segment that was split. If none is given, it is the
    /// pair that covers the fewest keys. Returns how many pairs will be merged: the programs that own them first let
    /// their running handlers finish.
    ///
    /// # Errors
    /// If the segment cannot be merged, or the database cannot be used.
    pub async fn merge(&self, segment: Option<SegmentId>) -> Result<u64, ApiError> {
        self.change(|name| Change::Merge(name, segment)).await
    }

    /// Replaces the current version with another one, once that version has caught up: by default with this one, or
    /// with the latest one if this is the current version. The previous version keeps its progress, so that it can be
    /// promoted again.
    ///
    /// # Errors
    /// If there is no such version, the current one has set events aside, the other one has dead events that the
    /// current one has handled, or the database cannot be used.
    pub async fn promote(&self, promotion: Promotion) -> Result<u64, ApiError> {
        let promote = |name: String, state: &State| {
            check_promotion(promotion, state, &name).map(|()| Change::Promote(name, promotion.into()))
        };
        self.change_by(promote).await
    }

    /// Returns the sequences that are set aside, with their events and causes.
    ///
    /// # Errors
    /// If the database cannot be used.
    pub async fn dead_letters(&self) -> Result<Vec<DeadLetter>, ApiError> {
        self.look(|processor| dead_letters_of(processor, None, rfc3339, |node| format!("program {node}"))).await
    }

    /// Reads the processor as the database has it now.
    async fn look<T>(&self, at: impl FnOnce(&Processor) -> T) -> Result<T, ApiError> {
        let change = self.table.begin().await?;
        change.transaction.release().await?;
        change.state.processors.get(&self.table.id).map(at).ok_or_else(deleted)
    }

    /// Retries set-aside sequences now, and counts their attempts from 1 again. Returns how many.
    /// [`sequence`](crate::node::sequence) and [`caused_by`](crate::node::caused_by) select some.
    ///
    /// # Errors
    /// If there is no such sequence, or the database cannot be used.
    pub async fn retry(&self, which: Selection) -> Result<u64, ApiError> {
        self.change(|name| Change::DeadLetters(name, which, DeadLetterChange::Retry)).await
    }

    /// Skips the event that fails in each of these sequences. Returns how many.
    ///
    /// # Errors
    /// If there is no such sequence, or the database cannot be used.
    pub async fn skip(&self, which: Selection) -> Result<u64, ApiError> {
        self.change(|name| Change::DeadLetters(name, which, DeadLetterChange::Skip)).await
    }

    /// Makes a change of the processor with this name, which may refer to the head; returns how much it changed.
    async fn change(&self, change: impl FnOnce(String) -> Change) -> Result<u64, ApiError> {
        self.change_by(|name, _| Ok(change(name))).await
    }

    /// Makes a change that depends on the state.
    async fn change_by(
        &self,
        change: impl FnOnce(String, &State) -> Result<Change, ApiError>,
    ) -> Result<u64, ApiError> {
        let mut transaction = self.table.begin().await?;
        // Read once no progress is recorded any more: otherwise the segments might be beyond it, and a reset to the
        // head would be a replay.
        let head = transaction.transaction.events().head(self.table.definition.context).await?;
        transaction.set_head(head);
        // The plain name means the version in place, which may be another one.
        let processor = transaction.state.processors.get(&self.table.id);
        let name = processor.map(|processor| transaction.state.address(processor)).ok_or_else(deleted)?;
        let count = transaction.operate(change(name, &transaction.state)?)?;
        transaction.set_head(BEYOND);
        transaction.commit().await?;
        Ok(count)
    }
}

fn deleted() -> ApiError {
    ApiError::new(&codes::UNKNOWN_PROCESSOR, "the processor was deleted")
}

impl fmt::Debug for RunningProcessor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RunningProcessor").field("name", &self.table.definition.name).finish_non_exhaustive()
    }
}
