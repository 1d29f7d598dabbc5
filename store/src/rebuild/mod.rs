//! Replacements for what a data directory lacks: derived files from another node, the heads of archived chunks, and
//! stand-ins for lost chunks.

pub mod derived;
pub mod heads;
pub mod stand_in;
