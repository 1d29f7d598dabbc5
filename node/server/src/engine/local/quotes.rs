//! Diagnosis works without a majority, but handlers' errors and the names of sequences may quote events that the
//! majority has erased. A node that is cut off leaves those out.

use evener_api::internal::{AnyReply, Verb};

use super::Engine;
use crate::{
    api::{DeadLetter, Health, NodeActors, Operation, Processor, Role, SegmentState},
    text::masking::MASK,
};

/// Replaces a text that may quote events.
pub(in crate::engine) const HIDDEN: &str =
    "the cause is not shown while this node has no majority, because it may quote erased events";

/// Replaces such a text of another node.
pub(in crate::engine) const LAGGING: &str = "the cause is not shown until its node has applied the latest erasure";

impl Engine {
    /// Returns whether an erasure can finish without this node: it has no leader, and none waits for its session.
    pub(crate) fn is_cut_off(&self) -> bool {
        let has_leader = self.cluster().leadership().borrow().deciding_leader().is_some();
        !has_leader && self.cluster().session().borrow().is_none()
    }
}

/// Returns whether a verb describes the cluster, and is answered without a majority.
pub(in crate::engine) fn is_diagnosis(verb: Verb) -> bool {
    verb.role() == Role::Observe
}

/// Removes the texts that may quote events.
pub(in crate::engine) fn hide(reply: &mut AnyReply) {
    match reply {
        AnyReply::Processors(all) => all.iter_mut().for_each(processor),
        AnyReply::Processor(shown) => processor(shown),
        AnyReply::AwaitCaughtUp(reply) => {
            processor(&mut reply.processor);
            text(&mut reply.cause);
        }
        AnyReply::Status(status) => {
            status.standstills.iter_mut().for_each(|it| it.reason = HIDDEN.into());
            status.actors.iter_mut().for_each(|it| actor(&it.kind, &mut it.last_error));
        }
        AnyReply::Actors(nodes) => {
            nodes.iter_mut().for_each(|node| hide_quotes(node, |_| true, HIDDEN));
            let actors = nodes.iter_mut().flat_map(|node| &mut node.actors).flatten();
            actors.for_each(|it| actor(&it.kind, &mut it.last_error));
        }
        AnyReply::Operations(all) => all.iter_mut().for_each(operation),
        AnyReply::Operation(shown) => operation(shown),
        AnyReply::Health(shown) => health(shown),
        AnyReply::Overview(overview) => {
            health(&mut overview.health);
            overview.processors.iter_mut().flat_map(|it| &mut it.limit).for_each(|limit| limit.key = None);
        }
        // `why` is made from the status of the processor.
        _ => {}
    }
}

/// Removes the keys from the coordinators and workers of some processors, and replaces their errors.
pub(crate) fn hide_quotes(node: &mut NodeActors, is_hidden: impl Fn(&str) -> bool, instead: &str) {
    let mut errors = Vec::new();
    for worker in node.workers.iter_mut().filter(|it| is_hidden(&it.processor)) {
        worker.current.iter_mut().for_each(|call| call.key = None);
        worker.failing.iter_mut().for_each(|event| event.key = None);
        errors.extend(&mut worker.last_error);
    }
    errors.extend(node.coordinators.iter_mut().filter(|it| is_hidden(&it.processor)).flat_map(|it| &mut it.last_error));
    errors.into_iter().for_each(|error| error.text = instead.into());
}

/// Removes those texts from a set-aside sequence, and the payloads that operators have edited.
pub(in crate::engine) fn dead_letter(shown: &mut DeadLetter) {
    if !shown.sequence.is_empty() {
        shown.sequence = MASK.into();
    }
    shown.cause = HIDDEN.into();
    shown.attempts.iter_mut().for_each(|attempt| attempt.cause = HIDDEN.into());
    shown.letters.iter_mut().for_each(|dead_letter| dead_letter.edited = None);
}

fn processor(shown: &mut Processor) {
    shown.history.iter_mut().for_each(operation);
    shown.limit.iter_mut().for_each(|limit| limit.key = None);
    for segment in &mut shown.segments {
        let has_failed = segment.set_aside.sequences > 0 || segment.waits_with.is_some() || segment.attempt.is_some();
        if has_failed
            || segment.retry_at.is_some()
            || matches!(segment.state, SegmentState::Stalled | SegmentState::Flooded | SegmentState::Preparing)
        {
            text(&mut segment.reason);
        }
    }
}

fn actor(kind: &str, last_error: &mut Option<String>) {
    if matches!(kind, "coordinator" | "worker") {
        text(last_error);
    }
}

fn operation(shown: &mut Operation) {
    if let Some(sequence) = shown.note.as_mut().and_then(|note| note.subject.sequence.as_mut()) {
        (*sequence, shown.why) = (MASK.into(), None);
    }
}

fn health(shown: &mut Health) {
    shown.findings.iter_mut().for_each(|finding| text(&mut finding.detail));
}

fn text(text: &mut Option<String>) {
    text.iter_mut().for_each(|text| *text = HIDDEN.into());
}
