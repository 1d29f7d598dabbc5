//! The kinds of faults, and of the recoveries that they cause.

use clap::ValueEnum;
use serde::{Deserialize, Serialize};

/// A kind of fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ValueEnum)]
pub enum FaultKind {
    /// A machine loses power: unsynced writes may be lost, sector by sector.
    PowerCut,
    /// A process is killed; its machine keeps running, and loses no write.
    Kill,
    /// All machines lose power at once.
    Blackout,
    /// A node neither sends nor receives messages.
    Isolate,
    /// A node receives but does not send messages, or the reverse.
    OneWay,
    /// Messages are slow.
    SlowWire,
    /// A disk is slow.
    SlowDisk,
    /// A write or sync fails: the node must stop by itself.
    BrokenDisk,
    /// A wall clock is minutes ahead or behind for a while.
    ClockJump,
    /// A process stands still for less than a lease.
    ShortFreeze,
    /// A process stands still for longer than a lease.
    LongFreeze,
    /// A member with a lower feature level restarts with the current one.
    Upgrade,
    /// Some or all wall clocks are wrong by years, also from the start of their nodes, while events expire.
    WrongYear,
    /// A leader dies with uncommitted entries across the end of a chunk, and catches up by files.
    UncommittedTail,
    /// A node starts on an older copy of its directory, among voters that lag.
    OlderCopy,
    /// The same for the founder, with a copy from before its first checkpoint and no addresses to join.
    OlderFounder,
    /// All nodes but one start on older copies: that one must stop and keep its entries. This ends the run.
    OlderMajority,
    /// A power cut garbles sectors of a write in flight while other voters lag; the intact nodes return last.
    TornWrite,
    /// The leader is killed while all syncs take 20 to 150 ms.
    SlowElection,
    /// A bit flips in a chunk, an index file or a checkpoint.
    BitRot,
    /// Such a file gets the content of another one.
    MisdirectedFile,
    /// Such a file gets its earlier content back.
    StaleFile,
    /// Copies of all directories run in another network, with the same archive, and erase every event.
    ClonedCluster,
    /// An object of the archive is changed, truncated or deleted while the nodes still have its chunk.
    DamagedObject,
    /// A disk has no free space for longer than a lease.
    FullDisk,
    /// More erasures than the state lists arrive at once, while their audit lags and processes are killed.
    ErasureBurst,
    /// A remote worker takes up to half of its deadline for some events.
    SlowWorker,
    /// A remote worker finishes some events only after its deadline.
    HungWorker,
    /// A remote worker disconnects with unanswered events.
    LeavingWorker,
    /// After a blackout, one node returns alone and gets an append.
    Leaderless,
    /// A handler fails on one node until that node gets a cooldown for a segment.
    OwnerCooldown,
    /// A backup reads from a node with bit rot, and then from an intact one.
    DamagedBackup,
    /// A node starts on an older copy, and reaches only lagging voters that have joined since.
    UnknownCandidate,
    /// A follower and the leader stall for just less and just more than a session tolerates, and are killed.
    Stall,
    /// The sync of a chunk fails. The node restarts without a boot, and then loses power.
    FailedSync,
    /// A leader is deposed with uncommitted entries. Before each sync, copies of its disk lose power and are opened.
    CrashPoints,
    /// A power cut garbles the footer that a single node is writing.
    TornFooter,
    /// A node starts with a damaged log, without checkpoints and without addresses to join.
    LostFiles,
    /// Two running nodes have bit rot at different places of one chunk.
    SharedRot,
    /// A node starts on a copy from the time when it was the only voter.
    OlderOnlyVoter,
    /// Reports and claims of former owners arrive late, also after the same node has regained the segment.
    StaleOwner,
    /// Copies of all directories erase every event while the original cluster is down.
    CopiedFiles,
    /// After the other faults, every call of a handler fails on one node.
    BadPlace,
    /// After the other faults, an event ends the process that handles it.
    CrashingEvent,
    /// After the other faults, every call of a handler fails on all nodes.
    Outage,
    /// The calls of one key take about a second each, beside quick ones.
    SlowKey,
    /// Two keys get a backlog of several seconds.
    BusyKey,
    /// All calls on one node are slow for a while.
    SlowNode,
}

impl FaultKind {
    /// The faults that can strike at any moment.
    pub const SIMPLE: [Self; 11] = [
        Self::PowerCut,
        Self::Kill,
        Self::Blackout,
        Self::Isolate,
        Self::OneWay,
        Self::SlowWire,
        Self::SlowDisk,
        Self::BrokenDisk,
        Self::ClockJump,
        Self::ShortFreeze,
        Self::LongFreeze,
    ];

    /// The faults that take several steps and begin in a healthy cluster, so that one node at a time loses data.
    pub const STAGED: [Self; 12] = [
        Self::UncommittedTail,
        Self::OlderCopy,
        Self::OlderFounder,
        Self::OlderMajority,
        Self::TornWrite,
        Self::SlowElection,
        Self::BitRot,
        Self::MisdirectedFile,
        Self::StaleFile,
        Self::ClonedCluster,
        Self::DamagedObject,
        Self::FullDisk,
    ];

    /// The staged faults that run only as scenarios.
    pub const SCRIPTED: [Self; 13] = [
        Self::Stall,
        Self::Leaderless,
        Self::OwnerCooldown,
        Self::DamagedBackup,
        Self::UnknownCandidate,
        Self::FailedSync,
        Self::CrashPoints,
        Self::TornFooter,
        Self::LostFiles,
        Self::SharedRot,
        Self::OlderOnlyVoter,
        Self::StaleOwner,
        Self::CopiedFiles,
    ];

    /// The faults that workers draw themselves, while processes are killed or other faults strike.
    pub const OF_WORKERS: [Self; 3] = [Self::SlowWorker, Self::HungWorker, Self::LeavingWorker];

    /// The failures of handlers with which a run may end.
    pub const OF_HANDLERS: [Self; 3] = [Self::BadPlace, Self::CrashingEvent, Self::Outage];

    /// The kinds of uneven load, which occur while processes are killed or other faults strike.
    pub const OF_LOAD: [Self; 3] = [Self::SlowKey, Self::BusyKey, Self::SlowNode];

    /// Returns its name on the command line.
    #[must_use]
    pub fn name(self) -> String {
        self.to_possible_value().expect("no variant is skipped").get_name().into()
    }

    /// Returns whether it begins in a healthy cluster.
    #[must_use]
    pub fn is_staged(self) -> bool {
        Self::STAGED.contains(&self) || Self::SCRIPTED.contains(&self)
    }

    /// Returns whether the fault is beyond the promises, so that the cluster cannot recover.
    #[must_use]
    pub fn is_fatal(self) -> bool {
        self == Self::OlderMajority
    }

    /// Returns whether its scenario leaves little time in which appends can succeed.
    #[must_use]
    pub fn stops_appends(self) -> bool {
        self.is_fatal() || matches!(self, Self::Leaderless | Self::TornWrite | Self::CopiedFiles)
    }

    /// Returns whether the steps of a staged fault need appends in flight all the time.
    #[must_use]
    pub fn needs_load(self) -> bool {
        matches!(
            self,
            Self::UncommittedTail | Self::OlderMajority | Self::TornWrite | Self::SlowElection | Self::TornFooter
        )
    }

    /// Returns the numbers of nodes with which its scenario may begin.
    #[must_use]
    pub const fn founders(self) -> &'static [usize] {
        match self {
            Self::TornFooter => &[1],
            Self::OlderOnlyVoter => &[3],
            _ => &[3, 3, 3, 5],
        }
    }

    /// Returns the archived chunks that nodes must keep at least, if the fault needs an archive.
    #[must_use]
    pub const fn local_chunks(self) -> Option<u64> {
        match self {
            Self::ClonedCluster | Self::CopiedFiles => Some(0),
            Self::DamagedObject => Some(3),
            _ => None,
        }
    }

    /// Returns whether the fault can be injected with chunks of this size.
    #[must_use]
    pub fn suits(self, chunk_bytes: u64) -> bool {
        match self {
            // One append has to fill a chunk.
            Self::UncommittedTail | Self::OlderMajority | Self::Leaderless => chunk_bytes <= 128 << 10,
            // Several chunks have to be archived.
            Self::ClonedCluster | Self::DamagedObject => chunk_bytes <= 128 << 10,
            // Chunks have to be sealed often.
            Self::FailedSync | Self::CrashPoints | Self::TornFooter | Self::SharedRot | Self::CopiedFiles => {
                chunk_bytes <= 64 << 10
            }
            // Each expiry rewrites a chunk.
            Self::WrongYear => chunk_bytes <= 128 << 10,
            // The syncs of new chunks would delay those of the election.
            Self::SlowElection => chunk_bytes >= 1 << 20,
            _ => true,
        }
    }
}

/// A recovery, or another reaction of the cluster, that was observed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ValueEnum)]
pub enum Recovery {
    /// A starting member with an undamaged log copied chunks from another member.
    CatchUpByFiles,
    /// A new member copied chunks from another member.
    CopyToNewMember,
    /// A node was refused as an older copy, and joined as a new member.
    Rejoin,
    /// The same for a node that reached no member at its start.
    LateRejoin,
    /// A backup received damaged bytes, and completed with those of another node.
    BackupPastDamage,
    /// A log in which a power cut had garbled synced entries is whole again.
    TornTail,
    /// A damaged chunk is whole again.
    ChunkRepair,
    /// A damaged index file was rebuilt or replaced.
    IndexRepair,
    /// A damaged checkpoint was rewritten or replaced.
    CheckpointRepair,
    /// An erased event is in no file any more.
    Erased,
    /// A node has dropped an archived chunk.
    Archived,
    /// A damaged object is intact again, or replaced.
    ObjectRepair,
    /// The stub of an expired event was dropped.
    Dropped,
    /// A timer has fired.
    Fired,
    /// A lost object was replaced with its stand-in.
    Abandoned,
    /// An erasure has completed while an earlier one waited for a lost object.
    Overtaken,
    /// A context was deleted after its removal from a merged context.
    FormerSource,
    /// A repeated erasure has taken the event of a restored timer.
    RestoredTimer,
    /// A restored node has set or cancelled the timers of an export.
    ImportedTimers,
    /// A load without the quorum was confirmed.
    Decided,
    /// Such a load was not confirmed.
    StaleLoad,
    /// A call began while another one of its segment ran.
    Overlapped,
    /// A sequence was set aside without a failure.
    Parked,
    /// A segment of an automatic processor was split.
    Split,
    /// A segment got another owner while the leader placed segments by their load.
    MovedByLoad,
    /// A node has placed segments on its workers by their load.
    WorkersRelieved,
}
