//! The log of a running cluster, as a backup reads it. Each request may be answered by another node, and an erasure may
//! rewrite a chunk between two requests, so only a whole chunk that was verified here counts.

use std::time::Duration;

use evener_api::internal::{Rewrites, Service};
use evener_core::common::LogIndex;
use evener_store::{
    format::chunk::{chunk_file, chunk_file_bytes_max},
    recovery::verify::verify_chunk,
};
use tokio::time::{Instant, sleep, sleep_until};

use super::{
    Backup,
    chunk_copy::{ChunkCopy, FOOTER_END_BYTES, footer_hash},
};
use crate::{
    api::{Ask, BackupPart, BackupRequest, Cut, ask},
    codes,
    error::ApiError,
};

/// How long a backup waits for earlier erasures to leave the server's files, and how often it asks.
pub(super) const SWEEP_WAIT: Duration = Duration::from_secs(60);
const SWEEP_POLL: Duration = Duration::from_millis(250);

/// How often a chunk is copied if it is damaged or outdated, and how long the server gets to replace it in between.
const COPY_ATTEMPTS: u32 = 5;
const REPAIR_WAIT: Duration = Duration::from_secs(2);

/// The error text for an answer that does not match its request.
const OTHER_PART: &str = "it is not the requested part";

/// A log up to a cut.
pub(super) struct Source<'a> {
    service: &'a dyn Service,
    /// The answer that began the backup.
    pub first: BackupPart,
    pub cut: Cut,
    /// The result of the erasures up to entry `erased_until`.
    pub rewrites: Rewrites,
    erased_until: u64,
    /// The bytes that were downloaded.
    pub copied: u64,
    rate: u64,
    begun: Instant,
}

/// Asks a node what the erasures up to entry `last`, or all of them, have rewritten.
pub(super) async fn rewrites(service: &dyn Service, last: Option<u64>) -> Result<(BackupPart, Rewrites), ApiError> {
    let request = BackupRequest { last, offset: BackupRequest::REWRITES, ..Default::default() };
    let part = ask::Backup(request).send(service).await?;
    let found = if part.bytes.is_empty() { Ok(Rewrites::default()) } else { serde_json::from_slice(&part.bytes) };
    Ok((part, found.map_err(|error| odd(&error.to_string()))?))
}

impl<'a> Source<'a> {
    /// Cuts the log, after waiting for the erasures that have begun. A `rate` of 0 sets no limit.
    pub(super) async fn open(service: &'a dyn Service, rate: u64) -> Result<Self, ApiError> {
        let cut_of = |part: &BackupPart| part.cut.clone().ok_or_else(|| odd("the first part has no cut"));
        let (mut first, mut found) = rewrites(service, None).await?;
        let (erased_until, deadline) = (cut_of(&first)?.entry, Instant::now() + SWEEP_WAIT);
        if found.is_pending {
            while found.is_pending && Instant::now() < deadline {
                sleep(SWEEP_POLL).await;
                found = rewrites(service, Some(erased_until)).await?.1;
            }
            // A later cut includes the footers of the rewritten chunks, which identify their versions.
            first = rewrites(service, None).await?.0;
        }
        let (cut, rate) = (cut_of(&first)?, if rate == 0 { u64::MAX } else { rate });
        Ok(Self { service, first, cut, rewrites: found, erased_until, copied: 0, rate, begun: Instant::now() })
    }

    /// Describes its backup, without the files.
    pub(super) fn describe(&self, directory: String) -> Backup {
        let (cluster, cut, has_erased_bytes) =
            (self.first.cluster.to_string(), self.cut.clone(), self.rewrites.is_pending);
        Backup { directory, cluster, cut, files: 0, bytes: 0, copied: 0, deleted: 0, has_erased_bytes }
    }

    /// Returns the next bytes of a chunk.
    pub(super) async fn part(&self, first: LogIndex, offset: u64) -> Result<BackupPart, ApiError> {
        let part = ask::Backup(BackupRequest { offset, ..self.request(first) }).send(self.service).await?;
        let fits = part.end <= chunk_file_bytes_max(self.first.chunk_bytes);
        if fits && (part.chunk, part.offset) == (first.0, offset) { Ok(part) } else { Err(odd(OTHER_PART)) }
    }

    fn request(&self, first: LogIndex) -> BackupRequest {
        BackupRequest { last: Some(self.cut.entry), chunk: Some(first.0), ..BackupRequest::default() }
    }

    /// Returns the server's part with the end of a sealed copy, if it has the same version of that chunk.
    pub(super) async fn confirm(&self, copy: &ChunkCopy) -> Result<Option<BackupPart>, ApiError> {
        let len = copy.bytes.len() as u64;
        let part = self.part(copy.first, len.saturating_sub(FOOTER_END_BYTES as u64)).await?;
        Ok((part.sealed && part.end == len && footer_hash(&part.bytes) == copy.version()).then_some(part))
    }

    /// Does what [`intact`](Self::intact) does, and tries again while a node sends a version with erased bytes.
    pub(super) async fn current(&mut self, first: LogIndex, known: Vec<u8>) -> Result<ChunkCopy, ApiError> {
        let mut copy = self.intact(first, known).await?;
        for _ in 1..COPY_ATTEMPTS {
            if self.is_current(&copy) || self.rewrites.is_pending {
                break;
            }
            // It may be the result of a later erasure.
            let (_, mut later) = rewrites(self.service, None).await?;
            let (_, mut own) = rewrites(self.service, Some(self.erased_until)).await?;
            let own = own.chunks.remove(&first.0).filter(|_| !own.is_pending);
            let versions = later.chunks.remove(&first.0).into_iter().chain(own).flatten();
            self.rewrites.chunks.entry(first.0).or_default().extend(versions);
            if !self.is_current(&copy) {
                sleep(REPAIR_WAIT).await;
                copy = self.intact(first, Vec::new()).await?;
            }
        }
        Ok(copy)
    }

    /// Returns whether no erasure is known to have replaced this version of a chunk.
    pub(super) fn is_current(&self, copy: &ChunkCopy) -> bool {
        let current = self.rewrites.chunks.get(&copy.first.0);
        current.is_none_or(|current| copy.version().is_some_and(|version| current.contains(&version)))
    }

    /// Downloads and verifies a chunk that probably begins with the `known` bytes. If it is damaged on the server,
    /// waits for its repair.
    pub(super) async fn intact(&mut self, first: LogIndex, known: Vec<u8>) -> Result<ChunkCopy, ApiError> {
        let mut result = self.download(first, known).await;
        for _ in 1..COPY_ATTEMPTS {
            if !result.as_ref().is_err_and(|error| error.is(&codes::UNREADABLE)) {
                break;
            }
            // This also starts the repair.
            let verify = BackupRequest { verify: true, ..self.request(first) };
            let checked = ask::Backup(verify).send(self.service).await;
            if !checked.is_ok_and(|part| part.verified.is_none_or(|it| it.damage.is_none())) {
                sleep(REPAIR_WAIT).await;
            }
            result = self.download(first, Vec::new()).await;
        }
        result
    }

    async fn download(&mut self, first: LogIndex, mut bytes: Vec<u8>) -> Result<ChunkCopy, ApiError> {
        let (sealed, next) = loop {
            sleep_until(self.begun + Duration::from_secs_f64(self.copied as f64 / self.rate as f64)).await;
            let part = self.part(first, bytes.len() as u64).await?;
            bytes.reserve_exact((part.end as usize).saturating_sub(bytes.len()));
            bytes.extend_from_slice(&part.bytes);
            self.copied += part.bytes.len() as u64;
            if bytes.len() as u64 == part.end {
                break (part.sealed, part.next);
            } else if part.bytes.is_empty() || bytes.len() as u64 > part.end {
                return Err(odd(OTHER_PART));
            }
        };
        let copy = ChunkCopy { first, bytes: bytes.into(), sealed, next };
        let found = match verify_chunk(&copy, first, self.first.chunk_bytes).into_iter().next() {
            Some(damage) => damage.found,
            None if !sealed && !copy.ends_with_frame() => "its last entries are missing".into(),
            None => return Ok(copy),
        };
        let hint = "the server's disk is damaged: try again, perhaps with another --server, and see `evener cluster \
            verify`";
        Err(ApiError::new(&codes::UNREADABLE, format!("{} is damaged: {found}", chunk_file(first))).hint(hint))
    }
}

fn odd(why: &str) -> ApiError {
    ApiError::new(&codes::NOT_EVENER, format!("failed to read the server's answer: {why}"))
}
