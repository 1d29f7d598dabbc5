//! A queue of texts that takes one allocation, however many texts there are.

use alloc::string::String;
use core::iter;

/// The bytes of removed texts up to which the others are not moved.
const REMOVED_BYTES_MIN: usize = 4 << 10;
/// The bits of a length in each of its digits, which are ASCII characters.
const DIGIT_BITS: u32 = 6;
/// The bit of a digit that another one follows.
const MORE: u8 = 1 << DIGIT_BITS;

/// Texts, of which the first ones can be removed. An offset counts the bytes since the first text that was ever added.
#[derive(Clone, Debug, Default)]
pub(super) struct TextQueue {
    /// All texts, each after its length, and perhaps removed ones before them.
    joined: String,
    /// The offset of `joined`.
    origin: u64,
}

impl TextQueue {
    /// Returns the offset of the next text.
    pub(super) const fn end(&self) -> u64 {
        self.origin + self.joined.len() as u64
    }

    #[inline]
    pub(super) fn push(&mut self, text: &str) {
        let mut len = text.len();
        while len >= usize::from(MORE) {
            self.joined.push(char::from((len as u8 % MORE) | MORE));
            len >>= DIGIT_BITS;
        }
        self.joined.push(char::from(len as u8 % MORE));
        self.joined.push_str(text);
    }

    /// Returns the texts from the one at this offset on, which is not removed.
    pub(super) fn starting_at(&self, offset: u64) -> impl Iterator<Item = &str> + Clone {
        let mut at = self.place(offset);
        iter::from_fn(move || {
            let (mut len, mut shift) = (0, 0);
            loop {
                let digit = *self.joined.as_bytes().get(at)?;
                (len, shift, at) = (len | usize::from(digit % MORE) << shift, shift + DIGIT_BITS, at + 1);
                if digit < MORE {
                    at += len;
                    return Some(&self.joined[at - len..at]);
                }
            }
        })
    }

    /// Removes the texts before the one at this offset.
    #[inline]
    pub(super) fn remove_before(&mut self, offset: u64) {
        let removed = self.place(offset);
        // Seldom, so that each byte is moved once on average.
        if removed > REMOVED_BYTES_MIN.max(self.joined.len() / 2) {
            self.joined.drain(..removed);
            self.origin = offset;
            // There may be many contexts, and those that were busy must not keep their memory.
            self.joined.shrink_to(4 * self.joined.len());
        }
    }

    const fn place(&self, offset: u64) -> usize {
        (offset - self.origin) as usize
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use alloc::{format, vec::Vec};

    #[test]
    fn texts_are_kept_while_others_are_removed() {
        let (mut texts, mut offsets) = (TextQueue::default(), Vec::new());
        let text = |nth: usize| "ä".repeat(nth % 50) + &format!("{nth}");
        let mut first = 0;
        for nth in 0..20_000 {
            offsets.push(texts.end());
            texts.push(&text(nth));
            if nth >= 100 {
                first += nth % 3;
                texts.remove_before(offsets[first]);
            }
            assert!(texts.starting_at(offsets[first]).eq((first..=nth).map(text)));
        }
        assert!(texts.joined.len() < 4 * REMOVED_BYTES_MIN, "removed texts are forgotten");
    }

    #[test]
    fn lengths_with_any_number_of_digits_are_kept() {
        let mut texts = TextQueue::default();
        let all = [0, 1, 63, 64, 65, 0, 4_095, 4_096, 262_143, 262_144, 0].map(|len| "@".repeat(len));
        all.iter().for_each(|text| texts.push(text));
        assert!(texts.starting_at(0).eq(&all));
    }

    #[test]
    fn p10_the_memory_of_removed_texts_is_returned() {
        let mut texts = TextQueue::default();
        let push = |_| (texts.end(), texts.push("a text of some length")).0;
        let offsets: Vec<u64> = (0..100_000).map(push).collect();
        offsets.iter().for_each(|offset| texts.remove_before(*offset));
        assert!(texts.starting_at(offsets[99_999]).eq(["a text of some length"]));
        assert!(texts.joined.capacity() < 16 * REMOVED_BYTES_MIN, "{}", texts.joined.capacity());
    }
}
