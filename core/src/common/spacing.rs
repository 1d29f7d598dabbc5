//! Whether the leader waits before its next round of entries, so that more appends share one round of consensus.
//!
//! Waiting gains nothing if no other append arrives meanwhile, as when one writer waits for each answer. After such a
//! wait, some rounds are sent at once, and twice as many after each further one.

/// The most rounds between two waits that gain nothing.
const EXEMPT_ROUNDS_MAX: u32 = 1_024;

/// What the last waits have gained.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Spacing {
    /// The rounds that are yet to be sent at once.
    exempt: u32,
    /// How many that will be if the next wait gains nothing.
    next_exempt: u32,
}

impl Spacing {
    /// Returns whether a round that is early waits.
    pub const fn waits(&mut self) -> bool {
        let waits = self.exempt == 0;
        self.exempt = self.exempt.saturating_sub(1);
        waits
    }

    /// Records whether more proposals have arrived during a wait.
    pub fn on_waited(&mut self, has_gained: bool) {
        let next_exempt = (2 * self.next_exempt).clamp(1, EXEMPT_ROUNDS_MAX);
        *self = if has_gained { Self::default() } else { Self { exempt: self.next_exempt, next_exempt } };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn waits(spacing: &mut Spacing, rounds: usize, has_gained: bool) -> usize {
        let mut waits = 0;
        for _ in 0..rounds {
            if spacing.waits() {
                spacing.on_waited(has_gained);
                waits += 1;
            }
        }
        waits
    }

    #[test]
    fn a_lone_writer_rarely_waits_and_independent_ones_do_again() {
        let mut spacing = Spacing::default();
        assert_eq!(waits(&mut spacing, 100, true), 100);
        assert!(waits(&mut spacing, 10_000, false) <= 21);
        assert!(waits(&mut spacing, 2_000, true) >= 2_000 - EXEMPT_ROUNDS_MAX as usize);
    }
}
