//! The messages of a request, before they are decoded. As for the body of an HTTP request, the length of a message is
//! checked before anything is read, it must arrive without long pauses, and its received bytes count against a budget.
//! Between two messages of a stream a client may take as long as it wants.

use std::sync::Arc;

use axum::body::{Body, BodyDataStream};
use bytes::Bytes;
use futures::{StreamExt, stream};
use parking_lot::Mutex;
use tokio::{sync::OwnedSemaphorePermit, time::Instant};
use tonic::Status;

use crate::{
    codes,
    error::ApiError,
    server::body::{Budget, in_time},
    wire::protobuf::error::status,
};

/// The share of the budget that received messages hold. It is an extension of each request.
#[derive(Clone, Debug, Default)]
pub(super) struct Received(Arc<Mutex<Option<OwnedSemaphorePermit>>>);

impl Received {
    /// Returns the share of what was received since the last call, to be kept until that is handled.
    pub(super) fn take(&self) -> Option<OwnedSemaphorePermit> {
        self.0.lock().take()
    }

    /// Returns the size of that share, in KiB.
    pub(super) fn kib(&self) -> usize {
        self.0.lock().as_ref().map_or(0, OwnedSemaphorePermit::num_permits)
    }

    fn add(&self, share: OwnedSemaphorePermit) {
        match &mut *self.0.lock() {
            Some(held) => held.merge(share),
            none => *none = Some(share),
        }
    }
}

/// Passes the body of a request on, checked. A message has at most `bytes_max` bytes. If it is the `only` one, nothing
/// may be waited for without a deadline.
pub(super) fn checked(body: Body, bytes_max: usize, only: bool, budget: Budget, received: Received) -> Body {
    let (message, begun) = (Message::new(bytes_max), only.then(Instant::now));
    passed_on(Arriving { body: body.into_data_stream(), message, begun, budget, received, holds_complete: true })
}

/// Passes a stream of messages on as [`checked`] does, but counts each only until it is complete. A cancelled request
/// ends with an error; tonic alone would take it for a complete one.
pub(in crate::server) fn checked_in_transit(body: Body, bytes_max: usize, budget: Budget) -> Body {
    let (body, message, received) = (body.into_data_stream(), Message::new(bytes_max), Received::default());
    passed_on(Arriving { body, message, begun: None, budget, received, holds_complete: false })
}

fn passed_on(arriving: Arriving) -> Body {
    Body::from_stream(stream::unfold(Some(arriving), |arriving| async move {
        let mut arriving = arriving?;
        match arriving.next().await {
            Ok(part) => Some((Ok::<Bytes, Status>(part?), Some(arriving))),
            Err(error) => Some((Err(status(&error)), None)),
        }
    }))
}

/// A body that is being received.
struct Arriving {
    body: BodyDataStream,
    message: Message,
    /// When the request began, or its message ended, if it has only one.
    begun: Option<Instant>,
    budget: Budget,
    received: Received,
    /// Whether complete messages count until their share is taken.
    holds_complete: bool,
}

impl Arriving {
    async fn next(&mut self) -> Result<Option<Bytes>, ApiError> {
        let part = match self.message.begun.or(self.begun) {
            Some(begun) => in_time(begun, self.message.received, self.body.next()).await?,
            None => self.body.next().await,
        };
        let broken = |error| ApiError::new(&codes::BAD_BODY, format!("the request ended early: {error}"));
        let Some(part) = part.transpose().map_err(broken)? else { return Ok(None) };
        self.message.pass(&part)?;
        if self.message.begun.is_none() {
            // The end of the request may arrive on its own.
            self.begun = self.begun.map(|_| Instant::now());
        }
        let counted = if self.holds_complete { part.len() } else { part.len().min(self.message.received) };
        if counted < part.len() {
            drop(self.received.take());
        }
        self.received.add(self.budget.share_of(counted)?);
        Ok(Some(part))
    }
}

/// The message that is being received: one byte that says whether it is compressed, its length in four bytes, and its
/// content.
#[derive(Debug)]
struct Message {
    bytes_max: usize,
    head: Vec<u8>,
    left: usize,
    received: usize,
    /// When its first byte arrived; `None` between two messages.
    begun: Option<Instant>,
}

impl Message {
    const HEAD_BYTES: usize = 5;

    fn new(bytes_max: usize) -> Self {
        Self { bytes_max, head: Vec::with_capacity(Self::HEAD_BYTES), left: 0, received: 0, begun: None }
    }

    /// Follows the message through the next part of the body; maybe to its end, and through the messages after it.
    fn pass(&mut self, mut part: &[u8]) -> Result<(), ApiError> {
        let now = Instant::now();
        while !part.is_empty() {
            self.begun.get_or_insert(now);
            let wanted = if self.left > 0 { self.left } else { Self::HEAD_BYTES - self.head.len() };
            let (taken, rest) = part.split_at(wanted.min(part.len()));
            part = rest;
            self.received += taken.len();
            if self.left > 0 {
                self.left -= taken.len();
            } else {
                self.head.extend_from_slice(taken);
                let Ok([_, length @ ..]) = <[u8; Self::HEAD_BYTES]>::try_from(self.head.as_slice()) else { break };
                self.left = self.checked(u32::from_be_bytes(length) as usize)?;
                self.head.clear();
            }
            if self.left == 0 {
                (self.received, self.begun) = (0, None);
            }
        }
        Ok(())
    }

    fn checked(&self, length: usize) -> Result<usize, ApiError> {
        if length <= self.bytes_max {
            return Ok(length);
        }
        let message =
            format!("a message of this method may have at most {} bytes, but this one has {length}", self.bytes_max);
        Err(ApiError::new(&codes::BODY_TOO_LARGE, message))
    }
}

#[cfg(test)]
mod tests {
    use proptest::{collection::vec, prelude::*};

    use super::*;

    fn framed(lengths: &[usize]) -> Vec<u8> {
        let frame = |length: &usize| {
            let head = u32::try_from(*length).unwrap().to_be_bytes();
            [&[0][..], &head, &vec![7; *length]].concat()
        };
        lengths.iter().flat_map(frame).collect()
    }

    proptest! {
        #[test]
        fn messages_are_followed_however_they_are_divided(
            lengths in vec(0..20_usize, 0..6),
            parts in vec(1..9_usize, 1..9),
            more in 1..5_usize,
        ) {
            let bytes = framed(&lengths);
            let mut message = Message::new(20);
            let mut rest = bytes.as_slice();
            for part in parts.iter().cycle() {
                let (part, after) = rest.split_at((*part).min(rest.len()));
                message.pass(part).unwrap();
                rest = after;
                if rest.is_empty() {
                    break;
                }
            }
            prop_assert!(message.begun.is_none());
            message.pass(&framed(&[20])[..more]).unwrap();
            prop_assert!(message.begun.is_some() && message.received == more);
        }
    }

    #[test]
    fn a_message_is_refused_by_its_length_alone() {
        let error = Message::new(20).pass(&framed(&[21])[..5]).unwrap_err();
        assert!(error.is(&codes::BODY_TOO_LARGE) && error.message.contains("at most 20 bytes"), "{error}");
    }
}
