//! Answers the request for the causes and the effects of an event.

mod links;
mod timers;

use std::collections::BTreeSet;

use evener_api::internal::{Answer, timers::context_of};
use evener_cluster::{Cluster, SearchPhase};
use evener_core::{
    common::{ContextId, Position},
    events::{
        causation::{self, CAUSATION, CORRELATION},
        timer::Timers,
    },
    processor::version::Role,
};
use evener_store::{EventReader, Stored, events::ReadError};

use super::handling::{Readers, no_event, route};
use crate::{
    api::{EventTree, ShowTree, TREE_CAUSES_MAX, TREE_EFFECTS_MAX, TreeEvent},
    delivery::shown_id,
    engine::{
        events::{names, read},
        local::Engine,
    },
    error::ApiError,
    text::describe::time_text,
};

/// The context that stores an event, and its position there.
type EventAddress = (ContextId, Position);

/// The search for one tree. It holds few events at a time, and never the lock of the state while it reads.
struct Search<'s> {
    cluster: &'s Cluster,
    events: &'s EventReader,
    /// Types whose sources are tried for a `causationid`.
    types: Vec<String>,
    tree: EventTree,
    /// The id of each timer's event, and the timer's key.
    timers: Vec<(String, String)>,
    /// The timers that were pending before the search. The index has the end of all earlier ones.
    pending: Timers,
    /// The processors of each event of the tree.
    readers: Vec<Readers>,
}

impl Answer<ShowTree> for Engine {
    async fn answer(&self, request: &ShowTree) -> Result<EventTree, ApiError> {
        let (context, position) = (context_of(request.context.as_ref()), Position(request.position));
        let (id, cluster) = (self.event_at(context, position).await?.event.id, self.cluster().clone());
        let is_merged = cluster.state().is_merged(context);
        let types = if is_merged { Vec::new() } else { self.some_types(context).await };
        let pending = cluster.state().timers.clone();
        read::indexed(self).await?;
        let search = self.search_events(SearchPhase::Start, move |events| {
            let (tree, timers, readers) = Default::default();
            let search = Search { cluster: &cluster, events, types, tree, timers, pending, readers };
            let address = if is_merged { search.find(context, id, Some(position))? } else { Some((context, position)) };
            address.map(|address| search.run(address)).transpose()
        });
        let (mut tree, readers) = search.await?.ok_or_else(|| no_event(position))?;
        let is_replaced =
            |name: &str| self.cluster().state().processor(name).is_some_and(|it| it.role == Role::Previous);
        let handlings = self.handlings(&readers).await;
        for (event, mut handling) in tree.events.iter_mut().zip(handlings) {
            handling.retain(|it| it.state != "not-selected" && !(it.state == "pending" && is_replaced(&it.processor)));
            event.handling = handling;
        }
        Ok(tree)
    }
}

impl Search<'_> {
    fn run(mut self, selected: EventAddress) -> Result<(EventTree, Vec<Readers>), ReadError> {
        let chain = self.chain(selected)?;
        // Users' own ids can form a cycle.
        let mut seen = BTreeSet::from_iter(chain.iter().copied());
        let mut waiting = Vec::from_iter(chain.iter().copied().zip((0..chain.len()).rev()));
        while let Some(((context, position), depth)) = waiting.pop() {
            let Some(stored) = self.events.get(context, position)? else { continue };
            let shown = self.describe(context, &stored, depth, (context, position) == selected)?;
            self.tree.events.push(shown);
            if depth + 1 >= chain.len() {
                let room = TREE_EFFECTS_MAX + chain.len() - seen.len();
                let effects = self.effects(context, &stored, room + 1)?;
                self.tree.truncated |= effects.len() > room;
                waiting.extend(
                    effects.into_iter().take(room).rev().filter(|it| seen.insert(*it)).map(|it| (it, depth + 1)),
                );
            }
        }
        Ok((self.tree, self.readers))
    }

    /// Returns an event and its causes, the first one last.
    fn chain(&mut self, selected: EventAddress) -> Result<Vec<EventAddress>, ReadError> {
        let mut chain = vec![selected];
        while let Some(&(context, position)) = chain.last()
            && let Some(stored) = self.events.get(context, position)?
            && let Some(key) = causation::key(&stored.event)
        {
            self.tree.missing_cause = Some(match self.cause(context, &stored)? {
                Some(cause) if chain.contains(&cause) => break,
                Some(cause) if chain.len() <= TREE_CAUSES_MAX => {
                    chain.push(cause);
                    continue;
                }
                Some(_) => format!("only the last {TREE_CAUSES_MAX} causes are shown (tree_causes_max)"),
                None if self.emitter(context, &stored.event)?.is_some() => {
                    format!("no event with the id {key} was found")
                }
                None => match causation::extension(&stored.event, CAUSATION) {
                    Some(id) => format!("no event with the id {id} was found"),
                    None => break,
                },
            });
            break;
        }
        Ok(chain)
    }

    fn describe(
        &mut self,
        context: ContextId,
        stored: &Stored,
        depth: usize,
        selected: bool,
    ) -> Result<TreeEvent, ReadError> {
        let (event, id, mut readers) = (&stored.event, shown_id(&stored.event), Vec::new());
        for reader in self.readers(context) {
            readers
                .extend(self.events.position_in(reader.context, context, stored.position)?.map(|at| (reader.id, at)));
        }
        let routed = names::stored_stub(self.events, context, stored)?;
        self.readers.push(route(&self.cluster.state(), routed.as_ref().unwrap_or(event), readers));
        let is_own =
            |of_timer: &str| id.strip_prefix(of_timer).is_some_and(|rest| rest.is_empty() || rest.starts_with('@'));
        let timer = self.timers.iter().find(|(of_timer, _)| is_own(of_timer)).map(|(_, key)| key.clone());
        let timers = self.timers_of(context, stored)?;
        Ok(TreeEvent {
            context: self.cluster.state().context_name(context),
            position: stored.position.0,
            id,
            source: event.source.clone(),
            kind: event.kind.clone(),
            stream: event.stream.clone(),
            recorded: time_text(stored.recorded),
            erased: event.is_erased(),
            correlation_id: causation::extension(event, CORRELATION).map(text_of),
            depth: depth as u32,
            selected,
            emitted_by: self.emitter(context, event)?,
            timer,
            handling: Vec::new(),
            timers,
        })
    }
}

/// Returns the value of an extension as text.
fn text_of(json: &str) -> String {
    serde_json::from_str(json).unwrap_or_else(|_| json.to_owned())
}
