//! The layout of the files: frames in chunks, footers, packed chunks, and small files.

pub mod apply_result;
pub mod chunk;
pub(crate) mod chunk_hashes;
pub(crate) mod compacted_frames;
pub(crate) mod footer;
pub mod frame;
pub(crate) mod packed;
pub(crate) mod scan;
pub(crate) mod sealed;
pub(crate) mod small;
