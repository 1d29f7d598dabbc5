//! Bytes on disk: the Raft log, which is also the event log, the vote of a node, and the checkpoints of its state.
//!
//! Read in this order: the interface to the [`disk`]; the [`encoding`] of an entry and the [`mod@format`] of the files;
//! the small files of a node ([`metadata`]) and the copies of its [`state`]; the log in memory and the order of writes
//! (`log`); [`recovery`] at a start, with verification and repair; and the handle for users ([`journal`]). Then the
//! [`index`] of events, reading [`events`], and erasing them ([`eraser`]).

pub mod error;

pub mod disk;

pub mod encoding;
pub mod format;

pub mod cache;
pub mod metadata;
pub mod state;

pub mod archive;
mod log;

pub mod recovery;

pub mod journal;

pub mod index;

pub mod events;

pub mod eraser;
pub mod rebuild;

#[cfg(any(test, feature = "testing"))]
pub mod testing;

pub use self::{
    archive::chunk_disk::ChunkDisk,
    disk::{Disk, Done, FileDisk},
    error::{Damage, OpenError},
    events::{EventReader, Stored},
    format::{
        apply_result::ApplyResult,
        frame::{Frame, FrameKind},
    },
    journal::{ChunkInfo, Journal},
    log::{
        settings::JournalSettings,
        writer::{GROUP_BYTES_MAX, TORN_BYTES_MAX},
    },
    recovery::{Recovered, TornWrite, identity::Identity},
    state::checkpoint::Checkpoint,
};
