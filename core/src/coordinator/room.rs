//! The room that is left in one progress, so that no command is too large for an entry.

use alloc::{collections::VecDeque, vec::Vec};

use super::Bounds;
use crate::command::{DEAD_LETTER_BYTES_MAX, DeadLetterMove, PROGRESS_HEAD_BYTES, TOKEN_BYTES_MAX};

/// The share of the room that is reserved for dead letters lent to this node, whatever its own segments need.
const LENT_SHARE: usize = 4;

/// The room for dead letters, or for emitted events, that is left.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Room {
    bytes: usize,
    dead_letters: usize,
}

impl Room {
    /// Returns the room of one progress: for the node's own segments, and for what is lent to it.
    pub(super) fn of(bounds: Bounds) -> (Self, Self) {
        let Bounds { progress_bytes_max: bytes, progress_dead_letters_max: dead_letters, .. } = bounds;
        let lent = Self { bytes: (bytes / LENT_SHARE).max(1), dead_letters: (dead_letters / LENT_SHARE).max(1) };
        (Self { bytes: bytes - bytes / LENT_SHARE, dead_letters: dead_letters - dead_letters / LENT_SHARE }, lent)
    }

    /// Moves dead letters over from the front, in order, while there is room. Returns whether all of them were moved.
    /// The last one may exceed the room: a single dead letter always has a place.
    pub(super) fn fill(&mut self, from: &mut VecDeque<DeadLetterMove>, to: &mut Vec<DeadLetterMove>) -> bool {
        while self.is_left() {
            let Some(dead_letter) = from.pop_front() else { return true };
            self.take(dead_letter.bytes());
            to.push(dead_letter);
        }
        from.is_empty()
    }

    /// Returns the room for emitted events.
    pub(super) const fn for_emissions(bounds: Bounds) -> Self {
        Self { bytes: bounds.emitted_bytes_max, dead_letters: bounds.emissions_max }
    }

    /// Returns whether there is room for one more, whatever its size.
    pub(super) const fn is_left(&self) -> bool {
        self.bytes > 0 && self.dead_letters > 0
    }

    /// Takes the room of one, which has this size.
    pub(super) const fn take(&mut self, bytes: usize) {
        self.bytes = self.bytes.saturating_sub(bytes);
        self.dead_letters -= 1;
    }
}

impl Bounds {
    /// Returns how many bytes a progress made within these bounds takes at most.
    #[must_use]
    pub const fn progress_bytes_max(&self) -> usize {
        let tokens = self.progress_tokens_max * TOKEN_BYTES_MAX;
        PROGRESS_HEAD_BYTES + tokens + self.progress_bytes_max + 2 * DEAD_LETTER_BYTES_MAX
    }
}
