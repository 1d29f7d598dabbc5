//! A disk in memory with faults on demand: power cuts, changed bytes, slow syncs, and failing writes and syncs. It
//! records its operations, so that a run can be interrupted at each of them.

use std::{io, sync::Arc};

use parking_lot::Mutex;

use super::{Disk, DiskImage, Done, GarbledSector, MemoryDisk, Op, Scheduler, Space};

/// A disk with faults on demand. Clones refer to the same disk.
#[derive(Clone)]
pub struct FaultyDisk {
    disk: MemoryDisk,
    scheduler: Scheduler,
    plan: Arc<Mutex<FaultPlan>>,
}

#[derive(Default)]
struct FaultPlan {
    performed: Vec<Op>,
    recording: bool,
    count: u64,
    bytes_read: usize,
    fails_at: Option<u64>,
    /// The end of the name of the files whose next sync fails.
    failing_sync: Option<&'static str>,
}

impl FaultyDisk {
    /// Creates a disk with the content `image`. Each operation is a job for `scheduler`, which may delay it.
    pub fn new(image: DiskImage, scheduler: Scheduler) -> Self {
        let disk = MemoryDisk::with(image, scheduler.clone());
        let plan = Arc::new(Mutex::new(FaultPlan::default()));
        let hook_plan = plan.clone();
        disk.set_fault_hook(Box::new(move |op| hook_plan.lock().perform(op)));
        Self { disk, scheduler, plan }
    }

    /// Records every operation from now on, for [`FaultyDisk::recorded`].
    pub fn record(&self) {
        self.plan.lock().recording = true;
    }

    /// Returns the operations performed since [`FaultyDisk::record`].
    pub fn recorded(&self) -> Vec<Op> {
        self.plan.lock().performed.clone()
    }

    /// Returns the number of operations performed.
    pub fn performed(&self) -> u64 {
        self.plan.lock().count
    }

    /// Returns the number of bytes that were read.
    pub fn bytes_read(&self) -> usize {
        self.plan.lock().bytes_read
    }

    /// Makes the operation after `more` others fail; for a sync, see [`DiskImage::fail_sync`]. Later operations
    /// succeed, which reveals a journal that continues after a failed sync.
    pub fn fail_after(&self, more: u64) {
        let mut plan = self.plan.lock();
        plan.fails_at = Some(plan.count + more);
    }

    /// Fails the next sync of a file whose name has this suffix.
    pub fn fail_next_sync(&self, suffix: &'static str) {
        self.plan.lock().failing_sync = Some(suffix);
    }

    /// Cuts the power: this disk performs and reports nothing more, not even what is waiting. Returns a disk with
    /// what a crash leaves. See [`DiskImage::crash`] for the seed.
    #[must_use]
    pub fn crash(&self, seed: u64) -> Self {
        self.disk.kill();
        self.successor(self.image().crash(seed))
    }

    /// Cuts the power as [`FaultyDisk::crash`] does, and also returns the sectors that this has garbled. See
    /// [`DiskImage::crash_garbling`].
    #[must_use]
    pub fn crash_garbling(&self, seed: u64) -> (Self, Vec<GarbledSector>) {
        self.disk.kill();
        let (image, garbled) = self.disk.with_image(|image| image.crash_garbling(seed));
        (self.successor(image), garbled)
    }

    /// Returns whether [`FaultyDisk::crash_garbling`] has a write to garble now.
    pub fn has_chunk_write_in_flight(&self) -> bool {
        self.disk.with_image(|image| image.has_chunk_write_in_flight())
    }

    /// Changes its content, whether a process uses it or not: see [`DiskImage::flip`], [`DiskImage::misdirect`] and
    /// [`DiskImage::revert`]. `fault` must not use this disk.
    pub fn corrupt<T>(&self, fault: impl FnOnce(&mut DiskImage) -> T) -> T {
        self.disk.with_image(fault)
    }

    /// Kills the process, and returns a disk with the content `image`, such as an older copy of this one.
    #[must_use]
    pub fn restore(&self, image: DiskImage) -> Self {
        self.disk.kill();
        self.successor(image)
    }

    /// Makes each submitted sync wait for `scheduler` too, on this disk and on those that succeed it. The writes before
    /// the sync stay in flight for that time.
    pub fn set_sync_scheduler(&self, scheduler: Scheduler) {
        self.disk.set_sync_scheduler(Some(scheduler));
    }

    /// Kills the process but not the machine: no performed operation is lost.
    #[must_use]
    pub fn kill(&self) -> Self {
        self.disk.kill();
        self.successor(self.image())
    }

    fn successor(&self, image: DiskImage) -> Self {
        let next = Self::new(image, self.scheduler.clone());
        next.disk.set_capacity(self.disk.capacity());
        next.disk.set_sync_scheduler(self.disk.sync_scheduler());
        next
    }

    /// Limits the total bytes of all files, see [`MemoryDisk::set_capacity`].
    pub fn set_capacity(&self, capacity: Option<u64>) {
        self.disk.set_capacity(capacity);
    }

    /// Returns its current content.
    pub fn image(&self) -> DiskImage {
        self.disk.image()
    }
}

impl FaultPlan {
    fn perform(&mut self, op: &Op) -> io::Result<()> {
        let number = self.count;
        self.count += 1;
        let is_due = |suffix: &mut &str| matches!(op, Op::SyncData { file } if file.ends_with(*suffix));
        if self.fails_at == Some(number) || self.failing_sync.take_if(is_due).is_some() {
            return Err(io::Error::other("the disk failed"));
        }
        if self.recording {
            self.performed.push(op.clone());
        }
        Ok(())
    }
}

impl Disk for FaultyDisk {
    fn submit(&self, ops: Vec<Op>, done: Done) {
        self.disk.submit(ops, done);
    }

    fn perform(&self, ops: Vec<Op>) -> io::Result<()> {
        self.disk.perform(ops)
    }

    fn read(&self, file: &str, offset: u64, len: usize) -> io::Result<Vec<u8>> {
        self.disk.read(file, offset, len).inspect(|bytes| self.plan.lock().bytes_read += bytes.len())
    }

    fn len(&self, file: &str) -> io::Result<Option<u64>> {
        self.disk.len(file)
    }

    fn list(&self, dir: &str) -> io::Result<Vec<String>> {
        self.disk.list(dir)
    }

    fn space(&self) -> io::Result<Space> {
        self.disk.space()
    }

    fn boot_id(&self) -> Option<uuid::Uuid> {
        self.disk.boot_id()
    }

    fn name(&self) -> String {
        "faulty".into()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_syncs_wait_for_the_scheduler_of_syncs_also_after_a_restart() {
        let first = FaultyDisk::new(DiskImage::default(), Arc::new(|job| job()));
        let (sender, syncs) = std::sync::mpsc::channel();
        first.set_sync_scheduler(Arc::new(move |job| sender.send(job).unwrap()));
        let (disk, file) = (first.restore(DiskImage::default()), || "chunks/a".to_owned());
        let ops = vec![
            Op::Create { file: file(), preallocate: 4096 },
            Op::Append { file: file(), offset: 0, parts: vec!["frame".into()] },
            Op::SyncData { file: file() },
            Op::SyncDir { dir: "chunks".into() },
        ];
        disk.submit(ops, Box::new(Result::unwrap));
        assert_eq!((disk.performed(), disk.has_chunk_write_in_flight()), (2, true));
        for performed in [3, 4] {
            syncs.try_recv().unwrap()();
            assert_eq!((disk.performed(), disk.has_chunk_write_in_flight()), (performed, false));
        }
        assert!(syncs.try_recv().is_err());
    }
}
