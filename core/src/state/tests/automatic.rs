//! Automatic processors: which are, what ends that, and how the leader reshapes them.

use super::*;
use crate::{
    command::WorkerChange,
    processor::{DefinitionEdit, Kept, Reshape, scale::Scale},
};

/// Applies a creation and the command that makes it automatic in one entry.
fn create_automatic(log: &mut Log, definition: Definition) -> Vec<Outcome> {
    log.index += 1;
    let (operation, processor) = (Uuid::from_u128(u128::from(log.index) << 64 | 2), definition.name.clone());
    let create = Operate { operation, principal: None, reason: None, change: Change::Create(definition.into()) };
    let commands: Vec<Command> =
        vec![Command::Operate(create), Command::Workers(WorkerChange::Automatic { operation, processor })];
    let entry = Entry { proposed: Timestamp(log.index), context: ContextId::DEFAULT, commands };
    log.state.apply(LogIndex(log.index), &entry)
}

fn upgraded() -> Log {
    let mut log = Log::of(1);
    log.state.level = FeatureLevel::SAFE_DEFAULTS;
    log
}

/// Returns an automatic processor of four segments. They have no owners, so that they are split and merged at once.
fn automatic(handler: Handler) -> Log {
    let mut log = upgraded();
    create_automatic(&mut log, Definition { handler, ..definition(OnError::SetAside) });
    assert!(log.processor().is_automatic());
    log
}

fn scale(scale: Option<Scale>) -> Change {
    Change::Scale("p".into(), scale)
}

/// Applies the leader's command, and returns the number of segments.
fn reshape(log: &mut Log, reshape: Reshape, parts: u32) -> usize {
    let id = log.processor().id;
    log.apply(Command::Workers(WorkerChange::Reshape(id, reshape, parts)));
    log.processor().segments.len()
}

#[test]
fn creating_a_processor_again_never_switches_it() {
    let mut log = upgraded();
    log.create(OnError::SetAside);
    for (on_error, redefined) in [(OnError::SetAside, 0), (OnError::Skip, 1)] {
        assert_eq!(create_automatic(&mut log, definition(on_error)), [redefined, 0].map(Outcome::Changed));
        assert!(!log.processor().is_automatic());
    }
    let mut log = automatic(Handler::Embedded);
    log.create(OnError::Skip);
    assert!(log.processor().is_automatic());
}

#[test]
fn a_new_version_follows_its_own_request() {
    let version = |name: &str| Definition { name: name.into(), ..definition(OnError::SetAside) };
    let mut log = automatic(Handler::Embedded);
    assert_eq!(log.change(Change::Create(version("p@2").into())), Outcome::Changed(1));
    create_automatic(&mut log, version("p@3"));
    assert_eq!(["p", "p@2", "p@3"].map(|name| log.state.defined(name).unwrap().is_automatic()), [true, false, true]);
}

#[test]
fn an_operators_choice_of_segments_holds_until_the_processor_is_switched_back() {
    let bounds = Some(Scale { min: 2, max: 8 });
    for (change, stored) in [
        (Change::Split("p".into(), None), None),
        (Change::Merge("p".into(), None), None),
        (scale(None), None),
        (scale(bounds), bounds),
    ] {
        let mut log = automatic(Handler::Embedded);
        assert_eq!(log.change(change), Outcome::Changed(1));
        assert_eq!(log.processor().scale, stored);
        let segments = log.processor().segments.len();
        assert_eq!([reshape(&mut log, Reshape::Split, 16), reshape(&mut log, Reshape::Merge, 1)], [segments; 2]);
        assert_eq!(log.change(scale(Some(Scale::AUTOMATIC))), Outcome::Changed(1));
        assert!(log.processor().is_automatic());
    }
}

#[test]
fn the_leader_splits_and_merges_toward_a_number_of_segments() {
    let mut log = automatic(Handler::Remote);
    assert_eq!([16; 3].map(|parts| reshape(&mut log, Reshape::Split, parts)), [8, 16, 16]);
    assert_eq!([4; 3].map(|parts| reshape(&mut log, Reshape::Merge, parts)), [8, 4, 4]);
    assert_eq!(reshape(&mut log, Reshape::Split, 8), 8);
    let same = log.processor().definition.clone();
    assert_eq!(create_automatic(&mut log, same), [0, 0].map(Outcome::Changed));
    assert!(log.processor().is_automatic());
}

#[test]
fn only_an_edit_that_names_a_concurrency_of_one_ends_the_automatic_mode_of_a_webhook() {
    let webhook = |url: &str| Handler::to_webhook(url.into(), 1);
    let moved = DefinitionEdit { handler: Some(webhook("http://b")), ..DefinitionEdit::default() };
    let serial = DefinitionEdit { concurrency: Some(1), ..DefinitionEdit::default() };
    let mut log = automatic(webhook("http://a"));
    assert_eq!(log.change(Change::EditKeeping("p".into(), moved, Kept::default())), Outcome::Changed(1));
    assert!(log.processor().is_automatic());
    for changed in [1, 0] {
        assert_eq!(log.change(Change::Edit("p".into(), serial.clone())), Outcome::Changed(changed));
        assert!(!log.processor().is_automatic());
    }
    let mut log = automatic(Handler::Exec("cat".into()));
    assert_eq!(log.change(Change::Edit("p".into(), serial)), Outcome::Changed(0));
    assert!(log.processor().is_automatic());
}

#[test]
fn no_processor_is_automatic_below_the_feature_level() {
    let mut log = Log::of(1);
    log.state.level = FeatureLevel::BLAME;
    log.create(OnError::SetAside);
    assert!(matches!(log.change(scale(Some(Scale::AUTOMATIC))), Outcome::Refused(_)));
    assert!(!log.processor().is_automatic());
    let created = WorkerChange::Automatic { operation: Uuid::nil(), processor: "p".into() };
    for change in [created, WorkerChange::Reshape(log.processor().id, Reshape::Split, 8)] {
        let command: Command = Command::Workers(change);
        assert_eq!(command.level(), FeatureLevel::SAFE_DEFAULTS);
    }
}
