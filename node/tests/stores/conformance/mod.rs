//! The checks that every event store passes. They run one after the other on one store, which may have events already.

mod appends;
mod conditions;
mod reads;
mod snapshots;

use std::sync::Arc;

use evener::{
    ContextId, Position, RawEvent,
    cloudevent::derived_id,
    stores::{EventStore, Page, Read, append::Request},
};

pub(crate) use conditions::of_concurrent_appends_on_one_condition_one_is_stored;
pub(crate) use snapshots::check as check_snapshots;

/// Runs all checks.
pub(crate) async fn check(store: Arc<dyn EventStore>) {
    let one = &*store;
    appends::an_append_is_stored_completely_and_read_as_it_was_given(one).await;
    appends::a_repeated_append_gets_the_first_answer(one).await;
    appends::an_id_belongs_to_one_event(one).await;
    appends::an_append_must_be_valid(one).await;
    appends::the_position_of_a_source_only_grows(one).await;
    conditions::each_condition_has_its_own_marker_and_names_the_conflicting_event(one).await;
    conditions::a_stream_is_expected_at_a_revision(one).await;
    conditions::a_marker_beyond_the_head_is_refused(one).await;
    of_concurrent_appends_on_one_condition_one_is_stored([store.clone(), store.clone()]).await;
    reads::a_read_returns_what_it_selects(one).await;
    reads::the_pages_of_a_read_are_one_view(one).await;
    reads::a_tail_returns_new_events(store).await;
}

/// Returns an event of a type, whose producer gave it this id.
pub(crate) fn event(id: &str, kind: &str) -> RawEvent {
    let source = "/test".to_owned();
    let id_of_store = derived_id(&source, id);
    RawEvent { id: id_of_store, given_id: Some(id.into()), source, kind: kind.into(), ..RawEvent::default() }
}

/// Returns an append of these events without conditions.
pub(crate) fn request(events: impl Into<Vec<RawEvent>>) -> Request {
    Request { events: events.into(), ..Request::default() }
}

async fn head(store: &dyn EventStore) -> Position {
    store.head(ContextId::DEFAULT).await.unwrap()
}

/// Reads all pages.
async fn read_all(store: &dyn EventStore, mut read: Read) -> Page {
    let mut all = Page::default();
    loop {
        let page = store.read(read.clone()).await.unwrap();
        match read.backwards {
            true => read.to = Some(page.next),
            false => (read.from, read.to) = (page.next, Some(page.to)),
        }
        let left = read.limit.map(|limit| limit - page.events.len() as u64);
        (read.limit, read.continues) = (left, true);
        all = Page { events: [all.events, page.events].concat(), ..page };
        if all.end || left == Some(0) {
            return all;
        }
    }
}
