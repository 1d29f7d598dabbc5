//! Copies the chunks up to the latest baseline, before a start. Raft is no substitute, because compacted entries cannot
//! be applied. Sealed chunks are committed, so it needs no quorum, which this node may be needed for.

use std::time::Duration;

use bytes::Bytes;
use evener_core::{
    common::{LogIndex, Term},
    membership::election::guard::Held,
};
use evener_store::{
    OpenError,
    encoding::codec::decode_message,
    metadata::lost_tail::LostTail,
    recovery::{log_match, repair},
    state::baseline,
};
use futures::future::join_all;
use tokio::time::{sleep, timeout};

use super::{CATCH_UP_WAIT, Failure, StartingNode};
use crate::{blocking, catch_up::rollback, error::StartError, net::message::Kind, peers::founding::RETRY_DELAY};

/// How long a node that cannot start without a baseline waits for the members' answers.
const NEEDED_WAIT: Duration = Duration::from_secs(5);

/// How often any other node tries a copy. A member refuses it until it has applied the admission of a new node.
const ATTEMPTS: u64 = 10;

impl StartingNode<'_> {
    /// Runs the usual copy of a start, and then makes sure that the log has a baseline if it needs one. The members are
    /// asked meanwhile, so that a log without any is not opened later.
    pub(crate) async fn with_baseline(
        &self,
        copy: impl Future<Output = Result<(), StartError>>,
    ) -> Result<(), StartError> {
        let members = self.members();
        let (copied, ends) =
            tokio::join!(copy, join_all(members.iter().map(|at| self.baseline_end(at, CATCH_UP_WAIT))));
        copied?;
        if ends.iter().any(Option::is_some) || baseline::is_needed(&**self.disk).unwrap_or(true) {
            self.copy_to_baseline().await?;
        }
        Ok(())
    }

    /// Copies what this node lacks up to the latest baseline of any member. Waits for a member only if the directory is
    /// marked as needing a baseline.
    async fn copy_to_baseline(&self) -> Result<(), StartError> {
        let (disk, action) = (&**self.disk, || OpenError::io("mark the directory as needing a baseline"));
        let (members, mut logged) = (self.members(), String::new());
        'asking: for attempt in (1..).take_while(|_| !members.is_empty()) {
            let is_needed = baseline::is_needed(disk).map_err(action())?;
            let wait = if is_needed { NEEDED_WAIT } else { CATCH_UP_WAIT };
            let ends = join_all(members.iter().map(|at| self.baseline_end(at, wait))).await;
            let (latest, mut why) = (ends.iter().flatten().max(), "no member with a baseline answers".to_owned());
            for (at, end) in members.iter().zip(&ends) {
                let Some(end) = end.filter(|end| Some(end) == latest) else { continue };
                match self.copy_sealed(at, end).await {
                    // The member may have compacted its log again meanwhile.
                    Ok(true) if attempt < ATTEMPTS => continue 'asking,
                    Ok(_) => return Ok(baseline::set_needed(disk, false).map_err(action())?),
                    Err(Failure::Permanent(error)) => return Err(error),
                    Err(Failure::Temporary(failure)) => why = format!("failed to copy it from {at}: {failure}"),
                }
            }
            if !is_needed && (latest.is_none() || attempt >= ATTEMPTS) {
                break;
            }
            // A node that was removed gets no chunks.
            for at in members.iter().filter(|_| logged != why) {
                if let Err(Failure::Permanent(error)) = self.be_admitted(at).await {
                    return Err(error);
                }
            }
            if logged != why {
                tracing::warn!("this node needs the compacted log of another member; {why}; trying again");
                logged = why;
            }
            sleep(RETRY_DELAY).await;
        }
        Ok(())
    }

    async fn baseline_end(&self, at: &str, wait: Duration) -> Option<LogIndex> {
        let answer = timeout(wait, self.links.inquire(at, Kind::BASELINE, Bytes::new(), wait)).await;
        decode_message(&answer.ok()?.ok()?).ok()?
    }

    /// Copies the chunks up to entry `end` that are not sealed here. Returns whether there were any.
    async fn copy_sealed(&self, at: &str, end: LogIndex) -> Result<bool, Failure> {
        let (disk, chunk_bytes) = (self.disk.clone(), self.identity.chunk_bytes);
        let first = blocking::run(move || baseline::first_unsealed(&*disk, chunk_bytes)).await;
        let mut next = Some(first.map_err(OpenError::io("read the log"))?).filter(|first| *first <= end);
        if next.is_none() || self.is_older_copy().await? {
            return Ok(false);
        }
        tracing::info!(at, "this node lacks entries that the others compact; copying their chunks");
        let (disk, source) = (self.disk.clone(), self.source(at));
        let committed = blocking::start(move || log_match::committed(&*disk, chunk_bytes)).await;
        let committed = committed.map_err(|error| Failure::Temporary(error.to_string()))??;
        while let Some(chunk) = next {
            let theirs = source.chunk_end(chunk, Some(end)).await.map_err(Failure::Temporary)?;
            if !theirs.sealed {
                return Err(Failure::Temporary(format!("chunk {chunk} is not sealed there yet")));
            }
            if !repair::is_sealed(&**self.disk, chunk, chunk_bytes).unwrap_or(false) {
                let copied = source.copy_chunk(self.disk, chunk, Some(end)).await.map_err(Failure::Temporary)?;
                self.place(at, chunk, copied.chunk, committed).await?;
            }
            next = theirs.next;
        }
        Ok(true)
    }

    /// Returns whether the directory was rolled back. Copying would hide that, and its vote is stale.
    async fn is_older_copy(&self) -> Result<bool, OpenError> {
        let (disk, last) = (self.disk.clone(), repair::chunk_at(&**self.disk, LogIndex(u64::MAX))?);
        let end = blocking::run(move || repair::end_of_frames(&*disk, last)).await.unwrap_or(last);
        let (held, has_lost_tail) =
            (Held { entries: end.0, term: Term(u64::MAX) }, LostTail::read(&**self.disk)?.is_some());
        let answers = rollback::ask_all(self.links, &self.members()).await;
        Ok(answers.iter().any(|answer| held.is_older_than(answer.reported(), has_lost_tail)))
    }
}
