//! The default deadline of embedded handlers.

use std::time::Duration;

use evener_core::{
    command::{Change, Command, Entry, Operate},
    common::{ClusterId, ContextId, FeatureLevel, LogIndex},
    state::{Context, State as LogState},
};
use tokio::time::sleep;

use crate::{Attempt, RawEvent, node::NodeBuilder, prelude::*};

/// The first attempt takes a minute.
async fn slow(_: Raw, Attempt(attempt): Attempt, emit: Emit) {
    sleep(Duration::from_secs(if attempt == 1 { 60 } else { 0 })).await;
    emit.append_raw([RawEvent { kind: format!("attempt {attempt}"), ..RawEvent::default() }]);
}

fn processor() -> Processor {
    Processor::new("p").on_any(slow).types(["t"])
}

/// Returns which attempt has succeeded.
async fn succeeded(node: NodeBuilder) -> String {
    let node = node.start().await.unwrap();
    node.append_raw([RawEvent { kind: "t".into(), source: "/s".into(), ..RawEvent::default() }]).await.unwrap();
    sleep(Duration::from_secs(70)).await;
    node.read(Criteria::ANY).await.unwrap().events.remove(1).event.kind
}

#[tokio::test(start_paused = true)]
async fn p7_a_new_processor_has_the_deadline_of_all_others_unless_its_program_declares_one_or_none() {
    let node = |processor| Node::ephemeral().processor(processor);
    assert_eq!(succeeded(node(processor())).await, "attempt 2");
    assert_eq!(succeeded(node(processor()).set(|it| it.answer_wait = 65.secs())).await, "attempt 1");
    assert_eq!(succeeded(node(processor().deadline(65.secs()))).await, "attempt 1");
    assert_eq!(succeeded(node(processor().no_deadline())).await, "attempt 1");
}

#[test]
fn a_processor_of_an_earlier_release_stays_without_a_deadline() {
    let mut state = LogState { contexts: [(ContextId::DEFAULT, Context::default())].into(), ..LogState::default() };
    state.cluster = ClusterId(uuid::Uuid::max());
    let steps = [("old", FeatureLevel::BLAME), ("old", FeatureLevel::CURRENT), ("new", FeatureLevel::CURRENT)];
    for (index, (name, level)) in (1_u64..).zip(steps) {
        let definition = Processor::new(name).on_any(slow).into_parts().unwrap().0.definition;
        let (operation, change) = (uuid::Uuid::from_u128(index.into()), Change::Create(definition.into()));
        let commands: Vec<Command> =
            vec![Command::Operate(Operate { operation, principal: None, reason: None, change })];
        state.level = level;
        state.apply(LogIndex(index), &Entry { proposed: state.recorded, context: ContextId::DEFAULT, commands });
        assert_eq!(state.has_default_deadline(state.id_of(name).unwrap()), name == "new");
    }
}
