//! The events that a processor has set aside.

use base64::{Engine as _, prelude::BASE64_STANDARD};
use evener_core::{
    common::{ComponentId, NodeId, Timestamp},
    events::{DataKind, conceal::is_same},
    processor::{
        Processor, Sequencing,
        dead_letter::{Payload, SequenceKey, SetAside, WaitsFor},
    },
};

use crate::{
    api::{Attempt, ComponentName, DeadLetter, EditedPayload, Letter},
    codes,
    engine::local::{Engine, Now},
    error::ApiError,
    text::{
        describe::{sequencing_words, time_text},
        json_text::JsonText,
    },
};

/// The most dead letters of a sequence that an answer has, the first ones.
const LISTED_MAX: usize = 1_024;
/// The most dead letters of all sequences that an answer has, beside the first one of each.
const ALL_LISTED_MAX: usize = 16_384;

/// Lists them by sequence: all, or those of one sequence in each component.
pub(in crate::engine) fn list(
    engine: &Engine,
    name: &str,
    sequence: Option<&str>,
) -> Result<Vec<DeadLetter>, ApiError> {
    let now = Now::of(engine.cluster());
    let state = engine.cluster().state();
    let Some(processor) = state.processor(name) else {
        return Err(ApiError::new(&codes::UNKNOWN_PROCESSOR, format!("there is no processor {name}")));
    };
    Ok(of_processor(processor, sequence, |due| now.due_text(due), |node| state.name_of(node)))
}

/// Lists those of a processor. The functions return the text of a time and the name of a node.
pub fn of_processor(
    processor: &Processor,
    sequence: Option<&str>,
    due_text: impl Fn(Timestamp) -> String,
    name_of: impl Fn(NodeId) -> String,
) -> Vec<DeadLetter> {
    let wanted = processor.failed().filter(|(key, _)| sequence.is_none_or(|name| is_same(&key.name, name)));
    let listed_max = (ALL_LISTED_MAX / wanted.clone().count().max(1)).clamp(1, LISTED_MAX);
    let sequencing = &processor.definition.sequencing;
    let component =
        |id: ComponentId| Some(ComponentName { name: sequencing.component_name(id)?.to_owned(), number: id.0 });
    let dead_letters = wanted.map(|(key, aside)| DeadLetter {
        sequence: key.name.clone(),
        unnamed: key.name.is_empty().then(|| unnamed(sequencing.of_component(key.component))),
        component: component(key.component),
        state: match aside.waits_for {
            WaitsFor::NextTry | WaitsFor::Turn => "waiting",
            WaitsFor::Operator => "dead",
        }
        .to_owned(),
        count: aside.dead_letters.len() as u64,
        letters: aside
            .dead_letters
            .to_list()
            .map(|_| aside.first())
            .into_iter()
            .chain(aside.dead_letters.iter())
            .take(listed_max)
            .map(|dead_letter| Letter {
                position: dead_letter.position.0,
                kind: dead_letter.kind.as_ref().into(),
                attempts: dead_letter.attempts,
                edited: dead_letter.edited.as_deref().map(edited),
            })
            .collect(),
        cause: aside.cause.clone(),
        attempts: attempts(aside, &name_of),
        retry_at: aside.due().map(&due_text),
        lent_to: aside.loan.map(|loan| name_of(loan.node)),
        segment: processor.segment_of(key.hash()).map(|(id, _)| id.0),
    });
    dead_letters.collect()
}

fn attempts(aside: &SetAside, name_of: impl Fn(NodeId) -> String) -> Vec<Attempt> {
    let attempts = aside.attempts().into_iter().map(|(attempt, cause)| Attempt {
        number: attempt.number,
        failed_at: time_text(attempt.recorded),
        node: name_of(attempt.node),
        cause: cause.to_owned(),
        excuse: attempt.excuse.map(|excuse| excuse.name().to_owned()),
    });
    attempts.collect()
}

/// Returns an edited payload as CloudEvents carries it.
fn edited(payload: &Payload) -> EditedPayload {
    let json = payload.kind == DataKind::Json;
    EditedPayload {
        data: json.then(|| JsonText::of(&payload.data)).flatten(),
        data_base64: (!json).then(|| BASE64_STANDARD.encode(&payload.data)),
    }
}

/// Returns the display name of a sequence, with that of its component if its processor has several.
pub(in crate::engine) fn called(sequencing: &Sequencing, key: &SequenceKey) -> String {
    let SequenceKey { component, name } = key;
    let called = if name.is_empty() { unnamed(sequencing.of_component(*component)) } else { format!("'{name}'") };
    match sequencing.component_name(*component) {
        Some(component) => format!("{called} of {component}"),
        None => called,
    }
}

/// Returns the display name of the sequence of events to which `policy` gives no name.
pub(super) fn unnamed(policy: &Sequencing) -> String {
    match policy {
        Sequencing::KeyElseStream | Sequencing::Stream => "(no subject)".to_owned(),
        Sequencing::Tag(name) => format!("(no tag {name})"),
        Sequencing::Extension(name) => format!("(no {name})"),
        Sequencing::Whole | Sequencing::None => "(all events)".to_owned(),
        Sequencing::Function(name) => format!("(no name from {name})"),
        Sequencing::Components(_) => "(no component)".to_owned(),
        Sequencing::FirstOf(_) => format!("(no {})", sequencing_words(policy).join(", ")),
    }
}

#[cfg(test)]
mod tests {
    use evener_core::processor::Component;

    use super::*;

    #[test]
    fn an_unnamed_sequence_is_shown_by_what_its_events_lack() {
        let key = |component, name: &str| SequenceKey { component, name: name.into() };
        let of = |policy: Sequencing| called(&policy, &key(ComponentId(0), ""));
        assert_eq!(called(&Sequencing::Stream, &key(ComponentId(0), "order-1")), "'order-1'");
        let mails = Component { name: "mails".into(), sequencing: Sequencing::Tag("customer".into()) };
        let (components, first) = (Sequencing::Components(vec![mails]), ComponentId::nth(0, 1));
        assert_eq!(called(&components, &key(first, "7")), "'7' of mails");
        assert_eq!(called(&components, &key(first, "")), "(no tag customer) of mails");
        assert_eq!(
            (of(Sequencing::KeyElseStream), of(Sequencing::Whole)),
            ("(no subject)".into(), "(all events)".into())
        );
        assert_eq!(of(Sequencing::Tag("case".into())), "(no tag case)");
        assert_eq!(of(Sequencing::Extension("tenant".into())), "(no tenant)");
    }
}
