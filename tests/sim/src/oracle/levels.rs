//! A member gets no command above the feature level of its build, at which it would stop.

use evener_core::{command::Command, common::FeatureLevel};

use super::Violation;

/// Returns the first command in a member's log that its build does not understand.
pub fn check(node: &str, build: FeatureLevel, log: impl IntoIterator<Item = Command>) -> Option<Violation> {
    let needed = |command: &Command| if let Command::RaiseLevel(level) = command { *level } else { command.level() };
    let command = log.into_iter().find(|command| needed(command) > build)?;
    Some(Violation::liveness(format!("{node} has feature level {build}, and its log has {command:?}")))
}

#[cfg(test)]
mod tests {
    use evener_core::command::{Change, Operate};

    use super::*;

    #[test]
    fn a_command_or_a_level_that_a_member_does_not_know_is_found() {
        let operate =
            Operate { operation: Default::default(), principal: None, reason: None, change: Change::SetLimit(0, 1) };
        for command in [Command::Operate(operate), Command::RaiseLevel(FeatureLevel::SAFE_DEFAULTS)] {
            assert_eq!(check("n1", FeatureLevel::SAFE_DEFAULTS, [command.clone()]), None);
            assert!(check("n1", FeatureLevel::BLAME, [command]).is_some());
        }
    }
}
