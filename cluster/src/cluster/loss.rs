//! Giving up an object of the archive, in the steps that [`evener_core::erasure::loss`] describes.

use std::{collections::BTreeMap, io, ops::Bound, time::Duration};

use evener_core::{
    common::{ContextId, LogIndex},
    erasure::{
        ChunkCopies, ChunkRecord, Object, StorageChange,
        loss::LossChange,
        ownership::{Examination, ObjectId, OwnershipChange},
    },
};
use evener_store::{
    archive::Unavailable,
    events::ReadError,
    rebuild::stand_in::{Lost, StandIn},
};
use tokio::time::{Instant, sleep};

use super::{Cluster, objects::ITEMS_MAX, storage::request};
use crate::{
    blocking,
    error::{Class, Error},
    queues::searches::SearchPhase,
};

/// How long a request waits for the members to check an object whose damage is news, and how often it looks.
const MEMBERS_WAIT: Duration = Duration::from_secs(5);
const POLL: Duration = Duration::from_millis(100);

/// What is lost with an object.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Loss {
    /// Its name.
    pub object: String,
    /// Whether the bucket lists it, so that parts of it may be readable.
    pub exists: bool,
    /// The bucket's answer, if it lists the object but refuses to send it.
    pub refusal: Option<String>,
    /// Its events, by context.
    pub events: BTreeMap<ContextId, Lost>,
    /// The keys of the pending timers that will not fire, with their contexts.
    pub timers: Vec<(ContextId, String)>,
}

impl Cluster {
    /// Gives up the object of a chunk, unless this is a dry run. The leader replaces it in the background.
    ///
    /// # Errors
    ///
    /// The object is not known to be lost, a member may have its chunk, or the bucket or the leader cannot be reached.
    pub async fn abandon_object(&self, chunk: LogIndex, dry_run: bool) -> Result<Loss, Error> {
        self.barrier().await?;
        let invalid = |why: &str| Error::new(Class::Invalid, format!("chunk {chunk} cannot be abandoned: {why}"));
        let outage = |error: io::Error| ReadError::Index(io::Error::other(Unavailable(error.to_string())));
        let (id, object) = self.object(chunk).ok_or_else(|| invalid("the archive has no such chunk"))?;
        if self.download_head(id, &object).await.map_err(outage)?.is_some() {
            return Err(invalid("its object is intact"));
        } else if !self.journal.is_archived(chunk) {
            return Err(invalid("this node has it, and uploads it again after `evener cluster verify`"));
        }
        let exists = self.inventory().await.map_err(outage)?.listed.contains_key(&id);
        let (bucket, name) = (self.bucket().map_err(outage)?, self.name_of_object(id));
        let refusal =
            request(|reply| bucket.get(&name, 0..1, reply)).await.err().filter(|_| exists).map(|it| it.to_string());
        let built = self.search(SearchPhase::Start, move |events| StandIn::of(events, chunk)).await?;
        let StandIn { entries, lost: events, .. } = built.map_err(|error| invalid(&error.to_string()))?;
        let (schedules, mut timers) = (self.state().timers.contexts.clone(), Vec::new());
        for (context, schedule) in schedules {
            let lost = schedule.by_key(Bound::Unbounded).filter(|(_, timer)| entries.contains(&timer.entry));
            timers.extend(lost.map(|(key, _)| (context, key.to_string())));
        }
        if !dry_run {
            self.report_damaged(vec![id]).await.map_err(outage)?;
            if let Some(member) = self.member_with_chunk(chunk).await {
                return Err(invalid(&format!("{member} may still have it; start that member, or remove it")));
            }
            self.change_storage(StorageChange::Loss(LossChange::GiveUp(id))).await?;
        }
        Ok(Loss { object: name, exists, refusal, events, timers })
    }

    /// Withdraws this node's report that it lacks a chunk, if it has got the chunk since.
    pub(crate) async fn withdraw_lack(&self, chunk: LogIndex) {
        let is_reported = self.state().losses.lacking.contains(&(chunk, self.me()));
        if is_reported && !self.journal.is_archived(chunk) {
            self.report(StorageChange::Loss(LossChange::Received(self.me(), chunk))).await;
        }
    }

    /// Returns a member that does not report in time that it lacks a chunk.
    async fn member_with_chunk(&self, chunk: LogIndex) -> Option<String> {
        let deadline = Instant::now() + MEMBERS_WAIT;
        loop {
            let member = self.with_state(|state, _| state.may_have_chunk(chunk).pop().map(|it| state.name_of(it)))?;
            if Instant::now() >= deadline {
                return Some(member);
            }
            sleep(POLL).await;
        }
    }

    /// Uploads and records the stand-in for an object. No cycle of compaction may be running.
    pub(crate) async fn replace_object(&self, old: ObjectId, object: &Object) -> io::Result<()> {
        let (events, chunk, round) = (self.events.clone(), old.chunk, self.state().storage.round);
        let stand_in = self.applied_state.background.run(move || StandIn::of(&events, chunk)).await?;
        let (hash, entries) = (stand_in.hash, stand_in.entries.clone());
        // A retry has the same name only if it has the same bytes.
        let id = ObjectId { chunk, round, upload: old.upload.wrapping_add(hash as u64) };
        if !self.report_ownership(OwnershipChange::Announce(id)).await {
            return Ok(());
        }
        let name = self.name_of_object(id);
        let uploaded = self.put_object(id, blocking::run(move || Ok(stand_in.pack(&name))).await?).await?;
        // The bucket has just returned the right bytes of another object, so this is no outage.
        if self.download_head(old, object).await?.is_some() {
            return Ok(());
        }
        let (index, copied) = (self.applied_state.index.clone(), self.state().events_with_copies());
        let dead_letters = blocking::run(move || {
            let lost = |(context, at)| {
                Ok(index.location(context, at)?.filter(|it| entries.contains(&it.index)).map(|_| (context, at)))
            };
            copied.into_iter().map(lost).filter_map(Result::transpose).collect::<io::Result<Vec<_>>>()
        });
        for dead_letters in dead_letters.await?.chunks(ITEMS_MAX) {
            self.change_storage(StorageChange::Forget(dead_letters.to_vec())).await.map_err(io::Error::other)?;
        }
        let record =
            ChunkRecord { round, hash, has_blanks: true, has_copies: false, quotes: None, object: Some(uploaded) };
        let found = Examination { chunk, round, record: Some(record), copies: Some(ChunkCopies::default()) };
        if self.report(StorageChange::Loss(LossChange::Replaced(old, found))).await {
            tracing::warn!(object = self.name_of_object(old), "replaced an abandoned object with stubs of its events");
        }
        Ok(())
    }
}
