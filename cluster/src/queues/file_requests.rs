//! The bounds of requests that read a node's files (P10). Each kind has a queue of its own, so that clients cannot
//! delay a repair, and verifications cannot delay a backup. Requests for events are bounded in [`super::searches`].

use super::work_queue::WorkQueue;

/// The parts of backups that are read at once: two, so that one is read while the other waits for the disk.
const BACKUP_READS_RUNNING_MAX: usize = 2;
/// A backup has one request in flight, so this many backups wait without being refused.
const BACKUP_READS_WAITING_MAX: usize = 64;

/// A verification takes a core and holds a chunk in memory.
const VERIFICATIONS_RUNNING_MAX: usize = 1;
/// With chunks of the default size, the last one is answered before a client gives up after 15 s.
const VERIFICATIONS_WAITING_MAX: usize = 32;

/// The parts of files that are read at once for members that join, catch up or repair a chunk.
const COPY_READS_RUNNING_MAX: usize = 2;
/// A member has one request in flight. It starts the chunk again after a refusal, so the queue has room for all.
const COPY_READS_WAITING_MAX: usize = 256;

/// A check for damage reads a whole chunk, like a verification.
const DAMAGE_CHECKS_RUNNING_MAX: usize = 1;
/// A member has one question in flight, and asks again later if it is refused.
const DAMAGE_CHECKS_WAITING_MAX: usize = 16;

/// The queues of requests that read files.
pub(crate) struct FileRequests {
    /// `POST /backup` for bytes of the log.
    pub backup_reads: WorkQueue,
    /// `POST /backup` with `verify` or `others`.
    pub verifications: WorkQueue,
    /// The peer requests `READ_LOG`, `INDEX_FILES` and `READ_DERIVED`.
    pub copy_reads: WorkQueue,
    /// The peer request `DAMAGE`.
    pub damage_checks: WorkQueue,
}

impl Default for FileRequests {
    fn default() -> Self {
        let queue = WorkQueue::new;
        Self {
            backup_reads: queue(BACKUP_READS_RUNNING_MAX, "backup_reads_waiting_max", BACKUP_READS_WAITING_MAX),
            verifications: queue(VERIFICATIONS_RUNNING_MAX, "verifications_waiting_max", VERIFICATIONS_WAITING_MAX),
            copy_reads: queue(COPY_READS_RUNNING_MAX, "copy_reads_waiting_max", COPY_READS_WAITING_MAX),
            damage_checks: queue(DAMAGE_CHECKS_RUNNING_MAX, "damage_checks_waiting_max", DAMAGE_CHECKS_WAITING_MAX),
        }
    }
}
