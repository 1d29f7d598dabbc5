//! The wait of a replay's hook for a worker, and its move to another node.

use std::time::Duration;

use evener_core::{
    command::{Command, HandOver},
    common::{Position, ProcessorId, SessionId},
    coordinator::Hook,
    state::State as Replicated,
};

use super::NodeServices;

/// The longest time that a hook waits for a worker on one node.
const HOOK_WAIT_MAX: Duration = Duration::from_secs(300);

/// Returns how long a replay has waited for its hook.
pub(crate) fn replay_age(services: &NodeServices, processor: ProcessorId) -> Duration {
    let replay = |state: &Replicated| match state.resets.get(&processor) {
        Some(pending) => Some(pending.resets.last()?.recorded),
        None => Some(state.processors.get(&processor)?.replay.as_ref()?.started),
    };
    services.look(|state, _| replay(state)).map_or(Duration::ZERO, |started| services.wall().since(started))
}

/// Returns how long a hook waits for a worker on one node, if the replay is as old as `age`. To pass the hook on adds
/// to the log, so it becomes rarer the longer no worker is connected to any node.
pub(crate) fn hook_wait(age: Duration) -> Duration {
    (age / 2).min(HOOK_WAIT_MAX)
}

/// Hands the segment whose owner runs a hook to the next node: no worker that has the hook is connected to this one.
pub(crate) async fn pass_on_hook(services: &NodeServices, processor: ProcessorId, session: SessionId, hook: &Hook) {
    let node = services.me();
    let to = services.look(|state, _| {
        let mut nodes = state.sessions.keys().copied();
        nodes.clone().find(|other| *other > node).or_else(|| nodes.next()).filter(|other| *other != node)
    });
    if to.is_some() {
        let (segment, epoch, next, dead_letters) = (hook.segment, hook.epoch, Position(0), Vec::new());
        let hand_over = HandOver { node, session, processor, segment, epoch, next, to, dead_letters };
        // If this is refused, the hook waits for a worker here.
        let _ = services.propose(Command::HandOver(hand_over)).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_hook_without_a_worker_is_passed_on_ever_more_rarely() {
        let (mut age, mut times) = (Duration::ZERO, 0);
        while age < Duration::from_secs(86_400) {
            age += crate::runners::remote::CONNECT_WAIT + hook_wait(age);
            times += 1;
        }
        assert!((280..320).contains(&times), "{times} times in a day");
    }
}
