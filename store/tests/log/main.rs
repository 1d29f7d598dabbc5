//! The log through the store's public interface, with and without faults.
#![allow(clippy::unwrap_used, reason = "a panic in a test is its report")]

mod common;

mod crash;
mod damage;
mod erasure;
mod first_start;
mod journal;
mod kills;
mod space;
mod verify;
