//! Ends disputes over the archive, repairs or abandons its objects, and reports its health.

use std::{io, time::Duration};

use base64::{Engine as _, prelude::BASE64_STANDARD};
use evener_api::internal::Answer;
use evener_cluster::{Adoption, Loss};
use evener_core::{common::LogIndex, erasure::Stage, state::State, status::health::StorageFacts};
use serde_json::json;

use crate::{
    api::{
        AbandonObject, AbandonedObject, AdoptArchive, AdoptedArchive, DamagedObject, LostEvents, NodeSummary,
        RepairArchive,
    },
    codes,
    engine::local::Engine,
    error::ApiError,
    text::describe::time_text,
};

impl Answer<AdoptArchive> for Engine {
    async fn answer(&self, request: &AdoptArchive) -> Result<AdoptedArchive, ApiError> {
        let archive = self.archive().await?;
        let adoption = self.cluster().adopt_archive(request.dry_run).await.map_err(unavailable)?;
        let Adoption { dispute, foreign, missing, obsolete, .. } = adoption;
        if !request.dry_run {
            self.audit("archive-adopted", json!({"archive": archive, "dispute": dispute, "reason": request.reason}))
                .await;
        }
        Ok(AdoptedArchive { archive, dispute, foreign, missing, obsolete })
    }
}

impl Answer<RepairArchive> for Engine {
    async fn answer(&self, request: &RepairArchive) -> Result<Vec<DamagedObject>, ApiError> {
        self.archive().await?;
        let Some(chunk) = request.chunk.filter(|_| !request.dry_run) else {
            let damaged = self.cluster().damaged_objects(!request.dry_run).await.map_err(unavailable)?;
            return Ok(damaged.into_iter().map(|(chunk, object)| DamagedObject { chunk: chunk.0, object }).collect());
        };
        let part = request.data.as_ref().and_then(|data| BASE64_STANDARD.decode(data).ok());
        let part = part.ok_or_else(|| ApiError::new(&codes::BAD_BODY, "`chunk` needs `data` in Base64"))?;
        let received = self.cluster().receive_chunk(LogIndex(chunk), request.offset, &part, !request.has_more_parts);
        received.await.map(|()| Vec::new()).map_err(|error| {
            ApiError::new(&codes::INVALID_CHANGE, format!("the copy of chunk {chunk} cannot be used: {error}"))
                .hint("use an intact backup of this cluster, and one node as --server")
        })
    }
}

impl Answer<AbandonObject> for Engine {
    async fn answer(&self, request: &AbandonObject) -> Result<AbandonedObject, ApiError> {
        self.archive().await?;
        let AbandonObject { chunk, ref reason, dry_run, .. } = *request;
        if !dry_run && reason.as_ref().is_none_or(|reason| reason.trim().is_empty()) {
            let error = ApiError::new(&codes::INVALID_CHANGE, "abandoning an object needs a `reason`");
            return Err(error.hint("give one for the audit event"));
        }
        let loss = self.cluster().abandon_object(LogIndex(chunk), dry_run).await;
        let loss =
            loss.map_err(|error| self.api_error(error).hint("`evener storage` shows the state of the archive"))?;
        let lost = abandoned(&self.cluster().state(), chunk, loss);
        if !dry_run {
            let range = |it: &LostEvents| json!({"context": it.context, "first": it.first, "last": it.last});
            let events = Vec::from_iter(lost.events.iter().map(range));
            self.audit("object-abandoned", json!({"object": lost.object, "events": events, "reason": reason})).await;
        }
        Ok(lost)
    }
}

impl Engine {
    /// Returns what the verdict needs to know of the archive and of erasures.
    pub(in crate::engine) fn storage_facts(&self, nodes: &[NodeSummary]) -> StorageFacts {
        let reports = || nodes.iter().filter_map(|node| node.vitals.as_ref()?.storage.as_ref());
        let (settings, now, state) = (&self.monitor().settings, self.cluster().log_time(), self.cluster().state());
        let grace = state.storage.archive.as_ref().map_or(Duration::ZERO, |_| settings.archive_grace);
        let unfinished = state.storage.erasures.iter().filter(|erasure| !matches!(erasure.stage, Stage::Complete(_)));
        StorageFacts {
            dispute: reports().find_map(|report| report.archive_dispute.clone()),
            damaged_objects: state.safeguards.ownership.damaged.len() as u64,
            upload_lag: Duration::from_secs(reports().filter_map(|it| it.archive_backlog_seconds).max().unwrap_or(0)),
            erasure_lags: unfinished.map(|erasure| now.since(erasure.recorded).saturating_sub(grace)).collect(),
            lag_max: settings.storage_lag_max,
        }
    }

    /// Returns the URL of the archive.
    async fn archive(&self) -> Result<String, ApiError> {
        self.cluster().barrier().await.map_err(|error| self.api_error(error))?;
        let archive = self.cluster().state().storage.archive.clone();
        let none = || ApiError::new(&codes::INVALID_CHANGE, "the cluster has no archive");
        archive.ok_or_else(|| none().hint("`evener storage` shows each node's --archive, and any failure"))
    }
}

fn abandoned(state: &State, chunk: u64, Loss { object, exists, refusal, events, timers }: Loss) -> AbandonedObject {
    let events = events.into_iter().filter_map(|(id, lost)| {
        Some(LostEvents {
            context: state.listed_context(id).filter(|_| lost.positions.end > state.start(id))?.name.clone(),
            first: lost.positions.start.0,
            last: lost.positions.end.0 - 1,
            first_recorded: time_text(lost.recorded.0),
            last_recorded: time_text(lost.recorded.1),
            streams: lost.streams.into_iter().collect(),
            types: lost.types,
            untagged: lost.untagged,
        })
    });
    let timers = timers.iter().map(|(context, key)| format!("{}/{key}", state.context_name(*context))).collect();
    AbandonedObject { chunk, object, exists, refusal, events: events.collect(), timers }
}

fn unavailable(error: io::Error) -> ApiError {
    ApiError::new(&codes::BUCKET, error.to_string())
}
