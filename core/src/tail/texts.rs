//! A queue of texts that takes two allocations, however many texts there are.

use alloc::{collections::VecDeque, string::String};

/// The bytes of removed texts up to which the others are not moved.
const REMOVED_BYTES_MIN: usize = 4 << 10;

/// Texts, of which the first ones can be removed.
#[derive(Clone, Debug, Default)]
pub(super) struct TextQueue {
    /// All texts, one after the other, and perhaps removed ones before them.
    joined: String,
    /// The end of each text, in bytes since the first text that was ever added.
    ends: VecDeque<u64>,
    /// The start of the first text.
    start: u64,
    /// The start of `joined`.
    origin: u64,
}

impl TextQueue {
    #[cfg(test)]
    fn len(&self) -> usize {
        self.ends.len()
    }

    #[inline]
    pub(super) fn push(&mut self, text: &str) {
        self.joined.push_str(text);
        self.ends.push_back(self.origin + self.joined.len() as u64);
    }

    /// Returns a text that exists.
    pub(super) fn get(&self, nth: usize) -> &str {
        let start = nth.checked_sub(1).map_or(self.start, |before| self.ends[before]);
        &self.joined[self.place(start)..self.place(self.ends[nth])]
    }

    /// Removes the first texts.
    pub(super) fn remove(&mut self, count: usize) {
        let Some(last) = count.checked_sub(1) else { return };
        self.start = self.ends[last];
        self.ends.drain(..count);
        let removed = self.place(self.start);
        // Seldom, so that each byte is moved once on average.
        if removed > REMOVED_BYTES_MIN.max(self.joined.len() / 2) {
            self.joined.drain(..removed);
            self.origin = self.start;
            // There may be many contexts, and those that were busy must not keep their memory.
            self.joined.shrink_to(4 * self.joined.len());
            self.ends.shrink_to(4 * self.ends.len());
        }
    }

    fn place(&self, end: u64) -> usize {
        (end - self.origin) as usize
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use alloc::format;

    #[test]
    fn texts_are_kept_while_others_are_removed() {
        let mut texts = TextQueue::default();
        let text = |nth: usize| "ä".repeat(nth % 50) + &format!("{nth}");
        let mut first = 0;
        for nth in 0..20_000 {
            texts.push(&text(nth));
            if nth >= 100 {
                texts.remove(nth % 3);
                first += nth % 3;
            }
            assert_eq!((texts.len(), texts.get(texts.len() - 1)), (nth + 1 - first, &*text(nth)));
            assert_eq!(texts.get(0), text(first));
        }
        assert!(texts.joined.len() < 4 * REMOVED_BYTES_MIN, "removed texts are forgotten");
    }

    #[test]
    fn p10_the_memory_of_removed_texts_is_returned() {
        let mut texts = TextQueue::default();
        (0..100_000).for_each(|_| texts.push("a text of some length"));
        while texts.len() > 1 {
            texts.remove(1);
        }
        assert_eq!(texts.get(0), "a text of some length");
        let memory = texts.joined.capacity() + 8 * texts.ends.capacity();
        assert!(memory < 16 * REMOVED_BYTES_MIN, "{memory}");
    }
}
