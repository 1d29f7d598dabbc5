//! A bucket at which a change times out, and takes effect much later: as after a stall of the network or the process.

use std::{io, ops::Range, sync::Arc};

use bytes::Bytes;
use parking_lot::Mutex;

use super::{Bucket, MemoryBucket, Reply};

type Change = Box<dyn FnOnce(&MemoryBucket, Reply<()>) + Send>;

/// A bucket in memory that can hold back changes.
#[derive(Default)]
pub struct LateBucket {
    /// The objects, and further faults.
    pub inner: Arc<MemoryBucket>,
    /// The number of changes before the one that is held back.
    pub holds_after: Mutex<Option<u64>>,
    held: Mutex<Vec<Change>>,
}

impl LateBucket {
    /// Performs the changes that were held back; returns whether there were any.
    pub fn deliver(&self) -> bool {
        let held = std::mem::take(&mut *self.held.lock());
        let has_any = !held.is_empty();
        held.into_iter().for_each(|change| change(&self.inner, Box::new(drop)));
        has_any
    }

    fn change(&self, reply: Reply<()>, change: Change) {
        let before = self.holds_after.lock().take();
        *self.holds_after.lock() = before.and_then(|left| left.checked_sub(1));
        if before == Some(0) {
            self.held.lock().push(change);
            reply(Err(io::ErrorKind::TimedOut.into()));
        } else {
            change(&self.inner, reply);
        }
    }
}

impl Bucket for LateBucket {
    fn location(&self) -> String {
        self.inner.location()
    }

    fn get(&self, name: &str, range: Range<u64>, reply: Reply<Bytes>) {
        self.inner.get(name, range, reply);
    }

    fn put(&self, name: &str, bytes: Bytes, reply: Reply<()>) {
        let name = name.to_owned();
        self.change(reply, Box::new(move |bucket, reply| bucket.put(&name, bytes, reply)));
    }

    fn create(&self, name: &str, bytes: Bytes, reply: Reply<()>) {
        let name = name.to_owned();
        self.change(reply, Box::new(move |bucket, reply| bucket.create(&name, bytes, reply)));
    }

    fn list(&self, directory: &str, reply: Reply<Vec<(String, u64)>>) {
        self.inner.list(directory, reply);
    }

    fn delete(&self, name: &str, reply: Reply<()>) {
        let name = name.to_owned();
        self.change(reply, Box::new(move |bucket, reply| bucket.delete(&name, reply)));
    }
}
