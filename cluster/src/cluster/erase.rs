//! Requests to erase events.

use std::io;

use evener_core::{
    command::{Command, Outcome},
    context,
    erasure::{Erase, RULES_MAX, StorageChange, Target},
    id::{ContextId, FeatureLevel, LogIndex, Position},
    time::Timestamp,
};
use evener_store::{eraser::count, events::ReadError};

use super::Cluster;
use crate::{
    error::{Class, Error},
    queues::searches::SearchPhase,
};

/// The longest stream or tag that can be selected: no limit allows longer ones.
const SELECTED_BYTES_MAX: usize = 64 << 10;

/// The events of a context that an operator wants erased.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Selector {
    /// Those of a stream.
    Stream(String),
    /// Those with a tag.
    Tag(String),
    /// The one at a position.
    Position(Position),
    /// Those that were recorded before a time.
    Before(Timestamp),
    /// All, with the context itself.
    Context,
    /// None, but the snapshots that later ones have replaced.
    SupersededSnapshots,
}

impl Cluster {
    /// Returns the request that erases these events of a context. The caller gives it an id, a requester and a reason.
    ///
    /// # Errors
    ///
    /// The cluster would refuse it, or has no leader.
    pub async fn prepare_erasure(&self, context: &str, selector: Selector) -> Result<Erase, Error> {
        let (next, id) = (self.barrier().await?.next(), context::of(context));
        self.check_level(FeatureLevel::ERASURE)?;
        let invalid = |why: String| Error::new(Class::Invalid, why);
        let has_rule = matches!(selector, Selector::Stream(_) | Selector::Tag(_) | Selector::Position(_));
        if has_rule && self.state().storage.rules.count() >= RULES_MAX {
            return Err(invalid(format!(
                "{RULES_MAX} streams, tags and events are erased (erasure_rules_max); erasing by time frees their rules"
            )));
        }
        // A context may be given by its number.
        let name = context.parse::<u32>().map_or_else(|_| context.to_owned(), |_| self.state().context_name(id));
        let (target, (request, events, principal, reason)) = (Target::SupersededSnapshots, Default::default());
        let request = Erase { id: request, context: name, target, events, principal, reason };
        self.check_erasure(&request)?;
        let (index, resets) = (self.applied_state.index.clone(), self.time_resets());
        let resolve = self.search(SearchPhase::Start, move |events| {
            let target = match selector {
                Selector::Stream(name) | Selector::Tag(name) if name.is_empty() || name.len() > SELECTED_BYTES_MAX => {
                    return Err(invalid(format!("a stream or a tag has 1 to {SELECTED_BYTES_MAX} bytes")));
                }
                Selector::Stream(stream) => Target::Stream(stream),
                Selector::Tag(tag) => Target::Tag(tag),
                Selector::Position(position) => {
                    let none = || invalid(format!("there is no event at position {position}"));
                    Target::Event(position, events.get(id, position)?.ok_or_else(none)?.event.id)
                }
                Selector::Before(time) => {
                    let end = index
                        .partition(id, |it| resets.ordered(id, it.position, it.recorded) < time && it.index < next);
                    Target::Before(time, end.and_then(|end| entry_after(&index, id, end)).map_err(ReadError::Index)?)
                }
                Selector::Context => Target::Context,
                Selector::SupersededSnapshots => Target::SupersededSnapshots,
            };
            Ok(Erase { events: count(events, id, &target).map_err(ReadError::Index)?, target, ..request })
        });
        let request = resolve.await??;
        self.check_erasure(&request).map(|()| request)
    }

    fn check_erasure(&self, request: &Erase) -> Result<(), Error> {
        match self.state().erase_refusal(request) {
            Some(Outcome::Refused(why)) => Err(why.into()),
            _ => Ok(()),
        }
    }

    /// Proposes a change of storage, and waits until it is applied here.
    ///
    /// # Errors
    ///
    /// Those of [`Cluster::append`], or the log has refused it.
    pub async fn change_storage(&self, change: StorageChange) -> Result<(), Error> {
        let (index, mut outcomes) = self.propose_all(&[Command::Storage(change)]).await?;
        let applied = tokio::time::timeout(self.config.proposer.deadline, self.applied_state.view.wait_applied(index));
        applied.await.map_err(|_| Error::unknown("this node has not received the entry in time"))?;
        match outcomes.pop() {
            Some(Outcome::Refused(why)) => Err(why.into()),
            _ => Ok(()),
        }
    }
}

/// Returns the entry after the last event before a position.
fn entry_after(index: &evener_store::index::Index, context: ContextId, end: Position) -> io::Result<LogIndex> {
    let Some(last) = end.0.checked_sub(1) else { return Ok(LogIndex(0)) };
    Ok(index.location(context, Position(last))?.map_or(LogIndex(0), |last| last.index.next()))
}
