//! All connected instances, and the processors that they have reported.

use std::{collections::BTreeMap, sync::Arc};

use evener::{
    ContextId,
    integration::gateway::{ReportedProcessor, processor_name},
};
use parking_lot::Mutex;
use tokio::time::Instant;
use uuid::Uuid;
use xxhash_rust::xxh3::xxh3_64;

use super::{
    group::{Group, token},
    instance::Instance,
};
use crate::{
    bounds::{TEXT_CHARS_MAX, shortened},
    hosting::Hosting,
    proto::control::EventProcessorInfo,
    session::Session,
};

/// The most processors that are listed for a context. Further ones run all the same.
const PROCESSORS_MAX: usize = 512;
/// What the framework reports for a token store without an identifier.
const UNKNOWN_STORE: &str = "--unknown--";

/// See the [module](self).
pub(crate) struct Processors {
    pub(super) hosting: Arc<Hosting>,
    pub(super) instances: Mutex<BTreeMap<Uuid, Arc<Instance>>>,
    pub(super) groups: Mutex<BTreeMap<Key, Group>>,
}

/// What instances have in common if they run the same processor.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Key {
    pub context: String,
    pub processor: String,
    pub token_store: String,
    /// The application, if the token store has no identifier.
    application: Option<String>,
}

impl Processors {
    pub(crate) fn new(hosting: Arc<Hosting>) -> Self {
        Self { hosting, instances: Mutex::default(), groups: Mutex::default() }
    }

    pub(crate) fn connect(&self, instance: Instance) -> Arc<Instance> {
        let Instance { context, client, .. } = &instance;
        tracing::info!(application = ?client.component_name, client = ?client.client_id, context, "an instance connected");
        self.instances.lock().entry(instance.id).or_insert(Arc::new(instance)).clone()
    }

    pub(crate) fn disconnect(&self, instance: &Instance) {
        tracing::info!(client = ?instance.client.client_id, context = instance.context, "an instance disconnected");
        self.instances.lock().remove(&instance.id);
        self.groups.lock().values_mut().for_each(|group| group.leave(Instant::now(), instance.id));
        instance.close();
    }

    /// Takes the report of an instance on one processor.
    pub(crate) async fn report(&self, from: &Instance, session: &Session, info: &EventProcessorInfo) {
        let has_tokens = info.is_streaming_processor || !info.token_store_identifier.is_empty();
        if !has_tokens || info.processor_name.chars().count() > TEXT_CHARS_MAX {
            return;
        }
        let Some(head) = self.head(session.context(), info).await else { return };
        let (application, token_store) =
            (shortened(&from.client.component_name), shortened(&info.token_store_identifier));
        let key = Key {
            context: from.context.clone(),
            processor: info.processor_name.clone(),
            application: matches!(&*token_store, "" | UNKNOWN_STORE).then(|| application.clone()),
            token_store,
        };
        let (mut groups, now) = (self.groups.lock(), Instant::now());
        // A token store in memory has a new identifier after each start.
        groups.retain(|other, it| {
            !(it.members.is_empty() && other.is_namesake_of(&key) && it.application == application)
        });
        if groups.contains_key(&key) || groups.keys().filter(|it| it.context == key.context).count() < PROCESSORS_MAX {
            if !groups.contains_key(&key) {
                self.hosting.node.on_new_processor();
            }
            groups.entry(key).or_insert_with(|| Group::new(now)).report(
                now,
                from.id,
                &from.client,
                info,
                head,
                session.overruns.of(session.context()),
            );
        }
    }

    /// Returns the processors, each with the name that commands take.
    pub(super) fn named(&self) -> Vec<(Key, ReportedProcessor)> {
        let groups = self.groups.lock();
        let named = groups.iter().filter(|_| self.hosting.since().is_some()).map(|(key, group)| {
            let name = processor_name(&key.context, &key.processor);
            let store = key.application.as_ref().unwrap_or(&key.token_store);
            let id = format!("{name}+{:08x}", xxh3_64(store.as_bytes()) >> 32);
            // Namesakes are neighbours.
            let mut neighbours = groups.range(..key).next_back().into_iter().chain(groups.range(key..).nth(1));
            let name = if neighbours.any(|(other, _)| other.is_namesake_of(key)) { id.clone() } else { name };
            (key.clone(), group.reported(Instant::now(), name, id))
        });
        named.collect()
    }

    pub(crate) fn list(&self) -> Vec<ReportedProcessor> {
        self.named().into_iter().map(|(_, processor)| processor).collect()
    }

    /// Returns a head to compare a report with. The application may have read from a node that is ahead of this one.
    async fn head(&self, context: ContextId, info: &EventProcessorInfo) -> Option<u64> {
        let node = &self.hosting.node;
        let head = node.head(context)?;
        let is_recent = info.segment_status.iter().all(|it| token(it, head) <= head) || node.catch_up().await;
        node.head(context).filter(|_| is_recent)
    }
}

impl Key {
    /// Returns whether another processor has the same name in the same context.
    fn is_namesake_of(&self, other: &Self) -> bool {
        (&self.processor, &self.context) == (&other.processor, &other.context) && self != other
    }
}
