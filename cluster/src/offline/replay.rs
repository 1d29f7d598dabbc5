//! Applying a log at rest: the replicated state as of one of its entries, without a node.

use std::{io, ops::Deref};

use evener_core::{
    command::{Entry, Outcome},
    erasure::compaction::Compacted,
    state::State,
};
use evener_store::{
    ApplyResult, Checkpoint, Frame, FrameKind,
    encoding::{codec::EncodedEvent, payload},
    state::baseline::Baseline,
};

use crate::{applied::view::StateView, raft::check_membership};

/// Why a compacted entry cannot be applied.
const COMPACTED: &str = "the entry was compacted, and no intact baseline replaces it";

/// The state after the entries applied so far, as every node has it.
#[derive(Default)]
pub(crate) struct Replay {
    view: StateView,
    /// The entries that its baseline replaces, if it began with one.
    pub replaced: Option<Compacted>,
}

impl From<StateView> for Replay {
    fn from(view: StateView) -> Self {
        Self { view, replaced: None }
    }
}

impl Replay {
    /// Returns one that begins after a baseline, or else with the first entry.
    pub(crate) fn after(baseline: Option<Baseline>) -> io::Result<Self> {
        let Some(baseline) = baseline else { return Ok(Self::default()) };
        Ok(Self {
            view: StateView::recover(&baseline.checkpoint(), check_membership)?,
            replaced: Some(baseline.replaced()),
        })
    }

    /// Applies the next frame.
    ///
    /// # Errors
    ///
    /// Why this build cannot apply it; the state is unchanged then.
    pub(crate) fn apply(&self, frame: &Frame) -> Result<ApplyResult, String> {
        self.apply_with_outcomes(frame).map(|(_, apply_result)| apply_result)
    }

    /// Applies the next frame as [`apply`](Self::apply) does, and also returns the outcomes of its commands.
    pub(crate) fn apply_with_outcomes(&self, frame: &Frame) -> Result<(Vec<Outcome>, ApplyResult), String> {
        let Frame { index, term, payload, .. } = frame;
        match frame.kind {
            FrameKind::Blank => Ok((Vec::new(), self.view.apply_without_commands(*term, *index, None))),
            FrameKind::Membership => {
                check_membership(payload).map_err(|error| error.to_string())?;
                Ok((Vec::new(), self.view.apply_without_commands(*term, *index, Some(payload.clone()))))
            }
            FrameKind::Commands if frame.needs_baseline() => Err(COMPACTED.into()),
            FrameKind::Commands => {
                let entry: Entry<EncodedEvent<'_>> = payload::read_entry(payload).map_err(|error| error.to_string())?;
                Ok(self.view.apply(*term, *index, &entry))
            }
        }
    }

    /// Returns a copy, which can be applied to without an effect on this one.
    pub(crate) fn fork(&self) -> Self {
        Self { view: self.view.fork(), replaced: None }
    }

    /// Returns a checkpoint of the state.
    ///
    /// # Panics
    ///
    /// If nothing was applied.
    pub(crate) fn checkpoint(&self) -> Checkpoint {
        let (_, encode) = self.view.image().expect("the caller has applied an entry");
        encode()
    }

    /// Returns the replicated state.
    pub(crate) fn state(&self) -> impl Deref<Target = State> {
        self.view.state()
    }

    /// Returns whether a checkpoint of the last applied frame has this state.
    pub(crate) fn matches(&self, checkpoint: &Checkpoint) -> bool {
        StateView::recover(checkpoint, check_membership).is_ok_and(|recorded| {
            recorded.last() == self.view.last()
                && recorded.membership() == self.view.membership()
                && recorded.state().without_erasable() == self.view.state().without_erasable()
        })
    }
}
