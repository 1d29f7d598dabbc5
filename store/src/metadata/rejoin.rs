//! The mark of a data directory that has lost acknowledged entries. It may have lost votes too, so its node must never
//! vote under its number again: it joins as a new member, and keeps the part of the log that it has.

use evener_core::common::Incarnation;
use uuid::Uuid;

use crate::{
    disk::{Disk, Op},
    error::{Damage, OpenError},
    format::small::SmallFile,
};

/// Its body has the 16 bytes of the incarnation, then one address per line.
const FILE: SmallFile = SmallFile { file: "rejoin", magic: b"EVNRJOIN", version: 1, body_bytes_max: 16 << 20 };

/// What a node needs to join its cluster again.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Rejoin {
    /// The next incarnation of the directory.
    pub incarnation: Incarnation,
    /// The addresses of the members.
    pub peers: Vec<String>,
}

impl Rejoin {
    /// Reads the mark; returns `None` if the directory has none.
    pub fn read(disk: &dyn Disk) -> Result<Option<Self>, OpenError> {
        let action = OpenError::io(format!("read {} in {}", FILE.file, disk.name()));
        let Some(body) = FILE.read(disk).map_err(action)? else { return Ok(None) };
        let inconsistent = || Damage::new(FILE.file, 0, "its content is inconsistent");
        let (incarnation, peers) = body.split_first_chunk().ok_or_else(inconsistent)?;
        let peers = String::from_utf8_lossy(peers).lines().map(str::to_owned).collect();
        Ok(Some(Self { incarnation: Incarnation(Uuid::from_bytes(*incarnation)), peers }))
    }

    /// Marks the directory.
    pub fn write(&self, disk: &dyn Disk) -> Result<(), OpenError> {
        let body = [&self.incarnation.0.as_bytes()[..], self.peers.join("\n").as_bytes()].concat();
        disk.perform(FILE.replace(&body)).map_err(OpenError::io(format!("write {} in {}", FILE.file, disk.name())))
    }

    /// Removes the mark, once the directory has its new identity.
    pub fn remove(disk: &dyn Disk) -> Result<(), OpenError> {
        let ops = vec![Op::Remove { file: FILE.file.into() }, Op::SyncDir { dir: String::new() }];
        disk.perform(ops).map_err(OpenError::io(format!("remove {} in {}", FILE.file, disk.name())))
    }
}
