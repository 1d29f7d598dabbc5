//! Requests to erase events.

use std::time::Duration;

pub use evener_core::erasure::requests::Selector;
use evener_core::{
    command::{Command, Outcome},
    common::{ContextId, Position},
    erasure::{
        Erase, RULES_MAX, StorageChange, Target,
        requests::{ERASURES_PENDING_MAX, Mark},
    },
    events::{conceal::is_concealed, context},
};
use evener_store::{
    EventReader,
    eraser::{Planner, Unrepeatable},
    events::ReadError,
};
use uuid::Uuid;

use super::Cluster;
use crate::{
    error::{Class, Error},
    queues::searches::SearchPhase,
};

/// The longest stream or tag that can be selected: no limit allows longer ones.
const SELECTED_BYTES_MAX: usize = 64 << 10;

impl Cluster {
    /// Returns the request that erases these events of a context. The caller gives it an id, a requester and a reason.
    ///
    /// # Errors
    ///
    /// The cluster would refuse it, or has no leader.
    pub async fn prepare_erasure(&self, context: &str, selector: Selector) -> Result<Erase, Error> {
        self.prepare_erasure_as_of(context, selector, None).await
    }

    /// Does what [`prepare_erasure`](Self::prepare_erasure) does, for the events that existed at a mark.
    ///
    /// # Errors
    ///
    /// The cluster would refuse it, or has no leader.
    pub async fn prepare_erasure_as_of(
        &self,
        context: &str,
        selector: Selector,
        as_of: Option<Mark>,
    ) -> Result<Erase, Error> {
        let wanted = selector.clone();
        let find = move |planner: Planner, reader: &EventReader| {
            let Some((plan, events)) = planner.plan(reader, wanted, as_of)? else { return Ok(None) };
            planner.target(reader, plan).map(|(target, more)| Some((target, events + more)))
        };
        self.prepare_with(context, &selector, as_of, find).await?.ok_or_else(|| missing(&selector))
    }

    /// Returns the first readable event that the erasure with this mark may have taken in another cluster, and the last
    /// such record of an imported timer.
    ///
    /// # Errors
    ///
    /// The log cannot be read.
    pub async fn first_left(
        &self,
        context: ContextId,
        selector: Selector,
        mark: Mark,
    ) -> Result<(Option<Position>, Option<Position>), Error> {
        let (planner, last) = self.with_state(|state, last| (Planner::new(state, last, context), last));
        let has_imported = self.state().has_transferred_timers();
        // The index follows the state.
        self.applied_state.view.wait_applied(last).await;
        let find = move |events: &EventReader| {
            let timer = if has_imported { planner.last_imported(events, &selector, &mark)? } else { None };
            Ok((planner.first_left(events, &selector, &mark)?, timer))
        };
        let found = self.search(SearchPhase::Continue, find).await?;
        found.map_err(|error| ReadError::Index(error).into())
    }

    /// Returns the request that erases the event which had this position and id before a restore; `None` if neither the
    /// context nor a timer has such an event.
    ///
    /// # Errors
    ///
    /// The cluster would refuse it, or has no leader.
    pub async fn prepare_timer_erasure(&self, context: &str, at: Position, id: Uuid) -> Result<Option<Erase>, Error> {
        let find = move |planner: Planner, reader: &EventReader| Ok(planner.timer_target(reader, at, id)?);
        self.prepare_with(context, &Selector::Position(at), None, find).await
    }

    async fn prepare_with(
        &self,
        context: &str,
        selector: &Selector,
        as_of: Option<Mark>,
        find: impl FnOnce(Planner, &EventReader) -> Result<Option<(Target, u64)>, Unrepeatable> + Send + 'static,
    ) -> Result<Option<Erase>, Error> {
        self.barrier().await?;
        let id = context::of(context);
        self.check_selector(id, selector, as_of)?;
        // A context may be given by its number.
        let name = context.parse::<u32>().map_or_else(|_| context.to_owned(), |_| self.state().context_name(id));
        let (target, (request, events, principal, reason)) = (Target::SupersededSnapshots, Default::default());
        let request = Erase { id: request, context: name, target, events, principal, reason };
        self.check_erasure(&request)?;
        let (planner, last) = self.with_state(|state, last| (Planner::new(state, last, id), last));
        // The index follows the state.
        self.applied_state.view.wait_applied(last).await;
        let request = match self.search(SearchPhase::Start, move |events| find(planner, events)).await? {
            Ok(Some((target, events))) => Erase { target, events, ..request },
            Ok(None) => return Ok(None),
            Err(Unrepeatable::Io(error)) => return Err(ReadError::Index(error).into()),
            Err(why) => return Err(Error::new(Class::Invalid, why.to_string())),
        };
        self.check_erasure(&request).map(|()| Some(request))
    }

    fn check_selector(&self, context: ContextId, selector: &Selector, as_of: Option<Mark>) -> Result<(), Error> {
        let invalid = |why: String| Err(Error::new(Class::Invalid, why));
        if let Selector::Stream(name) | Selector::Tag(name) | Selector::BeforeSnapshot(name, _) = selector
            && !(1..=SELECTED_BYTES_MAX).contains(&name.len())
        {
            return invalid(format!("a stream or a tag has 1 to {SELECTED_BYTES_MAX} bytes"));
        }
        // A mark has the digest of the stored tag, which a concealed one does not reveal.
        let is_comparable = !matches!(selector, Selector::Tag(tag) if is_concealed(tag));
        if as_of
            .and_then(|mark| mark.origin)
            .filter(|_| is_comparable)
            .is_some_and(|origin| origin.selector != selector.digest(context))
        {
            return invalid("`as_of` belongs to an erasure of other events".into());
        }
        let has_rule = !matches!(selector, Selector::Before(_) | Selector::Context | Selector::SupersededSnapshots);
        if has_rule && self.state().storage.rules.count() >= RULES_MAX {
            return invalid(format!(
                "{RULES_MAX} streams, tags and events are erased (erasure_rules_max); erasing by time frees their rules"
            ));
        }
        if self.state().has_erasures_pending_max() {
            let why = format!(
                "{ERASURES_PENDING_MAX} erasures are unfinished (erasures_pending_max); `evener erasures` shows what \
                 they wait for"
            );
            return Err(Error::new(Class::Overloaded, why).retry_after(Duration::from_secs(1)));
        }
        Ok(())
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
        if let StorageChange::Erase(erasure) = &change {
            Box::pin(self.renew_timers(erasure)).await?;
        }
        let (index, mut outcomes) = self.propose_all(&[Command::Storage(change)]).await?;
        let applied = tokio::time::timeout(self.config.proposer.deadline, self.applied_state.view.wait_applied(index));
        applied.await.map_err(|_| Error::unknown("this node has not received the entry in time"))?;
        match outcomes.pop() {
            Some(Outcome::Refused(why)) => Err(why.into()),
            _ => Ok(()),
        }
    }
}

/// Returns the error for a selector whose event or snapshot does not exist.
fn missing(selector: &Selector) -> Error {
    let why = match selector {
        Selector::BeforeSnapshot(stream, name) => {
            format!("the stream {stream} has no snapshot {name} that was saved after its events; save one first")
        }
        Selector::Position(position) => format!("there is no event at position {position}"),
        _ => unreachable!("other selectors may select nothing"),
    };
    Error::new(Class::Invalid, why)
}
