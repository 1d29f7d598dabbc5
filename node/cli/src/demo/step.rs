//! The steps of the demo, and which of them fit into a time.

use std::time::Duration;

/// A step of the story.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Step {
    Share,
    BackOff,
    Reassign,
    Kill,
    Join,
    Check,
}

impl Step {
    pub(super) const fn name(self) -> &'static str {
        ["share", "back-off", "reassign", "kill", "join", "check"][self as usize]
    }

    pub(super) const fn caption(self) -> &'static str {
        match self {
            Self::Share => "Three nodes share the segments of one processor.",
            Self::BackOff => "One key fails, and backs off for 1, 2 and 4 s while the others flow.",
            Self::Reassign => "One node's handler breaks, and its segments are reassigned.",
            Self::Kill => "The leader is killed. The others elect one and take its segments.",
            Self::Join => "The handler turns slow, and a fourth node joins to raise the rate.",
            Self::Check => "The totals are checked: nothing lost, stored twice or out of order.",
        }
    }
}

/// Returns the steps before the check that fit into a time. A kill is worth the most.
pub(super) fn steps_within(time: Option<Duration>) -> Vec<Step> {
    let needs = [(Step::Share, 0), (Step::Kill, 5), (Step::BackOff, 15), (Step::Join, 20), (Step::Reassign, 18)];
    let mut left = time.map_or(u64::MAX, |time| time.as_secs());
    let fits = |(step, seconds): (Step, u64)| (left >= seconds).then(|| left -= seconds).map(|()| step);
    let mut steps: Vec<Step> = needs.into_iter().filter_map(fits).collect();
    steps.sort_unstable();
    steps
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_short_run_has_the_steps_that_fit() {
        let steps = |seconds: Option<u64>| {
            steps_within(seconds.map(Duration::from_secs)).into_iter().map(Step::name).collect::<Vec<_>>().join(" ")
        };
        let all = "share back-off reassign kill join";
        let expected = ["share", "share kill", "share back-off kill", "share back-off kill join", all, all];
        assert_eq!([Some(1), Some(10), Some(30), Some(40), Some(60), None].map(steps), expected);
    }
}
