//! Copies the log between nodes as files, for a member whose log is damaged or which has none yet.

use std::{io, sync::Arc, time::Duration};

use bytes::{Buf, BufMut, Bytes, BytesMut};
use evener_core::common::LogIndex;
use evener_store::{
    ChunkInfo, Disk,
    encoding::codec::{decode_message, encode_message},
    rebuild::derived,
    recovery::repair,
};
use parking_lot::Mutex;
use serde::Serialize;
use tokio::time::{Instant, sleep_until};

use crate::{
    blocking,
    cluster::Cluster,
    error::{Class, Error},
    net::{
        handshake::PeerIdentity,
        link::{Code, Link, Refusal},
        message::Kind,
    },
    peers::{
        member_links::Links,
        requests::{ReadDerived, ReadLog},
    },
};

/// The maximum bytes of a file in one answer. A sync of the log may have to wait while they are read or written: with a
/// megabyte, one append in a hundred took 5 ms instead of 2.
const PART_BYTES_MAX: usize = 256 << 10;
/// The time limit for one part. The first one of a file may wait for a quorum, the disk or a new checkpoint.
const PART_TIMEOUT: Duration = Duration::from_secs(15);

/// A part of a chunk's file, and how the log continues.
///
/// ```text
/// chunk u64 · last u64 · end u64 · next u64, or u64::MAX · sealed u8 · the bytes; numbers are little endian
/// ```
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct LogPart {
    /// The first entry of the chunk.
    pub chunk: LogIndex,
    /// The last entry of the log that is copied.
    pub last: LogIndex,
    /// Where the chunk ends in its file.
    pub end: u64,
    /// Whether the chunk is sealed: its file is the same on every node.
    pub sealed: bool,
    /// The next chunk; `None` if the log ends with this one.
    pub next: Option<LogIndex>,
    /// The bytes from the requested offset on: none at the end.
    pub bytes: Bytes,
}

impl LogPart {
    const HEAD_BYTES: usize = 33;

    pub(crate) fn encode(&self) -> Bytes {
        let mut out = BytesMut::with_capacity(Self::HEAD_BYTES + self.bytes.len());
        out.put_u64_le(self.chunk.0);
        out.put_u64_le(self.last.0);
        out.put_u64_le(self.end);
        out.put_u64_le(self.next.map_or(u64::MAX, |next| next.0));
        out.put_u8(u8::from(self.sealed));
        out.put_slice(&self.bytes);
        out.freeze()
    }

    pub(crate) fn decode(mut bytes: Bytes) -> Option<Self> {
        if bytes.len() < Self::HEAD_BYTES {
            return None;
        }
        let (chunk, last) = (LogIndex(bytes.get_u64_le()), LogIndex(bytes.get_u64_le()));
        let (end, next) = (bytes.get_u64_le(), bytes.get_u64_le());
        let sealed = match bytes.get_u8() {
            0 => false,
            1 => true,
            _ => return None,
        };
        Some(Self { chunk, last, end, sealed, next: (next != u64::MAX).then_some(LogIndex(next)), bytes })
    }
}

/// Checks that a node may read the log: it must be a member, but need not know its cluster yet.
pub(crate) fn check_reader(node: &Cluster, from: &PeerIdentity) -> Result<(), Refusal> {
    let incarnation = from.identity.incarnation;
    let is_member = node.state().members.values().any(|member| member.incarnation == incarnation);
    if is_member { Ok(()) } else { Err(Refusal::new(Code::Failed, "only members may read the log; join first")) }
}

/// Answers a request for a part of the log.
pub(crate) async fn read_part(node: &Cluster, request: ReadLog) -> Result<LogPart, Error> {
    let last = match request.last {
        Some(last) => last,
        None => node.cut_log().await?.last,
    };
    node.wait_on_disk(last).await?;
    let failed = |why: String| Error::new(Class::Refused, format!("failed to read the log: {why}"));
    let holds = |chunk: &ChunkInfo| chunk.first <= request.chunk.min(last);
    let chunk = node.journal.chunks().into_iter().rfind(holds).map(|chunk| chunk.first).unwrap_or_default();
    let journal = node.journal.clone();
    let read = blocking::run(move || journal.read_stored_chunk(chunk, request.offset, last, PART_BYTES_MAX));
    let part = node.file_requests.copy_reads.run(read).await?.map_err(|error| failed(error.to_string()))?;
    let part = part.ok_or_else(|| failed(format!("no chunk starts with entry {chunk}")))?;
    Ok(LogPart { chunk, last, end: part.end, sealed: part.sealed, next: part.next, bytes: part.bytes.into() })
}

/// Answers a request for the names of the index files.
pub(crate) async fn index_files(node: &Cluster) -> Result<Vec<String>, Error> {
    let disk = node.disk.clone();
    let list = move || Ok([derived::index_files(&*disk)?, derived::catalogs(&*disk)?].concat());
    let listed = node.file_requests.copy_reads.run(blocking::run(list)).await?;
    listed.map_err(|error| Error::new(Class::Refused, format!("failed to list the index files: {error}")))
}

/// Answers a request for a part of a derived file.
pub(crate) async fn read_derived(node: &Cluster, ReadDerived { file, offset }: ReadDerived) -> Result<Bytes, Error> {
    if file == derived::CHECKPOINT {
        node.applied_state.prepare_checkpoint_copy(offset).await;
    }
    let disk = node.disk.clone();
    let read = blocking::run(move || derived::read_part(&*disk, &file, offset, PART_BYTES_MAX));
    let read = node.file_requests.copy_reads.run(read).await?;
    read.map(Bytes::from).map_err(|error| Error::new(Class::Refused, format!("failed to read the file: {error}")))
}

/// Another node from which the log is copied.
pub(crate) struct Source<'s> {
    links: &'s Links,
    /// Its address for peers.
    at: &'s str,
    /// The link on which it has last answered.
    link: Mutex<Option<Link>>,
    bytes_per_second: u64,
}

/// How a copied chunk ends, and how the log continues.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Copied {
    /// The first entry of the chunk.
    pub chunk: LogIndex,
    /// The last entry of the log that is copied.
    pub last: LogIndex,
    /// Whether the chunk is sealed.
    pub sealed: bool,
    /// The next chunk.
    pub next: Option<LogIndex>,
}

impl<'s> Source<'s> {
    /// Returns a source from which at most so many bytes are copied per second; 0 sets no limit.
    pub(crate) const fn new(links: &'s Links, at: &'s str, bytes_per_second: u64) -> Self {
        Self { links, at, link: Mutex::new(None), bytes_per_second }
    }

    /// Copies the chunk that holds `entry`, or the last one, into a file beside it. The copy has the log up to entry
    /// `last`, or up to the last one that is committed now.
    pub(crate) async fn copy_chunk(
        &self,
        disk: &Arc<dyn Disk>,
        entry: LogIndex,
        last: Option<LogIndex>,
    ) -> Result<Copied, String> {
        let (mut offset, mut request) = (0, ReadLog { chunk: entry, offset: 0, last });
        let mut length = 0;
        loop {
            let begun = Instant::now();
            let LogPart { chunk, last, end, sealed, next, bytes } = self.read(request).await?;
            // The member has replaced its file with another version.
            if std::mem::replace(&mut length, end) != end && offset > 0 {
                (offset, request.offset) = (0, 0);
                continue;
            }
            let read = bytes.len() as u64;
            if read == 0 && offset < end {
                return Err(format!("{} sent nothing from offset {offset} of {end} bytes on", self.at));
            }
            let disk = disk.clone();
            let written = blocking::start(move || repair::write_copy(&*disk, chunk, offset, bytes)).await;
            written.map_err(io::Error::other).flatten().map_err(|error| error.to_string())?;
            offset += read;
            self.pace(begun, read).await;
            if offset >= end {
                return Ok(Copied { chunk, last, sealed, next });
            }
            request = ReadLog { chunk, offset, last: Some(last) };
        }
    }

    /// Returns how a chunk ends, without its bytes.
    pub(crate) async fn chunk_end(&self, chunk: LogIndex, last: Option<LogIndex>) -> Result<Copied, String> {
        let LogPart { chunk, last, sealed, next, .. } = self.read(ReadLog { chunk, offset: u64::MAX, last }).await?;
        Ok(Copied { chunk, last, sealed, next })
    }

    /// Returns the names of its index files.
    pub(crate) async fn index_files(&self) -> Result<Vec<String>, String> {
        decode_message(&self.ask(Kind::INDEX_FILES, &()).await?).map_err(|error| error.to_string())
    }

    /// Copies an index file or the checkpoint into a file beside its place, as long as so many bytes stay free.
    pub(crate) async fn copy_derived(&self, disk: &Arc<dyn Disk>, file: &str, free_min: u64) -> Result<(), String> {
        let mut offset = 0;
        loop {
            let (begun, request) = (Instant::now(), ReadDerived { file: file.to_owned(), offset });
            let bytes = self.ask(Kind::READ_DERIVED, &request).await?;
            let (read, disk) = (bytes.len() as u64, disk.clone());
            let write = move || derived::write_copy(&*disk, &request.file, offset, bytes, free_min);
            blocking::run(write).await.map_err(|error| error.to_string())?;
            if read == 0 {
                return Ok(());
            }
            offset += read;
            self.pace(begun, read).await;
        }
    }

    /// Waits until a part that was requested at `begun` has taken as long as its bytes may take.
    async fn pace(&self, begun: Instant, bytes: u64) {
        if let Some(micros) = (bytes * 1_000_000).checked_div(self.bytes_per_second) {
            sleep_until(begun + Duration::from_micros(micros)).await;
        }
    }

    async fn ask(&self, kind: Kind, question: &impl Serialize) -> Result<Bytes, String> {
        let question = encode_message(question).map_err(|error| error.to_string())?;
        let open = self.link.lock().take().filter(|link| !link.is_closed());
        let link = match open {
            Some(link) => link,
            None => self.links.connect_to_inquire(self.at).await?,
        };
        let answer = link.call(kind, question, PART_TIMEOUT).await.map_err(|error| error.to_string())?;
        *self.link.lock() = Some(link);
        Ok(answer)
    }

    async fn read(&self, request: ReadLog) -> Result<LogPart, String> {
        let answer = self.ask(Kind::READ_LOG, &request).await?;
        LogPart::decode(answer).ok_or_else(|| format!("{} sent a part of its log that cannot be read", self.at))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_part_of_a_log_has_the_documented_layout() {
        let (chunk, last, next) = (LogIndex(1), LogIndex(2), Some(LogIndex(4)));
        let part = LogPart { chunk, last, end: 3, sealed: true, next, bytes: Bytes::from_static(b"hey") };
        let number = |number: u8| [number, 0, 0, 0, 0, 0, 0, 0];
        let golden = [&[number(1), number(2), number(3), number(4)].concat()[..], &[1], b"hey"].concat();
        assert_eq!(part.encode(), golden);
        assert_eq!(LogPart::decode(part.encode()), Some(part.clone()));
        assert_eq!(LogPart::decode(part.encode().slice(..32)), None);
        let last_part = LogPart { next: None, sealed: false, ..part };
        assert_eq!(LogPart::decode(last_part.encode()), Some(last_part));
    }
}
