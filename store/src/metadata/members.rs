//! The other members that a node last knew. It needs them before it has opened its log: to repair it, and to ask
//! whether its directory is an older copy.

use std::{collections::BTreeSet, io};

use crate::{
    disk::Disk,
    format::small::{BodyReader, SmallFile, put_sized},
};

/// Its body has one byte that says whether any of them votes, then each address after its length.
const FILE: SmallFile = SmallFile { file: "members", magic: b"EVNRMEMB", version: 1, body_bytes_max: 16 << 20 };

/// The other members.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct KnownMembers {
    /// Their addresses for peers.
    pub peers: BTreeSet<String>,
    /// Whether any of them is a voter.
    pub has_voter: bool,
}

impl KnownMembers {
    /// Reads them; returns `None` if the file is missing or unreadable. A running node writes it again.
    #[must_use]
    pub fn read(disk: &dyn Disk) -> Option<Self> {
        let body = FILE.read(disk).ok()??;
        let mut body = BodyReader(&body);
        let mut members = Self { has_voter: body.u8()? != 0, peers: BTreeSet::new() };
        while !body.0.is_empty() {
            members.peers.insert(str::from_utf8(body.sized()?).ok()?.to_owned());
        }
        Some(members)
    }

    /// Replaces the file.
    ///
    /// # Errors
    ///
    /// The disk fails.
    pub fn write(&self, disk: &dyn Disk) -> io::Result<()> {
        let mut body = vec![u8::from(self.has_voter)];
        self.peers.iter().for_each(|peer| put_sized(peer.as_bytes(), &mut body));
        disk.perform(FILE.replace(&body))
    }
}
