//! Logs once each time the number of a processor's set-aside sequences nears its limit, reaches it, or drops below it.

use evener_core::{
    common::LimitName,
    processor::{LimitUsage, UsageLevel},
};

/// The level that was logged last.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct LimitWatch(UsageLevel);

impl LimitWatch {
    /// Logs a changed level.
    pub(crate) fn update(&mut self, processor: &str, usage: LimitUsage) {
        let Some(line) = change(&mut self.0, usage.level()) else { return };
        let (LimitUsage { used, max }, limit) = (usage, LimitName::Sequences.name());
        match self.0 {
            UsageLevel::Room => tracing::info!(%processor, limit, used, max, "{line}"),
            UsageLevel::Near | UsageLevel::Full => {
                tracing::warn!(%processor, limit, used, max, "{line}; see `evener dead-letter list {processor}`");
            }
        }
    }
}

/// Stores the new level; returns the line to log if it has changed.
fn change(known: &mut UsageLevel, now: UsageLevel) -> Option<&'static str> {
    if std::mem::replace(known, now) == now {
        return None;
    }
    Some(match now {
        UsageLevel::Room => "the set-aside sequences of a processor are below their limit again",
        UsageLevel::Near => "the set-aside sequences of a processor are nearing their limit, at which segments stall",
        UsageLevel::Full => {
            "the set-aside sequences of a processor have reached their limit: segments stall on \
        further failures"
        }
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_change_of_level_is_logged_once() {
        let mut known = UsageLevel::Room;
        let levels = [
            UsageLevel::Room,
            UsageLevel::Near,
            UsageLevel::Near,
            UsageLevel::Full,
            UsageLevel::Near,
            UsageLevel::Room,
            UsageLevel::Room,
        ];
        let logged = levels.map(|level| change(&mut known, level).is_some());
        assert_eq!(logged, [false, true, false, true, true, true, false]);
    }
}
