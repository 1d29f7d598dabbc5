//! The markers by which copies of one cluster notice each other in the archive. The rules are in
//! [`ownership`](evener_core::erasure::ownership).
//!
//! ```text
//! CLUSTER/writers/NUMBER.fence       "evener fence 1 NONCE HASH\n": 32 and 16 hex digits, the XXH64 of the former
//! CLUSTER/writers/NUMBER.objection   another log uses the objects
//! CLUSTER/writers/NUMBER.occupied    the same, and it was writing when that fence was set
//! ```
//! The content of the last two, a node's name and address, is only for operators.

use std::io;

use bytes::Bytes;
use evener_core::{
    common::{Term, hash::xxh64},
    erasure::{
        StorageChange,
        ownership::{Dispute, Fence, Markers, ObjectId, OwnershipChange, Site, Unrecorded},
    },
};

use super::{Cluster, storage::request};
use crate::unique_id::{IdPurpose, unique_id};

const DIRECTORY: &str = "writers";
const FENCE: &str = "fence";

/// What an operator overrules by giving the archive to a cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Adoption {
    /// Why the cluster deletes nothing there.
    pub dispute: Option<String>,
    /// The objects of another copy of the cluster that this one does not need. They stay.
    pub foreign: Vec<String>,
    /// The objects of this cluster that are missing.
    pub missing: Vec<String>,
    /// The objects that this cluster has replaced, and will delete.
    pub obsolete: Vec<String>,
}

const fn objection(was_writing: bool) -> &'static str {
    if was_writing { "occupied" } else { "objection" }
}

fn encode(nonce: u128) -> Bytes {
    let nonce = format!("{nonce:032x}");
    format!("evener fence 1 {nonce} {:016x}\n", xxh64(nonce.as_bytes(), 0)).into()
}

fn decode(content: &[u8]) -> Option<u128> {
    let nonce = u128::from_str_radix(str::from_utf8(content).ok()?.split(' ').nth(3)?, 16).ok()?;
    (encode(nonce) == content).then_some(nonce)
}

impl Cluster {
    fn marker(&self, number: u64, kind: &str) -> String {
        format!("{}/{DIRECTORY}/{number:020}.{kind}", self.id())
    }

    /// Reads the markers. Afterwards the state has every fence among them that this log has set.
    pub(crate) async fn markers(&self) -> io::Result<Markers> {
        let (bucket, listed, mut markers) = (self.bucket()?, self.list_quickly(DIRECTORY).await?, Markers::default());
        for (number, kind) in listed.iter().filter_map(|(name, _)| name.rsplit('/').next()?.split_once('.')) {
            let Ok(number) = number.parse() else { continue };
            markers.fences.extend((kind == FENCE).then_some(number));
            markers
                .objections
                .extend([false, true].into_iter().find(|it| kind == objection(*it)).map(|it| (number, it)));
        }
        let last = markers.fences.last().map(|last| (self.marker(*last, FENCE), encode(0).len() as u64));
        if let Some((name, bytes)) = last.filter(|last| listed.contains(last)) {
            markers.nonce = decode(&request(|reply| bucket.get(&name, 0..bytes, reply)).await?);
        }
        self.barrier().await.map_err(io::Error::other)?;
        Ok(markers)
    }

    pub(crate) fn dispute(&self, markers: &Markers, unannounced: Option<ObjectId>) -> Option<Dispute> {
        let (state, storage) = (self.state(), &self.config.storage);
        let recorded = |index| Some(self.journal.apply_result(index).ok()??.recorded);
        if storage.created.is_some_and(|created| state.may_be_older_copy(created, recorded)) {
            return Some(Dispute::MaybeCopied);
        }
        state.safeguards.ownership.dispute((self.me(), self.site()), markers, unannounced)
    }

    pub(crate) fn site(&self) -> Option<Site> {
        self.config.storage.directory.map(|directory| Site { directory, place: self.config.storage.place })
    }

    pub(crate) fn describe_dispute(&self, dispute: Dispute) -> String {
        match dispute {
            Dispute::Copied => {
                "this data directory is a copy of the one that has written to it, or its node has moved".into()
            }
            Dispute::MaybeCopied => "this data directory is newer than its last upload, so it may be a copy".into(),
            Dispute::Superseded(_) => "another copy of this cluster has written to it since this one did".into(),
            Dispute::Occupied => "another copy of this cluster was writing to it when this one began to".into(),
            Dispute::Unannounced(id) => {
                format!("another copy of this cluster has uploaded {}", self.name_of_object(id))
            }
            Dispute::Objected => "another copy of this cluster has been started with it".into(),
        }
    }

    /// Sets the next fence. Returns `None` if another writer was first, or the log has not recorded it.
    pub(crate) async fn set_fence(&self, markers: &Markers, term: Term) -> io::Result<Option<Fence>> {
        let (new, tried, overruled) = self.with_state(|state, _| {
            let ownership = &state.safeguards.ownership;
            let nonce = unique_id(self.config.random_id, IdPurpose::Fence, state.chain).as_u128();
            let new = Fence { number: ownership.next_fence(markers), nonce };
            let tried = ownership.fences.last().filter(|last| (last.number, ownership.term) == (new.number, term));
            (new, tried.copied(), ownership.overruled)
        });
        if tried.is_none() && !self.report_ownership(OwnershipChange::Fence(new, term)).await {
            return Ok(None);
        }
        let (fence, bucket, name) = (tried.unwrap_or(new), self.bucket()?, self.marker(new.number, FENCE));
        let written = match request(|reply| bucket.create(&name, encode(fence.nonce), reply)).await {
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => return Ok(None),
            // The writer whose fence is overwritten finds another nonce, and objects.
            Err(error) if error.kind() == io::ErrorKind::Unsupported => {
                request(|reply| bucket.put(&name, encode(fence.nonce), reply)).await
            }
            written => written,
        };
        written.map_err(|error| io::Error::other(format!("failed to write {name}: {error}")))?;
        // The previous fence stays, since a listing that runs meanwhile may miss the new one.
        let mut old: Vec<_> = markers.fences.iter().rev().skip(1).map(|number| self.marker(*number, FENCE)).collect();
        let settled = markers.objections.iter().filter(|(number, _)| *number < overruled);
        old.extend(settled.map(|(number, was_writing)| self.marker(*number, objection(*was_writing))));
        for name in old {
            drop(request(|reply| bucket.delete(&name, reply)).await);
        }
        Ok(Some(fence))
    }

    /// Objects to the fence of another log.
    pub(crate) async fn object_to(&self, number: u64, was_writing: bool) -> io::Result<()> {
        let (bucket, name) = (self.bucket()?, self.marker(number, objection(was_writing)));
        request(|reply| bucket.put(&name, format!("{} at {}\n", self.name(), self.peer).into(), reply)).await
    }

    /// Gives the archive to this cluster, unless this is a dry run. A copy that still runs objects again.
    ///
    /// # Errors
    ///
    /// The bucket or the leader cannot be reached.
    pub async fn adopt_archive(&self, dry_run: bool) -> io::Result<Adoption> {
        let (markers, found) = (self.markers().await?, self.inventory().await?);
        let names = |ids: &[ObjectId]| ids.iter().map(|id| self.name_of_object(*id)).collect();
        let obsolete: Vec<_> = self.state().obsolete_objects().map(|(id, _)| id).collect();
        let dispute = self.dispute(&markers, found.unannounced.first().copied()).map(|it| self.describe_dispute(it));
        if !dry_run {
            self.report_objects(OwnershipChange::Foreign, &found.unannounced).await?;
            let adopt = OwnershipChange::Adopt(self.state().safeguards.ownership.next_fence(&markers));
            self.change_storage(StorageChange::Ownership(adopt)).await.map_err(io::Error::other)?;
        }
        let state = self.state();
        let is_known = |id: &ObjectId| state.safeguards.ownership.unrecorded.get(id) == Some(&Unrecorded::Foreign);
        let mut foreign: Vec<_> =
            found.listed.into_keys().filter(|id| is_known(id) || !state.knows_object(*id)).collect();
        // After a rollback, such an object may be the only copy of a chunk until that is uploaded again.
        let mut lost = state.safeguards.ownership.damaged.clone();
        lost.extend(found.missing.iter().map(|id| id.chunk));
        foreign.retain(|id| !lost.contains(&id.chunk));
        drop(state);
        let (foreign, missing) = (names(&foreign), names(&found.missing));
        Ok(Adoption { dispute, foreign, missing, obsolete: names(&obsolete) })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_fence_of_version_1_is_read_unless_it_is_garbled() {
        let golden = "evener fence 1 000000000000000000000000000000ab 5a3e1ddb96902122\n";
        assert_eq!((encode(0xab), decode(golden.as_bytes())), (golden.into(), Some(0xab)));
        assert_eq!(decode(golden.replacen("0ab", "0ac", 1).as_bytes()), None);
    }
}
