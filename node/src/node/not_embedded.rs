//! Replaces `embedded.rs` in a program without the server, in which no node can run.

use std::future::Ready;

use evener_api::internal::Pending;
use evener_core::events::{
    ReadVersion,
    append::{Appended, Request},
};
use tokio::time::Instant;

use crate::error::ApiError;

type Started = Ready<Result<Appended, Box<(Request, ApiError)>>>;

pub(super) enum Embedded {}

impl Embedded {
    pub(super) fn read_version(&self) -> Ready<Option<ReadVersion>> {
        match *self {}
    }

    pub(super) fn append_on(&self, _: ReadVersion, _: &Request) -> Pending<'_, Appended> {
        match *self {}
    }

    pub(super) fn start_append(&self, _: Instant, _: &Request) -> Option<Started> {
        match *self {}
    }
}
