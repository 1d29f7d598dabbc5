//! The data structures of which parts are made, in memory and in files: pages, tables, filters, postings and locations.

pub(crate) mod checksums;
pub(super) mod filter;
pub(super) mod id_key;
pub(super) mod locations;
pub(super) mod name_table;
pub(super) mod pages;
pub(super) mod postings;
pub(super) mod prefetch;
pub(super) mod records;
pub(super) mod slots;
pub(super) mod table;
