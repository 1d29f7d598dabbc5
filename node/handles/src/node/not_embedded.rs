//! Replaces `embedded.rs` in a program without the server, in which no node can run.

use std::future::Ready;

use evener_core::append::{Appended, Request};
use tokio::{sync::watch, time::Instant};

use crate::error::ApiError;

type Started = Ready<Result<Appended, Box<(Request, ApiError)>>>;

pub(super) enum Embedded {}

impl Embedded {
    pub(super) fn applied(&self) -> watch::Receiver<()> {
        match *self {}
    }

    pub(super) fn start_append(&self, _: Instant, _: &Request) -> Option<Started> {
        match *self {}
    }
}
