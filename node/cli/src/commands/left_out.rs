//! The note about the contexts and timers that a command does not cover.

use std::time::Duration;

use evener_core::{common::ContextId, events::context};

use super::{args::ReadArgs, output::some};
use evener::{
    client::Client,
    engine::{Context, ListTimers, ask},
    internal::timers::context_of,
};

/// Why a command that ends before the head leaves timers out.
pub(super) const BEFORE_HEAD: &str = "timers follow the latest events, and these end earlier";

/// The longest time by which the note delays a command.
const NOTE_WAIT: Duration = Duration::from_secs(2);

/// Prints on stderr how many timers are pending, and why they are left out.
pub(super) async fn note_timers_left_out(client: &Client, read_args: &ReadArgs, why: &str) {
    let mut timers = ListTimers::default();
    (timers.context, timers.limit) = (read_args.context.clone(), Some(0));
    if let Ok(page) = client.clone().within(NOTE_WAIT).get(timers).await
        && page.pending > 0
    {
        eprintln!("left out: {}; {why}", some(page.pending, "pending timer"));
    }
}

/// Prints on stderr what a copy lacks: the order of merged contexts, and other contexts.
pub(super) async fn note_not_copied(client: &Client, read_args: &ReadArgs) {
    let copied = context_of(read_args.context.as_ref());
    let contexts = client.clone().within(NOTE_WAIT).get(ask::Contexts).await.unwrap_or_default();
    for merged in contexts.iter().filter(|it| it.merges.iter().any(|source| context::of(source) == copied)) {
        eprintln!(
            "left out: the order of the merged context '{}'; its processors at the destination may emit again for \
             these events, unless they start at the head",
            merged.name
        );
    }
    note_left_out(client, read_args).await;
}

/// Prints on stderr which other contexts have events, unless the user has chosen one.
pub(super) async fn note_left_out(client: &Client, read_args: &ReadArgs) {
    if read_args.context.is_some() {
        return;
    }
    let Ok(contexts) = client.clone().within(NOTE_WAIT).get(ask::Contexts).await else {
        return note_only_default();
    };
    let is_left_out = |other: &&Context| {
        let is_fixed = [ContextId::DEFAULT, ContextId::SYSTEM].contains(&context::of(&other.name));
        !is_fixed && other.merges.is_empty() && other.head > 0
    };
    let describe = |other: &Context| format!("'{}' ({})", other.name, some(other.head, "event"));
    let others: Vec<_> = contexts.iter().filter(is_left_out).map(describe).collect();
    if !others.is_empty() {
        eprintln!("this covers only the context 'default'; left out: {}; select one with --context", others.join(", "));
    }
}

/// Prints the note for a store whose contexts are not known.
pub(super) fn note_only_default() {
    eprintln!("this covers only the context 'default'; if the store has others, select one with --context");
}
