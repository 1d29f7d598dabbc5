//! A bucket in memory, with faults.

use std::{collections::BTreeMap, io, ops::Range};

use bytes::Bytes;
use parking_lot::Mutex;

use super::{Bucket, Reply};

/// How a [`MemoryBucket`] fails.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BucketFault {
    /// Every request fails.
    Unreachable,
    /// Reads return a flipped bit.
    WrongReads,
    /// Uploads are stored with a flipped bit.
    WrongWrites,
    /// Uploads are stored, but reported as failed.
    LostReplies,
}

/// A bucket in memory, which replies at once.
#[derive(Debug, Default)]
pub struct MemoryBucket {
    /// Its objects by name.
    pub objects: Mutex<BTreeMap<String, Bytes>>,
    /// The bytes that were downloaded.
    pub bytes_read: Mutex<u64>,
    /// Its present fault.
    pub fault: Mutex<Option<BucketFault>>,
}

impl MemoryBucket {
    fn unless(&self, fault: BucketFault) -> io::Result<()> {
        if *self.fault.lock() == Some(fault) { Err(io::ErrorKind::ConnectionReset.into()) } else { Ok(()) }
    }

    fn flipped_by(&self, fault: BucketFault, bytes: &[u8]) -> Bytes {
        let mut flipped = bytes.to_vec();
        flipped.last_mut().into_iter().for_each(|byte| *byte ^= u8::from(self.unless(fault).is_err()));
        flipped.into()
    }
}

impl Bucket for MemoryBucket {
    fn location(&self) -> String {
        "memory://bucket".into()
    }

    fn get(&self, name: &str, range: Range<u64>, reply: Reply<Bytes>) {
        reply(self.unless(BucketFault::Unreachable).and_then(|()| {
            let object = self.objects.lock().get(name).cloned().ok_or(io::ErrorKind::NotFound)?;
            let bytes = object.get(range.start as usize..range.end as usize).ok_or(io::ErrorKind::UnexpectedEof)?;
            *self.bytes_read.lock() += bytes.len() as u64;
            Ok(self.flipped_by(BucketFault::WrongReads, bytes))
        }));
    }

    fn put(&self, name: &str, bytes: Bytes, reply: Reply<()>) {
        reply(self.unless(BucketFault::Unreachable).and_then(|()| {
            self.objects.lock().insert(name.to_owned(), self.flipped_by(BucketFault::WrongWrites, &bytes));
            self.unless(BucketFault::LostReplies)
        }));
    }

    fn create(&self, name: &str, bytes: Bytes, reply: Reply<()>) {
        reply(self.unless(BucketFault::Unreachable).and_then(|()| {
            let mut objects = self.objects.lock();
            if objects.contains_key(name) {
                return Err(io::ErrorKind::AlreadyExists.into());
            }
            objects.insert(name.to_owned(), self.flipped_by(BucketFault::WrongWrites, &bytes));
            self.unless(BucketFault::LostReplies)
        }));
    }

    fn list(&self, directory: &str, reply: Reply<Vec<(String, u64)>>) {
        let prefix = if directory.is_empty() { String::new() } else { format!("{directory}/") };
        let objects = self.objects.lock().clone().into_iter().filter(|(name, _)| name.starts_with(&prefix));
        let found = objects.map(|(name, bytes)| (name, bytes.len() as u64)).collect();
        reply(self.unless(BucketFault::Unreachable).map(|()| found));
    }

    fn delete(&self, name: &str, reply: Reply<()>) {
        reply(self.unless(BucketFault::Unreachable).map(|()| drop(self.objects.lock().remove(name))));
    }
}
