//! Bytes on disk: the Raft log, which is also the event log, the vote of a node, and the checkpoints of its state.
//!
//! Read in this order: the interface to the disk ([`disk`]); the formats ([`frame`], [`chunk`], `footer`, and the
//! small files `watermark`, `vote`, [`identity`], [`checkpoint`]); the log in memory (`log`), and what is read on
//! demand (`sealed`, `offsets`); the order of writes (`writer`); recovery at a start ([`recovery`]), verification at
//! rest ([`verify`]), and repair ([`repair`]); the handle for users ([`journal`]). Then the encoding of an entry
//! ([`payload`], [`codec`]), the index of events ([`index`]), reading events ([`events`]), and the history that
//! conditions of appends are checked against ([`history`]).

pub mod disk;
pub mod error;

pub mod apply_result;
pub mod chunk;
mod chunk_hashes;
mod footer;
pub mod frame;
mod varint;

mod boot;
pub mod checkpoint;
pub mod identity;
pub mod lost_tail;
pub mod members;
pub mod rejoin;
mod small;
pub mod vote;
mod watermark;

pub mod archive;
mod cache;
pub mod chunk_disk;
mod compacted_frames;
pub mod derived;
pub mod garbled_tail;
pub mod heads;
pub mod journal;
pub mod load_cache;
mod log;
pub mod log_match;
mod offsets;
pub mod overlay;
mod packed;
pub mod patch;
pub mod recovery;
pub mod repair;
mod restored_cache;
mod scan;
mod sealed;
mod settings;
pub mod verify;
mod writer;

pub mod codec;
pub mod fields;
pub mod index;
pub mod payload;
pub mod process;
#[cfg(test)]
mod samples;
pub mod stand_in;
pub mod timer;

pub mod baseline;
pub mod effects;
pub mod eraser;
pub mod events;
pub mod history;

#[cfg(any(test, feature = "testing"))]
pub mod fuzz;

pub use self::{
    apply_result::ApplyResult,
    checkpoint::Checkpoint,
    chunk_disk::ChunkDisk,
    disk::{Disk, Done, FileDisk},
    error::{Damage, OpenError},
    events::{EventReader, Stored},
    frame::{Frame, FrameKind},
    identity::Identity,
    journal::{ChunkInfo, Journal},
    recovery::{Recovered, TornWrite},
    settings::JournalSettings,
    writer::{GROUP_BYTES_MAX, TORN_BYTES_MAX},
};
